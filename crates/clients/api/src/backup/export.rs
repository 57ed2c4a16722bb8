//! The requests and replies used to create a backup. None of the requests changes what a cluster stores.

use std::collections::BTreeMap;

use prost::Message;

use super::contents::{AbortedTransaction, Group, LogBounds, PartitionKey};

/// Requests a broker's `Status`.
#[derive(Clone, PartialEq, Message)]
pub struct Probe {}

/// One broker's view of the cluster, and the backup features that the broker supports.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// The live brokers.
    #[prost(int32, repeated, tag = "1")]
    pub brokers: Vec<i32>,
    /// The shards that coordinate groups and transactions.
    #[prost(uint32, repeated, tag = "2")]
    pub group_shards: Vec<u32>,
    /// The number of groups that this broker coordinates.
    #[prost(uint64, tag = "3")]
    pub groups: u64,
    /// The id of the backup whose restore is unfinished; empty if there is none.
    #[prost(string, tag = "4")]
    pub restoring: String,
    /// Whether this broker has a store for SQL tables.
    #[prost(bool, tag = "5")]
    pub has_table_store: bool,
    /// This field and the next two are always true. The previous release's command requires them.
    #[prost(bool, tag = "6")]
    pub knows_share_groups: bool,
    /// See [`Self::knows_share_groups`].
    #[prost(bool, tag = "7")]
    pub knows_registry: bool,
    /// See [`Self::knows_share_groups`]. A broker that lacks it is refused.
    #[prost(bool, tag = "8")]
    pub knows_closed_topics: bool,
    /// The cluster's id.
    #[prost(string, tag = "9")]
    pub cluster_id: String,
}

/// Requests the cluster's metadata from the controller.
#[derive(Clone, PartialEq, Message)]
pub struct ExportCatalog {
    /// Whether to include credentials, ACLs and quotas.
    #[prost(bool, tag = "1")]
    pub with_security: bool,
    /// Always true. A command that lacks it would leave parts of the cluster out, and is refused.
    #[prost(bool, tag = "2")]
    pub knows_registry: bool,
}

/// Requests the schema registry's contents from the controller, including all acknowledged changes. The registry is exported in numbered
/// pieces.
#[derive(Clone, PartialEq, Message)]
pub struct ExportRegistry {
    /// The zero-based index of the first piece to return.
    #[prost(uint64, tag = "1")]
    pub first: u64,
}

/// The reply to `ExportRegistry`. The pieces themselves are in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct ExportRegistryReply {
    /// The registry's revision. Pieces from different revisions must not be combined.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The number of schemas in the registry.
    #[prost(uint64, tag = "2")]
    pub schemas: u64,
    /// The total number of pieces; 0 if the registry was never used.
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The sizes of the pieces in the payload.
    #[prost(uint64, repeated, tag = "4")]
    pub lengths: Vec<u64>,
}

/// Makes a broker defer new transaction commits until [`ReleaseCommits`], or until the lease expires. The broker replies once all
/// participants have the markers of the commits that it decided earlier.
#[derive(Clone, PartialEq, Message)]
pub struct HoldCommits {
    /// A random number that identifies the lease.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}

/// Ends a [`HoldCommits`], so that transactions can commit again. It fails if the lease has already expired.
#[derive(Clone, PartialEq, Message)]
pub struct ReleaseCommits {
    /// The id of the lease to release.
    #[prost(uint64, tag = "1")]
    pub lease: u64,
}

/// The shards for which a broker is the group and transaction coordinator.
#[derive(Clone, PartialEq, Message)]
pub struct Coordinators {
    /// The epoch of each shard, by shard id.
    #[prost(btree_map = "uint32, uint32", tag = "1")]
    pub epochs: BTreeMap<u32, u32>,
}

/// Requests the groups that a broker coordinates.
#[derive(Clone, PartialEq, Message)]
pub struct ReadGroups {
    /// Always true. The previous release's brokers require it.
    #[prost(bool, tag = "1")]
    pub knows_share_groups: bool,
}

/// The reply to `ReadGroups`: groups with their offsets.
#[derive(Clone, PartialEq, Message)]
pub struct Groups {
    /// The groups that the broker coordinates.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Group>,
}

/// Requests the end offsets of the partitions that a broker leads. The offsets cover all records that the broker has acknowledged.
#[derive(Clone, PartialEq, Message)]
pub struct ReadLogEnds {}

/// The reply to `ReadLogEnds`.
#[derive(Clone, PartialEq, Message)]
pub struct LogEnds {
    /// The offsets of each partition that the broker leads.
    #[prost(message, repeated, tag = "1")]
    pub logs: Vec<LogBounds>,
}

/// Reads a partition's batches as they are stored, including batches without records.
#[derive(Clone, PartialEq, Message)]
pub struct ReadBatches {
    /// The partition.
    #[prost(message, required, tag = "1")]
    pub partition: PartitionKey,
    /// The first offset to read. If it is below the log start offset, the read starts at the log start offset.
    #[prost(int64, tag = "2")]
    pub offset: i64,
    /// The exclusive end offset: no batch that starts at or after it is returned. -1 means the last stable offset.
    #[prost(int64, tag = "3")]
    pub until: i64,
    /// The maximum number of bytes to return. The first batch is returned complete even if it is larger.
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
}

/// The reply to `ReadBatches`. The batches themselves are in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct Batches {
    /// True if the broker has no topic with the requested id.
    #[prost(bool, tag = "1")]
    pub is_deleted: bool,
    /// The log start offset.
    #[prost(int64, tag = "2")]
    pub log_start: i64,
    /// The last stable offset before the read.
    #[prost(int64, tag = "3")]
    pub stable: i64,
    /// The aborted transactions that overlap the batches. Below `stable`, this list is final.
    #[prost(message, repeated, tag = "4")]
    pub aborted: Vec<AbortedTransaction>,
    /// The offset up to which the log was compacted.
    #[prost(int64, tag = "5")]
    pub compacted: i64,
    /// The leader epoch.
    #[prost(uint32, tag = "6")]
    pub leader_epoch: u32,
    /// The time for which compaction retains tombstones and transaction markers, in milliseconds.
    #[prost(int64, tag = "7")]
    pub delete_retention_ms: i64,
}

/// Lists the files below a folder of the SQL table store.
#[derive(Clone, PartialEq, Message)]
pub struct ListFiles {
    /// The folder, such as `_catalog`.
    #[prost(string, tag = "1")]
    pub folder: String,
}

/// A file in the SQL table store.
#[derive(Clone, PartialEq, Message)]
pub struct File {
    /// The file's path, relative to the store's root.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The file's size.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The wall-clock time at which the file was written.
    #[prost(int64, tag = "3")]
    pub modified_ms: i64,
}

/// The reply to `ListFiles`: the files below a folder.
#[derive(Clone, PartialEq, Message)]
pub struct Files {
    /// The files, sorted by path.
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<File>,
}

/// Reads a byte range of a file in the SQL table store.
#[derive(Clone, PartialEq, Message)]
pub struct ReadFile {
    /// The file's path, relative to the store's root.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The position of the first byte to read.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// The number of bytes to read; at least one.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// The reply to `ReadFile`. The file's bytes are in the payload.
#[derive(Clone, PartialEq, Message)]
pub struct FileChunk {
    /// True if the file does not exist.
    #[prost(bool, tag = "1")]
    pub is_missing: bool,
}
