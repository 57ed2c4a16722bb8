//! DescribeLogDirs v1-5: reports each record store as a log directory, with the size of each partition in it. A partition that is moving to
//! another storage class appears there as a future replica, with its lag. v4: the size of the disk (KIP-827). v5: no directory is cordoned.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use klamm_cluster::Cluster;
use klamm_model::{PartitionId, ShardId, StorageClass};
use klamm_protocol::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ErrorCode,
    describe_log_dirs::{DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic},
};

use crate::{
    Broker,
    auth::authorizer::{Operation, Resource},
    request::context::{Incoming, NoResponse},
};

/// The size that is reported if a log directory's capacity is unknown.
const UNKNOWN_CAPACITY: i64 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: DescribeLogDirsRequest<'a>,
) -> Result<DescribeLogDirsResponse<'a>, NoResponse> {
    let broker = &incoming.broker;
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(DescribeLogDirsResponse { error_code, ..Default::default() });
    }
    let requested: Option<BTreeMap<String, BTreeSet<i32>>> = request.topics.map(|topics| {
        let mut requested = BTreeMap::<_, BTreeSet<_>>::new();
        for topic in topics {
            requested.entry(topic.topic.into_owned()).or_default().extend(topic.partitions);
        }
        requested
    });
    let image = broker.local_shards.image.load();
    let mut results = Vec::new();
    for (class, name) in &broker.config.log_dirs {
        let topics = describe_topics(broker, &image, *class, name, requested.as_ref());
        // The memory store is listed only if it holds partitions.
        if *class == StorageClass::Memory && topics.is_empty() {
            continue;
        }
        let space = match class {
            StorageClass::Disk => broker.env.disk.space(Path::new(name)).await.ok(),
            _ => None,
        };
        let to_i64 = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        results.push(DescribeLogDirsResult {
            error_code: ErrorCode::NONE,
            log_dir: name.clone().into(),
            topics,
            total_bytes: space.map_or(UNKNOWN_CAPACITY, |space| to_i64(space.total)),
            usable_bytes: space.map_or(UNKNOWN_CAPACITY, |space| to_i64(space.usable)),
            is_cordoned: false,
        });
    }
    Ok(DescribeLogDirsResponse { results, ..Default::default() })
}

/// Returns whether the log directory `name`, a store of `class`, holds the shard.
pub(crate) fn log_dir_holds_shard(
    broker: &Broker,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    shard: ShardId,
) -> bool {
    let dir = broker.shard_dirs.get().and_then(|dirs| dirs.get(&shard));
    image.class_of(shard) == Some(class) && (class != StorageClass::Disk || dir.is_none_or(|dir| dir == name))
}

/// Describes the partitions that are in a log directory or are moving to it, grouped by topic.
fn describe_topics<'a>(
    broker: &Broker,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    requested: Option<&BTreeMap<String, BTreeSet<i32>>>,
) -> Vec<DescribeLogDirsTopic<'a>> {
    let is_here = |shard: ShardId| log_dir_holds_shard(broker, image, class, name, shard);
    let mut topics = Vec::new();
    // If the request lists topics, look up only those, so that the cost does not depend on the other topics.
    let selected: Vec<_> = match requested {
        Some(requested) => requested
            .iter()
            .filter_map(|(name, indexes)| Some((image.topic_named(name)?, Some(indexes))))
            .collect(),
        None => image.topics().map(|topic| (topic, None)).collect(),
    };
    for (topic, requested_indexes) in selected {
        let mut partitions = Vec::new();
        for (index, partition) in (0..).zip(&topic.partitions) {
            if requested_indexes.is_some_and(|indexes| !indexes.contains(&index)) {
                continue;
            }
            let id = PartitionId { topic: topic.id, index };
            let view = |shard: ShardId| broker.local_shards.shard(shard)?.view.get(id);
            // In a cluster, only the partition's leader reports it.
            let Some(current) = view(partition.shard) else { continue };
            let describe = |bytes: u64, offset_lag: i64, is_future_key| DescribeLogDirsPartition {
                partition_index: index,
                partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
                offset_lag,
                is_future_key,
            };
            if is_here(partition.shard) {
                partitions.push(describe(current.bytes(), 0, false));
            }
            // Kafka calls a replica that is moving to this directory a future replica.
            if let Some(moving) = image.move_of(id).filter(|moving| is_here(moving.to)) {
                let (marks, future) = (current.watermarks(), view(moving.to));
                let copied = future.as_ref().map_or(marks.log_start, |view| view.watermarks().high_watermark);
                let bytes = future.map_or(0, |view| view.bytes());
                partitions.push(describe(bytes, (marks.high_watermark - copied).max(0), true));
            }
        }
        if !partitions.is_empty() {
            topics.push(DescribeLogDirsTopic { name: topic.name.as_str().to_owned().into(), partitions });
        }
    }
    topics
}
