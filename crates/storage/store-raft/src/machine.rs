//! A group's Raft state machine, which applies each entry as a command to the [`State`]. Its snapshots list the values and their locations,
//! not their bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use futures_util::{Stream, StreamExt as _};
use klamm_model::Slot;
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use tokio::sync::RwLock;

use crate::{
    command::{Command, Outcome},
    files::ValueFiles,
    group_log::GroupLog,
    log::SharedLog,
    piece_table::PieceTables,
    pieces::Location,
    state::State,
    types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types},
};

/// The result of applying all entries up to `last`.
#[derive(Debug, Default)]
pub(crate) struct AppliedState {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) state: State,
}

/// The local storage for the bytes of values, shared by all groups: the shared log, value files and piece tables.
#[derive(Clone)]
pub(crate) struct ValueStorage {
    pub(crate) log: Arc<SharedLog>,
    pub(crate) files: Arc<ValueFiles>,
    pub(crate) tables: Arc<PieceTables>,
    /// The files that garbage collection wants values moved out of.
    pub(crate) relocation: Arc<Mutex<RelocationPlan>>,
    /// Held for reading while a state is assembled, because it may refer to locations that nothing else needs any more. Held for writing
    /// while files are deleted.
    pub(crate) deletion_lock: Arc<RwLock<()>>,
}

/// Garbage collection's plan for retiring old files of the shared log, which are either deleted or become kept files. Snapshots follow it
/// to relocate values.
#[derive(Debug, Default)]
pub(crate) struct RelocationPlan {
    /// The slot at which the log will start after the next trim.
    pub(crate) horizon: Slot,
    /// For each entry in a kept file below the horizon, by slot: the file's first slot, and the position of the entry's payload in the
    /// file.
    pub(crate) positions: BTreeMap<Slot, (Slot, u64)>,
    /// The kept files that are to be emptied and deleted, by first slot.
    pub(crate) files: BTreeSet<Slot>,
    /// The value files that are to be emptied and deleted.
    pub(crate) value_files: BTreeSet<u64>,
    /// The interval at which all log files are retired, which erases the bytes of deleted values. Zero disables erasure.
    pub(crate) erase_interval: Duration,
}

/// A group's state machine.
#[derive(Clone)]
pub(crate) struct GroupStateMachine {
    pub(crate) log: GroupLog,
    pub(crate) storage: ValueStorage,
    pub(crate) applied: Arc<Mutex<AppliedState>>,
}

impl GroupStateMachine {
    /// Creates the state machine from the newest snapshot. Raft then applies the later entries again.
    pub(crate) fn new(log: GroupLog, storage: ValueStorage) -> Self {
        let saved = log.index.lock().saved_snapshot.clone();
        let applied = saved.map_or_else(AppliedState::default, |saved| AppliedState {
            last: saved.meta.last_log_id,
            membership: saved.meta.last_membership,
            state: (*saved.state).clone(),
        });
        Self { log, storage, applied: Arc::new(Mutex::new(applied)) }
    }

    /// Applies a committed entry to the state. This is step 7 of the [append path](crate::append).
    fn apply_entry(&self, entry: &Entry) -> Outcome {
        let location = self.value_location(entry);
        let mut applied = self.applied.lock();
        applied.last = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Normal(command) => applied.state.apply(command, location),
            EntryPayload::Membership(membership) => {
                applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Outcome::Done
            }
            EntryPayload::Blank => Outcome::Done,
        }
    }

    /// Returns the location of a put's value in the shared log, where the value stays. Other entries get a dummy location that is never
    /// read.
    pub(crate) fn value_location(&self, entry: &Entry) -> Location {
        match &entry.payload {
            EntryPayload::Normal(command @ (Command::Put { .. } | Command::Logged { .. })) => {
                self.log.index.lock().value_location(entry.log_id.index(), command.value_bytes())
            }
            _ => Location::Log { slot: Slot(0), offset: 0 },
        }
    }
}

impl RaftStateMachine<Types> for GroupStateMachine {
    type SnapshotData = State;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let outcome = self.apply_entry(&entry);
            // On the leader, this completes the proposal.
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, state: State) -> io::Result<()> {
        self.log.save(meta.clone(), Arc::new(state.clone())).await?;
        *self.applied.lock() =
            AppliedState { last: meta.last_log_id, membership: meta.last_membership.clone(), state };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let saved = self.log.index.lock().saved_snapshot.clone();
        Ok(saved.map(|saved| Snapshot { meta: saved.meta, snapshot: (*saved.state).clone() }))
    }
}

impl RaftSnapshotBuilder<Types> for GroupStateMachine {
    type SnapshotData = State;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let _guard = self.storage.deletion_lock.read().await;
        let (meta, mut state) = {
            let applied = self.applied.lock();
            let (last_log_id, last_membership) = (applied.last, applied.membership.clone());
            (SnapshotMeta { last_log_id, last_membership }, applied.state.clone())
        };
        // Values that can't be moved stay where they are, and so do their files.
        if let Err(error) = self.move_values(&mut state).await {
            tracing::warn!(shard = self.log.group, %error, "can't move values of a replica; trying again");
        }
        self.log.save(meta.clone(), Arc::new(state.clone())).await?;
        Ok(Snapshot { meta, snapshot: state })
    }
}
