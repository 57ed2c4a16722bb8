//! The format of the cluster's records and snapshots, and the layouts of the values in them. A layout may change only with a new tag or
//! version.

mod security;

use bytes::Bytes;
use klamm_machine::{Corrupt, Format, TrueIfOne, codec};
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};

use crate::{
    BrokerStatus, ConfigOwner, Effect, EffectKind, Endpoint, MirrorChange, MirrorPhase, MirrorSettings,
    MirroredTopic, PartitionMove, Registration, ShardRole, Topic, TopicPartition,
};

/// The format of the cluster's records and snapshots.
pub enum ClusterFormat {}

impl Format for ClusterFormat {}

/// The adapter of a [`Registration`] whose listeners are absent, or are stored separately.
pub(crate) enum WithoutListeners {}

/// The adapter of options that have no flag, and encode None as a reserved value.
pub(crate) enum Sentinel {}

// Topics and shards.
codec! {
    in ClusterFormat;
    struct Topic { name, id, class, partitions, configs }
    struct TopicPartition { shard, reserved_end }
    struct PartitionMove { to, number }
    enum StorageClass {
        1 => Disk,
        2 => Memory,
        4 => Object,
        5 => Postgres,
        6 => Redis,
        7 => Tikv,
        8 => Replicated,
        9 => Tiered,
    } else Corrupt::Unknown("an unknown storage class");
    enum ShardRole {
        3 => Groups,
        _ => Partitions(class),
    };
    struct Effect { shard, topic, kind }
    enum EffectKind {
        0 => DropTopic,
        1 => Create(partitions),
        2 => DeleteOffsets(name),
        3 => Fork { source, partitions },
        4 => DropPartitions(partitions),
        5 => CancelMoves(partitions),
    } else Corrupt::Unknown("an unknown kind of effect");
    convert Option<ShardId> as Sentinel => ShardId {
        put: |shard| shard.unwrap_or(ShardId::CLUSTER),
        get: |shard| Ok((shard != ShardId::CLUSTER).then_some(shard)),
    }
    convert Vec<(ShardId, Option<BrokerId>)> as Sentinel => Vec<(ShardId, BrokerId)> {
        put: |pins| pins.iter().map(|(shard, broker)| (*shard, broker.unwrap_or(-1))).collect(),
        get: |pins| Ok(pins.into_iter().map(|(shard, broker)| (shard, (broker >= 0).then_some(broker))).collect()),
    }
}

// Brokers and configurations.
codec! {
    in ClusterFormat;
    struct Registration { id, incarnation, host, port, peer, rack as Sentinel, version, listeners }
    struct Registration as WithoutListeners {
        id, incarnation, host, port, peer, rack as Sentinel, version; listeners = Vec::new()
    }
    struct Endpoint { listener, host, port }
    enum BrokerStatus {
        0 => Live,
        1 => Leaving,
        2 => Fenced,
    } else Corrupt::Unknown("an unknown broker state");
    convert u16 => u32 {
        put: |port| u32::from(*port),
        get: |port| port.try_into().map_err(|_| Corrupt::Malformed("a broker's port")),
    }
    convert Option<String> as Sentinel => String {
        put: |rack| rack.clone().unwrap_or_default(),
        get: |rack| Ok(Some(rack).filter(|rack| !rack.is_empty())),
    }
    enum ConfigOwner {
        1 => Brokers,
        2 => Broker(id),
        3 => ClientMetrics(name),
        4 => Features,
        5 => Group(id),
    } else Corrupt::Unknown("an unknown owner of a configuration");
    convert FormatLevel => i32 { put: |level| level.0.into(), get: raised_format_level }
}

// Mirrors.
codec! {
    in ClusterFormat;
    enum MirrorChange {
        1 => Set(settings),
        2 => Remove,
        3 => Topic(name, topic),
        4 => Imported(key, is_imported as TrueIfOne),
    } else Corrupt::Unknown("an unknown change of a mirror");
    // The settings are copied, so that they do not pin the whole journal entry in memory.
    convert MirrorSettings => Bytes {
        put: |settings| settings.0.clone(),
        get: |bytes| Ok(Self(Bytes::copy_from_slice(&bytes))),
    }
    struct MirroredTopic { id, source_id, phase }
    enum MirrorPhase {
        0 => Mirroring,
        1 => Failed(reason),
        2 => Promoting,
        3 => Promoted,
    } else Corrupt::Unknown("an unknown phase of a mirrored topic");
}

/// Validates a stored format level. It fails for a level of a later release, which stops every reader of shard 0 at this point.
fn raised_format_level(level: i32) -> Result<FormatLevel, Corrupt> {
    match i16::try_from(level).map(FormatLevel) {
        Ok(level) if level > FormatLevel::NEWEST => {
            Err(Corrupt::Unknown("the cluster has an unknown format level"))
        }
        Ok(level) if level > FormatLevel::FIRST => Ok(level),
        _ => Err(Corrupt::Malformed("a format level")),
    }
}
