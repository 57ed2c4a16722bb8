//! The calls of a restore. Each may be repeated. All after [`Begin`] or [`CreateClosedTopic`] need a cluster or a topic that is
//! restoring the backup which they name.

use prost::Message;

use crate::contents::{Aborted, Catalog, Group, PartitionKey, Topic};

/// What was done otherwise than the backup says.
#[derive(Clone, PartialEq, Message)]
pub struct Notes {
    /// One sentence each, for a person.
    #[prost(string, repeated, tag = "1")]
    pub notes: Vec<String>,
}

/// Has the controller check that it can take a backup, and close the cluster to clients.
#[derive(Clone, PartialEq, Message)]
pub struct Begin {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The backup's metadata.
    #[prost(message, required, tag = "2")]
    pub catalog: Catalog,
    /// The names of its groups.
    #[prost(string, repeated, tag = "3")]
    pub groups: Vec<String>,
    /// The paths of the entries of its SQL catalog.
    #[prost(string, repeated, tag = "4")]
    pub sql_entries: Vec<String>,
    /// Whether nothing is to be changed.
    #[prost(bool, tag = "5")]
    pub validate_only: bool,
    /// The size of its largest part, which one call carries.
    #[prost(uint64, tag = "6")]
    pub part_bytes_max: u64,
    /// Whether any of its groups is a share group.
    #[prost(bool, tag = "7")]
    pub has_share_groups: bool,
    /// Whether it has a schema registry.
    #[prost(bool, tag = "8")]
    pub has_registry: bool,
}

/// Has the schema registry take in the payload, which is one of its pieces. They come in the order of their export.
#[derive(Clone, PartialEq, Message)]
pub struct ImportRegistry {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
}

/// Has the controller create a topic with its id.
#[derive(Clone, PartialEq, Message)]
pub struct CreateTopic {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The topic.
    #[prost(message, required, tag = "2")]
    pub topic: Topic,
    /// Where each of its partitions will end.
    #[prost(int64, repeated, tag = "3")]
    pub ends: Vec<i64>,
}

/// Appends the batches in the payload to a partition, at their offsets. It skips those that the partition has.
#[derive(Clone, PartialEq, Message)]
pub struct Import {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The partition.
    #[prost(message, required, tag = "2")]
    pub partition: PartitionKey,
    /// Where the partition begins, if this is its first import.
    #[prost(int64, tag = "3")]
    pub start: i64,
    /// The end of the batches before these. If the partition has less, nothing is appended.
    #[prost(int64, tag = "4")]
    pub after: i64,
    /// Set if these are the last batches.
    #[prost(message, optional, tag = "5")]
    pub seal: Option<Seal>,
}

/// The state of a partition that has all its batches.
#[derive(Clone, PartialEq, Message)]
pub struct Seal {
    /// The log start offset.
    #[prost(int64, tag = "1")]
    pub start: i64,
    /// The log end offset.
    #[prost(int64, tag = "2")]
    pub end: i64,
    /// The aborted transactions.
    #[prost(message, repeated, tag = "3")]
    pub aborted: Vec<Aborted>,
    /// Producers with lower ids may have written to it.
    #[prost(int64, tag = "4")]
    pub next_producer_id: i64,
}

/// How far the import of a partition is.
#[derive(Clone, PartialEq, Message)]
pub struct Position {
    /// The end of the batches that it has.
    #[prost(int64, tag = "1")]
    pub next_offset: i64,
    /// Whether it is complete.
    #[prost(bool, tag = "2")]
    pub is_sealed: bool,
}

/// Commits the offsets of those groups that the broker coordinates, or sets them if they are share groups.
#[derive(Clone, PartialEq, Message)]
pub struct CommitGroups {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The groups.
    #[prost(message, repeated, tag = "2")]
    pub groups: Vec<Group>,
}

/// The groups whose offsets were committed.
#[derive(Clone, PartialEq, Message)]
pub struct Committed {
    /// Their names.
    #[prost(string, repeated, tag = "1")]
    pub groups: Vec<String>,
}

/// Writes the payload as a chunk of a file in SQL's store. The file appears with its last chunk.
#[derive(Clone, PartialEq, Message)]
pub struct WriteFile {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// The file.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The chunk's number, from 0.
    #[prost(uint32, tag = "3")]
    pub chunk: u32,
    /// How many chunks the file has.
    #[prost(uint32, tag = "4")]
    pub chunks: u32,
}

/// Has the controller restore credentials, ACLs and quotas, and open the cluster to clients.
#[derive(Clone, PartialEq, Message)]
pub struct Finish {
    /// The backup's id.
    #[prost(string, tag = "1")]
    pub backup: String,
    /// As [`Catalog::security`].
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub security: Vec<Vec<u8>>,
}

/// Has the controller of a running cluster create a topic that serves no clients until [`OpenTopics`]. [`Import`] fills it.
#[derive(Clone, PartialEq, Message)]
pub struct CreateClosedTopic {
    /// Names the backup, its topic and the time limit. An [`Import`] has it in place of a backup's id.
    #[prost(string, tag = "1")]
    pub restore: String,
    /// The topic, with its new name. It gets a new id.
    #[prost(message, required, tag = "2")]
    pub topic: Topic,
    /// Where each of its partitions will end.
    #[prost(int64, repeated, tag = "3")]
    pub ends: Vec<i64>,
    /// The size of its largest part.
    #[prost(uint64, tag = "4")]
    pub part_bytes_max: u64,
    /// Whether nothing is to be changed.
    #[prost(bool, tag = "5")]
    pub validate_only: bool,
}

/// The reply to [`CreateClosedTopic`].
#[derive(Clone, PartialEq, Message)]
pub struct ClosedTopic {
    /// The topic's id.
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    /// As [`Notes::notes`].
    #[prost(string, repeated, tag = "2")]
    pub notes: Vec<String>,
}

/// Has the controller open restored topics to clients, all at once.
#[derive(Clone, PartialEq, Message)]
pub struct OpenTopics {
    /// Their ids.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub ids: Vec<Vec<u8>>,
}
