//! Raft's safety invariants, asserted in all builds before each change of a replica's storage.
//!
//! - A vote never regresses.
//! - Entries are appended and applied without gaps, and their terms never decrease.
//! - An applied entry is never truncated, and a snapshot never takes the state back.
//! - Only entries that a durable snapshot covers are purged.
//!
//! A violation is a bug, and stops the broker. Requests are validated in `follower`, and the disk in `directory`, where the same
//! conditions are errors.

use std::io;

use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    LogState, OptionalSend, RaftLogReader as _,
    storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine},
};

use crate::{
    group_log::GroupLog,
    machine::GroupStateMachine,
    state::State,
    types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, Vote},
};

/// Returns whether `ids` continue a log that ends at `last`.
pub(crate) fn are_consecutive(mut last: Option<LogId>, ids: impl IntoIterator<Item = LogId>) -> bool {
    ids.into_iter().all(|id| {
        let previous = last.replace(id);
        previous < Some(id) && previous.map(|previous| previous.index()) == id.index().checked_sub(1)
    })
}

/// Returns whether a later leader wrote the entry `id` at an index that was already committed.
pub(crate) fn contradicts_committed(id: LogId, committed: LogId) -> bool {
    id > committed && id.index() <= committed.index()
}

/// A replica's log and state machine, as Raft uses them. The assertions are in this wrapper because `openraft`'s storage tests violate them.
#[derive(Clone)]
pub(crate) struct CheckedStorage(pub(crate) GroupStateMachine);

impl CheckedStorage {
    fn applied(&self) -> Option<LogId> {
        self.0.applied.lock().last
    }
}

impl RaftLogStorage<Types> for CheckedStorage {
    type LogReader = GroupLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.0.log.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> GroupLog {
        self.0.log.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let saved = self.0.log.read_vote().await?;
        assert!(Some(*vote) >= saved, "the vote {vote} regresses from {saved:?}");
        self.0.log.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut last = self.get_log_state().await?.last_log_id;
        let entries = entries.into_iter().inspect(move |entry| advance(&mut last, entry, "appended"));
        self.0.log.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let applied = self.applied();
        assert!(last >= applied, "a truncation after {last:?} removes the applied entry {applied:?}");
        self.0.log.truncate_after(last).await
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        let covered = self.0.log.index.lock().snapshot_log_id();
        assert!(Some(up_to) <= covered, "a purge up to {up_to} passes the snapshot at {covered:?}");
        self.0.log.purge(up_to).await
    }
}

impl RaftStateMachine<Types> for CheckedStorage {
    type SnapshotData = State;
    type SnapshotBuilder = GroupStateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut last = self.applied();
        self.0.apply(entries.inspect_ok(move |(entry, _)| advance(&mut last, entry, "applied"))).await
    }

    async fn get_snapshot_builder(&mut self) -> GroupStateMachine {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, state: State) -> io::Result<()> {
        let (last, applied) = (meta.last_log_id, self.applied());
        assert!(last >= applied, "a snapshot at {last:?} is older than the applied entry {applied:?}");
        self.0.install_snapshot(meta, state).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.0.get_current_snapshot().await
    }
}

fn advance(last: &mut Option<LogId>, entry: &Entry, action: &str) {
    assert!(are_consecutive(*last, [entry.log_id]), "entry {} is {action} after {last:?}", entry.log_id);
    *last = Some(entry.log_id);
}

#[test]
fn recognizes_gaps_and_replaced_entries() {
    let id = LogId::new_term_index;
    assert!(are_consecutive(None, [id(0, 0), id(2, 1), id(2, 2)]));
    assert!(!are_consecutive(None, [id(1, 1)]));
    for next in [id(2, 7), id(3, 5), id(1, 6), id(3, 0)] {
        assert!(!are_consecutive(Some(id(2, 5)), [next]), "{next}");
    }
    let contradicts = [id(3, 5), id(3, 4), id(3, 6), id(2, 5), id(1, 5)]
        .map(|other| contradicts_committed(other, id(2, 5)));
    assert_eq!(contradicts, [true, true, false, false, false]);
}
