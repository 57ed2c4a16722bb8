//! The calls of a backup. None of them changes what a cluster stores.

use std::collections::BTreeMap;

use prost::Message;

use crate::contents::{Aborted, Group, LogEnd, PartitionKey};

/// Asks a broker what it knows of its cluster.
#[derive(Clone, PartialEq, Message)]
pub struct Probe {}

/// A cluster, as one broker knows it.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// The live brokers.
    #[prost(int32, repeated, tag = "1")]
    pub brokers: Vec<i32>,
    /// The shards that coordinate groups and transactions.
    #[prost(uint32, repeated, tag = "2")]
    pub group_shards: Vec<u32>,
    /// How many groups this broker coordinates.
    #[prost(uint64, tag = "3")]
    pub groups: u64,
    /// The backup whose restore is unfinished; empty if there is none.
    #[prost(string, tag = "4")]
    pub restoring: String,
    /// Whether this broker has a store for SQL's tables.
    #[prost(bool, tag = "5")]
    pub has_table_store: bool,
    /// Whether this broker restores share groups and the configurations of groups.
    #[prost(bool, tag = "6")]
    pub knows_share_groups: bool,
    /// Whether this broker exports and restores the schema registry.
    #[prost(bool, tag = "7")]
    pub knows_registry: bool,
    /// Whether this broker keeps clients away from a single topic that is being restored.
    #[prost(bool, tag = "8")]
    pub knows_closed_topics: bool,
    /// The cluster's id.
    #[prost(string, tag = "9")]
    pub cluster_id: String,
}

/// Asks the controller for the cluster's metadata.
#[derive(Clone, PartialEq, Message)]
pub struct ExportCatalog {
    /// Whether credentials, ACLs and quotas are wanted.
    #[prost(bool, tag = "1")]
    pub with_security: bool,
    /// Whether the caller keeps the schema registry. If not, a cluster that has used it refuses.
    #[prost(bool, tag = "2")]
    pub knows_registry: bool,
}

/// Asks the controller for the schema registry, with all changes that were acknowledged.
#[derive(Clone, PartialEq, Message)]
pub struct ExportRegistry {
    /// The number of the first piece that is wanted, from 0.
    #[prost(uint64, tag = "1")]
    pub first: u64,
}

/// What goes with the registry's pieces in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct RegistryPieces {
    /// The registry's revision. Only pieces of one revision belong together.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// How many schemas it has.
    #[prost(uint64, tag = "2")]
    pub schemas: u64,
    /// How many pieces it has; 0 if it was never used.
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The sizes of the pieces in the payload.
    #[prost(uint64, repeated, tag = "4")]
    pub lengths: Vec<u64>,
}

/// Has a broker decide no commit until [`Release`], or until its lease ends. The reply comes when all participants have
/// the markers of the commits that it decided before.
#[derive(Clone, PartialEq, Message)]
pub struct Hold {
    /// A random number that names the lease.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}

/// Ends a [`Hold`]. It fails if the lease had ended.
#[derive(Clone, PartialEq, Message)]
pub struct Release {
    /// The lease.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}

/// The shards of groups and transactions that a broker serves.
#[derive(Clone, PartialEq, Message)]
pub struct Coordinators {
    /// The epoch of each shard.
    #[prost(btree_map = "uint32, uint32", tag = "1")]
    pub epochs: BTreeMap<u32, u32>,
}

/// Asks a broker for the groups that it coordinates.
#[derive(Clone, PartialEq, Message)]
pub struct ReadGroups {
    /// Whether the caller keeps share groups and the configurations of groups. If not, a broker that has any refuses.
    #[prost(bool, tag = "1")]
    pub knows_share_groups: bool,
}

/// Groups with their offsets.
#[derive(Clone, PartialEq, Message)]
pub struct Groups {
    /// The groups.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Group>,
}

/// Asks a broker where the partitions that it leads end, with all records that it has acknowledged.
#[derive(Clone, PartialEq, Message)]
pub struct ReadEnds {}

/// The partitions that a broker leads.
#[derive(Clone, PartialEq, Message)]
pub struct Ends {
    /// The partitions.
    #[prost(message, repeated, tag = "1")]
    pub logs: Vec<LogEnd>,
}

/// Reads batches as they are stored, also those without records.
#[derive(Clone, PartialEq, Message)]
pub struct Read {
    /// The partition.
    #[prost(message, required, tag = "1")]
    pub partition: PartitionKey,
    /// The first offset. Below the log start offset, the read begins there.
    #[prost(int64, tag = "2")]
    pub offset: i64,
    /// No batch from this offset on; -1 for the last stable offset.
    #[prost(int64, tag = "3")]
    pub until: i64,
    /// The most bytes. The first batch comes whole.
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
}

/// What goes with the batches in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct Batches {
    /// Whether the broker knows no such topic.
    #[prost(bool, tag = "1")]
    pub is_deleted: bool,
    /// The log start offset.
    #[prost(int64, tag = "2")]
    pub log_start: i64,
    /// The last stable offset before the read.
    #[prost(int64, tag = "3")]
    pub stable: i64,
    /// The aborted transactions that overlap the batches. Below `stable`, they are all that there will be.
    #[prost(message, repeated, tag = "4")]
    pub aborted: Vec<Aborted>,
    /// The offset up to which the log was compacted.
    #[prost(int64, tag = "5")]
    pub compacted: i64,
    /// The leader epoch.
    #[prost(uint32, tag = "6")]
    pub leader_epoch: u32,
    /// How long compaction keeps tombstones and markers, in milliseconds.
    #[prost(int64, tag = "7")]
    pub delete_retention_ms: i64,
}

/// Lists SQL's store.
#[derive(Clone, PartialEq, Message)]
pub struct ListFiles {
    /// The folder, such as `_catalog`.
    #[prost(string, tag = "1")]
    pub folder: String,
}

/// A file in SQL's store.
#[derive(Clone, PartialEq, Message)]
pub struct File {
    /// Its path from the store's root.
    #[prost(string, tag = "1")]
    pub path: String,
    /// Its size.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// When it was written, wall clock.
    #[prost(int64, tag = "3")]
    pub modified_ms: i64,
}

/// The files below a folder.
#[derive(Clone, PartialEq, Message)]
pub struct Files {
    /// The files, by path.
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<File>,
}

/// Reads a range of a file in SQL's store.
#[derive(Clone, PartialEq, Message)]
pub struct ReadFile {
    /// The file.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The first byte.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// How many bytes; at least one.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// What goes with the bytes in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct FileChunk {
    /// Whether there is no such file.
    #[prost(bool, tag = "1")]
    pub is_missing: bool,
}
