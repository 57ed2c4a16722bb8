//! The requests and replies used to restore a backup. Every request may be repeated safely. The requests that follow [`BeginRestore`] or
//! [`CreateClosedTopic`] require a cluster or topic that is currently restoring the backup which they name.

use prost::Message;

use super::contents::{AbortedTransaction, Catalog, Group, PartitionKey, Topic};

/// Warnings about where the restore deviates from the backup.
#[derive(Clone, PartialEq, Message)]
pub struct RestoreWarnings {
    /// One human-readable sentence for each deviation.
    #[prost(string, repeated, tag = "1")]
    pub notes: Vec<String>,
}

/// Starts a restore: the controller checks that the cluster can accept the backup, and closes the cluster to clients.
#[derive(Clone, PartialEq, Message)]
pub struct BeginRestore {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The backup's metadata.
    #[prost(message, required, tag = "2")]
    pub catalog: Catalog,
    /// The names of the backup's groups.
    #[prost(string, repeated, tag = "3")]
    pub groups: Vec<String>,
    /// The paths of the entries in the backup's SQL catalog.
    #[prost(string, repeated, tag = "4")]
    pub sql_entries: Vec<String>,
    /// If true, the request is only validated, and nothing is changed.
    #[prost(bool, tag = "5")]
    pub validate_only: bool,
    /// The size of the backup's largest part, which must fit in one request.
    #[prost(uint64, tag = "6")]
    pub part_bytes_max: u64,
    /// Whether the backup contains a share group.
    #[prost(bool, tag = "7")]
    pub has_share_groups: bool,
    /// Whether the backup contains a schema registry.
    #[prost(bool, tag = "8")]
    pub has_registry: bool,
}

/// Imports one piece of the schema registry, which is in the payload. Pieces must be sent in the order in which they were exported.
#[derive(Clone, PartialEq, Message)]
pub struct ImportRegistry {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
}

/// Requests that the controller create a topic with its original id.
#[derive(Clone, PartialEq, Message)]
pub struct CreateTopic {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The topic.
    #[prost(message, required, tag = "2")]
    pub topic: Topic,
    /// The end offset that each partition will have after the restore.
    #[prost(int64, repeated, tag = "3")]
    pub ends: Vec<i64>,
}

/// Appends the batches in the payload to a partition, at their original offsets. Batches that the partition already has are skipped.
#[derive(Clone, PartialEq, Message)]
pub struct ImportBatches {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The partition.
    #[prost(message, required, tag = "2")]
    pub partition: PartitionKey,
    /// The partition's start offset, which is used only by its first import.
    #[prost(int64, tag = "3")]
    pub start: i64,
    /// The end offset of the preceding batches. If the partition ends before this offset, nothing is appended.
    #[prost(int64, tag = "4")]
    pub after: i64,
    /// The partition's final state; set only with the last batches.
    #[prost(message, optional, tag = "5")]
    pub seal: Option<FinalPartitionState>,
}

/// The final state of a partition whose batches have all been imported.
#[derive(Clone, PartialEq, Message)]
pub struct FinalPartitionState {
    /// The log start offset.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The log end offset.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The aborted transactions.
    #[prost(message, repeated, tag = "3")]
    pub aborted: Vec<AbortedTransaction>,
    /// An upper bound: only producers with lower ids may have written to the partition.
    #[prost(int64, tag = "4")]
    pub next_producer_id: i64,
}

/// The progress of a partition's import.
#[derive(Clone, PartialEq, Message)]
pub struct ImportProgress {
    /// The offset after the last imported batch.
    #[prost(int64, tag = "1")]
    pub next_offset: i64,
    /// Whether the import of the partition is complete.
    #[prost(bool, tag = "2")]
    pub is_sealed: bool,
}

/// Restores the offsets of those listed groups that the broker coordinates: committed offsets, or start offsets for share groups.
#[derive(Clone, PartialEq, Message)]
pub struct CommitGroups {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The groups to restore.
    #[prost(message, repeated, tag = "2")]
    pub groups: Vec<Group>,
}

/// The groups whose offsets were committed.
#[derive(Clone, PartialEq, Message)]
pub struct CommittedGroups {
    /// The names of the groups.
    #[prost(string, repeated, tag = "1")]
    pub groups: Vec<String>,
}

/// Writes the payload as a chunk of a file in the SQL table store. The file becomes visible when its last chunk is written.
#[derive(Clone, PartialEq, Message)]
pub struct WriteFile {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The file's path, relative to the store's root.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The chunk's zero-based index.
    #[prost(uint32, tag = "3")]
    pub chunk: u32,
    /// The total number of chunks in the file.
    #[prost(uint32, tag = "4")]
    pub chunks: u32,
}

/// Finishes a restore: the controller restores credentials, ACLs and quotas, and opens the cluster to clients.
#[derive(Clone, PartialEq, Message)]
pub struct FinishRestore {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The credentials, ACLs and quotas, in the form of [`Catalog::security`].
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub security: Vec<Vec<u8>>,
}

/// Requests that the controller of a running cluster create a topic that is closed to clients until [`OpenTopics`].
/// [`ImportBatches`] fills it.
#[derive(Clone, PartialEq, Message)]
pub struct CreateClosedTopic {
    /// Identifies the restore by its backup, source topic and time limit. An [`ImportBatches`] passes this value in place of a backup id.
    #[prost(string, tag = "1")]
    pub restore: String,
    /// The topic, with its new name. It gets a new id.
    #[prost(message, required, tag = "2")]
    pub topic: Topic,
    /// The end offset that each partition will have after the restore.
    #[prost(int64, repeated, tag = "3")]
    pub ends: Vec<i64>,
    /// The size of the topic's largest part in the backup, which must fit in one request.
    #[prost(uint64, tag = "4")]
    pub part_bytes_max: u64,
    /// If true, the request is only validated, and nothing is changed.
    #[prost(bool, tag = "5")]
    pub validate_only: bool,
}

/// The reply to [`CreateClosedTopic`].
#[derive(Clone, PartialEq, Message)]
pub struct ClosedTopic {
    /// The topic's id.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// Deviations from the backup, as in [`RestoreWarnings::notes`].
    #[prost(string, repeated, tag = "2")]
    pub notes: Vec<String>,
}

/// Requests that the controller open restored topics to clients, all at once.
#[derive(Clone, PartialEq, Message)]
pub struct OpenTopics {
    /// The ids of the topics.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub ids: Vec<Vec<u8>>,
}
