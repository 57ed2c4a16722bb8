//! The partitions that a fetch reads, with their offsets and limits.

use std::{sync::Arc, time::Duration};

use klamm_protocol::{CompactFetchPartition, Uuid};
use klamm_shard::Watermarks;

use crate::offsets_topic;

/// Identifies a partition in a fetch request, by topic name or by topic id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PartitionKey {
    /// The topic's name; empty if the fetch identifies topics by id (v13 and later).
    pub(crate) name: Arc<str>,
    /// The topic's id; zero if the fetch identifies topics by name.
    pub(crate) id: Uuid,
    pub(crate) index: i32,
}

impl PartitionKey {
    pub(super) fn is_of_topic(&self, name: &str, id: Uuid) -> bool {
        // A request has either ids or names.
        self.id == id && (id != Uuid::ZERO || *self.name == *name)
    }

    /// Whether the key has the name or the id of the derived offsets topic.
    pub(super) fn may_be_derived(&self) -> bool {
        self.id.0 == offsets_topic::ID.0 || &*self.name == offsets_topic::NAME
    }
}

/// The fetch position and limits of one partition.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestedPartition {
    pub(crate) leader_epoch: i32,
    pub(crate) offset: i64,
    pub(crate) bytes_max: i32,
    /// Whether this fetch reads the partition from a read replica. Never set in a session's stored partitions.
    pub(crate) from_replica: bool,
}

impl From<&CompactFetchPartition> for RequestedPartition {
    fn from(partition: &CompactFetchPartition) -> Self {
        Self {
            leader_epoch: partition.current_leader_epoch,
            offset: partition.fetch_offset,
            bytes_max: partition.partition_max_bytes,
            from_replica: false,
        }
    }
}

/// The partitions of a read, in the order in which they are served.
pub(crate) type RequestedPartitions = Vec<(PartitionKey, RequestedPartition)>;

/// The limits of a fetch.
pub(crate) struct FetchParams {
    pub(crate) wait: Duration,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: usize,
    /// Whether records of open transactions are left out (`isolation.level=read_committed`).
    pub(crate) read_committed: bool,
}

impl FetchParams {
    /// Returns the offset before which the fetch may return a partition's records.
    pub(super) fn readable_end(&self, marks: Watermarks) -> i64 {
        if self.read_committed { marks.last_stable_offset } else { marks.high_watermark }
    }
}
