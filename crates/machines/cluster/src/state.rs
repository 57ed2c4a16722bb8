//! The cluster's state. Request handlers read it as an immutable image.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
    TopicName,
};
use klamm_registry::Registry;
use klamm_security::{Acls, DelegationToken, Quotas, Roles, session::EndedSessions};

use crate::{
    Broker, Caps, ConfigOwner, Mirror, PartitionMove, Revocations, security::ScramCredentials,
    topic_config::Configs,
};

/// The kind of state that a shard holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardRole {
    /// The shard holds partitions of this storage class.
    Partitions(StorageClass),
    /// The shard holds consumer groups and their offsets, on disk.
    Groups,
}

/// The metadata of a shard other than shard 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shard {
    /// The kind of state that the shard holds.
    pub role: ShardRole,
    /// The number of partitions in the shard, including those that are moving into it.
    pub partitions: u32,
    /// The broker that the shard is assigned to.
    pub owner: Option<BrokerId>,
    /// The epoch in which the owner serves the shard; 0 until the owner reports that it does.
    pub epoch: Epoch,
    /// The number of times that the shard's owner has changed. State that a broker kept from before the last change may be stale.
    pub handovers: u32,
}

impl Shard {
    pub(crate) fn new(role: ShardRole) -> Self {
        Self { role, partitions: 0, owner: None, epoch: Epoch(0), handovers: 0 }
    }
}

/// The metadata of one partition of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicPartition {
    /// The shard that holds the partition.
    pub shard: ShardId,
    /// The exclusive end of the reserved offsets for the storage class `memory`; `i64::MAX` for the other classes.
    pub reserved_end: Offset,
}

/// The metadata of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's id.
    pub id: TopicId,
    /// The storage class that the topic should have. Its partitions may still be moving to shards of that class.
    pub class: StorageClass,
    /// The topic's partitions, by index.
    pub partitions: Vec<TopicPartition>,
    /// The topic's configuration overrides, in their canonical form.
    pub configs: Configs,
}

impl Topic {
    /// Returns true if the topic has a partition with this index.
    pub fn has_partition(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }
}

/// An action that another shard must apply because the metadata changed. It stays in the outbox until the shard has applied it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The shard that must apply the effect.
    pub shard: ShardId,
    /// The affected topic.
    pub topic: TopicId,
    /// The action to apply.
    pub kind: EffectKind,
}

impl Effect {
    /// Returns the topics that this effect involves. Effects that share a topic must be applied in order.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> + use<> {
        let source = match self.kind {
            EffectKind::Fork { source, .. } => Some(source),
            _ => None,
        };
        [self.topic].into_iter().chain(source)
    }
}

/// The action of an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EffectKind {
    /// Creates these partitions of the topic, each given as (index, first offset, end of reserved offsets).
    Create(Vec<(i32, Offset, Offset)>),
    /// Creates partitions that start with another topic's records.
    Fork {
        /// The topic to fork.
        source: TopicId,
        /// The partitions, each given as (index, first offset after the inherited records, end of reserved offsets).
        partitions: Vec<(i32, Offset, Offset)>,
    },
    /// Drops all of the topic's partitions in the shard.
    DropTopic,
    /// Drops these partitions from the shard, because another shard holds them.
    DropPartitions(Vec<i32>),
    /// Keeps serving these partitions, because their moves were canceled.
    CancelMoves(Vec<i32>),
    /// Deletes the offsets that groups committed for the topic with this name.
    DeleteOffsets(TopicName),
}

/// The state of shard 0: all of the cluster's metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    pub(crate) id: Option<[u8; 16]>,
    pub(crate) format_level: FormatLevel,
    pub(crate) topics: OrdMap<TopicId, Arc<Topic>>,
    pub(crate) names: OrdMap<TopicName, TopicId>,
    /// The topic ids by name, with every `.` replaced by `_`, for detecting collisions.
    pub(crate) metric_names: OrdMap<Arc<str>, TopicId>,
    pub(crate) shards: OrdMap<ShardId, Shard>,
    pub(crate) next_producer_id: ProducerId,
    pub(crate) forgotten_below: ProducerId,
    pub(crate) outbox: OrdMap<u64, Arc<Effect>>,
    /// The sequence number of the next effect or move attempt, which share this counter.
    pub(crate) next_number: u64,
    pub(crate) moves: OrdMap<PartitionId, PartitionMove>,
    pub(crate) memory_epoch: Epoch,
    /// The highest id that any broker has ever had.
    pub(crate) highest_broker_id: BrokerId,
    /// The amount by which a partition's leader epoch exceeds its shard's epoch, for the partitions where it does.
    pub(crate) epoch_leads: OrdMap<PartitionId, u32>,
    pub(crate) brokers: OrdMap<BrokerId, Arc<Broker>>,
    pub(crate) controller: Option<BrokerId>,
    pub(crate) secret: Option<[u8; 32]>,
    /// The replicas of the shards that are stored on the brokers' own disks.
    pub(crate) replicas: OrdMap<ShardId, Arc<[Replica]>>,
    /// The removed shards, each with an epoch above the leader epochs of the partitions that were lost with it.
    pub(crate) removed: OrdMap<ShardId, Epoch>,
    /// The broker that each pinned shard is pinned to.
    pub(crate) pins: OrdMap<ShardId, BrokerId>,
    /// The replicas of partitions, in the order that their last reassignment listed them.
    pub(crate) replica_orders: OrdMap<PartitionId, Arc<[BrokerId]>>,
    pub(crate) acls: Acls,
    pub(crate) users: ScramCredentials,
    pub(crate) roles: Roles,
    pub(crate) ended_sessions: EndedSessions,
    pub(crate) revocations: Revocations,
    pub(crate) quotas: Quotas,
    pub(crate) caps: OrdMap<String, Caps>,
    pub(crate) tokens: OrdMap<Arc<str>, Arc<DelegationToken>>,
    /// The dynamic configurations of resources other than topics.
    pub(crate) configs: OrdMap<ConfigOwner, Arc<Configs>>,
    pub(crate) registry: Registry,
    pub(crate) mirrors: OrdMap<String, Arc<Mirror>>,
    /// The misplaced topics. The set is derived from the topics and the moves, and is not persisted.
    pub(crate) misplaced: OrdSet<TopicId>,
    /// The estimated memory of the configurations of topics and of other resources. It is derived too.
    pub(crate) configs_memory_bytes: usize,
}

impl Cluster {
    /// Returns the cluster's id, or None before the cluster is initialized.
    pub fn id(&self) -> Option<[u8; 16]> {
        self.id
    }

    /// Returns the topic with this id.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// Returns the topic with this name.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(name)?)
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.names.values().map(|id| &self.topics[id])
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the estimated memory of all configurations.
    pub fn configs_memory_bytes(&self) -> usize {
        self.configs_memory_bytes
    }

    /// Returns all shards except shard 0.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, Shard)> {
        self.shards.iter().map(|(id, shard)| (*id, *shard))
    }

    /// Returns the shard with this id. None for shard 0 and for unknown ids.
    pub fn shard(&self, id: ShardId) -> Option<Shard> {
        self.shards.get(&id).copied()
    }

    /// Returns a shard's replicas. The list is empty if the shard is in a store that all brokers share.
    pub fn replicas(&self, shard: ShardId) -> &[Replica] {
        self.replicas.get(&shard).map_or(&[], |replicas| replicas)
    }

    /// Returns the live brokers that hold an in-sync replica among `replicas`.
    pub fn in_sync<'a>(&'a self, replicas: &'a [Replica]) -> impl Iterator<Item = BrokerId> + 'a {
        let is_live = |id: &BrokerId| self.broker(*id).is_some_and(|broker| broker.is_live());
        replicas.iter().filter(|replica| replica.is_in_sync).map(|replica| replica.broker).filter(is_live)
    }

    /// Returns the metadata of a partition, or None if the partition does not exist.
    pub fn partition(&self, id: PartitionId) -> Option<TopicPartition> {
        let index = usize::try_from(id.index).ok()?;
        self.topic(id.topic)?.partitions.get(index).copied()
    }

    /// Returns the effects that other shards have yet to apply, in the order of their sequence numbers.
    pub fn outbox(&self) -> impl Iterator<Item = (u64, &Arc<Effect>)> {
        self.outbox.iter().map(|(sequence, effect)| (*sequence, effect))
    }

    /// Returns true if this cluster has reserved the producer id. Each cluster starts at a different id, so that the producers of a wiped
    /// cluster are not mistaken for those of its replacement.
    pub fn has_issued_producer_id(&self, id: ProducerId) -> bool {
        // A cluster that was created by an earlier version counts from 0.
        let from =
            if self.next_producer_id > self.first_producer_id() { self.first_producer_id() } else { 0 };
        (from..self.next_producer_id).contains(&id)
    }

    /// Returns the cluster's first producer id, derived from the cluster id. It is below 2^48, so that every client's number type can hold
    /// it.
    pub(crate) fn first_producer_id(&self) -> ProducerId {
        let id = self.id.unwrap_or_default();
        i64::from(u32::from_be_bytes([id[0], id[1], id[2], id[3]])) << 16
    }

    /// Returns the lowest producer id that has not been reserved yet.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Returns the producer id below which producers may have written to a deleted topic. If that topic's name is reused, they continue
    /// with their old sequence numbers. No producer with this id or a higher one has written to a deleted topic.
    pub fn forgotten_below(&self) -> ProducerId {
        self.forgotten_below
    }
}
