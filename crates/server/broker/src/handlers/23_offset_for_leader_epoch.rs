//! OffsetForLeaderEpoch v2-4 (KIP-101, KIP-320): where a leader epoch ended, for consumers that check for truncation.

use klamm_cluster::Topic;
use klamm_model::Epoch;
use klamm_protocol::{
    ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, Uuid,
    offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderPartition, OffsetForLeaderTopicResult},
};

use crate::{
    auth::authorizer::{Operation, Resource},
    offsets_topic::{self, partitions::first_offset},
    request::context::{Incoming, Stop},
};

/// Neither an epoch nor an offset.
const UNDEFINED: (i32, i64) = (-1, -1);

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: OffsetForLeaderEpochRequest<'a>,
) -> Result<OffsetForLeaderEpochResponse<'a>, Stop> {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            let found = find(incoming, &topic.topic, asked).await;
            let (leader_epoch, end_offset) = *found.as_ref().unwrap_or(&UNDEFINED);
            let error_code = found.err().unwrap_or_default();
            partitions.push(EpochEndOffset {
                error_code,
                partition: asked.partition,
                leader_epoch,
                end_offset,
            });
        }
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    Ok(OffsetForLeaderEpochResponse { topics, ..Default::default() })
}

/// In `__consumer_offsets`, where each epoch has its own range of offsets.
async fn find_derived(
    incoming: &Incoming,
    topic: &Topic,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    let partition = incoming.broker.locate_derived(topic, asked.partition, asked.current_leader_epoch)?;
    let end = match u32::try_from(asked.leader_epoch).map(Epoch) {
        Ok(wanted) if wanted < partition.epoch => first_offset(wanted.next()),
        Ok(wanted) if wanted == partition.epoch => incoming.broker.derived_log(&partition).await?.end(),
        _ => return Ok(UNDEFINED),
    };
    Ok((asked.leader_epoch, end))
}

async fn find(
    incoming: &Incoming,
    name: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    // Brokers ask, too.
    let may = incoming.may(Operation::ClusterAction, Resource::Cluster)
        || incoming.authorize(Operation::Describe, Resource::Topic(name));
    if !may {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let topic = incoming.broker.topic(name, Uuid::ZERO)?;
    if topic.id == offsets_topic::ID {
        return find_derived(incoming, &topic, asked).await;
    }
    let located = incoming.broker.locate(topic, asked.partition)?;
    let (view, epoch) = located.leading_view(asked.current_leader_epoch)?;
    let Ok(wanted) = u32::try_from(asked.leader_epoch) else { return Ok(UNDEFINED) };
    let found = view.end_of_epoch(Epoch(wanted), epoch);
    Ok(found.map_or(UNDEFINED, |(epoch, end)| (epoch.leader_epoch(), end)))
}
