//! OffsetCommit v2-10. v2-4 may set a retention time for the offsets. v10: topics by id. If a request lists a partition more than once, the
//! last offset wins, and all response entries for the partition report its result.

use indexmap::IndexMap;
use klamm_group::{Commit, Event, GroupResponse, NewOffset};
use klamm_protocol::{
    ErrorCode, OffsetCommitRequest, OffsetCommitResponse,
    offset_commit::{OffsetCommitResponsePartition, OffsetCommitResponseTopic},
};

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    groups,
    observability::audit,
    produce::send_pattern::BatchShape,
    request::context::{NoResponse, Routed},
};

/// The first version whose clients understand GROUP_ID_NOT_FOUND and member epochs.
const GROUP_NOT_FOUND_ERROR_SINCE: i16 = 9;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, CoordinatorService>,
    request: OffsetCommitRequest<'a>,
) -> Result<OffsetCommitResponse<'a>, NoResponse> {
    let is_authorized = incoming.authorize(Operation::Read, Resource::Group(&request.group_id));
    let (mut topics, mut offsets, mut response_positions) = (Vec::new(), IndexMap::new(), Vec::new());
    for requested in request.topics {
        // As in Kafka, a topic without partitions is omitted from the response.
        if requested.partitions.is_empty() {
            continue;
        }
        let topic = incoming.authorized_offset_topic(Operation::Read, &requested.name, requested.topic_id);
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for partition in requested.partitions {
            let known = topic.as_ref().map_err(|error| *error).and_then(|topic| {
                let exists = topic.has_partition(partition.partition_index);
                if exists { Ok(topic) } else { Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) }
            });
            let error_code = match known {
                _ if !is_authorized => ErrorCode::GROUP_AUTHORIZATION_FAILED,
                Err(error_code) => error_code,
                Ok(topic) => {
                    let offset = NewOffset {
                        topic: topic.name.clone(),
                        topic_id: topic.id,
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata.as_deref().unwrap_or_default().into(),
                    };
                    let (offset_index, _) =
                        offsets.insert_full((topic.id, partition.partition_index), offset);
                    response_positions.push((topics.len(), partitions.len(), offset_index));
                    ErrorCode::NONE
                }
            };
            partitions.push(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code,
            });
        }
        topics.push(OffsetCommitResponseTopic {
            name: requested.name,
            topic_id: requested.topic_id,
            partitions,
        });
    }
    if !offsets.is_empty() {
        let commit = Commit {
            group: (&*request.group_id).into(),
            member: (&*request.member_id).into(),
            instance: request.group_instance_id.as_deref().map(Into::into),
            generation: request.generation_id_or_member_epoch,
            retention_ms: Some(request.retention_time_ms).filter(|ms| *ms >= 0),
            supports_member_epochs: incoming.version >= GROUP_NOT_FOUND_ERROR_SINCE,
            transaction: None,
            offsets: offsets.into_values().collect(),
        };
        let results = commit_offsets(incoming, commit).await;
        if request.generation_id_or_member_epoch < 0 {
            audit::non_member_commit(incoming, &request.group_id, &results);
        }
        for (topic, partition, offset_index) in response_positions {
            topics[topic].partitions[partition].error_code = results[offset_index];
        }
    }
    Ok(OffsetCommitResponse { topics, ..Default::default() })
}

/// Commits the offsets through the group coordinator, and returns an error code for each of them, in order.
pub(crate) async fn commit_offsets(
    incoming: &Routed<'_, CoordinatorService>,
    commit: Commit,
) -> Vec<ErrorCode> {
    let count = commit.offsets.len();
    let group = commit.group.as_str().to_owned();
    let (clock, held_clients) = (&incoming.service.env.clock, incoming.service.local_shards.held_clients());
    let tracked = incoming.produce_order.commit_pattern.on_request(clock.monotonic(), BatchShape::default());
    let _held = (tracked.holds_client_back || commit.transaction.is_some())
        .then(|| held_clients.hold(&incoming.client.name));
    // Commits can overlap. Each waits here, with no earlier await, until the coordinator has received the previous one.
    let turn = incoming.produce_order.lock_commits().await;
    let event = move |token| {
        drop(turn);
        Event::Commit(token, commit)
    };
    let response = incoming.service.send_group_event(&group, event).await;
    tracked.on_response(clock.monotonic());
    match response {
        Ok(GroupResponse::Offsets(Ok(results))) => results
            .into_iter()
            .map(|result| result.err().map_or(ErrorCode::NONE, groups::wire_code))
            .collect(),
        Ok(GroupResponse::Offsets(Err(error))) => vec![groups::wire_code(error); count],
        Ok(_) => vec![ErrorCode::UNKNOWN_SERVER_ERROR; count],
        Err(error_code) => vec![error_code; count],
    }
}
