//! AlterPartitionReassignments v0-1 (KIP-455). A partition has the replicas of its shard, so only the first broker of a replica list
//! matters: the partition moves into a shard of that broker, which then leads it. The other brokers in the list must be registered.
//!
//! If all partitions of a shard go to one broker, the shard is transferred instead, and nothing is copied. Either way the shard is pinned,
//! so that the controller does not undo the reassignment. Metadata lists the replicas in the requested order.
//!
//! On the brokers' own disks, a longer list raises the replication factor (`cluster/factor_change.rs`). v1: the request can forbid
//! that.

use std::{collections::BTreeMap, sync::Arc};

use klamm_cluster::{Cluster, Command, Pool, Reply, Topic};
use klamm_model::{BrokerId, PartitionId, ShardId, StorageClass};
use klamm_protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode, Uuid,
    alter_partition_reassignments::{
        ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
    },
};
use klamm_shard::Ack;

use crate::{
    AdminService,
    auth::authorizer::{Operation, Resource},
    cluster::{factor_change::FactorChange, topics::TopicError},
    concurrent::Concurrent,
    observability::audit,
    offsets_topic,
    request::{
        context::{NoResponse, Routed},
        errors,
    },
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AdminService>,
    request: AlterPartitionReassignmentsRequest<'a>,
) -> Result<AlterPartitionReassignmentsResponse<'a>, NoResponse> {
    let mut response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_message: None,
        ..Default::default()
    };
    if !incoming.authorize(Operation::Alter, Resource::Cluster) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        response.error_message = Some(response.error_code.text().into());
        return Ok(response);
    }
    let image = incoming.service.local_shards.image.load();
    let plan = |requested: &ReassignableTopic<'_>| match image.topic_named(&requested.name) {
        Some(topic) => {
            FactorChange::plan(incoming, &image, topic, requested, request.allow_replication_factor_change)
        }
        None => Ok(None),
    };
    let factor_changes: Vec<_> = request.topics.iter().map(plan).collect();
    let keeping_factor =
        request.topics.iter().zip(&factor_changes).filter(|(_, change)| matches!(change, Ok(None)));
    let leaders = requested_leaders(incoming, &image, keeping_factor.map(|(topic, _)| topic));
    let transfers = image.transferable_shards(&leaders);
    let mut shard_loads = ShardPartitionCounts::new(&image, &transfers);
    let mut responses = Concurrent::new();
    for (topic, factor_change) in request.topics.into_iter().zip(factor_changes) {
        let placements = match &factor_change {
            Ok(None) => choose_shards(incoming, &mut shard_loads, &topic),
            Ok(Some(_)) | Err(_) => Vec::new(),
        };
        let response = async move {
            let results = match factor_change {
                Ok(None) => reassign(incoming, &topic, placements).await,
                Ok(Some(change)) => vec![Box::pin(change.apply(incoming)).await; topic.partitions.len()],
                Err(error) => vec![Err(error); topic.partitions.len()],
            };
            topic_response(topic, results)
        };
        responses.add(Box::pin(response)).await;
    }
    response.responses = responses.finish().await;
    // Wait for the shard transfers before responding, because ListPartitionReassignments does not show them.
    incoming.wait_for(incoming.service.controller.await_pinned_leaders(&transfers)).await;
    Ok(response)
}

/// Returns the requested leader of each partition whose replica list is valid.
fn requested_leaders<'a, 'b: 'a>(
    incoming: &Routed<'_, AdminService>,
    image: &Cluster,
    topics: impl Iterator<Item = &'a ReassignableTopic<'b>>,
) -> BTreeMap<PartitionId, BrokerId> {
    let mut leaders = BTreeMap::new();
    for requested in topics {
        let Some(topic) = image.topic_named(&requested.name) else { continue };
        for partition in &requested.partitions {
            if let Some(replicas) = &partition.replicas
                && incoming.service.controller.check_assignment(replicas).is_ok()
            {
                leaders
                    .insert(PartitionId { topic: topic.id, index: partition.partition_index }, replicas[0]);
            }
        }
    }
    leaders
}

/// The pool, owner and partition count of each partition shard, including the changes that this request is about to make.
struct ShardPartitionCounts(BTreeMap<ShardId, (Pool, BrokerId, u32)>);

impl ShardPartitionCounts {
    fn new(image: &Cluster, transfers: &BTreeMap<ShardId, BrokerId>) -> Self {
        let load = |(id, shard): (ShardId, klamm_cluster::Shard)| {
            let owner = transfers.get(&id).copied().or(image.pin_of(id)).or(shard.owner);
            Some((id, (image.pool_of(id)?, owner?, shard.partitions)))
        };
        Self(image.shards().filter_map(load).collect())
    }

    fn owner(&self, shard: ShardId) -> Option<BrokerId> {
        self.0.get(&shard).map(|load| load.1)
    }

    /// Picks the broker's shard in `pool` that has the fewest partitions, and counts one more partition for it.
    fn allocate(&mut self, pool: Pool, broker: BrokerId) -> Option<ShardId> {
        let candidates = self.0.iter_mut().filter(|(_, load)| (load.0, load.1) == (pool, broker));
        let (id, (.., partitions)) = candidates.min_by_key(|(_, (.., partitions))| *partitions)?;
        *partitions += 1;
        Some(*id)
    }
}

/// The topic of a requested partition, its index, and its new shard.
type Placement = Result<(Arc<Topic>, i32, ShardId), TopicError>;

/// Places the requested partitions of a topic that keeps its replication factor.
fn choose_shards(
    incoming: &Routed<'_, AdminService>,
    shard_loads: &mut ShardPartitionCounts,
    requested: &ReassignableTopic<'_>,
) -> Vec<Placement> {
    let unknown =
        |subject: String| (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("Unable to find {subject}."));
    let topic = incoming.service.metadata.topic(&requested.name, Uuid::ZERO);
    let topic = topic.map_err(|_| unknown(format!("a topic named {}", requested.name.escape_debug())));
    let placement = |partition: &ReassignablePartition| {
        let topic = topic.clone()?;
        if !topic.has_partition(partition.partition_index) {
            return Err(unknown(format!("partition {}:{}", topic.name, partition.partition_index)));
        }
        let (index, shard) = target_shard(incoming, shard_loads, &topic, partition)?;
        Ok((topic, index, shard))
    };
    requested.partitions.iter().map(placement).collect()
}

/// Moves the partitions that were placed. Returns the result for each requested partition.
async fn reassign(
    incoming: &Routed<'_, AdminService>,
    requested: &ReassignableTopic<'_>,
    mut placements: Vec<Placement>,
) -> Vec<Result<(), TopicError>> {
    let (mut changes, mut pins, mut orders, mut placed_topic) =
        (Vec::new(), BTreeMap::new(), Vec::new(), None);
    for (partition, placement) in requested.partitions.iter().zip(&placements) {
        let Ok((topic, index, shard)) = placement else { continue };
        changes.push((*index, *shard));
        placed_topic = Some(Arc::clone(topic));
        // A cancellation has no replica list, so it pins no shard.
        if let Some(replicas) = &partition.replicas {
            pins.insert(*shard, replicas[0]);
            orders.push((PartitionId { topic: topic.id, index: *index }, replicas.clone()));
        }
    }
    if let Some(topic) = placed_topic
        && let Err(error) = apply_reassignments(incoming, &topic, changes, pins, orders).await
    {
        placements
            .iter_mut()
            .filter(|placement| placement.is_ok())
            .for_each(|placement| *placement = Err(error.clone()));
    }
    placements.into_iter().map(|placement| placement.map(drop)).collect()
}

fn topic_response(
    requested: ReassignableTopic<'_>,
    results: Vec<Result<(), TopicError>>,
) -> ReassignableTopicResponse<'_> {
    let to_response = |(partition, result): (&ReassignablePartition, Result<(), TopicError>)| {
        let (error_code, message) =
            result.err().map_or((ErrorCode::NONE, None), |(code, message)| (code, Some(message)));
        // As in Kafka, the error has no message if there is no reassignment to cancel.
        let message = message.filter(|_| error_code != ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
        let partition_index = partition.partition_index;
        ReassignablePartitionResponse { partition_index, error_code, error_message: message.map(Into::into) }
    };
    let partitions = requested.partitions.iter().zip(results).map(to_response).collect();
    ReassignableTopicResponse { name: requested.name, partitions }
}

/// Returns the partition's index, and the shard that the partition should be in after the request.
fn target_shard(
    incoming: &Routed<'_, AdminService>,
    shard_loads: &mut ShardPartitionCounts,
    topic: &Topic,
    requested: &ReassignablePartition,
) -> Result<(i32, ShardId), TopicError> {
    let (service, index) = (&incoming.service, requested.partition_index);
    let image = service.local_shards.image.load();
    let current_shard = topic.partitions[index as usize].shard;
    let Some(replicas) = &requested.replicas else {
        // A null replica list cancels the reassignment, so the partition stays in its current shard.
        let id = PartitionId { topic: topic.id, index };
        let is_moving = image.reassignments().any(|(moving, _)| moving == id);
        let code = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
        return if is_moving { Ok((index, current_shard)) } else { Err((code, code.text().to_owned())) };
    };
    offsets_topic::require_stored_topic(topic.id, "reassigned")?;
    service.controller.check_assignment(replicas)?;
    let (leader, class) = (replicas[0], topic.class);
    // A partition outside its topic's pool has to leave its shard, whoever owns that.
    let may_stay = image.pool_of(current_shard) == Some(topic.pool())
        && shard_loads.owner(current_shard) == Some(leader);
    if service.local_shards.peers().is_none() || may_stay {
        return Ok((index, current_shard));
    }
    let shard = shard_loads.allocate(topic.pool(), leader).ok_or_else(|| {
        let mut message =
            format!("broker {leader} has no shard for topics of the storage class {}", class.name());
        if class == StorageClass::Object && service.configs.tunables().consolidation.bytes_per_s_max > 0 {
            message.push_str("; set klamm.consolidate.bytes=0 to spread the shards");
        }
        (ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
    })?;
    Ok((index, shard))
}

async fn apply_reassignments(
    incoming: &Routed<'_, AdminService>,
    topic: &Topic,
    placements: Vec<(i32, ShardId)>,
    pins: BTreeMap<ShardId, BrokerId>,
    orders: Vec<(PartitionId, Vec<BrokerId>)>,
) -> Result<(), TopicError> {
    let service = &incoming.service;
    let partitions = placements.len();
    let mut commands = vec![Command::Reassign { topic: topic.id, placements }];
    if service.local_shards.peers().is_some() {
        // Pin only after the moves have started, because an empty shard can't be pinned.
        commands.push(Command::PinShards(pins.into_iter().collect()));
        commands.push(Command::OrderReplicas(orders));
    }
    let submitted = async { service.local_shards.cluster()?.submit(commands, Ack::Durable).await };
    match submitted.await {
        Ok(replies) if replies.iter().all(|reply| *reply == Reply::Done) => {
            audit::partitions_reassigned(incoming, topic, partitions);
            service.controller.wake_controller_tasks();
            Ok(())
        }
        Ok(_) => Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
        Err(error) => {
            Err((errors::shard_error_code(&error), "it may have been reassigned; try again".to_owned()))
        }
    }
}
