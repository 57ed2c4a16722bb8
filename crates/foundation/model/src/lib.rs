//! The basic types that all crates share: offsets, epochs, slots, ids, names and limits. No I/O, no dependencies.

mod format_level;
mod homed;
mod ids;
mod name;
mod planted;
mod replica;
mod rescue;

pub use format_level::{FormatLevel, LevelTooLow, NEWER_RELEASE_PHRASE};
pub use ids::{BrokerId, Epoch, Offset, PartitionId, ProducerEpoch, ProducerId, ShardId, Slot, TopicId};
pub use name::{InvalidTopicName, TOPIC_NAME_BYTES_MAX, TopicName};
pub use planted::{
    Bug, UnknownBug, duplicate_calls_enabled, early_segment_combining_enabled, highest_format_level_used,
    planted, record_format_level_use,
};
#[cfg(feature = "planted")]
pub use planted::{enable_duplicate_calls, enable_early_segment_combining, plant};
pub use replica::Replica;
pub use rescue::{NewestTransaction, Reconciled, Reconciliation};

/// Where a topic's records are stored, which determines the guarantee of `acks=all` (topic config `klamm.storage.class`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StorageClass {
    /// In the owner's memory. The records are lost when the process exits, but their offsets are not reused.
    Memory,
    /// On the local disk, synced.
    Disk,
    /// Synced to the brokers' own disks, on a majority of the shard's replicas.
    Replicated,
    /// In an object store: S3, Google Cloud Storage, Azure.
    Object,
    /// In PostgreSQL, committed.
    Postgres,
    /// In Redis, written to its append-only file.
    Redis,
    /// Like [`Self::Replicated`], but complete segments are also copied to an object store, and `local.retention.*` removes them from the
    /// disks.
    Tiered,
    /// In TiKV, committed.
    Tikv,
}

impl StorageClass {
    /// All classes.
    pub const ALL: [Self; 8] = [
        Self::Disk,
        Self::Memory,
        Self::Object,
        Self::Postgres,
        Self::Redis,
        Self::Replicated,
        Self::Tiered,
        Self::Tikv,
    ];
    /// The names that a topic configuration may use.
    pub const NAMES: [&'static str; 8] =
        ["disk", "memory", "object", "postgres", "redis", "replicated", "tiered", "tikv"];

    /// Parses a value of `klamm.storage.class`.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.name() == name)
    }

    /// Returns this class as a value of `klamm.storage.class`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Replicated => "replicated",
            Self::Object => "object",
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::Tiered => "tiered",
            Self::Tikv => "tikv",
        }
    }

    /// Whether records of this class survive a restart of the broker.
    pub fn is_durable(self) -> bool {
        self != Self::Memory
    }

    /// Whether shards of this class are replicated on the brokers' own disks.
    pub fn has_replicas(self) -> bool {
        matches!(self, Self::Replicated | Self::Tiered)
    }
}

#[test]
fn storage_class_names_round_trip() {
    assert_eq!(StorageClass::ALL.map(StorageClass::name), StorageClass::NAMES);
    assert_eq!(StorageClass::ALL.map(|class| StorageClass::parse(class.name())), StorageClass::ALL.map(Some));
}
