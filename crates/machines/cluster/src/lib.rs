//! The cluster machine: topics, placement, producer ids, reserved offsets, schemas. It is the state of shard 0. Pure.
//!
//! Invariants: A topic's name and id map to each other. Every effect that another shard has not yet confirmed is in
//! the outbox; only a record that says that the effect was done removes it. Cloning shares everything (persistent
//! maps), so each published state is an immutable image.

pub mod assignment;
pub mod balancing;
mod brokers;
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
mod security;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
pub mod topic_config;

pub use brokers::{Broker, Endpoint, IdTaken, Registration, Standing};
pub use command::{
    Command, ConfigChange, ConfigError, ConfigsChange, CreateError, GrowError, ListItems, NewTopic, Reply,
    UnregisterError,
};
pub use format_level::{Blocker, RaiseError, UnsupportedLevel, version_with_levels};
pub use machine::OFFSETS_RESERVED;
pub use mirrors::{Mirror, MirrorChange, MirrorPhase, MirrorSettings, MirroredTopic};
pub use moving::PartitionMove;
pub use owners::ConfigOwner;
pub use pools::Pool;
pub use record::{ClusterRecord, decode_replicas, encode_replicas};
pub use security::SecurityChange;
pub use state::{Cluster, Effect, EffectKind, Shard, ShardRole, Topic, TopicPartition};
