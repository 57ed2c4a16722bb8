//! The cluster machine, which is the pure state machine of shard 0: topics, placement, producer ids, reserved offsets and schemas.
//!
//! Invariants: A topic's name and id map to each other. Every effect that another shard has not yet confirmed is in the outbox, and stays
//! there until a record confirms it or removes its shard. A clone shares all its data (persistent maps), so each published state is an
//! immutable image.

pub mod assignment;
pub mod balancing;
mod brokers;
mod codec;
mod command;
mod configure;
mod forking;
mod format_level;
mod leaders;
mod lenient;
mod machine;
mod mirrors;
mod moving;
mod naming;
mod owners;
mod pins;
mod placement;
mod pools;
mod record;
mod registry;
mod removal;
mod replica_order;
mod restore;
mod revocations;
mod security;
mod snapshot;
mod state;
mod storage;
mod teams;
#[cfg(test)]
mod tests;
pub mod topic_config;

pub use brokers::{Broker, BrokerStatus, Endpoint, IdTaken, Registration};
pub use codec::ClusterFormat;
pub use command::{
    AddPartitionsError, Command, ConfigChange, ConfigError, ConfigsChange, CreateError, ListItems, NewTopic,
    Reply, UnregisterError,
};
pub use format_level::{BlockingBroker, RaiseError, UnsupportedLevel, version_with_levels};
pub use machine::OFFSETS_PER_RESERVATION;
pub use mirrors::{Mirror, MirrorChange, MirrorPhase, MirrorSettings, MirroredTopic};
pub use moving::PartitionMove;
pub use owners::{ConfigOwner, Protection};
pub use pools::Pool;
pub use record::ClusterRecord;
pub use revocations::{Revocation, Revocations};
pub use security::SecurityChange;
pub use state::{Cluster, Effect, EffectKind, Shard, ShardRole, Topic, TopicPartition};
pub use storage::{JournalEnd, StoreBinding, StoreBindings};
pub use teams::{Caps, Team};

/// The number of shards that groups are spread over when the store is shared.
pub const GROUP_SHARD_COUNT: usize = 4;
