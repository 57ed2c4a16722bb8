//! The coordinator's timers, on the monotonic clock. Invariant: each timer has at most one deadline; setting it again replaces the
//! deadline.

use std::collections::{BTreeMap, BTreeSet};

use crate::{GroupId, MemberId, RemovalReason};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The session timeout of a classic member, or of a pending member that has yet to rejoin with its id.
    Session(GroupId, MemberId),
    /// The end of a rebalance's join phase.
    Join(GroupId),
    /// The deadline for the members' SyncGroup requests.
    Sync(GroupId),
    /// The retry of a refused write that records the group as empty.
    RecordEmpty(GroupId),
    /// The next scan for expired offsets.
    Expire,
    /// A deadline of a member of a consumer group or streams group, which is evicted if it misses the deadline.
    Evict(GroupId, MemberId, MemberTimeoutKind),
    /// The session timeout of a share group member.
    ShareSession(GroupId, MemberId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberTimeoutKind {
    /// The deadline for the member's next heartbeat.
    Session,
    /// The deadline for revoking partitions or tasks or, for a classic member, for its JoinGroup or SyncGroup request.
    Rebalance,
}

impl MemberTimeoutKind {
    /// Returns the kind of deadline that a member missed if it is removed for this reason.
    pub(crate) fn of(reason: RemovalReason) -> Self {
        if reason == RemovalReason::SessionTimeout { Self::Session } else { Self::Rebalance }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Timers {
    due: BTreeSet<(u64, Timer)>,
    at: BTreeMap<Timer, u64>,
}

impl Timers {
    pub(crate) fn set(&mut self, timer: Timer, at_ms: u64) {
        if let Some(before) = self.at.insert(timer.clone(), at_ms) {
            self.due.remove(&(before, timer.clone()));
        }
        self.due.insert((at_ms, timer));
    }

    pub(crate) fn is_set(&self, timer: &Timer) -> bool {
        self.at.contains_key(timer)
    }

    pub(crate) fn cancel(&mut self, timer: &Timer) {
        if let Some(at_ms) = self.at.remove(timer) {
            self.due.remove(&(at_ms, timer.clone()));
        }
    }

    /// Removes and returns the timer with the earliest deadline, if it is due.
    pub(crate) fn pop(&mut self, now_ms: u64) -> Option<Timer> {
        if self.next_deadline_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.due.pop_first()?;
        self.at.remove(&timer);
        Some(timer)
    }

    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        self.due.first().map(|(at_ms, _)| *at_ms)
    }
}
