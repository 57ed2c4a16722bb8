//! Limits how long retention and compaction wait for an export. This module does no I/O.
//!
//! A partition has one wait at a time, so a record is kept for at least the configured time, and at most twice as long.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use klamm_model::{Offset, PartitionId, TopicId};

/// A job that removes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cleanup {
    Retention,
    Compaction,
}

/// How far a cleanup may go.
pub(super) struct Limit {
    pub(super) offset: Offset,
    /// True if a wait has just ended without the export.
    pub(super) has_timed_out: bool,
}

struct Wait {
    /// The offset that the cleanup has wanted to reach since `started_at`.
    target: Offset,
    started_at: Duration,
    /// The target of the last wait that timed out.
    released: Offset,
}

#[derive(Default)]
pub(crate) struct CleanupWaits(BTreeMap<(PartitionId, Cleanup), Wait>);

impl CleanupWaits {
    /// Returns the limit of a cleanup. `missing` ranges from the exported offset to the offset that the cleanup wants to reach.
    pub(super) fn limit(
        &mut self,
        key: (PartitionId, Cleanup),
        missing: Range<Offset>,
        now: Duration,
        wait_max: Duration,
    ) -> Limit {
        if missing.is_empty() {
            self.0.remove(&key);
            return Limit { offset: missing.end, has_timed_out: false };
        }
        let wait = self.0.entry(key).or_insert(Wait { target: 0, started_at: now, released: 0 });
        let allowed = missing.start.max(wait.released);
        if wait.target <= allowed {
            (wait.target, wait.started_at) = (missing.end, now);
        }
        let has_timed_out = wait.target > allowed && now.saturating_sub(wait.started_at) >= wait_max;
        if has_timed_out {
            *wait = Wait { target: missing.end, started_at: now, released: wait.target };
        }
        Limit { offset: wait.released.clamp(missing.start, missing.end), has_timed_out }
    }

    pub(super) fn retain_topics(&mut self, keep: impl Fn(TopicId) -> bool) {
        self.0.retain(|(partition, _), _| keep(partition.topic));
    }
}

#[test]
fn cleanup_waits_for_each_record_and_then_proceeds() {
    let mut waits = CleanupWaits::default();
    let mut limit = |missing, now| {
        let key = (PartitionId { topic: TopicId::ZERO, index: 0 }, Cleanup::Retention);
        let limit = waits.limit(key, missing, Duration::from_secs(now), Duration::from_secs(10));
        (limit.offset, limit.has_timed_out)
    };
    assert_eq!(limit(5..20, 0), (5, false));
    assert_eq!(limit(20..30, 15), (20, false), "an export that keeps up restarts the wait");
    assert_eq!(limit(20..40, 24), (20, false));
    assert_eq!(limit(20..50, 25), (30, true));
    assert_eq!(limit(20..50, 26), (30, false));
    assert_eq!(limit(20..50, 35), (50, true));
    assert_eq!(limit(20..50, 99), (50, false));
    assert_eq!(limit(60..60, 99), (60, false));
}
