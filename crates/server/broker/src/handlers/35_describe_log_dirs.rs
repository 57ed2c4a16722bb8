//! DescribeLogDirs v1-5: each store of records as a log directory, with the size of each partition in it. What moves to
//! another class is a future replica there, with its lag. v4: the size of the disk (KIP-827). v5: no directory is cordoned.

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
    request::context::{Incoming, Stop},
};

/// What is not known.
const UNKNOWN: i64 = -1;

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: DescribeLogDirsRequest<'a>,
) -> Result<DescribeLogDirsResponse<'a>, Stop> {
    let broker = &incoming.broker;
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(DescribeLogDirsResponse { error_code, ..Default::default() });
    }
    let asked: Option<BTreeMap<String, BTreeSet<i32>>> = request.topics.map(|topics| {
        let mut asked = BTreeMap::<_, BTreeSet<_>>::new();
        for topic in topics {
            asked.entry(topic.topic.into_owned()).or_default().extend(topic.partitions);
        }
        asked
    });
    let image = broker.local_shards.image.load();
    let mut results = Vec::new();
    for (class, name) in &broker.config.log_dirs {
        let topics = topics(broker, &image, *class, name, asked.as_ref());
        // Memory is there for those who use it.
        if *class == StorageClass::Memory && topics.is_empty() {
            continue;
        }
        let space = match class {
            StorageClass::Disk => broker.env.disk.space(Path::new(name)).await.ok(),
            _ => None,
        };
        let told = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        results.push(DescribeLogDirsResult {
            error_code: ErrorCode::NONE,
            log_dir: name.clone().into(),
            topics,
            total_bytes: space.map_or(UNKNOWN, |space| told(space.total)),
            usable_bytes: space.map_or(UNKNOWN, |space| told(space.usable)),
            is_cordoned: false,
        });
    }
    Ok(DescribeLogDirsResponse { results, ..Default::default() })
}

/// Whether the log directory `name`, a store of `class`, keeps a shard.
pub(crate) fn has_shard(
    broker: &Broker,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    shard: ShardId,
) -> bool {
    let dir = broker.shard_dirs.get().and_then(|dirs| dirs.get(&shard));
    image.class_of(shard) == Some(class) && (class != StorageClass::Disk || dir.is_none_or(|dir| dir == name))
}

/// The partitions that are in a store, or move there.
fn topics<'a>(
    broker: &Broker,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    asked: Option<&BTreeMap<String, BTreeSet<i32>>>,
) -> Vec<DescribeLogDirsTopic<'a>> {
    let is_here = |shard: ShardId| has_shard(broker, image, class, name, shard);
    let mut topics = Vec::new();
    // A request that names topics costs nothing for the others.
    let selected: Vec<_> = match asked {
        Some(asked) => asked
            .iter()
            .filter_map(|(name, indexes)| Some((image.topic_named(name)?, Some(indexes))))
            .collect(),
        None => image.topics().map(|topic| (topic, None)).collect(),
    };
    for (topic, wanted) in selected {
        let mut partitions = Vec::new();
        for (index, partition) in (0..).zip(&topic.partitions) {
            if wanted.is_some_and(|indexes| !indexes.contains(&index)) {
                continue;
            }
            let id = PartitionId { topic: topic.id, index };
            let view = |shard: ShardId| broker.local_shards.shard(shard)?.view.get(id);
            // In a cluster, the broker that leads a partition tells of it.
            let Some(present) = view(partition.shard) else { continue };
            let told = |bytes: u64, offset_lag: i64, is_future_key| DescribeLogDirsPartition {
                partition_index: index,
                partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
                offset_lag,
                is_future_key,
            };
            if is_here(partition.shard) {
                partitions.push(told(present.bytes(), 0, false));
            }
            // Kafka's word for what moves to another directory is future.
            if let Some(one) = image.move_of(id).filter(|one| is_here(one.to)) {
                let (marks, future) = (present.watermarks(), view(one.to));
                let copied = future.as_ref().map_or(marks.log_start, |view| view.watermarks().high_watermark);
                let bytes = future.map_or(0, |view| view.bytes());
                partitions.push(told(bytes, (marks.high_watermark - copied).max(0), true));
            }
        }
        if !partitions.is_empty() {
            topics.push(DescribeLogDirsTopic { name: topic.name.as_str().to_owned().into(), partitions });
        }
    }
    topics
}
