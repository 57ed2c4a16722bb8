//! The commands of the cluster machine, and its replies.

use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
    TopicName,
};

use crate::{
    BrokerStatus, ConfigOwner, IdTaken, JournalEnd, MirrorChange, Pool, RaiseError, Registration,
    SecurityChange, UnsupportedLevel,
    topic_config::{Configs, InvalidConfigs},
};

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic's name.
    pub name: TopicName,
    /// The topic's random id.
    pub id: TopicId,
    /// The number of partitions; at least one.
    pub partitions: i32,
    /// The topic's storage class.
    pub class: StorageClass,
    /// The topic's configuration overrides, in their canonical form.
    pub configs: Configs,
}

/// A change of a topic's configurations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigsChange {
    /// Replaces all existing overrides with these (AlterConfigs).
    Replace(Configs),
    /// Changes the named configurations, and keeps the others (IncrementalAlterConfigs).
    Incremental(Vec<(String, ConfigChange)>),
}

/// A change of one configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets the configuration to this value.
    Set(String),
    /// Resets the configuration to its default.
    Delete,
    /// Appends these items to a list configuration.
    Append(ListItems),
    /// Removes these items from a list configuration.
    Subtract(ListItems),
}

/// Items to append to or subtract from a list configuration, with the list's value if it has no override.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListItems {
    /// The items, separated by commas.
    pub items: String,
    /// The list's default value: the broker's if it has one, otherwise Kafka's.
    pub default: String,
}

/// A command to the cluster machine.
#[derive(Debug)]
pub enum Command {
    /// Initializes the cluster, unless it is initialized already.
    Initialize {
        /// The cluster's random id.
        id: [u8; 16],
        /// The storage classes for topics. Each gets one of the first shards, in this order.
        classes: Vec<StorageClass>,
        /// The number of shards that consumer groups are spread over. It never changes afterwards.
        groups: usize,
    },
    /// Records these ends of journals, and the epoch in which each shard is served. It must precede [`Command::Assign`], which resets
    /// those epochs.
    RecordJournalEnds(Vec<(ShardId, JournalEnd)>),
    /// Raises the format level, if all brokers support the new level.
    RaiseFormatLevel(FormatLevel),
    /// Adds one shard for this storage class, if the class has fewer than this number of shards.
    EnsureShards(StorageClass, usize),
    /// Adds a homed shard of this pool on this broker, unless it has one.
    EnsureHomedShard(Pool, BrokerId),
    /// Adds a shard to a pool that has only one, so that a partition can move within the pool.
    EnsureSecondShard(Pool),
    /// Removes a shard with a single replica, if it is empty or lost.
    RemoveShard {
        /// The shard.
        shard: ShardId,
        /// True if the shard's records are permanently lost. Its partitions are then recreated empty in a new shard.
        is_lost: bool,
    },
    /// Registers a broker. A broker with the id -1 gets its previous id, or a new one.
    Register(Registration),
    /// Records that a broker has taken over shard 0, and so is the controller.
    SetController {
        /// The id of the new controller, which is a registered broker.
        controller: BrokerId,
        /// The secret to store if the cluster has none yet.
        secret: [u8; 32],
    },
    /// Marks a broker as live, leaving or fenced.
    SetBrokerStatus {
        /// The broker.
        id: BrokerId,
        /// The incarnation of the broker. The command is ignored if another incarnation is registered.
        incarnation: [u8; 16],
        /// The broker's new state.
        status: BrokerStatus,
    },
    /// Unregisters a fenced broker.
    Unregister(BrokerId),
    /// Assigns shards to brokers.
    Assign(Vec<(ShardId, BrokerId)>),
    /// Records that a shard's owner has started to serve it.
    Serving {
        /// The shard.
        shard: ShardId,
        /// The broker that serves the shard.
        owner: BrokerId,
        /// The epoch in which the broker serves the shard.
        epoch: Epoch,
        /// The [`crate::Shard::handovers`] that the owner saw. If the shard has changed owners since, the command is stale and is ignored.
        handovers: u32,
    },
    /// Records which brokers hold the replicas of these shards.
    SetReplicas(Vec<(ShardId, Vec<Replica>)>),
    /// Changes ACLs, credentials, delegation tokens, quotas, roles or sessions.
    AlterSecurity(Vec<SecurityChange>),
    /// Applies these security changes only if the cluster has no user yet.
    AddFirstUser(Vec<SecurityChange>),
    /// Changes the schema registry.
    Registry(klamm_registry::Command),
    /// Changes the mirror with this name.
    Mirror(String, MirrorChange),
    /// Writes a record without effect, so that brokers that only read the store can see that the controller is alive.
    ControllerHeartbeat,
    /// Creates a topic.
    CreateTopic(NewTopic),
    /// Creates a topic whose replicas the client has assigned.
    CreateAssigned {
        /// The topic.
        new: NewTopic,
        /// The shard of each partition; None lets the machine choose.
        shards: Vec<Option<ShardId>>,
    },
    /// Creates a fork: a topic that starts with the records of another topic.
    ForkTopic {
        /// The topic to fork.
        source: TopicId,
        /// The new topic. It gets as many partitions as its source has.
        new: NewTopic,
        /// For each partition, the end of the inherited records, which is the first offset that the fork writes itself.
        end_offsets: Vec<Offset>,
    },
    /// Starts moves of a topic's partitions into the topic's pool, and cancels moves that are no longer needed. One command handles a
    /// limited number of partitions, so repeat it as long as the topic is [misplaced](crate::Cluster::misplaced).
    PlacePartitions(TopicId),
    /// Moves partitions of a topic to other shards of its pool. Assigning a partition to its current shard cancels its pending move.
    Reassign {
        /// The topic.
        topic: TopicId,
        /// The index and the target shard of each partition.
        placements: Vec<(i32, ShardId)>,
    },
    /// Pins shards to these brokers, which moves them there if necessary. It has no effect on a shard that can't be pinned there.
    PinShards(Vec<(ShardId, BrokerId)>),
    /// Sets the order in which the replicas of these partitions are listed.
    OrderReplicas(Vec<(PartitionId, Vec<BrokerId>)>),
    /// Removes the pins that [have lapsed](crate::Cluster::has_lapsed_pins).
    RemoveLapsedPins,
    /// Starts an attempt to move a partition. The move gets a new number, so that the shards reject late steps of earlier attempts.
    StartMoveAttempt(PartitionId),
    /// Completes a move: the partition's new shard now serves it.
    Moved {
        /// The partition.
        partition: PartitionId,
        /// The number of the move attempt.
        number: u64,
        /// The exclusive end of the reserved offsets for the storage class `memory`; `i64::MAX` for the other classes.
        reserved_end: Offset,
        /// The partition's leader epoch in the new shard.
        leader_epoch: Epoch,
        /// The amount by which `leader_epoch` exceeds the epoch in which the new shard took the partition over.
        epoch_lead: u32,
    },
    /// Deletes a topic.
    DeleteTopic(TopicId),
    /// Adds partitions to a topic.
    AddPartitions {
        /// The topic.
        topic: TopicId,
        /// The new total number of partitions, which must exceed the current number.
        total: i32,
        /// If the client has assigned replicas, the shard for each of its replica lists. A None in the list lets the machine choose.
        assigned: Option<Vec<Option<ShardId>>>,
    },
    /// Changes a topic's configuration overrides.
    AlterConfigs {
        /// The topic.
        topic: TopicId,
        /// The change.
        change: ConfigsChange,
    },
    /// Changes the dynamic configuration of brokers, a group, a client metrics subscription, or the features.
    Configure {
        /// The resource whose configuration changes.
        owner: ConfigOwner,
        /// The change. The caller has validated its names and values.
        change: ConfigsChange,
    },
    /// Reserves a block of producer ids for a broker.
    ReserveProducerIds {
        /// The number of ids to reserve.
        count: i64,
    },
    /// Reserves offsets for an in-memory partition.
    ReserveOffsets {
        /// The partition.
        partition: PartitionId,
        /// The new exclusive end of the reservation. The command is ignored if the reservation already reaches that far.
        end: Offset,
    },
    /// Removes an effect from the outbox, after its shard has applied it.
    EffectDone {
        /// The effect's sequence number.
        sequence: u64,
    },
}

/// The reason that a topic was not created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CreateError {
    /// A topic with this name already exists.
    Exists,
    /// The name differs from this existing topic's only in `.` and `_`, so Kafka's metrics could not tell them apart.
    Collides(TopicName),
    /// The topic to fork was deleted, or its number of partitions has changed.
    SourceChanged,
    /// No shard holds topics of this storage class, because no such store is configured.
    NoStore(StorageClass),
}

/// The reason that partitions were not added to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddPartitionsError {
    /// The topic does not exist.
    UnknownTopic,
    /// The topic already has this number of partitions, which is at least the requested number.
    AlreadyHas(i32),
    /// The number of the client's replica assignments differs from the number of added partitions.
    AssignmentMismatch {
        /// The number of added partitions.
        added: i32,
        /// The number of partitions for which the client assigned replicas.
        assigned: usize,
    },
}

/// The reason that a configuration change was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigError {
    /// The topic does not exist.
    UnknownTopic,
    /// The configurations would be invalid.
    Invalid(InvalidConfigs),
}

/// The reason that a broker was not unregistered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnregisterError {
    /// No broker with this id is registered.
    Unknown,
    /// The broker is still live.
    Live,
}

/// The cluster machine's reply to a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// The reply to [`Command::CreateTopic`], [`Command::CreateAssigned`] and [`Command::ForkTopic`].
    Created(Result<(), CreateError>),
    /// The reply to [`Command::DeleteTopic`]: whether the topic existed.
    Deleted(bool),
    /// The reply to [`Command::AddPartitions`].
    PartitionsAdded(Result<(), AddPartitionsError>),
    /// The reply to [`Command::AlterConfigs`] and [`Command::Configure`].
    Configured(Result<(), ConfigError>),
    /// The reply to [`Command::Register`], with the broker's id.
    Registered(Result<BrokerId, IdTaken>),
    /// The reply to [`Command::Register`] if the broker does not support the cluster's format level.
    Unsupported(UnsupportedLevel),
    /// The reply to [`Command::RaiseFormatLevel`].
    FormatLevelRaised(Result<(), RaiseError>),
    /// The reply to [`Command::Unregister`].
    Unregistered(Result<(), UnregisterError>),
    /// The reply to [`Command::ReserveProducerIds`]: the first reserved id.
    ProducerIds(ProducerId),
    /// The reply to [`Command::Registry`].
    Registry {
        /// The result of the registry command.
        outcome: klamm_registry::Outcome,
        /// The registry's revision after the command. An image with this revision contains the change, or the state that caused its
        /// rejection.
        revision: u64,
    },
    /// The reply to [`Command::Mirror`]: whether the change was valid in the mirror's state, and so was applied.
    Mirrored(bool),
    /// The reply to all other commands.
    Done,
    /// The disk is full, and the command needs space.
    Full,
    /// The command's record is too large for an entry.
    TooLarge,
}
