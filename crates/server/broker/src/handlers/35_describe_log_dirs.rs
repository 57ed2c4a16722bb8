//! DescribeLogDirs v1-5: reports each record store as a log directory, with the size of each partition in it. A partition that is moving to
//! another storage class appears there as a future replica, with its lag. v4: the size of the disk (KIP-827). v5: no directory is cordoned.
//!
//! A broker lists the partitions that it leads, and those of which its disk has a replica, with the sizes that their leaders report. A
//! partition in a shared store is stored once, so only its leader lists it.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use klamm_cluster::{Cluster, Topic};
use klamm_model::{PartitionId, ShardId, StorageClass};
use klamm_protocol::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, ErrorCode,
    describe_log_dirs::{
        DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
    },
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    cluster::leader_query::{self, LeaderQuery, PartitionsByTopic},
    request::context::{NoResponse, Routed},
};

/// The size that is reported if a log directory's capacity is unknown.
const UNKNOWN_CAPACITY: i64 = -1;
/// The version in which a follower asks a leader. Every release serves it.
const LEADER_QUERY_VERSION: i16 = 4;

/// The leaders' entries for the partitions that this broker follows: the current replica, and the future replica of a move.
type FollowedPartitions = BTreeMap<PartitionId, Vec<DescribeLogDirsPartition>>;

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: DescribeLogDirsRequest<'a>,
) -> Result<DescribeLogDirsResponse<'a>, NoResponse> {
    let service = &incoming.service;
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return Ok(DescribeLogDirsResponse { error_code, ..Default::default() });
    }
    let requested: Option<PartitionsByTopic> = request.topics.map(|topics| {
        let mut requested = BTreeMap::<_, BTreeSet<_>>::new();
        for topic in topics {
            requested.entry(topic.topic.into_owned()).or_default().extend(topic.partitions);
        }
        requested
    });
    let image = service.local_shards.image.load();
    let selected = select_partitions(&image, requested.as_ref());
    let followed = describe_followed_partitions(incoming, &image, &selected).await;
    let mut results = Vec::new();
    for (class, name) in &service.config.log_dirs {
        let topics = describe_topics(service, &image, *class, name, &selected, &followed);
        // The memory store is listed only if it holds partitions.
        if *class == StorageClass::Memory && topics.is_empty() {
            continue;
        }
        let space = match (class, &service.config.replica_dir) {
            (StorageClass::Disk, _) => service.env.disk.space(Path::new(name)).await.ok(),
            (StorageClass::Replicated, Some(dir)) => replicas_space(service, dir).await,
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

/// Returns the total space of the directories that hold replicas.
async fn replicas_space(service: &MetadataService, first: &Path) -> Option<klamm_env::Space> {
    let mut sum = service.env.disk.space(first).await.ok()?;
    for dir in service.process.further_replica_dirs() {
        let space = service.env.disk.space(dir).await.ok()?;
        (sum.total, sum.usable) = (sum.total + space.total, sum.usable + space.usable);
    }
    Some(sum)
}

/// Returns whether the log directory `name`, a store of `class`, holds the shard.
pub(crate) fn log_dir_holds_shard(
    service: &MetadataService,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    shard: ShardId,
) -> bool {
    let dir = service.process.shard_dir(shard);
    image.class_of(shard) == Some(class) && (class != StorageClass::Disk || dir.is_none_or(|dir| dir == name))
}

/// Returns whether this broker's disk has a replica of the shard.
pub(crate) fn has_disk_replica(service: &MetadataService, image: &Cluster, shard: ShardId) -> bool {
    image.replicas(shard).iter().any(|replica| replica.broker == service.config.id)
}

/// A topic, with the id and the shard of each of its requested partitions.
struct SelectedTopic {
    topic: Arc<Topic>,
    partitions: Vec<(PartitionId, ShardId)>,
}

fn select_partitions(image: &Cluster, requested: Option<&PartitionsByTopic>) -> Vec<SelectedTopic> {
    let select = |topic: &Arc<Topic>, indexes: Option<&BTreeSet<i32>>| {
        let partitions = (0..)
            .zip(&topic.partitions)
            .filter(|(index, _)| indexes.is_none_or(|indexes| indexes.contains(index)))
            .map(|(index, partition)| (PartitionId { topic: topic.id, index }, partition.shard));
        SelectedTopic { topic: Arc::clone(topic), partitions: partitions.collect() }
    };
    // If the request lists topics, look up only those, so that the cost does not depend on the other topics.
    match requested {
        Some(requested) => requested
            .iter()
            .filter_map(|(name, indexes)| Some(select(image.topic_named(name)?, Some(indexes))))
            .collect(),
        None => image.topics().map(|topic| select(topic, None)).collect(),
    }
}

/// Asks the leaders about the partitions that are on this broker's disk or are moving to it. A partition whose leader does not respond is
/// missing from the result.
async fn describe_followed_partitions(
    incoming: &Routed<'_, MetadataService>,
    image: &Cluster,
    selected: &[SelectedTopic],
) -> FollowedPartitions {
    let (service, mut query) = (&incoming.service, LeaderQuery::default());
    for SelectedTopic { topic, partitions } in selected {
        for &(id, shard) in partitions {
            if let Some((leader, _)) = image.owner(shard)
                && leader != service.config.id
                && (has_disk_replica(service, image, shard)
                    || image.move_of(id).is_some_and(|moving| has_disk_replica(service, image, moving.to)))
            {
                query.add(leader, topic.name.as_str(), id.index);
            }
        }
    }
    let requests = query.encode(incoming, LEADER_QUERY_VERSION, |partitions| {
        let topics = partitions.into_iter().map(|(name, indexes)| DescribableLogDirTopic {
            topic: name.into(),
            partitions: indexes.into_iter().collect(),
        });
        DescribeLogDirsRequest { topics: Some(topics.collect()) }
    });
    let mut followed = FollowedPartitions::new();
    for frame in leader_query::send(incoming, requests).await {
        let response = leader_query::decode::<DescribeLogDirsRequest<'_>>(&frame, LEADER_QUERY_VERSION);
        for described in response.into_iter().flat_map(|response| response.results).flat_map(|dir| dir.topics)
        {
            let Some(topic) = image.topic_named(&described.name) else { continue };
            for partition in described.partitions {
                let id = PartitionId { topic: topic.id, index: partition.partition_index };
                followed.entry(id).or_default().push(partition);
            }
        }
    }
    followed
}

/// Describes the partitions that are in a log directory or are moving to it, grouped by topic.
fn describe_topics<'a>(
    service: &MetadataService,
    image: &Cluster,
    class: StorageClass,
    name: &str,
    selected: &[SelectedTopic],
    followed: &FollowedPartitions,
) -> Vec<DescribeLogDirsTopic<'a>> {
    let is_here = |shard: ShardId| log_dir_holds_shard(service, image, class, name, shard);
    let mut topics = Vec::new();
    for SelectedTopic { topic, partitions: selected_partitions } in selected {
        let mut partitions = Vec::new();
        for &(id, shard) in selected_partitions {
            let view = |shard: ShardId| service.local_shards.shard(shard)?.view.get(id);
            let Some(current) = view(shard) else {
                for entry in followed.get(&id).into_iter().flatten() {
                    let holder = if entry.is_future_key {
                        image.move_of(id).map(|moving| moving.to)
                    } else {
                        Some(shard)
                    };
                    if holder
                        .is_some_and(|holder| is_here(holder) && has_disk_replica(service, image, holder))
                    {
                        partitions.push(entry.clone());
                    }
                }
                continue;
            };
            let describe = |bytes: u64, offset_lag: i64, is_future_key| DescribeLogDirsPartition {
                partition_index: id.index,
                partition_size: i64::try_from(bytes).unwrap_or(i64::MAX),
                offset_lag,
                is_future_key,
            };
            if is_here(shard) {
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
