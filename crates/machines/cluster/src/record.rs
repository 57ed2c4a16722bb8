//! The persisted records of the cluster machine, version by tag. One enum, one file.

use std::collections::BTreeMap;

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter, Record};
use klamm_model::{
    BrokerId, Epoch, FormatLevel, Offset, PartitionId, ProducerId, Replica, ShardId, StorageClass, TopicId,
    TopicName, use_format_level,
};

use crate::{
    ConfigOwner, MirrorChange, Registration, SecurityChange, ShardRole, Standing, Topic, TopicPartition,
    brokers, format_level, pins, replica_order,
};

const BEGUN: u8 = 1;
const TOPIC_CREATED: u8 = 2;
const TOPIC_DELETED: u8 = 3;
const PRODUCER_IDS: u8 = 4;
const OFFSETS: u8 = 5;
const EFFECT_DONE: u8 = 6;
const PARTITIONS_ADDED: u8 = 7;
const CONFIGS_SET: u8 = 8;
const SHARD_ADDED: u8 = 9;
const CLASS_AND_CONFIGS_SET: u8 = 10;
const TOPIC_FORKED: u8 = 11;
const PLACED: u8 = 12;
const MOVED: u8 = 13;
const REGISTERED: u8 = 14;
const LED: u8 = 15;
const STANDING_SET: u8 = 16;
const ASSIGNED: u8 = 17;
const SERVING: u8 = 18;
const BEAT: u8 = 19;
const UNREGISTERED: u8 = 20;
const MOVE_TRIED: u8 = 21;
const REPLICAS: u8 = 22;
const SECURED: u8 = 23;
const REGISTERED_WITH_LISTENERS: u8 = 24;
const CONFIGURED: u8 = 25;
/// Since format level 2.
const FORMAT_LEVEL_RAISED: u8 = 26;
/// Since format level 2.
const PINNED: u8 = 27;
/// Since format level 2.
const REPLICAS_ORDERED: u8 = 28;
/// Since format level 2.
const SHARD_REMOVED: u8 = 29;
/// Since format level 2.
const REGISTRY: u8 = 30;
/// Since format level 2.
const MIRROR: u8 = 31;

/// The role of a shard of groups; the others are the tags of their storage classes.
const GROUPS: u8 = 3;

/// A change of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterRecord {
    /// The cluster began.
    Begun {
        /// Its id.
        id: [u8; 16],
        /// The shards beside the cluster's own.
        shards: Vec<(ShardId, ShardRole)>,
    },
    /// The cluster is at this format level from here on.
    FormatLevelRaised(FormatLevel),
    /// There is one more shard.
    ShardAdded(ShardId, ShardRole),
    /// A shard with a single replica is gone, and so is all that it owed.
    ShardRemoved {
        /// The shard.
        shard: ShardId,
        /// A new shard, which owes its partitions; None if it had none.
        successor: Option<ShardId>,
    },
    /// A broker was taken in.
    Registered(Registration),
    /// A broker took shard 0 over.
    Led {
        /// Its id.
        controller: BrokerId,
        /// What only the cluster's brokers know.
        secret: [u8; 32],
    },
    /// A broker stands otherwise.
    StandingSet(BrokerId, Standing),
    /// A broker is forgotten.
    Unregistered(BrokerId),
    /// Shards got other owners.
    Assigned(Vec<(ShardId, BrokerId)>),
    /// The owner of a shard serves it, in this epoch.
    Serving(ShardId, Epoch),
    /// Copies of shards are on these brokers.
    ReplicasSet(Vec<(ShardId, Vec<Replica>)>),
    /// Users may do something else, or log in otherwise.
    Secured(Vec<SecurityChange>),
    /// The schema registry changed.
    Registry(klamm_registry::Change),
    /// The mirror of this name changed.
    Mirror(String, MirrorChange),
    /// There is a controller.
    Beat,
    /// A topic was made; its shards owe its partitions.
    TopicCreated(Topic),
    /// A topic is gone; its shards owe its removal.
    TopicDeleted(TopicId),
    /// A topic has more partitions; their shards owe them.
    PartitionsAdded {
        /// The topic.
        topic: TopicId,
        /// The new ones, after those that it has.
        partitions: Vec<TopicPartition>,
    },
    /// A topic was made that begins with another one's records; its shards owe its partitions.
    TopicForked {
        /// The new topic.
        topic: Topic,
        /// The topic that has the records.
        source: TopicId,
        /// The first offset of its own, for each partition.
        ends: Vec<Offset>,
    },
    /// Partitions of a topic were given a shard: they move there, or stay where it is their own.
    Placed {
        /// The topic.
        topic: TopicId,
        /// The partitions and their shards.
        places: Vec<(i32, ShardId)>,
    },
    /// Shards are pinned to these brokers; None ends a pin.
    Pinned(Vec<(ShardId, Option<BrokerId>)>),
    /// A reassignment named the replicas of partitions in these orders.
    ReplicasOrdered(Vec<(PartitionId, Vec<BrokerId>)>),
    /// The move of a partition is tried, under a new number.
    MoveTried(PartitionId),
    /// A partition has moved.
    Moved {
        /// The partition.
        partition: PartitionId,
        /// See [`TopicPartition::reserved_end`].
        reserved_end: Offset,
        /// Its leader epoch in the new shard.
        leader_epoch: Epoch,
    },
    /// A topic's own configuration was replaced.
    ConfigsSet {
        /// The topic.
        topic: TopicId,
        /// Its storage class, if it changed.
        class: Option<StorageClass>,
        /// All of it.
        configs: BTreeMap<String, String>,
    },
    /// What is configured for a broker or for clients was replaced.
    Configured {
        /// Whose configuration it is.
        owner: ConfigOwner,
        /// All of it.
        configs: BTreeMap<String, String>,
    },
    /// Producer ids below this one have been given out.
    ProducerIdsReserved(ProducerId),
    /// Offsets of a partition in memory were reserved.
    OffsetsReserved {
        /// The partition.
        partition: PartitionId,
        /// The reservation's end.
        end: Offset,
    },
    /// An effect was carried out.
    EffectDone {
        /// Its number.
        sequence: u64,
    },
}

fn encode_role(out: &mut PayloadWriter, role: ShardRole) {
    match role {
        ShardRole::Partitions(class) => encode_class(out, class),
        ShardRole::Groups => out.u8(GROUPS),
    }
}

fn decode_role(input: &mut PayloadReader) -> Result<ShardRole, Corrupt> {
    match input.u8()? {
        GROUPS => Ok(ShardRole::Groups),
        class => class_of(class).map(ShardRole::Partitions),
    }
}

/// Writes the copies of a shard.
pub fn encode_replicas(out: &mut PayloadWriter, replicas: &[Replica]) {
    out.u32(replicas.len() as u32);
    for replica in replicas {
        out.i32(replica.broker);
        out.u8(replica.is_in_sync.into());
    }
}

/// Reads what [`encode_replicas`] wrote.
///
/// # Errors
/// If it is something else.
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
    class_of(input.u8()?)
}

fn class_of(tag: u8) -> Result<StorageClass, Corrupt> {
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
            Self::Begun { id, shards } => {
                out.u8(BEGUN);
                out.raw(id);
                encode_shards(out, shards.iter().copied());
            }
            Self::FormatLevelRaised(level) => {
                out.u8(FORMAT_LEVEL_RAISED);
                format_level::encode(out, *level);
            }
            Self::ShardAdded(id, role) => {
                if id.is_homed() {
                    use_format_level(FormatLevel::REPLICATION_FACTORS);
                }
                out.u8(SHARD_ADDED);
                out.u32(id.0);
                encode_role(out, *role);
            }
            Self::ShardRemoved { shard, successor } => {
                use_format_level(FormatLevel::REPLICATION_FACTORS);
                out.u8(SHARD_REMOVED);
                out.u32(shard.0);
                out.u32(successor.unwrap_or(ShardId::CLUSTER).0);
            }
            Self::Registered(registration) => {
                let has_listeners = !registration.listeners.is_empty();
                out.u8(if has_listeners { REGISTERED_WITH_LISTENERS } else { REGISTERED });
                registration.encode(out);
                if has_listeners {
                    brokers::encode_listeners(out, &registration.listeners);
                }
            }
            Self::Secured(changes) => {
                out.u8(SECURED);
                out.u32(changes.len() as u32);
                changes.iter().for_each(|change| change.encode(out));
            }
            Self::Led { controller, secret } => {
                out.u8(LED);
                out.i32(*controller);
                out.raw(secret);
            }
            Self::StandingSet(id, standing) => {
                out.u8(STANDING_SET);
                out.i32(*id);
                out.u8(brokers::broker_state_tag(*standing));
            }
            Self::Unregistered(id) => {
                out.u8(UNREGISTERED);
                out.i32(*id);
            }
            Self::Assigned(owners) => {
                out.u8(ASSIGNED);
                out.u32(owners.len() as u32);
                for (shard, owner) in owners {
                    out.u32(shard.0);
                    out.i32(*owner);
                }
            }
            Self::Serving(shard, epoch) => {
                out.u8(SERVING);
                out.u32(shard.0);
                out.u32(epoch.0);
            }
            Self::ReplicasSet(shards) => {
                out.u8(REPLICAS);
                out.u32(shards.len() as u32);
                for (shard, replicas) in shards {
                    out.u32(shard.0);
                    encode_replicas(out, replicas);
                }
            }
            Self::Registry(change) => {
                use_format_level(FormatLevel::SCHEMA_REGISTRY);
                out.u8(REGISTRY);
                change.encode(out);
            }
            Self::Mirror(name, change) => {
                out.u8(MIRROR);
                change.encode(name, out);
            }
            Self::Beat => out.u8(BEAT),
            Self::TopicCreated(topic) => {
                out.u8(TOPIC_CREATED);
                encode_topic(out, topic);
            }
            Self::TopicDeleted(id) => {
                out.u8(TOPIC_DELETED);
                out.raw(&id.0);
            }
            Self::PartitionsAdded { topic, partitions } => {
                out.u8(PARTITIONS_ADDED);
                out.raw(&topic.0);
                encode_partitions(out, partitions);
            }
            Self::TopicForked { topic, source, ends } => {
                out.u8(TOPIC_FORKED);
                encode_topic(out, topic);
                out.raw(&source.0);
                out.u32(ends.len() as u32);
                ends.iter().for_each(|end| out.i64(*end));
            }
            Self::Placed { topic, places } => {
                out.u8(PLACED);
                out.raw(&topic.0);
                out.u32(places.len() as u32);
                for (index, shard) in places {
                    out.i32(*index);
                    out.u32(shard.0);
                }
            }
            Self::Pinned(shards) => {
                out.u8(PINNED);
                pins::encode(out, shards);
            }
            Self::ReplicasOrdered(orders) => {
                out.u8(REPLICAS_ORDERED);
                replica_order::encode(out, orders);
            }
            Self::MoveTried(partition) => {
                out.u8(MOVE_TRIED);
                out.raw(&partition.to_bytes());
            }
            Self::Moved { partition, reserved_end, leader_epoch } => {
                out.u8(MOVED);
                out.raw(&partition.to_bytes());
                out.i64(*reserved_end);
                out.u32(leader_epoch.0);
            }
            Self::ConfigsSet { topic, class, configs } => {
                out.u8(if class.is_some() { CLASS_AND_CONFIGS_SET } else { CONFIGS_SET });
                out.raw(&topic.0);
                class.iter().for_each(|class| encode_class(out, *class));
                encode_configs(out, configs);
            }
            Self::Configured { owner, configs } => {
                out.u8(CONFIGURED);
                owner.encode(out);
                encode_configs(out, configs);
            }
            Self::ProducerIdsReserved(end) => {
                out.u8(PRODUCER_IDS);
                out.i64(*end);
            }
            Self::OffsetsReserved { partition, end } => {
                out.u8(OFFSETS);
                out.raw(&partition.to_bytes());
                out.i64(*end);
            }
            Self::EffectDone { sequence } => {
                out.u8(EFFECT_DONE);
                out.u64(*sequence);
            }
        }
    }

    fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            BEGUN => Ok(Self::Begun { id: input.array()?, shards: decode_shards(input)? }),
            FORMAT_LEVEL_RAISED => format_level::decode(input).map(Self::FormatLevelRaised),
            SHARD_ADDED => Ok(Self::ShardAdded(ShardId(input.u32()?), decode_role(input)?)),
            SHARD_REMOVED => Ok(Self::ShardRemoved {
                shard: ShardId(input.u32()?),
                successor: Some(ShardId(input.u32()?)).filter(|id| *id != ShardId::CLUSTER),
            }),
            REGISTERED => Registration::decode(input).map(Self::Registered),
            REGISTERED_WITH_LISTENERS => {
                let mut registration = Registration::decode(input)?;
                registration.listeners = brokers::decode_listeners(input)?;
                Ok(Self::Registered(registration))
            }
            SECURED => {
                let changes = (0..input.count(5)?).map(|_| SecurityChange::decode(input));
                Ok(Self::Secured(changes.collect::<Result<_, _>>()?))
            }
            LED => Ok(Self::Led { controller: input.i32()?, secret: input.array()? }),
            STANDING_SET => Ok(Self::StandingSet(input.i32()?, brokers::broker_state_of(input.u8()?)?)),
            UNREGISTERED => Ok(Self::Unregistered(input.i32()?)),
            ASSIGNED => {
                let count = input.count(8)?;
                let owner = |_| Ok((ShardId(input.u32()?), input.i32()?));
                Ok(Self::Assigned((0..count).map(owner).collect::<Result<_, Corrupt>>()?))
            }
            SERVING => Ok(Self::Serving(ShardId(input.u32()?), Epoch(input.u32()?))),
            REPLICAS => {
                let shards =
                    (0..input.count(8)?).map(|_| Ok((ShardId(input.u32()?), decode_replicas(input)?)));
                Ok(Self::ReplicasSet(shards.collect::<Result<_, Corrupt>>()?))
            }
            REGISTRY => klamm_registry::Change::decode(input).map(Self::Registry),
            MIRROR => MirrorChange::decode(input).map(|(name, change)| Self::Mirror(name, change)),
            BEAT => Ok(Self::Beat),
            TOPIC_CREATED => decode_topic(input).map(Self::TopicCreated),
            TOPIC_DELETED => Ok(Self::TopicDeleted(TopicId(input.array()?))),
            PARTITIONS_ADDED => Ok(Self::PartitionsAdded {
                topic: TopicId(input.array()?),
                partitions: decode_partitions(input)?,
            }),
            tag @ (CONFIGS_SET | CLASS_AND_CONFIGS_SET) => Ok(Self::ConfigsSet {
                topic: TopicId(input.array()?),
                class: if tag == CONFIGS_SET { None } else { Some(decode_class(input)?) },
                configs: decode_configs(input)?,
            }),
            TOPIC_FORKED => {
                let (topic, source) = (decode_topic(input)?, TopicId(input.array()?));
                let count = input.count(8)?;
                let ends = (0..count).map(|_| input.i64()).collect::<Result<_, Corrupt>>()?;
                Ok(Self::TopicForked { topic, source, ends })
            }
            PLACED => {
                let (topic, count) = (TopicId(input.array()?), input.count(8)?);
                let place = |_| Ok((input.i32()?, ShardId(input.u32()?)));
                Ok(Self::Placed { topic, places: (0..count).map(place).collect::<Result<_, Corrupt>>()? })
            }
            PINNED => pins::decode(input).map(Self::Pinned),
            REPLICAS_ORDERED => replica_order::decode(input).map(Self::ReplicasOrdered),
            MOVE_TRIED => Ok(Self::MoveTried(PartitionId::from_bytes(input.array()?))),
            MOVED => Ok(Self::Moved {
                partition: PartitionId::from_bytes(input.array()?),
                reserved_end: input.i64()?,
                leader_epoch: Epoch(input.u32()?),
            }),
            CONFIGURED => {
                Ok(Self::Configured { owner: ConfigOwner::decode(input)?, configs: decode_configs(input)? })
            }
            PRODUCER_IDS => Ok(Self::ProducerIdsReserved(input.i64()?)),
            OFFSETS => Ok(Self::OffsetsReserved {
                partition: PartitionId::from_bytes(input.array()?),
                end: input.i64()?,
            }),
            EFFECT_DONE => Ok(Self::EffectDone { sequence: input.u64()? }),
            _ => Err(Corrupt::Unknown("an unknown kind of cluster record")),
        }
    }
}
