//! What responses have brought and the program has not taken yet: records, the results of acknowledgements, and an error.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use klamm_protocol::Uuid;

use crate::{Error, Record, Result, TopicPartition, heartbeats::PartitionId};

/// A record that a member of a share group has acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRecord {
    /// Its partition.
    pub of: TopicPartition,
    /// The record.
    pub record: Record,
    /// How often the group has acquired it, this time included.
    pub delivery_count: i16,
    pub(super) topic_id: Uuid,
    /// Only this session can acknowledge it.
    pub(super) session: SessionId,
}

/// A broker, and how many sessions with it had ended before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SessionId {
    pub(super) broker: i32,
    pub(super) serial: u64,
}

/// What became of the acknowledgements since the last commit.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
#[must_use = "acknowledgements may have failed"]
pub struct Acknowledged {
    /// For each partition, `Ok` if the broker has confirmed all of them, or else the first error. After an error, records may be
    /// delivered again.
    pub partitions: BTreeMap<TopicPartition, Result<()>>,
}

impl Acknowledged {
    /// The first partition's error, if there is one.
    pub fn check(self) -> Result<()> {
        self.partitions.into_values().collect()
    }
}

#[derive(Default)]
pub(super) struct Inbox {
    /// The names of the topics that were ever assigned.
    pub(super) names: BTreeMap<Uuid, String>,
    pub(super) records: VecDeque<ShareRecord>,
    pub(super) acknowledged: Acknowledged,
    /// What a poll returns once the records are taken.
    pub(super) failed: Option<Error>,
    /// Whether the leaders have to be looked up again.
    pub(super) has_moved: bool,
    pub(super) lock_timeout: Option<Duration>,
}

impl Inbox {
    pub(super) fn name(&self, (topic, index): PartitionId) -> TopicPartition {
        TopicPartition::new(self.names.get(&topic).cloned().unwrap_or_else(|| topic.to_string()), index)
    }

    /// Notes what became of acknowledgements. A partition's first error stays.
    pub(super) fn note(&mut self, of: TopicPartition, result: Result<()>) {
        let known = self.acknowledged.partitions.entry(of).or_insert(Ok(()));
        if known.is_ok() {
            *known = result;
        }
    }

    /// Notes the lock timeout of a response. Some responses have none.
    pub(super) fn note_lock_timeout(&mut self, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            self.lock_timeout = Some(Duration::from_millis(ms));
        }
    }
}
