//! Reassignments that change a topic's replication factor, on the brokers' own disks (`docs/adr/0040`).
//!
//! All partitions of a topic have the same factor. So one longer replica list raises the factor of the whole topic. A shorter list only
//! chooses the leader, as it does in the releases.
//!
//! Invariant: the factor falls only if a request cancels the moves of all partitions.

use std::collections::BTreeMap;

use klamm_cluster::{
    Cluster, Command, ConfigChange, ConfigError, ConfigsChange, Pool, Reply, Topic,
    topic_config::REPLICATION_FACTOR,
};
use klamm_model::{BrokerId, PartitionId, ShardId};
use klamm_protocol::{ErrorCode, alter_partition_reassignments::ReassignableTopic};
use klamm_shard::Ack;

use crate::{
    AdminService,
    cluster::{mover, topics::TopicError},
    observability::audit,
    request::client_id::is_klamm_client,
    request::{context::Routed, errors},
};

/// A validated change of a topic's replication factor.
pub(crate) struct FactorChange<'a> {
    topic: &'a Topic,
    /// The new number of replicas.
    replicas: usize,
    /// The requested replica lists, by partition index.
    lists: BTreeMap<i32, Vec<BrokerId>>,
}

impl<'a> FactorChange<'a> {
    /// Returns the change of the factor that a reassignment implies, or None if the factor stays. Such a change affects the whole topic, so
    /// an error applies to all of its requested partitions.
    pub(crate) fn plan(
        incoming: &Routed<'_, AdminService>,
        image: &Cluster,
        topic: &'a Topic,
        requested: &ReassignableTopic<'_>,
        is_allowed: bool,
    ) -> Result<Option<Self>, TopicError> {
        if !topic.class.has_replicas() {
            return Ok(None);
        }
        let (name, current) = (&topic.name, topic.pool().replicas);
        let (mut factors, mut lists, mut first_error) = (BTreeMap::new(), BTreeMap::new(), None);
        for partition in &requested.partitions {
            let (index, list) = (partition.partition_index, partition.replicas.as_deref());
            let checked = match topic.has_partition(index) {
                true => list.map_or(Ok(()), |list| incoming.service.controller.check_assignment(list)),
                false => Err((
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    format!("Unable to find partition {name}:{index}."),
                )),
            };
            if let Err(error) = checked {
                first_error.get_or_insert(error);
                continue;
            }
            if let Some(factor) = requested_factor(incoming, image, topic, index as usize, list) {
                factors.insert(index, factor);
            }
            lists.extend(list.map(|list| (index, list.to_vec())));
        }
        let Some(replicas) = factors.values().copied().max() else { return Ok(None) };
        if let Some(error) = first_error {
            return Err(error);
        }
        if !is_allowed && lists.keys().any(|index| factors.contains_key(index)) {
            let reason = format!(
                "the request forbids a change of the replication factor, and topic {name} has {current} replica(s)"
            );
            return Err((ErrorCode::INVALID_REPLICATION_FACTOR, reason));
        }
        let partitions = topic.partitions.len();
        let is_uniform = factors.values().all(|factor| *factor == replicas);
        if !is_uniform || (replicas < current && factors.len() < partitions) {
            let reason = format!(
                "all partitions of topic {name} have the same replication factor, now {current}; to change it, reassign all \
                 {partitions} partition(s) in one request, with lists of the same length"
            );
            return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, reason));
        }
        Ok(Some(Self { topic, replicas, lists }))
    }

    /// Stores the new factor, and starts moving each partition to a shard of its requested leader. The controller chooses the shards of the
    /// partitions without a list, and of all others if this broker fails in between.
    pub(crate) async fn apply(self, incoming: &Routed<'_, AdminService>) -> Result<(), TopicError> {
        let (service, Self { topic, replicas, lists }) = (&incoming.service, self);
        let failed =
            |error| (errors::shard_error_code(&error), "it may have been reassigned; try again".to_owned());
        let cluster = service.local_shards.cluster().map_err(failed)?;
        let pool = Pool { class: topic.class, replicas };
        let assignment = service
            .controller
            .choose_shards_for_replicas(pool, lists.values().cloned().collect())
            .await
            .map_err(failed)?;
        let change = match replicas {
            ShardId::REPLICAS_DEFAULT => ConfigChange::Delete,
            _ => ConfigChange::Set(replicas.to_string()),
        };
        let change = ConfigsChange::Incremental(vec![(REPLICATION_FACTOR.to_owned(), change)]);
        let placements =
            lists.keys().zip(assignment.shards).filter_map(|(index, shard)| Some((*index, shard?)));
        let mut commands = vec![
            Command::AlterConfigs { topic: topic.id, change },
            Command::Reassign { topic: topic.id, placements: placements.collect() },
            // Pin only after the moves have started, because an empty shard can't be pinned.
            Command::PinShards(assignment.pins.into_iter().collect()),
        ];
        let orders = lists.into_iter().map(|(index, list)| (PartitionId { topic: topic.id, index }, list));
        commands.push(Command::OrderReplicas(orders.collect()));
        let replies = cluster.submit(commands, Ack::Durable).await.map_err(failed)?;
        match replies.into_iter().next() {
            Some(Reply::Configured(Ok(()))) => {}
            Some(Reply::Configured(Err(ConfigError::Invalid(error)))) => {
                return Err((ErrorCode::INVALID_CONFIG, error.to_string()));
            }
            Some(Reply::Configured(Err(ConfigError::UnknownTopic))) => {
                return Err((
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    format!("Unable to find a topic named {}.", topic.name),
                ));
            }
            _ => return Err((ErrorCode::KAFKA_STORAGE_ERROR, "the disk is full".to_owned())),
        }
        audit::topic_configs_changed(incoming, topic);
        audit::partitions_reassigned(incoming, topic, topic.partitions.len());
        // If placing the other partitions fails here, the mover does it later.
        let _ = mover::choose_move_targets(&cluster, &service.local_shards.image).await;
        service.controller.wake_controller_tasks();
        service.metadata.followers.await_propagation(cluster.durable()).await;
        Ok(())
    }
}

/// Returns the factor that one partition's replica list asks for, or None if that is the topic's factor. A missing list cancels the
/// partition's move, and so asks for the factor of the shard that the partition is still in.
fn requested_factor(
    incoming: &Routed<'_, AdminService>,
    image: &Cluster,
    topic: &Topic,
    index: usize,
    list: Option<&[BrokerId]>,
) -> Option<usize> {
    let shard = topic.partitions[index].shard;
    let Some(list) = list else {
        let pool = image.pool_of(shard).filter(|pool| pool.class == topic.class && *pool != topic.pool());
        return pool.map(|pool| pool.replicas);
    };
    let current = image.replicas(shard);
    let is_current = |broker: &BrokerId| current.iter().any(|replica| replica.broker == *broker);
    // Klamm's released clients choose a leader by putting it before all current replicas.
    let only_chooses_leader =
        is_klamm_client(&incoming.client) && current.len() > 1 && list[1..].iter().all(is_current);
    let is_longer = list.len() > current.len().max(topic.pool().replicas);
    (is_longer && !only_chooses_leader).then(|| Pool::replicas_for(list.len()))
}
