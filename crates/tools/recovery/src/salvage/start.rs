//! Finds the starting point of a shard's replay, from whatever remains of its head marker and its snapshots.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;
use klamm_env::Disk;
use klamm_machine::{Corrupt, Machine, SnapshotPair};
use klamm_model::Slot;
use klamm_shard::Checkpoint;
use klamm_store::{EntryKind, Head, SegmentId};
use klamm_store_file::{
    OpenError,
    offline::{ListedFile, RawFile, chunk_path, read_chunk, read_head},
};

use crate::RecoveryError;

/// The number of files at the end of the journal that are searched for Checkpoint entries. A Checkpoint entry closely follows the last file
/// that its snapshot covers.
const CHECKPOINT_SEARCH_FILES: usize = 3;

/// The contents of a snapshot's intact chunks.
pub(super) struct SalvagedSnapshot {
    /// The snapshot covers all slots below this one.
    pub(super) slot: Slot,
    pairs: Vec<SnapshotPair>,
    /// One report line for each damaged or missing chunk.
    faults: Vec<String>,
}

impl SalvagedSnapshot {
    pub(super) fn of_pairs(slot: Slot, pairs: Vec<SnapshotPair>) -> Self {
        Self { slot, pairs, faults: Vec::new() }
    }

    async fn read(disk: &dyn Disk, folder: &Path, checkpoint: &Checkpoint) -> Result<Self, RecoveryError> {
        let mut snapshot = Self { slot: checkpoint.end_slot(), pairs: Vec::new(), faults: Vec::new() };
        for (number, name) in checkpoint.state_chunk_names().iter().enumerate() {
            let path = folder.join(chunk_path(name));
            let chunk = match read_chunk(disk, folder, name).await {
                Err(OpenError::Damaged { .. }) => None,
                read => read?,
            };
            let pairs = chunk.map(|chunk| checkpoint.pairs_of_chunk(number, chunk)).transpose();
            match pairs.map_err(|corrupt| RecoveryError::unreadable(path.display(), corrupt))?.flatten() {
                Some(pairs) => snapshot.pairs.extend(pairs),
                None => {
                    snapshot.faults.push(format!("{}: the snapshot is damaged or missing", path.display()))
                }
            }
        }
        Ok(snapshot)
    }

    /// Restores a state machine from a complete snapshot.
    pub(super) fn restore<M: Machine>(self) -> Result<M, Corrupt> {
        let mut machine = M::default();
        self.pairs.into_iter().try_for_each(|(key, value)| machine.restore(key, value))?;
        Ok(machine)
    }

    /// Merges an incomplete snapshot into a state that was replayed up to the snapshot's slot. The snapshot's surviving key-value pairs
    /// override the replayed ones.
    pub(super) fn overlay<M: Machine>(self, replayed: &M) -> Result<M, Corrupt> {
        let pairs: BTreeMap<Bytes, Bytes> = replayed.snapshot().into_iter().chain(self.pairs).collect();
        let mut machine = M::default();
        for (key, value) in pairs {
            match machine.restore(key, value) {
                // Skip a pair that refers to a lost pair, or contradicts a replayed one.
                Err(Corrupt::MissingReferent(_) | Corrupt::Duplicate(_)) => {}
                restored => restored?,
            }
        }
        Ok(machine)
    }
}

/// The starting point of a shard's replay: its head marker and its snapshots.
pub(super) struct ReplayStart {
    pub(super) head: Option<Head>,
    /// The newest complete snapshot.
    pub(super) base: Option<SalvagedSnapshot>,
    /// An incomplete snapshot that is newer than `base`.
    pub(super) overlay: Option<SalvagedSnapshot>,
    pub(super) found: Vec<String>,
}

impl ReplayStart {
    pub(super) async fn read(
        disk: &dyn Disk,
        folder: &Path,
        files: &[ListedFile],
    ) -> Result<Self, RecoveryError> {
        let (mut start, head_path) =
            (Self { head: None, base: None, overlay: None, found: Vec::new() }, folder.join("head"));
        match read_head(disk, folder).await {
            Err(OpenError::Damaged { .. }) => {
                start.found.push(format!("{}: the file is damaged", head_path.display()))
            }
            read => start.head = read?,
        }
        let mut checkpoints = find_checkpoints(disk, files).await?;
        if let Some(head) = &start.head {
            let own = Checkpoint::decode(head.checkpoint.clone());
            checkpoints.retain(|slot, _| *slot > head.slot);
            checkpoints.insert(
                head.slot,
                own.map_err(|corrupt| RecoveryError::unreadable(head_path.display(), corrupt))?,
            );
        }
        let head_slot = start.head.as_ref().map(|head| head.slot);
        for (slot, checkpoint) in &checkpoints {
            let snapshot = SalvagedSnapshot::read(disk, folder, checkpoint).await?;
            if head_slot == Some(*slot) {
                start.found.extend(snapshot.faults.iter().cloned());
            }
            if snapshot.faults.is_empty() {
                (start.base, start.overlay) = (Some(snapshot), None);
            } else {
                start.overlay = Some(snapshot);
            }
        }
        // Only files below the head are merged or deleted, so a merge or deletion above it means that the head file is missing or outdated.
        let is_merged_above =
            files.iter().any(|file| file.id.generation > 0 && file.sealed_end() > head_slot);
        let is_deleted_below = head_slot.is_none() && sealed_prefix_end(files) < start.replay_from();
        if start.found.is_empty() && (is_merged_above || is_deleted_below) {
            start
                .found
                .push(format!("{}: the file is missing, or older than the journal", head_path.display()));
        }
        Ok(start)
    }

    /// Returns the first slot that must be replayed.
    pub(super) fn replay_from(&self) -> Slot {
        self.base.as_ref().map_or(Slot(0), |base| base.slot)
    }

    /// Returns the slot from which a broker needs every entry in order to start.
    pub(super) fn first_required_slot(&self) -> Slot {
        self.head.as_ref().map_or(self.replay_from(), |head| head.slot)
    }
}

/// Returns the checkpoints in the last files of a journal, by the slot that each covers up to.
async fn find_checkpoints(
    disk: &dyn Disk,
    files: &[ListedFile],
) -> Result<BTreeMap<Slot, Checkpoint>, RecoveryError> {
    let mut checkpoints = BTreeMap::new();
    for (number, listed) in files.iter().enumerate().skip(files.len().saturating_sub(CHECKPOINT_SEARCH_FILES))
    {
        if listed.id.generation > 0 {
            continue;
        }
        for entry in RawFile::read(disk, listed).await?.entries(number + 1 == files.len())? {
            if entry.header.kind == EntryKind::Checkpoint {
                let checkpoint = Checkpoint::decode(entry.payload);
                let checkpoint = checkpoint
                    .map_err(|corrupt| RecoveryError::unreadable(listed.path.display(), corrupt))?;
                checkpoints.insert(checkpoint.end_slot(), checkpoint);
            }
        }
    }
    Ok(checkpoints)
}

/// Returns the end slot of the unbroken sequence of sealed files that starts at slot 0.
fn sealed_prefix_end(files: &[ListedFile]) -> Slot {
    files.iter().fold(Slot(0), |end, file| {
        file.sealed_end().filter(|_| file.id == SegmentId::sealed(end)).unwrap_or(end)
    })
}

#[test]
fn overlay_skips_only_inconsistent_pairs() {
    /// Rejects each pair with the error that its key selects.
    #[derive(Clone, Default)]
    struct Rejecting;

    impl Machine for Rejecting {
        const CONTENTS: &'static str = "nothing";
        type Command = ();
        type Reply = ();
        type Record = <klamm_cluster::Cluster as Machine>::Record;

        fn decide(
            &self,
            (): (),
            _: klamm_machine::DecideContext,
        ) -> klamm_machine::Decision<Self::Record, ()> {
            klamm_machine::Decision::reply(())
        }
        fn space_bytes((): &()) -> Option<u64> {
            None
        }
        fn refuse((): (), _: klamm_machine::SpaceError) {}
        fn replay(&mut self, _: &Self::Record, _: klamm_machine::ReplayContext) {}
        fn snapshot(&self) -> Vec<SnapshotPair> {
            Vec::new()
        }
        fn restore(&mut self, key: Bytes, _: Bytes) -> Result<(), Corrupt> {
            Err(match key[0] {
                0 => Corrupt::MissingReferent("a topic"),
                1 => Corrupt::Duplicate("a topic"),
                2 => Corrupt::Malformed("a length that is not there, twice"),
                _ => Corrupt::Unknown("a key"),
            })
        }
    }

    let is_skipped = |key: u8| {
        let pairs = vec![(Bytes::from(vec![key]), Bytes::new())];
        SalvagedSnapshot { slot: Slot(1), pairs, faults: Vec::new() }.overlay(&Rejecting).is_ok()
    };
    assert_eq!([0, 1, 2, 3].map(is_skipped), [true, true, false, false]);
}
