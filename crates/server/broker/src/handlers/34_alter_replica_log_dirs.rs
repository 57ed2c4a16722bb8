//! AlterReplicaLogDirs v1-2 (KIP-113). It moves nothing, because a log directory holds whole shards (ADR 0034), and a topic's configuration
//! chooses its store. It succeeds for the directory that a partition is in or is moving to, and returns POLICY_VIOLATION for any other
//! directory that DescribeLogDirs may list. If a request lists a partition twice, the last entry wins.

use indexmap::IndexMap;
use klamm_model::{PartitionId, StorageClass};
use klamm_protocol::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, ErrorCode, Str, Uuid,
    alter_replica_log_dirs::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult},
};

use crate::{
    MetadataService,
    auth::authorizer::{Operation, Resource},
    handlers::describe_log_dirs::{has_disk_replica, log_dir_holds_shard},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, MetadataService>,
    request: AlterReplicaLogDirsRequest<'a>,
) -> Result<AlterReplicaLogDirsResponse<'a>, NoResponse> {
    let service = &incoming.service;
    let is_authorized = incoming.authorize(Operation::Alter, Resource::Cluster);
    let mut topics = IndexMap::<Str<'a>, IndexMap<i32, ErrorCode>>::new();
    for dir in request.dirs {
        let log_dir = service.config.log_dirs.iter().find(|(_, name)| name.as_str() == &*dir.path);
        for topic in dir.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            let codes = topics.entry(topic.name.clone()).or_default();
            for index in topic.partitions {
                let result = match log_dir {
                    _ if !is_authorized => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
                    None => Err(ErrorCode::LOG_DIR_NOT_FOUND),
                    Some((class, name)) => check_log_dir(service, &topic.name, index, *class, name),
                };
                codes.insert(index, result.err().unwrap_or_default());
            }
        }
    }
    let results = topics.into_iter().map(|(topic_name, codes)| {
        let partitions = codes.into_iter().map(|(partition_index, error_code)| {
            AlterReplicaLogDirPartitionResult { partition_index, error_code }
        });
        AlterReplicaLogDirTopicResult { topic_name, partitions: partitions.collect() }
    });
    Ok(AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() })
}

/// Succeeds if the partition ends up in the log directory `dir` without any change.
fn check_log_dir(
    service: &MetadataService,
    topic: &str,
    index: i32,
    class: StorageClass,
    dir: &str,
) -> Result<(), ErrorCode> {
    let (topic, image) = (service.topic(topic, Uuid::ZERO)?, service.local_shards.image.load());
    let id = PartitionId { topic: topic.id, index };
    // As in DescribeLogDirs, the leader and the brokers with a replica on disk have a partition in their directories.
    let current = match service.locate(topic, index) {
        Ok(located) => located.shard_id,
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => image
            .partition(id)
            .map(|location| location.shard)
            .filter(|shard| has_disk_replica(service, &image, *shard))
            .ok_or(ErrorCode::REPLICA_NOT_AVAILABLE)?,
        Err(other) => return Err(other),
    };
    let shard = image.move_of(id).map_or(current, |moving| moving.to);
    if log_dir_holds_shard(service, &image, class, dir, shard) {
        Ok(())
    } else {
        Err(ErrorCode::POLICY_VIOLATION)
    }
}
