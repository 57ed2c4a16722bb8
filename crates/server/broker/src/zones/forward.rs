//! Lets a proxy respond to requests that only a partition's owner can serve. It sends the whole request to each owner. Their responses
//! list the same partitions in the same order as its own, so it takes from them the partitions that it does not lead.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_model::BrokerId;
use klamm_protocol::{ErrorCode, Uuid};

use crate::{
    ResponseAction,
    cluster::{
        calls::{ForwardToBroker, ForwardedRequest},
        leader_query,
    },
    request::{context::Incoming, listener::INTERNAL_ADDRESS},
};

const OWNER_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends a request to an owner with the client's principal, but without its zone. Returns the response's frame.
pub(crate) async fn send(incoming: &Incoming, owner: BrokerId, frame: Bytes) -> Option<Vec<u8>> {
    let service = &incoming.requests;
    let request = ForwardedRequest {
        principal: incoming.principal.clone(),
        listener: incoming.endpoint.listener.name.clone(),
        local: INTERNAL_ADDRESS,
        peer: incoming.peer,
        frame,
    };
    let (peers, image) = (service.local_shards.peers()?, service.local_shards.image.load());
    let response = tokio::select! { biased;
        response = peers.call_or_relay(ForwardToBroker, &image, owner, &request, OWNER_TIMEOUT) => response,
        () = service.local_shards.wait_until_not_live(owner) => return None,
    };
    let Ok(ResponseAction::Frame(segments)) = response else {
        tracing::debug!(owner, api = %incoming.api, ?response, "an owner did not respond to its proxy");
        return None;
    };
    let response = segments.concat();
    service.zones.zone_counters.add_cross_zone(request.frame.len() + response.len());
    Some(response)
}

fn owner_of(incoming: &Incoming, topic: &str, index: i32) -> Option<BrokerId> {
    Some(incoming.proxied_owner(&*incoming.requests.metadata.topic(topic, Uuid::ZERO).ok()?, index)?.1)
}

async fn send_to_all(incoming: &Incoming, owners: &[Option<BrokerId>]) -> Vec<(BrokerId, Vec<u8>)> {
    let owners: BTreeSet<BrokerId> = owners.iter().flatten().copied().collect();
    let calls: Vec<_> =
        owners.iter().map(|owner| Box::pin(send(incoming, *owner, incoming.frame.clone()))).collect();
    let frames = join_all(calls).await;
    owners.into_iter().zip(frames).filter_map(|(owner, frame)| Some((owner, frame?))).collect()
}

/// Defines a function that completes a response. The last arguments are its topics, and the fields with a topic's name and a partition's
/// index.
macro_rules! completions {
    ($($function:ident: $request:ident, $response:ident, |$value:ident| $topics:expr, $name:ident, $index:ident;)*) => {$(
        pub(crate) async fn $function<'a>(
            incoming: &Incoming,
            mut $value: klamm_protocol::$response<'a>,
        ) -> klamm_protocol::$response<'a> {
            // For each partition, the owner that has to respond for it.
            let mut owners = Vec::new();
            for topic in $topics.filter(|_| incoming.may_proxy()) {
                for each in &topic.partitions {
                    let is_missing = each.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
                    owners.push(owner_of(incoming, &topic.$name, each.$index).filter(|_| is_missing));
                }
            }
            for (responder, frame) in send_to_all(incoming, &owners).await {
                let local = $topics.flat_map(|topic| &mut topic.partitions).zip(&owners);
                let Some(mut $value) = leader_query::decode::<klamm_protocol::$request<'_>>(&frame, incoming.version) else { continue };
                for ((local, owner), remote) in local.zip($topics.flat_map(|topic| &mut topic.partitions)) {
                    if *owner == Some(responder) && local.$index == remote.$index {
                        std::mem::swap(local, remote);
                    }
                }
            }
            $value
        }
    )*};
}

completions! {
    list_offsets: ListOffsetsRequest, ListOffsetsResponse, |response| response.topics.iter_mut(), name, partition_index;
    delete_records: DeleteRecordsRequest, DeleteRecordsResponse, |response| response.topics.iter_mut(), name, partition_index;
    epoch_end_offsets: OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, |response| response.topics.iter_mut(), topic, partition;
    write_markers: WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        |response| response.markers.iter_mut().flat_map(|marker| &mut marker.topics), name, partition_index;
}
