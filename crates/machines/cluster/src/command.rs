//! The commands of the cluster machine, and its replies.

use klamm_model::{
    BrokerId, Epoch, FormatLevel, LevelTooLow, Offset, PartitionId, ProducerId, Replica, ShardId,
    StorageClass, TopicId, TopicName,
};

use crate::{
    ConfigOwner, IdTaken, MirrorChange, Pool, RaiseError, Registration, SecurityChange, Standing,
    UnsupportedLevel,
    topic_config::{Configs, InvalidConfigs},
};

/// A topic to be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id, random.
    pub id: TopicId,
    /// How many partitions it has; at least one.
    pub partitions: i32,
    /// Its storage class.
    pub class: StorageClass,
    /// Its own configurations, in their canonical form.
    pub configs: Configs,
}

/// A change of a topic's configurations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigsChange {
    /// These replace all that the topic has (AlterConfigs).
    Replace(Configs),
    /// These change one by one, the others stay (IncrementalAlterConfigs).
    Each(Vec<(String, ConfigChange)>),
}

/// A change of one configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// It gets this value.
    Set(String),
    /// It gets the default again.
    Delete,
    /// These items are added to a list, after those that it has.
    Append(ListItems),
    /// These items are removed from a list.
    Subtract(ListItems),
}

/// Items of a list and what the list is where the topic does not set it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListItems {
    /// The items, between commas.
    pub items: String,
    /// The default of the list: the broker's, else Kafka's.
    pub default: String,
}

/// What the machine is asked.
#[derive(Debug)]
pub enum Command {
    /// Begin the cluster, if it has not begun.
    Begin {
        /// The cluster's id, random.
        id: [u8; 16],
        /// The storage classes of its topics; the first shards are for these, in this order.
        classes: Vec<StorageClass>,
        /// How many shards consumer groups are spread over. Never changed afterwards.
        groups: usize,
    },
    /// Raise the format level, if all brokers support that one.
    RaiseFormatLevel(FormatLevel),
    /// Have so many shards for topics of this storage class.
    HaveShards(StorageClass, usize),
    /// Have a shard of this pool that is at home on this broker. It has no effect below format level 2.
    HaveHomedShard(Pool, BrokerId),
    /// Forget a shard with a single replica, if it is empty or lost.
    RemoveShard {
        /// The shard.
        shard: ShardId,
        /// Its records are gone for good: its partitions begin again in a new shard.
        is_lost: bool,
    },
    /// Take a broker in; one with the id -1 gets the one that it had, or a new one.
    Register(Registration),
    /// This broker has taken shard 0 over.
    Lead {
        /// Its id. It is registered.
        controller: BrokerId,
        /// The cluster's secret, if it has none yet.
        secret: [u8; 32],
    },
    /// A broker stands otherwise.
    SetStanding {
        /// The broker.
        id: BrokerId,
        /// Which start of it is meant.
        incarnation: [u8; 16],
        /// How it stands now.
        standing: Standing,
    },
    /// Forget a broker that is fenced.
    Unregister(BrokerId),
    /// Give shards to brokers.
    Assign(Vec<(ShardId, BrokerId)>),
    /// A shard's owner serves it.
    Serving {
        /// The shard.
        shard: ShardId,
        /// Its owner.
        owner: BrokerId,
        /// The epoch.
        epoch: Epoch,
        /// See [`crate::Shard::handovers`]. If the shard was another's meanwhile, this is late news.
        handovers: u32,
    },
    /// Copies of shards are on these brokers.
    SetReplicas(Vec<(ShardId, Vec<Replica>)>),
    /// Change what users may do, or how they log in.
    Secure(Vec<SecurityChange>),
    /// The same, unless there is a user already.
    AddFirstUser(Vec<SecurityChange>),
    /// Change the schema registry.
    Registry(klamm_registry::Command),
    /// Change the mirror of this name.
    Mirror(String, MirrorChange),
    /// Write something, so that those who see only the store know that there is a controller.
    Beat,
    /// Make a topic.
    CreateTopic(NewTopic),
    /// Make a topic whose replicas the client has assigned.
    CreateAssigned {
        /// The topic.
        new: NewTopic,
        /// The shard of each partition; None for any.
        shards: Vec<Option<ShardId>>,
    },
    /// Make a topic that begins with another one's records.
    ForkTopic {
        /// The topic that has the records.
        source: TopicId,
        /// The new one; its number of partitions is its source's.
        new: NewTopic,
        /// The first offset of its own, for each partition.
        ends: Vec<Offset>,
    },
    /// Begin moves of a topic's partitions to where they belong, and give up those that are not needed any more: some at a
    /// time, as long as the topic is [misplaced](crate::Cluster::misplaced).
    Place(TopicId),
    /// Move partitions of a topic to other shards of its pool. One that is given its own shard stays there, also if it
    /// was about to move.
    Reassign {
        /// The topic.
        topic: TopicId,
        /// The partitions and their shards.
        places: Vec<(i32, ShardId)>,
    },
    /// Keep shards on these brokers, or bring them there. It has no effect on a shard that can't be pinned there.
    PinShards(Vec<(ShardId, BrokerId)>),
    /// List the replicas of partitions in these orders. It has no effect below format level 2.
    OrderReplicas(Vec<(PartitionId, Vec<BrokerId>)>),
    /// Forget the pins that [have lapsed](crate::Cluster::has_lapsed_pins).
    EndPins,
    /// A broker tries to move a partition: the move gets a new number, so that the shards refuse what is late of earlier tries.
    TryMove(PartitionId),
    /// A partition's new shard serves it.
    Moved {
        /// The partition.
        partition: PartitionId,
        /// The number of the try.
        number: u64,
        /// Offsets below are reserved (storage class `memory`; elsewhere `i64::MAX`).
        reserved_end: Offset,
        /// The partition's leader epoch in the new shard.
        leader_epoch: Epoch,
        /// How far that is above the epoch in which the new shard took the partition over.
        epoch_lead: u32,
    },
    /// Forget a topic.
    DeleteTopic(TopicId),
    /// Give a topic more partitions.
    AddPartitions {
        /// The topic.
        topic: TopicId,
        /// How many it has afterwards; more than before.
        total: i32,
        /// If the client has assigned replicas, the shard for each of its lists; None in it for any.
        assigned: Option<Vec<Option<ShardId>>>,
    },
    /// Change a topic's own configurations.
    AlterConfigs {
        /// The topic.
        topic: TopicId,
        /// The change.
        change: ConfigsChange,
    },
    /// Change what is configured for a broker, a group, or clients.
    Configure {
        /// Whose configuration it is.
        owner: ConfigOwner,
        /// The change. Its names and values were checked.
        change: ConfigsChange,
    },
    /// Set producer ids aside for a broker.
    ReserveProducerIds {
        /// How many.
        count: i64,
    },
    /// Set offsets of a partition in memory aside.
    ReserveOffsets {
        /// The partition.
        partition: PartitionId,
        /// The reservation's end, at least.
        end: Offset,
    },
    /// An effect was carried out.
    EffectDone {
        /// Its number.
        sequence: u64,
    },
}

/// Why a topic was not created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CreateError {
    /// There is a topic of this name.
    Exists,
    /// There is a topic whose name differs only in `.` and `_`; Kafka's metrics could not tell them apart.
    Collides(TopicName),
    /// The topic to fork is gone, or has another number of partitions.
    SourceChanged,
    /// No shard holds topics of this storage class: no such store is configured.
    NoStore(StorageClass),
}

/// Why a topic did not get more partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrowError {
    /// The topic does not exist.
    UnknownTopic,
    /// The topic already has this many partitions, which is as many or more.
    Has(i32),
    /// The client chose the replicas of another number of partitions than are added.
    Assigned {
        /// How many partitions are added.
        added: i32,
        /// For how many the replicas were chosen.
        assigned: usize,
    },
}

/// Why a topic's configurations were not changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigError {
    /// The topic does not exist.
    UnknownTopic,
    /// The configurations would be invalid.
    Invalid(InvalidConfigs),
}

/// Why a broker is not forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnregisterError {
    /// There is none with this id.
    Unknown,
    /// It is live.
    Live,
}

/// What the machine answers.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// To [`Command::CreateTopic`], [`Command::CreateAssigned`] and [`Command::ForkTopic`].
    Created(Result<(), CreateError>),
    /// To [`Command::DeleteTopic`]: whether the topic was there.
    Deleted(bool),
    /// To [`Command::AddPartitions`].
    Grown(Result<(), GrowError>),
    /// To [`Command::AlterConfigs`] and [`Command::Configure`].
    Configured(Result<(), ConfigError>),
    /// To [`Command::Register`]: the broker's id.
    Registered(Result<BrokerId, IdTaken>),
    /// To [`Command::Register`], of a broker that does not support the cluster's format level.
    Unsupported(UnsupportedLevel),
    /// To [`Command::RaiseFormatLevel`].
    Raised(Result<(), RaiseError>),
    /// To [`Command::Unregister`].
    Unregistered(Result<(), UnregisterError>),
    /// To [`Command::ReserveProducerIds`]: the first.
    ProducerIds(ProducerId),
    /// To [`Command::Registry`].
    Registry {
        /// What came of it.
        outcome: klamm_registry::Outcome,
        /// The registry's revision afterwards. An image with this revision has the change, or the state that refused it.
        revision: u64,
    },
    /// To [`Command::Mirror`]: whether the change fits the mirror, and was made.
    Mirrored(bool),
    /// To [`Command::Registry`] and [`Command::Mirror`], in a cluster whose format level lacks them.
    LevelTooLow(LevelTooLow),
    /// To the others.
    Done,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for an entry.
    TooLarge,
}
