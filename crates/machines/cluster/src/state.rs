//! The cluster's state. Handlers read it as an image.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
    TopicName,
};
use klamm_registry::Registry;
use klamm_security::{Acls, DelegationToken, Quotas, Roles, session::EndedSessions};

use crate::{Broker, ConfigOwner, Mirror, PartitionMove, security::Users, snapshot, topic_config::Configs};

/// What a shard is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardRole {
    /// Partitions of a storage class.
    Partitions(StorageClass),
    /// Consumer groups and their offsets, on disk.
    Groups,
}

/// A shard beside the cluster's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shard {
    /// What it is for.
    pub role: ShardRole,
    /// How many partitions it has.
    pub partitions: u32,
    /// The broker that should serve it.
    pub owner: Option<BrokerId>,
    /// The epoch in which its owner serves it; 0 while it does not.
    pub epoch: Epoch,
    /// How often it got another owner. What a broker knows of it from before the last time may be old.
    pub handovers: u32,
}

impl Shard {
    pub(crate) fn new(role: ShardRole) -> Self {
        Self { role, partitions: 0, owner: None, epoch: Epoch(0), handovers: 0 }
    }
}

/// A partition as the cluster knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicPartition {
    /// The shard that holds it.
    pub shard: ShardId,
    /// Offsets below are reserved (storage class `memory`; elsewhere `i64::MAX`).
    pub reserved_end: Offset,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub id: TopicId,
    /// The storage class that it should have. Its partitions may still be on their way.
    pub class: StorageClass,
    /// Its partitions, by index.
    pub partitions: Vec<TopicPartition>,
    /// Its own configurations, in their canonical form.
    pub configs: Configs,
}

impl Topic {
    /// Whether it has a partition of this index.
    pub fn has(&self, index: i32) -> bool {
        usize::try_from(index).is_ok_and(|index| index < self.partitions.len())
    }
}

/// What another shard has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The shard.
    pub shard: ShardId,
    /// The topic that it is about.
    pub topic: TopicId,
    /// What to do.
    pub kind: EffectKind,
}

impl Effect {
    /// The bytes that one broker sends to another.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = PayloadWriter::default();
        snapshot::encode_effect(&mut out, self);
        out.finish().concat().into()
    }

    /// Reads [`Self::to_bytes`].
    ///
    /// # Errors
    /// If these are other bytes.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(bytes);
        let effect = snapshot::decode_effect(&mut input)?;
        input.finish().map(|()| effect)
    }

    /// The topics whose other effects have to keep their order with this one.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> + use<> {
        let source = match self.kind {
            EffectKind::Fork { source, .. } => Some(source),
            _ => None,
        };
        [self.topic].into_iter().chain(source)
    }
}

/// The kinds of effects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EffectKind {
    /// Begin these partitions of the topic: index, first offset, end of reserved offsets.
    Create(Vec<(i32, Offset, Offset)>),
    /// Begin partitions with another topic's records: index, first offset of its own, end of reserved offsets.
    Fork {
        /// The topic that has the records.
        source: TopicId,
        /// The partitions.
        partitions: Vec<(i32, Offset, Offset)>,
    },
    /// Forget the topic's partitions.
    Drop,
    /// Forget these partitions: another shard has them.
    Forget(Vec<i32>),
    /// Go on with these partitions: their moves were given up.
    Stay(Vec<i32>),
    /// Forget the offsets that groups committed for the topic of this name.
    ForgetOffsets(TopicName),
}

/// The cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    pub(crate) id: Option<[u8; 16]>,
    pub(crate) format_level: FormatLevel,
    pub(crate) topics: OrdMap<TopicId, Arc<Topic>>,
    pub(crate) names: OrdMap<TopicName, TopicId>,
    /// The same names with every `.` as `_`.
    pub(crate) metric_names: OrdMap<Arc<str>, TopicId>,
    pub(crate) shards: OrdMap<ShardId, Shard>,
    pub(crate) next_producer_id: ProducerId,
    pub(crate) forgotten_below: ProducerId,
    pub(crate) outbox: OrdMap<u64, Arc<Effect>>,
    /// The number of the next effect, or of the next move.
    pub(crate) next_number: u64,
    pub(crate) moves: OrdMap<PartitionId, PartitionMove>,
    pub(crate) memory_epoch: Epoch,
    /// The highest id that a broker ever had.
    pub(crate) last_id: BrokerId,
    /// By how much leader epochs of partitions are above the epochs of their shards, where they are.
    pub(crate) leads: OrdMap<PartitionId, u32>,
    pub(crate) brokers: OrdMap<BrokerId, Arc<Broker>>,
    pub(crate) controller: Option<BrokerId>,
    pub(crate) secret: Option<[u8; 32]>,
    /// The copies of shards that are kept on the disks of brokers.
    pub(crate) replicas: OrdMap<ShardId, Arc<[Replica]>>,
    /// Shards that are gone, each with an epoch above those of the partitions that it lost.
    pub(crate) removed: OrdMap<ShardId, Epoch>,
    /// The brokers that reassignments have chosen for shards.
    pub(crate) pins: OrdMap<ShardId, BrokerId>,
    /// The brokers that reassignments have named for partitions, in their order.
    pub(crate) replica_orders: OrdMap<PartitionId, Arc<[BrokerId]>>,
    pub(crate) acls: Acls,
    pub(crate) users: Users,
    pub(crate) roles: Roles,
    pub(crate) ended_sessions: EndedSessions,
    pub(crate) quotas: Quotas,
    pub(crate) tokens: OrdMap<Arc<str>, Arc<DelegationToken>>,
    /// What is configured for brokers and clients.
    pub(crate) configs: OrdMap<ConfigOwner, Arc<Configs>>,
    pub(crate) registry: Registry,
    pub(crate) mirrors: OrdMap<String, Arc<Mirror>>,
    /// Known from the topics and the moves; it is not stored.
    pub(crate) misplaced: OrdSet<TopicId>,
}

impl Cluster {
    /// The cluster's id; None before it began.
    pub fn id(&self) -> Option<[u8; 16]> {
        self.id
    }

    /// A topic by id.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// A topic by name.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(name)?)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.names.values().map(|id| &self.topics[id])
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// The shards beside the cluster's own.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, Shard)> {
        self.shards.iter().map(|(id, shard)| (*id, *shard))
    }

    /// One of those shards.
    pub fn shard(&self, id: ShardId) -> Option<Shard> {
        self.shards.get(&id).copied()
    }

    /// The copies of a shard; none if it is in a store that all brokers share.
    pub fn replicas(&self, shard: ShardId) -> &[Replica] {
        self.replicas.get(&shard).map_or(&[], |replicas| replicas)
    }

    /// Those of a shard's copies that keep up, and whose brokers are live.
    pub fn in_sync<'a>(&'a self, replicas: &'a [Replica]) -> impl Iterator<Item = BrokerId> + 'a {
        let is_live = |id: &BrokerId| self.broker(*id).is_some_and(|broker| broker.is_live());
        replicas.iter().filter(|replica| replica.is_in_sync).map(|replica| replica.broker).filter(is_live)
    }

    /// What is known of a partition.
    pub fn partition(&self, id: PartitionId) -> Option<TopicPartition> {
        let index = usize::try_from(id.index).ok()?;
        self.topic(id.topic)?.partitions.get(index).copied()
    }

    /// What other shards still have to do, in order.
    pub fn outbox(&self) -> impl Iterator<Item = (u64, &Arc<Effect>)> {
        self.outbox.iter().map(|(sequence, effect)| (*sequence, effect))
    }

    /// Whether a producer id is of this cluster. Each cluster begins at a number of its own, so that clients that outlive a
    /// cluster whose data was wiped are not taken for the next one's.
    pub fn gave_out(&self, id: ProducerId) -> bool {
        // One that began before that was so counts from 0.
        let from =
            if self.next_producer_id > self.first_producer_id() { self.first_producer_id() } else { 0 };
        (from..self.next_producer_id).contains(&id)
    }

    /// Where producer ids begin: below 2^48, so that every client's numbers hold them.
    pub(crate) fn first_producer_id(&self) -> ProducerId {
        let id = self.id.unwrap_or_default();
        i64::from(u32::from_be_bytes([id[0], id[1], id[2], id[3]])) << 16
    }

    /// The first producer id that nobody has.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// Producers with ids below this one may have written to a topic that was deleted: where its name is used again, they
    /// go on with their sequences. None from here on wrote to a topic that is gone.
    pub fn forgotten_below(&self) -> ProducerId {
        self.forgotten_below
    }
}
