//! ListOffsets v1-11: by timestamp, or by a special value: -1 latest, -2 earliest, -3 largest timestamp (KIP-734), -4 earliest local
//! (KIP-405), -5 latest tiered (KIP-1005), -6 earliest pending upload (KIP-1023). Klamm reports no tiered offsets, so the last two always
//! return -1.
//!
//! The response covers every record that was acknowledged before the request. An `acks=1` response is sent before the record is durable,
//! but readers see only durable records. So the handler first waits until the shard's pending writes are durable. For `read_committed`, the
//! log ends at the last stable offset (KIP-98). The replica id is ignored, as in Kafka: some clients send the broker's id.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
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
    FetchService,
    auth::authorizer::{Operation, Resource},
    handlers::fetch::READ_COMMITTED,
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        errors,
        occurrences::{Occurrence, Occurrences},
    },
    zones::forward,
};

/// The first version whose response includes leader epochs.
const LEADER_EPOCHS_SINCE: i16 = 4;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// Each special timestamp, with the first version that supports it.
const SPECIAL_TIMESTAMPS_SINCE: [(i64, i16); 4] =
    [(MAX_TIMESTAMP, 7), (EARLIEST_LOCAL, 8), (LATEST_TIERED, 9), (EARLIEST_PENDING_UPLOAD, 11)];

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, FetchService>,
    request: ListOffsetsRequest<'a>,
) -> Result<ListOffsetsResponse<'a>, NoResponse> {
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut settled_shards = settle_shards_together(incoming, &request.topics).await;
    for requested in merge_duplicate_topics(request.topics) {
        let is_authorized = incoming.authorize(Operation::Describe, Resource::Topic(&requested.name));
        let topic = match incoming.service.metadata.topic(&requested.name, Uuid::ZERO) {
            _ if !is_authorized => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            found => found,
        };
        let mut occurrences =
            Occurrences::of(requested.partitions.iter().map(|partition| partition.partition_index));
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for partition in &requested.partitions {
            let found = match (occurrences.next(&partition.partition_index), &topic) {
                (Occurrence::Duplicate, _) => continue,
                (Occurrence::First, _) => Err(ErrorCode::INVALID_REQUEST),
                (Occurrence::Only, Ok(topic)) => {
                    let read_committed = request.isolation_level == READ_COMMITTED;
                    find_offset(incoming, topic, partition, read_committed, &mut settled_shards).await
                }
                (Occurrence::Only, Err(error_code)) => Err(*error_code),
            };
            let mut response = found.unwrap_or_else(|error_code| ListOffsetsPartitionResponse {
                error_code,
                ..empty_response(partition.partition_index)
            });
            if incoming.version < LEADER_EPOCHS_SINCE {
                response.leader_epoch = -1;
            }
            partitions.push(response);
        }
        if partitions.is_empty() {
            continue;
        }
        topics.push(ListOffsetsTopicResponse { name: requested.name, partitions });
    }
    Ok(forward::list_offsets(incoming, ListOffsetsResponse { topics, ..Default::default() }).await)
}

/// On an object store, waits for the pending writes of all requested shards at once. Returns the shards for which that succeeded.
async fn settle_shards_together(
    incoming: &Routed<'_, FetchService>,
    topics: &[ListOffsetsTopic<'_>],
) -> BTreeSet<ShardId> {
    let (service, mut shards) = (&incoming.service, BTreeMap::new());
    if !service.process.has_object_store() || service.local_shards.is_cut_off() {
        return BTreeSet::new();
    }
    for requested in
        topics.iter().filter(|topic| incoming.may(Operation::Describe, Resource::Topic(&topic.name)))
    {
        let Ok(topic) = service.metadata.topic(&requested.name, Uuid::ZERO) else { continue };
        let located = requested
            .partitions
            .iter()
            .flat_map(|each| service.metadata.locate(Arc::clone(&topic), each.partition_index));
        shards.extend(located.map(|located| (located.shard_id, located.shard.shard)));
    }
    let waits: Vec<_> = shards.values().map(|shard| shard.wait_until_durable()).collect();
    let results = join_all(waits).await;
    shards.into_keys().zip(results).filter_map(|(id, result)| result.is_ok().then_some(id)).collect()
}

/// Merges the partitions of a topic that the request lists more than once, as Kafka does.
fn merge_duplicate_topics(topics: Vec<ListOffsetsTopic<'_>>) -> Vec<ListOffsetsTopic<'_>> {
    let mut distinct: IndexMap<_, ListOffsetsTopic<'_>> = IndexMap::with_capacity(topics.len());
    for mut topic in topics {
        match distinct.entry(topic.name.clone()) {
            Entry::Vacant(new) => drop(new.insert(topic)),
            Entry::Occupied(mut known) => known.get_mut().partitions.append(&mut topic.partitions),
        }
    }
    distinct.into_values().collect()
}

/// Returns the response for a partition in which no record matches: offset -1, without an error.
fn empty_response(partition_index: i32) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: ErrorCode::NONE,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    }
}

fn check_timestamp_supported(
    incoming: &Routed<'_, FetchService>,
    requested: &ListOffsetsPartition,
) -> Result<(), ErrorCode> {
    let is_too_old = SPECIAL_TIMESTAMPS_SINCE
        .iter()
        .any(|&(time, first)| requested.timestamp == time && incoming.version < first);
    if is_too_old { Err(ErrorCode::UNSUPPORTED_VERSION) } else { Ok(()) }
}

/// Looks up an offset in `__consumer_offsets`, whose derived log starts at offset 0 and has no open transactions.
async fn find_derived_offset(
    incoming: &Routed<'_, FetchService>,
    topic: &Topic,
    requested: &ListOffsetsPartition,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    let service = &incoming.service;
    let partition =
        service.locate_derived_partition(topic, requested.partition_index, requested.current_leader_epoch)?;
    check_timestamp_supported(incoming, requested)?;
    let found = match requested.timestamp {
        EARLIEST | EARLIEST_LOCAL => Some((0, -1)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => None,
        LATEST => Some((service.derived_log(&partition).await?.end(), -1)),
        MAX_TIMESTAMP => service.derived_log(&partition).await?.find_by_time(None),
        time if time >= 0 => service.derived_log(&partition).await?.find_by_time(Some(time)),
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let response = empty_response(requested.partition_index);
    let Some((offset, timestamp)) = found else { return Ok(response) };
    Ok(ListOffsetsPartitionResponse {
        offset,
        timestamp,
        leader_epoch: partition.epoch.leader_epoch(),
        ..response
    })
}

async fn find_offset(
    incoming: &Routed<'_, FetchService>,
    topic: &Arc<Topic>,
    requested: &ListOffsetsPartition,
    read_committed: bool,
    settled_shards: &mut BTreeSet<ShardId>,
) -> Result<ListOffsetsPartitionResponse, ErrorCode> {
    if topic.id == offsets_topic::ID {
        return find_derived_offset(incoming, topic, requested).await;
    }
    let located = incoming.service.metadata.locate(Arc::clone(topic), requested.partition_index)?;
    check_timestamp_supported(incoming, requested)?;
    if incoming.service.local_shards.is_cut_off() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let (view, epoch) = located.view_for_end_offset(requested.current_leader_epoch)?;
    let response = empty_response(requested.partition_index);
    if settled_shards.insert(located.shard_id) {
        located.shard.shard.wait_until_durable().await.map_err(|error| errors::shard_error_code(&error))?;
    }
    let marks = view.watermarks();
    let end = if read_committed { marks.last_stable_offset } else { marks.high_watermark };
    let query = match requested.timestamp {
        LATEST => {
            let leader_epoch = epoch.leader_epoch();
            return Ok(ListOffsetsPartitionResponse { offset: end, leader_epoch, ..response });
        }
        EARLIEST | EARLIEST_LOCAL => {
            let leader_epoch = view.epoch_of(marks.log_start).unwrap_or(epoch).leader_epoch();
            return Ok(ListOffsetsPartitionResponse { offset: marks.log_start, leader_epoch, ..response });
        }
        LATEST_TIERED => return Ok(response),
        EARLIEST_PENDING_UPLOAD => return Ok(response),
        MAX_TIMESTAMP => TimestampQuery::Max,
        time if time >= 0 => TimestampQuery::AtOrAfter(time),
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let found = located.shard.view.find_by_time(&view, query, DecompressCap::default()).await;
    let found =
        found.map_err(|error| errors::read_error_code(&error))?.filter(|(found, _)| found.offset < end);
    let Some((found, found_epoch)) = found else { return Ok(response) };
    Ok(ListOffsetsPartitionResponse {
        offset: found.offset,
        timestamp: found.timestamp,
        leader_epoch: found_epoch.unwrap_or(epoch).leader_epoch(),
        ..response
    })
}
