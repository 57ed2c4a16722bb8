//! What the controller asks the brokers. It travels as [`Request::Peer`]; fields are only ever added, with a default.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use klamm_client::Client;
use klamm_mirror_api::{Mirrors, Request};
use klamm_model::Offset;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A call.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerCall {
    /// Gives a [`Report`]. A broker may copy `share` bytes per second from now on.
    Poll { mirror: String, share: Option<u64> },
    /// Gives the source's [`Ends`] of the partitions that the broker copies, as last heard of.
    SourceEnds { mirror: String },
    /// Seals the broker's partitions of all topics that are being promoted, and gives their [`Ends`].
    Seal { mirror: String },
}

/// Offsets by topic and partition.
pub(crate) type Ends = BTreeMap<String, BTreeMap<i32, Offset>>;

/// What a broker copies for a mirror.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Since it began to.
    pub(crate) copied_bytes: u64,
    pub(crate) topics: BTreeMap<String, TopicReport>,
}

/// A broker's partitions of a topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TopicReport {
    /// The topic's id here.
    pub(crate) id: [u8; 16],
    /// How many of them have a known lag.
    pub(crate) partitions: usize,
    /// How many have been compared with the source since their last error.
    pub(crate) confirmed: usize,
    pub(crate) lag: u64,
    pub(crate) copied_bytes: u64,
    /// Whether the source has deleted records of one before they were copied.
    pub(crate) has_lost: bool,
    /// What holds one of them up.
    pub(crate) error: Option<String>,
    /// Why one of them can't go on.
    pub(crate) failure: Option<String>,
}

/// The brokers of this cluster.
#[derive(Clone)]
pub(crate) struct Peers {
    client: Client,
    calls: Mirrors,
}

impl Peers {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.apart(), calls: Mirrors::of(client) }
    }

    /// Asks all live brokers. Those that do not respond in time are left out.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        call: &PeerCall,
        within: Duration,
    ) -> BTreeMap<i32, T> {
        let request = Request::Peer(serde_json::to_value(call).expect("calls are JSON"));
        let known = self.client.refresh(Some(&[]), false).await.unwrap_or_else(|_| self.client.known());
        let ask = |broker: i32| {
            let response = tokio::time::timeout(within * 2, self.calls.call_broker(broker, &request, within));
            async move { Some((broker, response.await.ok()?.ok()?)) }
        };
        join_all(known.brokers.keys().copied().map(ask)).await.into_iter().flatten().collect()
    }
}
