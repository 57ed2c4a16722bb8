//! The controller's calls to the brokers about a mirror, which are sent as [`Request::Peer`]. For compatibility between versions, fields
//! are only ever added, each with a default.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use klamm_api::mirror::{MirrorClient, Request};
use klamm_client::Client;
use klamm_model::Offset;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// A call from the controller to a broker.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerCall {
    /// Requests a [`BrokerReport`]. If `share` is set, it is the bytes per second that the broker may copy from now on.
    Poll { mirror: String, share: Option<u64> },
    /// Requests the source's last known [`EndOffsets`] for the partitions that the broker copies.
    SourceEnds { mirror: String },
    /// Seals the broker's partitions of all topics that are being promoted, and returns their [`EndOffsets`].
    Seal { mirror: String },
}

/// End offsets, by topic name and partition index.
pub(crate) type EndOffsets = BTreeMap<String, BTreeMap<i32, Offset>>;

/// One broker's progress in copying a mirror.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct BrokerReport {
    /// The bytes copied since the broker's copy task started.
    pub(crate) copied_bytes: u64,
    pub(crate) topics: BTreeMap<String, TopicReport>,
    /// The last throttle time of a source broker that currently throttles the fetches; the longest, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) source_throttle_time_ms: Option<u32>,
}

/// One broker's progress in copying its partitions of a topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TopicReport {
    /// The topic's id in this cluster.
    pub(crate) id: [u8; 16],
    /// The number of partitions whose lag is known.
    pub(crate) partitions: usize,
    /// The number of partitions that have been checked against the source's log since their last error.
    pub(crate) confirmed: usize,
    pub(crate) lag: u64,
    pub(crate) copied_bytes: u64,
    /// True if the source deleted records of a partition before they were copied.
    pub(crate) has_lost: bool,
    /// A transient error that currently stalls one of the partitions.
    pub(crate) error: Option<String>,
    /// A permanent error that stopped one of the partitions.
    pub(crate) failure: Option<String>,
}

/// A client that sends mirror calls to all brokers of this cluster.
#[derive(Clone)]
pub(crate) struct Peers {
    client: Client,
    calls: MirrorClient,
}

impl Peers {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.apart(), calls: MirrorClient::of(client) }
    }

    /// Sends `call` to all live brokers, and returns the responses by broker id. Brokers that fail or time out are omitted.
    pub(crate) async fn call_all<T: DeserializeOwned>(
        &self,
        call: &PeerCall,
        timeout: Duration,
    ) -> BTreeMap<i32, T> {
        let request = Request::Peer(serde_json::to_value(call).expect("calls are JSON"));
        let metadata = self.client.refresh(Some(&[]), false).await.unwrap_or_else(|_| self.client.known());
        let call_one = |broker: i32| {
            let response =
                tokio::time::timeout(timeout * 2, self.calls.call_broker(broker, &request, timeout));
            async move { Some((broker, response.await.ok()?.ok()?)) }
        };
        join_all(metadata.brokers.keys().copied().map(call_one)).await.into_iter().flatten().collect()
    }
}
