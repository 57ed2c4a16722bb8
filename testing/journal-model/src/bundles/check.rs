//! The invariants of the bundle model.

use std::fmt;

use super::state::{Candidate, Key, SHARDS, Shard, State, Value};

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An atomic scan of the store would miss an acknowledged entry at or above the head.
    AckedLost,
    /// Two owners acknowledged different entries at one slot. A new owner acknowledges its whole chain.
    ConflictingAcks,
    /// A scan that counts misses an entry that was acknowledged before the scan started.
    ScanMissesAcked,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Violation::AckedLost => "an acknowledged entry is not reachable from the head marker",
            Violation::ConflictingAcks => "two owners acknowledge the same slot",
            Violation::ScanMissesAcked => "a scan that counts misses an acknowledged entry",
        })
    }
}

impl State {
    pub(super) fn acknowledge(&mut self, key: Key, value: Value) {
        let previous = std::mem::replace(&mut self.shards[key.shard].acked[key.slot], value);
        if previous != Value::Absent && previous != value {
            self.violation = Some(Violation::ConflictingAcks);
        }
    }

    pub(super) fn check(&self) -> Option<Violation> {
        let lost = (0..SHARDS as u8).any(|shard| self.has_lost_entry(shard));
        self.violation.or(lost.then_some(Violation::AckedLost))
    }

    fn has_lost_entry(&self, index: u8) -> bool {
        let shard = &self.shards[index];
        let start = shard.head.max(1);
        if shard.acked[start] == Value::NextEpoch {
            return false;
        }
        let mut log = &self.logs[shard.log_after[start - 1]];
        for slot in start..=shard.last_acked() {
            let bundled = log.holds(log.bundles, Key { shard: index, slot });
            let value = if bundled { Value::Entry } else { shard.direct[slot] };
            if value != shard.acked[slot] {
                return true;
            }
            if !value.is_from_writer() {
                break;
            }
            if !bundled && let Some(link) = shard.link(slot) {
                log = &self.logs[link];
            }
        }
        false
    }

    /// True if a shard was taken over, a bundle was deleted and a later log was linked.
    pub(super) fn is_witness(&self) -> bool {
        self.shards.0.iter().any(|shard| shard.acked.0.contains(&Value::NextEpoch))
            && self.logs[0].landed != self.logs[0].bundles
            && self.shards.0.iter().any(|shard| shard.log_after[shard.writer_acked] > 0)
    }
}

impl Candidate {
    /// Checks a scan that counts.
    pub(super) fn check_scan(&self, shard: &Shard) -> Option<Violation> {
        let misses = (self.start..=self.required).any(|slot| self.chain[slot] != shard.acked[slot]);
        misses.then_some(Violation::ScanMissesAcked)
    }
}
