//! OffsetForLeaderEpoch v2-4 (KIP-101, KIP-320): returns the end offset of a leader epoch, for consumers that check for truncation.

use klamm_cluster::Topic;
use klamm_model::Epoch;
use klamm_protocol::{
    ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, Uuid,
    offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopicResult},
};

use crate::{
    FetchService,
    auth::authorizer::{Operation, Resource},
    offsets_topic::{self, partitions::epoch_start_offset},
    request::context::{NoResponse, Routed},
    zones::forward,
};

/// The leader epoch and end offset that are reported for an unknown epoch or an error.
const UNDEFINED_EPOCH_END: (i32, i64) = (-1, -1);

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, FetchService>,
    request: OffsetForLeaderEpochRequest<'a>,
) -> Result<OffsetForLeaderEpochResponse<'a>, NoResponse> {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let found = find_epoch_end(incoming, &topic.topic, requested).await;
            let (leader_epoch, end_offset) = *found.as_ref().unwrap_or(&UNDEFINED_EPOCH_END);
            let error_code = found.err().unwrap_or_default();
            partitions.push(EpochEndOffset {
                error_code,
                partition: requested.partition,
                leader_epoch,
                end_offset,
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    Ok(forward::epoch_end_offsets(incoming, OffsetForLeaderEpochResponse { topics, ..Default::default() })
        .await)
}

/// Returns the epoch and its end offset in `__consumer_offsets`, where each epoch has its own range of offsets.
async fn find_derived_epoch_end(
    incoming: &Routed<'_, FetchService>,
    topic: &Topic,
    requested: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    let partition = incoming.service.locate_derived_partition(
        topic,
        requested.partition,
        requested.current_leader_epoch,
    )?;
    let end = match u32::try_from(requested.leader_epoch).map(Epoch) {
        Ok(requested_epoch) if requested_epoch < partition.epoch => {
            epoch_start_offset(requested_epoch.next())
        }
        Ok(requested_epoch) if requested_epoch == partition.epoch => {
            incoming.service.derived_log(&partition).await?.end()
        }
        _ => return Ok(UNDEFINED_EPOCH_END),
    };
    Ok((requested.leader_epoch, end))
}

async fn find_epoch_end(
    incoming: &Routed<'_, FetchService>,
    name: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    // Brokers also send this request, so ClusterAction on the cluster is sufficient.
    let is_authorized = incoming.may(Operation::ClusterAction, Resource::Cluster)
        || incoming.authorize(Operation::Describe, Resource::Topic(name));
    if !is_authorized {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let topic = incoming.service.metadata.topic(name, Uuid::ZERO)?;
    if topic.id == offsets_topic::ID {
        return find_derived_epoch_end(incoming, &topic, requested).await;
    }
    let located = incoming.service.metadata.locate(topic, requested.partition)?;
    let (view, epoch) = located.view_for_end_offset(requested.current_leader_epoch)?;
    let Ok(requested_epoch) = u32::try_from(requested.leader_epoch) else { return Ok(UNDEFINED_EPOCH_END) };
    let found = view.end_of_epoch(Epoch(requested_epoch), epoch);
    Ok(found.map_or(UNDEFINED_EPOCH_END, |(epoch, end)| (epoch.leader_epoch(), end)))
}
