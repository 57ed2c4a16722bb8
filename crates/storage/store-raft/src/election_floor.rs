//! The shortest log that a restarted replica may help to elect (`docs/adr/0083`). Pure.
//!
//! Raft compares a candidate's log with the voter's own. A disk can't know that it has lost its last writes, so after each start the
//! replica also compares it with the logs that its peers had.

use std::time::Duration;

use klamm_machine::codec;
use openraft::type_config::alias::InstantOf;

use crate::{
    codec::RaftFormat,
    types::{LogId, Types},
};

/// How long a candidate needs the peers' entries that are not known to be committed. Their holder wins an election in this time, unless it
/// has failed. Without a limit, that failure would stop a group that has lost nothing.
const UNCOMMITTED_FLOOR_LIFETIME: Duration = Duration::from_secs(10);

/// A peer's report on its replica of one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogEnd {
    pub(crate) group: u32,
    pub(crate) last: Option<LogId>,
    /// The last entry that the peer knows to be committed.
    pub(crate) committed: Option<LogId>,
    /// The last entry that the requesting disk has acknowledged, if the peer is the leader.
    pub(crate) acknowledged: Option<LogId>,
}

codec! { in RaftFormat; struct LogEnd { group, last, committed, acknowledged } }

/// The maximum of the peers' reports on one group.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ElectionFloor {
    committed: Option<LogId>,
    last: Option<LogId>,
    last_expires_at: Option<InstantOf<Types>>,
}

impl ElectionFloor {
    pub(crate) fn raise(&mut self, end: &LogEnd, now: InstantOf<Types>) {
        self.committed = self.committed.max(end.committed);
        self.last = self.last.max(end.last);
        self.last_expires_at = Some(now + UNCOMMITTED_FLOOR_LIFETIME);
    }

    /// Returns whether a candidate whose log ends at `last` may get this replica's vote.
    pub(crate) fn admits(&self, last: Option<LogId>, now: InstantOf<Types>) -> bool {
        last >= self.committed && (last >= self.last || self.last_expires_at.is_some_and(|at| now >= at))
    }

    /// Returns the highest term that is known to have had a leader.
    pub(crate) fn term(&self) -> u64 {
        self.last.map_or(0, |last| **last.committed_leader_id())
    }
}

#[tokio::test]
async fn only_committed_entries_are_required_for_good() {
    use openraft::type_config::TypeConfigExt as _;

    let id = |index| Some(LogId::new_term_index(2, index));
    let (mut floor, now) = (ElectionFloor::default(), Types::now());
    assert!(floor.admits(None, now));
    for (last, committed) in [(9, 3), (6, 5)] {
        floor.raise(&LogEnd { group: 1, last: id(last), committed: id(committed), acknowledged: None }, now);
    }
    let admitted = |now| [4, 5, 8, 9].map(|index| floor.admits(id(index), now));
    assert_eq!(admitted(now), [false, false, false, true]);
    assert_eq!(admitted(now + UNCOMMITTED_FLOOR_LIFETIME), [false, true, true, true]);
    assert_eq!(floor.term(), 2);
}
