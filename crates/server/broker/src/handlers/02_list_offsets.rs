//! ListOffsets v1-11: by timestamp, or by a special value: -1 latest, -2 earliest, -3 largest timestamp (KIP-734), -4
//! earliest local (KIP-405), -5 latest tiered (KIP-1005), -6 earliest pending upload (KIP-1023). There is no tiered
//! storage, so the last two find nothing.
//!
//! The response covers every record that was acknowledged before the request. An `acks=1` response is sent before the
//! record is durable, but readers see only durable records. So the handler first waits until the shard has settled.
//! For `read_committed`, records end at the last stable offset (KIP-98).
//! The replica id is ignored, as in Kafka: some clients send the broker's.

use std::{collections::BTreeSet, sync::Arc};

use indexmap::{IndexMap, map::Entry};
use klamm_cluster::Topic;
use klamm_model::ShardId;
use klamm_protocol::{
    ErrorCode, ListOffsetsRequest, ListOffsetsResponse, Uuid,
    list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopic, ListOffsetsTopicResponse,
    },
};
use klamm_records::DecompressCap;
use klamm_shard::TimestampQuery;

use crate::{
    auth::authorizer::{Operation, Resource},
    handlers::fetch::READ_COMMITTED,
    offsets_topic,
    request::{
        context::{Incoming, Stop},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
};

/// The first version that tells leader epochs.
const LEADER_EPOCHS_SINCE: i16 = 4;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The first version that knows each of the special times.
const SINCE: [(i64, i16); 4] =
    [(MAX_TIMESTAMP, 7), (EARLIEST_LOCAL, 8), (LATEST_TIERED, 9), (EARLIEST_PENDING_UPLOAD, 11)];

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: ListOffsetsRequest<'a>,
) -> Result<ListOffsetsResponse<'a>, Stop> {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut settled = BTreeSet::new();
    for asked in distinct(request.topics) {
        let may = incoming.authorize(Operation::Describe, Resource::Topic(&asked.name));
        let topic = match incoming.broker.topic(&asked.name, Uuid::ZERO) {
            _ if !may => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            found => found,
        };
        let mut occurrences =
            Occurrences::of(asked.partitions.iter().map(|partition| partition.partition_index));
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for partition in &asked.partitions {
            let found = match (occurrences.next(&partition.partition_index), &topic) {
                (Occurrence::Again, _) => continue,
                (Occurrence::First, _) => Err(ErrorCode::INVALID_REQUEST),
                (Occurrence::Only, Ok(topic)) => {
                    let committed = request.isolation_level == READ_COMMITTED;
                    find(incoming, topic, partition, committed, &mut settled).await
                }
                (Occurrence::Only, Err(error_code)) => Err(*error_code),
            };
            let mut answer = found.unwrap_or_else(|error_code| ListOffsetsPartitionResponse {
                error_code,
                ..nothing(partition.partition_index)
            });
            if incoming.version < LEADER_EPOCHS_SINCE {
                answer.leader_epoch = -1;
            }
            partitions.push(answer);
        }
        if partitions.is_empty() {
            continue;
        }
        topics.push(ListOffsetsTopicResponse { name: asked.name, partitions });
    }
    Ok(ListOffsetsResponse { topics, ..Default::default() })
}

/// As in Kafka, a topic that is named twice is one.
fn distinct(topics: Vec<ListOffsetsTopic<'_>>) -> Vec<ListOffsetsTopic<'_>> {
    let mut distinct: IndexMap<_, ListOffsetsTopic<'_>> = IndexMap::with_capacity(topics.len());
    for mut topic in topics {
        match distinct.entry(topic.name.clone()) {
            Entry::Vacant(new) => drop(new.insert(topic)),
            Entry::Occupied(mut known) => known.get_mut().partitions.append(&mut topic.partitions),
        }
    }
    distinct.into_values().collect()
}

/// The answer when no record fits.
fn nothing(partition_index: i32) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: ErrorCode::NONE,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    }
}

fn check_version(incoming: &Incoming, asked: &ListOffsetsPartition) -> Result<(), ErrorCode> {
    let is_too_old = SINCE.iter().any(|&(time, first)| asked.timestamp == time && incoming.version < first);
    if is_too_old { Err(ErrorCode::UNSUPPORTED_VERSION) } else { Ok(()) }
}

/// In `__consumer_offsets`, which begins at offset 0 and has no open transactions.
async fn find_derived(
    incoming: &Incoming,
    topic: &Topic,
    asked: &ListOffsetsPartition,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let broker = &incoming.broker;
    let partition = broker.locate_derived(topic, asked.partition_index, asked.current_leader_epoch)?;
    check_version(incoming, asked)?;
    let found = match asked.timestamp {
        EARLIEST | EARLIEST_LOCAL => Some((0, -1)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => None,
        LATEST => Some((broker.derived_log(&partition).await?.end(), -1)),
        MAX_TIMESTAMP => broker.derived_log(&partition).await?.find_by_time(None),
        time if time >= 0 => broker.derived_log(&partition).await?.find_by_time(Some(time)),
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let answer = nothing(asked.partition_index);
    let Some((offset, timestamp)) = found else { return Ok(answer) };
    Ok(ListOffsetsPartitionResponse {
        offset,
        timestamp,
        leader_epoch: partition.epoch.leader_epoch(),
        ..answer
    })
}

async fn find(
    incoming: &Incoming,
    topic: &Arc<Topic>,
    asked: &ListOffsetsPartition,
    committed: bool,
    settled: &mut BTreeSet<ShardId>,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    if topic.id == offsets_topic::ID {
        return find_derived(incoming, topic, asked).await;
    }
    let located = incoming.broker.locate(Arc::clone(topic), asked.partition_index)?;
    check_version(incoming, asked)?;
    if incoming.broker.local_shards.is_cut_off() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let (view, epoch) = located.leading_view(asked.current_leader_epoch)?;
    let answer = nothing(asked.partition_index);
    if settled.insert(located.shard_id) {
        located.shard.shard.settled().await.map_err(|error| errors::of_shard(&error))?;
    }
    let marks = view.watermarks();
    let end = if committed { marks.last_stable_offset } else { marks.high_watermark };
    let query = match asked.timestamp {
        LATEST => {
            let leader_epoch = epoch.leader_epoch();
            return Ok(ListOffsetsPartitionResponse { offset: end, leader_epoch, ..answer });
        }
        EARLIEST | EARLIEST_LOCAL => {
            let leader_epoch = view.epoch_of(marks.log_start).unwrap_or(epoch).leader_epoch();
            return Ok(ListOffsetsPartitionResponse { offset: marks.log_start, leader_epoch, ..answer });
        }
        LATEST_TIERED => return Ok(answer),
        EARLIEST_PENDING_UPLOAD => return Ok(answer),
        MAX_TIMESTAMP => TimestampQuery::Max,
        time if time >= 0 => TimestampQuery::AtOrAfter(time),
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let found = located.shard.view.find_by_time(&view, query, DecompressCap::default()).await;
    let found = found.map_err(|error| errors::of_read(&error))?.filter(|(found, _)| found.offset < end);
    let Some((found, found_epoch)) = found else { return Ok(answer) };
    Ok(ListOffsetsPartitionResponse {
        offset: found.offset,
        timestamp: found.timestamp,
        leader_epoch: found_epoch.unwrap_or(epoch).leader_epoch(),
        ..answer
    })
}
