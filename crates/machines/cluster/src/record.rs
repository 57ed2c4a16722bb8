//! The persisted records of the cluster machine, and their codec. A record's tag also identifies the version of its layout.

use std::collections::BTreeMap;

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
    TopicName, record_format_level_use,
};

use crate::{
    BrokerStatus, ConfigOwner, MirrorChange, Registration, SecurityChange, ShardRole, Topic, TopicPartition,
    brokers, format_level, pins, replica_order,
};

const INITIALIZED_TAG: u8 = 1;
const TOPIC_CREATED_TAG: u8 = 2;
const TOPIC_DELETED_TAG: u8 = 3;
const PRODUCER_IDS_RESERVED_TAG: u8 = 4;
const OFFSETS_RESERVED_TAG: u8 = 5;
const EFFECT_DONE_TAG: u8 = 6;
const PARTITIONS_ADDED_TAG: u8 = 7;
const CONFIGS_SET_TAG: u8 = 8;
const SHARD_ADDED_TAG: u8 = 9;
const CLASS_AND_CONFIGS_SET_TAG: u8 = 10;
const TOPIC_FORKED_TAG: u8 = 11;
const PARTITIONS_PLACED_TAG: u8 = 12;
const PARTITION_MOVED_TAG: u8 = 13;
const BROKER_REGISTERED_TAG: u8 = 14;
const CONTROLLER_SET_TAG: u8 = 15;
const BROKER_STATUS_SET_TAG: u8 = 16;
const SHARDS_ASSIGNED_TAG: u8 = 17;
const SHARD_SERVING_TAG: u8 = 18;
const CONTROLLER_HEARTBEAT_TAG: u8 = 19;
const BROKER_UNREGISTERED_TAG: u8 = 20;
const MOVE_ATTEMPT_STARTED_TAG: u8 = 21;
const REPLICAS_SET_TAG: u8 = 22;
const SECURITY_CHANGED_TAG: u8 = 23;
const REGISTERED_WITH_LISTENERS_TAG: u8 = 24;
const CONFIGURED_TAG: u8 = 25;
/// Since format level 2.
const FORMAT_LEVEL_RAISED_TAG: u8 = 26;
/// Since format level 2.
const SHARDS_PINNED_TAG: u8 = 27;
/// Since format level 2.
const REPLICAS_ORDERED_TAG: u8 = 28;
/// Since format level 2.
const SHARD_REMOVED_TAG: u8 = 29;
/// Since format level 2.
const REGISTRY_CHANGED_TAG: u8 = 30;
/// Since format level 2.
const MIRROR_CHANGED_TAG: u8 = 31;

/// The tag of the role of a group shard. A partition shard's role is encoded as the tag of its storage class.
const GROUPS_ROLE_TAG: u8 = 3;

/// A change of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterRecord {
    /// The cluster was initialized.
    Initialized {
        /// The cluster's id.
        id: [u8; 16],
        /// The initial shards, other than shard 0.
        shards: Vec<(ShardId, ShardRole)>,
    },
    /// The cluster's format level was raised to this level.
    FormatLevelRaised(FormatLevel),
    /// A shard was added.
    ShardAdded(ShardId, ShardRole),
    /// A shard with a single replica was removed, together with its pending effects.
    ShardRemoved {
        /// The shard.
        shard: ShardId,
        /// The new shard that recreates the removed shard's partitions. None if it had no partitions.
        successor: Option<ShardId>,
    },
    /// A broker registered.
    Registered(Registration),
    /// A broker took over shard 0, and became the controller.
    ControllerSet {
        /// The id of the new controller.
        controller: BrokerId,
        /// The cluster's secret, which only its brokers know.
        secret: [u8; 32],
    },
    /// A broker became live, leaving or fenced.
    BrokerStatusSet(BrokerId, BrokerStatus),
    /// A broker was unregistered.
    Unregistered(BrokerId),
    /// Shards were assigned to these brokers.
    Assigned(Vec<(ShardId, BrokerId)>),
    /// A shard's owner started to serve it, in this epoch.
    Serving(ShardId, Epoch),
    /// The replicas of these shards are now on these brokers.
    ReplicasSet(Vec<(ShardId, Vec<Replica>)>),
    /// ACLs, credentials, delegation tokens, quotas, roles or sessions changed.
    SecurityChanged(Vec<SecurityChange>),
    /// The schema registry changed.
    Registry(klamm_registry::Change),
    /// The mirror with this name changed.
    Mirror(String, MirrorChange),
    /// Shows that the controller is alive. It changes no state.
    ControllerHeartbeat,
    /// A topic was created. Its shards get effects that create its partitions.
    TopicCreated(Topic),
    /// A topic was deleted. Its shards get effects that remove its partitions and its committed offsets.
    TopicDeleted(TopicId),
    /// Partitions were added to a topic. Their shards get effects that create them.
    PartitionsAdded {
        /// The topic.
        topic: TopicId,
        /// The new partitions, which follow the existing ones.
        partitions: Vec<TopicPartition>,
    },
    /// A topic was created as a fork of another one. Its shards get effects that create its partitions.
    TopicForked {
        /// The new topic.
        topic: Topic,
        /// The topic that was forked.
        source: TopicId,
        /// For each partition, the end of the inherited records, which is the first offset that the fork writes itself.
        end_offsets: Vec<Offset>,
    },
    /// Partitions of a topic were assigned to shards. Each starts to move, or stays if it is in that shard already. Earlier moves of these
    /// partitions are canceled.
    PartitionsPlaced {
        /// The topic.
        topic: TopicId,
        /// The index and the target shard of each partition.
        placements: Vec<(i32, ShardId)>,
    },
    /// Shards were pinned to these brokers; None removes a pin.
    Pinned(Vec<(ShardId, Option<BrokerId>)>),
    /// A reassignment listed the replicas of these partitions in this order.
    ReplicasOrdered(Vec<(PartitionId, Vec<BrokerId>)>),
    /// A new attempt to move a partition started. The move gets a new number.
    MoveAttemptStarted(PartitionId),
    /// A partition's move is complete.
    Moved {
        /// The partition.
        partition: PartitionId,
        /// See [`TopicPartition::reserved_end`].
        reserved_end: Offset,
        /// The partition's leader epoch in the new shard.
        leader_epoch: Epoch,
    },
    /// A topic's configuration overrides were replaced.
    ConfigsSet {
        /// The topic.
        topic: TopicId,
        /// The topic's new storage class, if it changed.
        class: Option<StorageClass>,
        /// All of the topic's configuration overrides.
        configs: BTreeMap<String, String>,
    },
    /// The dynamic configuration of a resource other than a topic was replaced.
    Configured {
        /// The resource whose configuration was replaced.
        owner: ConfigOwner,
        /// All of the resource's configurations.
        configs: BTreeMap<String, String>,
    },
    /// All producer ids below this one have been reserved.
    ProducerIdsReserved(ProducerId),
    /// Offsets were reserved for an in-memory partition.
    OffsetsReserved {
        /// The partition.
        partition: PartitionId,
        /// The exclusive end of the reservation.
        end: Offset,
    },
    /// A shard has applied an effect, which is removed from the outbox.
    EffectDone {
        /// The effect's sequence number.
        sequence: u64,
    },
}

fn encode_role(out: &mut PayloadWriter, role: ShardRole) {
    match role {
        ShardRole::Partitions(class) => encode_class(out, class),
        ShardRole::Groups => out.u8(GROUPS_ROLE_TAG),
    }
}

fn decode_role(input: &mut PayloadReader) -> Result<ShardRole, Corrupt> {
    match input.u8()? {
        GROUPS_ROLE_TAG => Ok(ShardRole::Groups),
        class => class_from_tag(class).map(ShardRole::Partitions),
    }
}

/// Encodes a shard's replicas.
pub fn encode_replicas(out: &mut PayloadWriter, replicas: &[Replica]) {
    out.u32(replicas.len() as u32);
    for replica in replicas {
        out.i32(replica.broker);
        out.u8(replica.is_in_sync.into());
    }
}

/// Decodes the output of [`encode_replicas`].
///
/// # Errors
/// If the input is not a valid list of replicas.
pub fn decode_replicas(input: &mut PayloadReader) -> Result<Vec<Replica>, Corrupt> {
    let count = input.count(5)?;
    (0..count).map(|_| Ok(Replica { broker: input.i32()?, is_in_sync: input.u8()? != 0 })).collect()
}

fn encode_class(out: &mut PayloadWriter, class: StorageClass) {
    out.u8(match class {
        StorageClass::Disk => 1,
        StorageClass::Memory => 2,
        StorageClass::Replicated => 8,
        StorageClass::Object => 4,
        StorageClass::Postgres => 5,
        StorageClass::Redis => 6,
        StorageClass::Tikv => 7,
        StorageClass::Tiered => 9,
    });
}

fn decode_class(input: &mut PayloadReader) -> Result<StorageClass, Corrupt> {
    class_from_tag(input.u8()?)
}

fn class_from_tag(tag: u8) -> Result<StorageClass, Corrupt> {
    match tag {
        1 => Ok(StorageClass::Disk),
        2 => Ok(StorageClass::Memory),
        8 => Ok(StorageClass::Replicated),
        4 => Ok(StorageClass::Object),
        5 => Ok(StorageClass::Postgres),
        6 => Ok(StorageClass::Redis),
        7 => Ok(StorageClass::Tikv),
        9 => Ok(StorageClass::Tiered),
        _ => Err(Corrupt::Unknown("an unknown storage class")),
    }
}

pub(crate) fn encode_shards(
    out: &mut PayloadWriter,
    shards: impl ExactSizeIterator<Item = (ShardId, ShardRole)>,
) {
    out.u32(shards.len() as u32);
    for (id, role) in shards {
        out.u32(id.0);
        encode_role(out, role);
    }
}

pub(crate) fn decode_shards(input: &mut PayloadReader) -> Result<Vec<(ShardId, ShardRole)>, Corrupt> {
    let count = input.count(5)?;
    (0..count).map(|_| Ok((ShardId(input.u32()?), decode_role(input)?))).collect()
}

pub(crate) fn encode_topic(out: &mut PayloadWriter, topic: &Topic) {
    out.bytes(topic.name.as_str().as_bytes());
    out.raw(&topic.id.0);
    encode_class(out, topic.class);
    encode_partitions(out, &topic.partitions);
    encode_configs(out, &topic.configs);
}

fn encode_partitions(out: &mut PayloadWriter, partitions: &[TopicPartition]) {
    out.u32(partitions.len() as u32);
    for partition in partitions {
        out.u32(partition.shard.0);
        out.i64(partition.reserved_end);
    }
}

fn decode_partitions(input: &mut PayloadReader) -> Result<Vec<TopicPartition>, Corrupt> {
    let count = input.count(12)?;
    let partition = |_| Ok(TopicPartition { shard: ShardId(input.u32()?), reserved_end: input.i64()? });
    (0..count).map(partition).collect()
}

pub(crate) fn encode_configs(out: &mut PayloadWriter, configs: &BTreeMap<String, String>) {
    out.u32(configs.len() as u32);
    for (key, value) in configs {
        out.bytes(key.as_bytes());
        out.bytes(value.as_bytes());
    }
}

pub(crate) fn decode_configs(input: &mut PayloadReader) -> Result<BTreeMap<String, String>, Corrupt> {
    let count = input.count(8)?;
    (0..count).map(|_| Ok((input.text()?, input.text()?))).collect()
}

pub(crate) fn decode_topic(input: &mut PayloadReader) -> Result<Topic, Corrupt> {
    let name = TopicName::parse(&input.text()?).map_err(|_| Corrupt::Malformed("a topic's name"))?;
    let (id, class) = (TopicId(input.array()?), decode_class(input)?);
    let (partitions, configs) = (decode_partitions(input)?, decode_configs(input)?);
    Ok(Topic { name, id, class, partitions, configs })
}

impl Record for ClusterRecord {
    fn encode(&self, out: &mut PayloadWriter) {
        match self {
            Self::Initialized { id, shards } => {
                out.u8(INITIALIZED_TAG);
                out.raw(id);
                encode_shards(out, shards.iter().copied());
            }
            Self::FormatLevelRaised(level) => {
                out.u8(FORMAT_LEVEL_RAISED_TAG);
                format_level::encode(out, *level);
            }
            Self::ShardAdded(id, role) => {
                if id.is_homed() {
                    record_format_level_use(FormatLevel::REPLICATION_FACTORS);
                }
                out.u8(SHARD_ADDED_TAG);
                out.u32(id.0);
                encode_role(out, *role);
            }
            Self::ShardRemoved { shard, successor } => {
                record_format_level_use(FormatLevel::REPLICATION_FACTORS);
                out.u8(SHARD_REMOVED_TAG);
                out.u32(shard.0);
                out.u32(successor.unwrap_or(ShardId::CLUSTER).0);
            }
            Self::Registered(registration) => {
                let has_listeners = !registration.listeners.is_empty();
                out.u8(if has_listeners { REGISTERED_WITH_LISTENERS_TAG } else { BROKER_REGISTERED_TAG });
                registration.encode(out);
                if has_listeners {
                    brokers::encode_listeners(out, &registration.listeners);
                }
            }
            Self::SecurityChanged(changes) => {
                out.u8(SECURITY_CHANGED_TAG);
                out.u32(changes.len() as u32);
                changes.iter().for_each(|change| change.encode(out));
            }
            Self::ControllerSet { controller, secret } => {
                out.u8(CONTROLLER_SET_TAG);
                out.i32(*controller);
                out.raw(secret);
            }
            Self::BrokerStatusSet(id, status) => {
                out.u8(BROKER_STATUS_SET_TAG);
                out.i32(*id);
                out.u8(brokers::broker_status_tag(*status));
            }
            Self::Unregistered(id) => {
                out.u8(BROKER_UNREGISTERED_TAG);
                out.i32(*id);
            }
            Self::Assigned(owners) => {
                out.u8(SHARDS_ASSIGNED_TAG);
                out.u32(owners.len() as u32);
                for (shard, owner) in owners {
                    out.u32(shard.0);
                    out.i32(*owner);
                }
            }
            Self::Serving(shard, epoch) => {
                out.u8(SHARD_SERVING_TAG);
                out.u32(shard.0);
                out.u32(epoch.0);
            }
            Self::ReplicasSet(shards) => {
                out.u8(REPLICAS_SET_TAG);
                out.u32(shards.len() as u32);
                for (shard, replicas) in shards {
                    out.u32(shard.0);
                    encode_replicas(out, replicas);
                }
            }
            Self::Registry(change) => {
                record_format_level_use(FormatLevel::SCHEMA_REGISTRY);
                out.u8(REGISTRY_CHANGED_TAG);
                change.encode(out);
            }
            Self::Mirror(name, change) => {
                out.u8(MIRROR_CHANGED_TAG);
                change.encode(name, out);
            }
            Self::ControllerHeartbeat => out.u8(CONTROLLER_HEARTBEAT_TAG),
            Self::TopicCreated(topic) => {
                out.u8(TOPIC_CREATED_TAG);
                encode_topic(out, topic);
            }
            Self::TopicDeleted(id) => {
                out.u8(TOPIC_DELETED_TAG);
                out.raw(&id.0);
            }
            Self::PartitionsAdded { topic, partitions } => {
                out.u8(PARTITIONS_ADDED_TAG);
                out.raw(&topic.0);
                encode_partitions(out, partitions);
            }
            Self::TopicForked { topic, source, end_offsets } => {
                out.u8(TOPIC_FORKED_TAG);
                encode_topic(out, topic);
                out.raw(&source.0);
                out.u32(end_offsets.len() as u32);
                end_offsets.iter().for_each(|end| out.i64(*end));
            }
            Self::PartitionsPlaced { topic, placements } => {
                out.u8(PARTITIONS_PLACED_TAG);
                out.raw(&topic.0);
                out.u32(placements.len() as u32);
                for (index, shard) in placements {
                    out.i32(*index);
                    out.u32(shard.0);
                }
            }
            Self::Pinned(shards) => {
                out.u8(SHARDS_PINNED_TAG);
                pins::encode(out, shards);
            }
            Self::ReplicasOrdered(orders) => {
                out.u8(REPLICAS_ORDERED_TAG);
                replica_order::encode(out, orders);
            }
            Self::MoveAttemptStarted(partition) => {
                out.u8(MOVE_ATTEMPT_STARTED_TAG);
                out.raw(&partition.to_bytes());
            }
            Self::Moved { partition, reserved_end, leader_epoch } => {
                out.u8(PARTITION_MOVED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*reserved_end);
                out.u32(leader_epoch.0);
            }
            Self::ConfigsSet { topic, class, configs } => {
                out.u8(if class.is_some() { CLASS_AND_CONFIGS_SET_TAG } else { CONFIGS_SET_TAG });
                out.raw(&topic.0);
                class.iter().for_each(|class| encode_class(out, *class));
                encode_configs(out, configs);
            }
            Self::Configured { owner, configs } => {
                out.u8(CONFIGURED_TAG);
                owner.encode(out);
                encode_configs(out, configs);
            }
            Self::ProducerIdsReserved(end) => {
                out.u8(PRODUCER_IDS_RESERVED_TAG);
                out.i64(*end);
            }
            Self::OffsetsReserved { partition, end } => {
                out.u8(OFFSETS_RESERVED_TAG);
                out.raw(&partition.to_bytes());
                out.i64(*end);
            }
            Self::EffectDone { sequence } => {
                out.u8(EFFECT_DONE_TAG);
                out.u64(*sequence);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            INITIALIZED_TAG => Ok(Self::Initialized { id: input.array()?, shards: decode_shards(input)? }),
            FORMAT_LEVEL_RAISED_TAG => format_level::decode(input).map(Self::FormatLevelRaised),
            SHARD_ADDED_TAG => Ok(Self::ShardAdded(ShardId(input.u32()?), decode_role(input)?)),
            SHARD_REMOVED_TAG => Ok(Self::ShardRemoved {
                shard: ShardId(input.u32()?),
                successor: Some(ShardId(input.u32()?)).filter(|id| *id != ShardId::CLUSTER),
            }),
            BROKER_REGISTERED_TAG => Registration::decode(input).map(Self::Registered),
            REGISTERED_WITH_LISTENERS_TAG => {
                let mut registration = Registration::decode(input)?;
                registration.listeners = brokers::decode_listeners(input)?;
                Ok(Self::Registered(registration))
            }
            SECURITY_CHANGED_TAG => {
                let changes = (0..input.count(5)?).map(|_| SecurityChange::decode(input));
                Ok(Self::SecurityChanged(changes.collect::<Result<_, _>>()?))
            }
            CONTROLLER_SET_TAG => {
                Ok(Self::ControllerSet { controller: input.i32()?, secret: input.array()? })
            }
            BROKER_STATUS_SET_TAG => {
                Ok(Self::BrokerStatusSet(input.i32()?, brokers::broker_status_from_tag(input.u8()?)?))
            }
            BROKER_UNREGISTERED_TAG => Ok(Self::Unregistered(input.i32()?)),
            SHARDS_ASSIGNED_TAG => {
                let count = input.count(8)?;
                let owner = |_| Ok((ShardId(input.u32()?), input.i32()?));
                Ok(Self::Assigned((0..count).map(owner).collect::<Result<_, Corrupt>>()?))
            }
            SHARD_SERVING_TAG => Ok(Self::Serving(ShardId(input.u32()?), Epoch(input.u32()?))),
            REPLICAS_SET_TAG => {
                let shards =
                    (0..input.count(8)?).map(|_| Ok((ShardId(input.u32()?), decode_replicas(input)?)));
                Ok(Self::ReplicasSet(shards.collect::<Result<_, Corrupt>>()?))
            }
            REGISTRY_CHANGED_TAG => klamm_registry::Change::decode(input).map(Self::Registry),
            MIRROR_CHANGED_TAG => {
                MirrorChange::decode(input).map(|(name, change)| Self::Mirror(name, change))
            }
            CONTROLLER_HEARTBEAT_TAG => Ok(Self::ControllerHeartbeat),
            TOPIC_CREATED_TAG => decode_topic(input).map(Self::TopicCreated),
            TOPIC_DELETED_TAG => Ok(Self::TopicDeleted(TopicId(input.array()?))),
            PARTITIONS_ADDED_TAG => Ok(Self::PartitionsAdded {
                topic: TopicId(input.array()?),
                partitions: decode_partitions(input)?,
            }),
            tag @ (CONFIGS_SET_TAG | CLASS_AND_CONFIGS_SET_TAG) => Ok(Self::ConfigsSet {
                topic: TopicId(input.array()?),
                class: if tag == CONFIGS_SET_TAG { None } else { Some(decode_class(input)?) },
                configs: decode_configs(input)?,
            }),
            TOPIC_FORKED_TAG => {
                let (topic, source) = (decode_topic(input)?, TopicId(input.array()?));
                let count = input.count(8)?;
                let end_offsets = (0..count).map(|_| input.i64()).collect::<Result<_, Corrupt>>()?;
                Ok(Self::TopicForked { topic, source, end_offsets })
            }
            PARTITIONS_PLACED_TAG => {
                let (topic, count) = (TopicId(input.array()?), input.count(8)?);
                let placement = |_| Ok((input.i32()?, ShardId(input.u32()?)));
                Ok(Self::PartitionsPlaced {
                    topic,
                    placements: (0..count).map(placement).collect::<Result<_, Corrupt>>()?,
                })
            }
            SHARDS_PINNED_TAG => pins::decode(input).map(Self::Pinned),
            REPLICAS_ORDERED_TAG => replica_order::decode(input).map(Self::ReplicasOrdered),
            MOVE_ATTEMPT_STARTED_TAG => Ok(Self::MoveAttemptStarted(PartitionId::from_bytes(input.array()?))),
            PARTITION_MOVED_TAG => Ok(Self::Moved {
                partition: PartitionId::from_bytes(input.array()?),
                reserved_end: input.i64()?,
                leader_epoch: Epoch(input.u32()?),
            }),
            CONFIGURED_TAG => {
                Ok(Self::Configured { owner: ConfigOwner::decode(input)?, configs: decode_configs(input)? })
            }
            PRODUCER_IDS_RESERVED_TAG => Ok(Self::ProducerIdsReserved(input.i64()?)),
            OFFSETS_RESERVED_TAG => Ok(Self::OffsetsReserved {
                partition: PartitionId::from_bytes(input.array()?),
                end: input.i64()?,
            }),
            EFFECT_DONE_TAG => Ok(Self::EffectDone { sequence: input.u64()? }),
            _ => Err(Corrupt::Unknown("an unknown kind of cluster record")),
        }
    }
}
