//! Lets a follower describe the partitions that it replicates. A follower stores a shard's journal without replaying it, so it knows neither
//! the sizes nor the producers of its partitions. It sends the client's question to their leaders, with the client's principal.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_model::BrokerId;
use klamm_protocol::{Decode as _, Decoder, Request, decode_response_header, encode_request_frame};

use crate::{
    ResponseAction,
    cluster::calls::{self, ForwardedRequest},
    request::context::Incoming,
};

/// How long a follower waits for a leader's response.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);
/// The size of a frame's length prefix.
pub(crate) const LENGTH_BYTES: usize = 4;

/// Partition indexes by topic name.
pub(crate) type PartitionsByTopic = BTreeMap<String, BTreeSet<i32>>;

/// The partitions to ask about, by leader.
#[derive(Default)]
pub(crate) struct LeaderQuery(BTreeMap<BrokerId, PartitionsByTopic>);

impl LeaderQuery {
    pub(crate) fn add(&mut self, leader: BrokerId, topic: &str, index: i32) {
        self.0.entry(leader).or_default().entry(topic.to_owned()).or_default().insert(index);
    }

    /// Encodes the request that `build` returns for each leader's partitions.
    pub(crate) fn encode<R: Request>(
        self,
        incoming: &Incoming,
        version: i16,
        build: impl Fn(PartitionsByTopic) -> R,
    ) -> Vec<(BrokerId, Bytes)> {
        let encode = |(leader, partitions): (BrokerId, PartitionsByTopic)| {
            let client_id = Some(&*incoming.client.name);
            let frame =
                encode_request_frame(version, incoming.correlation_id, client_id, &build(partitions)).ok()?;
            Some((leader, Bytes::from(frame.concat()).slice(LENGTH_BYTES..)))
        };
        self.0.into_iter().filter_map(encode).collect()
    }
}

/// Sends the requests concurrently, and returns the response frames of the leaders that respond in time. Nothing is sent for a proxied
/// request, so brokers that disagree about a leader do not pass a request around.
pub(crate) async fn send(incoming: &Incoming, requests: Vec<(BrokerId, Bytes)>) -> Vec<Vec<u8>> {
    if incoming.is_proxied {
        return Vec::new();
    }
    let mut pending = Vec::with_capacity(requests.len());
    for (leader, frame) in requests {
        pending.push(send_one(incoming, leader, frame));
    }
    join_all(pending).await.into_iter().flatten().collect()
}

async fn send_one(incoming: &Incoming, leader: BrokerId, frame: Bytes) -> Option<Vec<u8>> {
    let local_shards = &incoming.requests.local_shards;
    let request = ForwardedRequest {
        principal: incoming.principal.clone(),
        listener: incoming.endpoint.listener.name.clone(),
        local: incoming.endpoint.local,
        peer: incoming.peer,
        frame,
    };
    let (peers, image) = (local_shards.peers()?, local_shards.image.load());
    match peers.call(calls::ForwardToBroker, &image, leader, &request, LEADER_TIMEOUT).await {
        Ok(ResponseAction::Frame(segments)) => Some(segments.concat()),
        failed => {
            tracing::debug!(leader, api = %incoming.api, ?failed, "a leader did not describe its partitions");
            None
        }
    }
}

/// Decodes a response frame that [`send`] has returned.
pub(crate) fn decode<R: Request>(frame: &[u8], version: i16) -> Option<R::Response<'_>> {
    let mut decoder = Decoder::trusting(frame.get(LENGTH_BYTES..)?);
    decode_response_header(&mut decoder, R::API, version).ok()?;
    R::Response::decode_all(decoder, version).ok()
}
