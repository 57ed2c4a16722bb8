//! Buffers the results of responses until the application takes them: records, acknowledgement results, and an error.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use klamm_protocol::Uuid;

use crate::{Error, Record, Result, TopicPartition, heartbeats::PartitionId};

/// A record that a member of a share group has acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRecord {
    /// The record's partition.
    pub of: TopicPartition,
    /// The record.
    pub record: Record,
    /// The number of times that the group has acquired the record, including this time.
    pub delivery_count: i16,
    pub(super) topic_id: Uuid,
    /// The share session that acquired the record. Only that session can acknowledge it.
    pub(super) session: ShareSessionId,
}

/// Identifies a share session by its broker and by the number of earlier sessions with that broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ShareSessionId {
    pub(super) broker: i32,
    pub(super) serial: u64,
}

/// The results of the acknowledgements since the last commit.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[must_use = "acknowledgements may have failed"]
pub struct Acknowledged {
    /// For each partition, `Ok` if the broker has confirmed all acknowledgements, or else the first error. After an error, records may be
    /// delivered again.
    pub partitions: BTreeMap<TopicPartition, Result<()>>,
}

impl Acknowledged {
    /// Returns the error of the first partition that has one.
    pub fn check(self) -> Result<()> {
        self.partitions.into_values().collect()
    }
}

#[derive(Default)]
pub(super) struct ShareResults {
    /// The names of all topics that were ever assigned, by topic id.
    pub(super) topic_names: BTreeMap<Uuid, String>,
    pub(super) records: VecDeque<ShareRecord>,
    pub(super) acknowledged: Acknowledged,
    /// The error that a poll returns once all buffered records have been returned.
    pub(super) deferred_error: Option<Error>,
    /// Whether the metadata must be refreshed, because a leader may have changed.
    pub(super) needs_refresh: bool,
    pub(super) lock_timeout: Option<Duration>,
}

impl ShareResults {
    pub(super) fn topic_partition(&self, (topic, index): PartitionId) -> TopicPartition {
        TopicPartition::new(self.topic_names.get(&topic).cloned().unwrap_or_else(|| topic.to_string()), index)
    }

    /// Records the result of a partition's acknowledgements. The partition's first error is retained.
    pub(super) fn record_ack_result(&mut self, tp: TopicPartition, result: Result<()>) {
        let stored = self.acknowledged.partitions.entry(tp).or_insert(Ok(()));
        if stored.is_ok() {
            *stored = result;
        }
    }

    /// Stores the lock timeout of a response, unless the response has none.
    pub(super) fn update_lock_timeout(&mut self, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            self.lock_timeout = Some(Duration::from_millis(ms));
        }
    }
}
