//! Where the replay of a shard begins: its head marker and its snapshots, as far as they are left.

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

/// A Checkpoint entry follows its snapshot's last file closely, so only so many files at the end are searched for one.
const SEARCHED_FILES: usize = 3;

/// The chunks of a snapshot that are whole.
pub(super) struct Snapshot {
    /// It covers the slots below.
    pub(super) slot: Slot,
    pairs: Vec<SnapshotPair>,
    /// A line for each of its other chunks.
    faults: Vec<String>,
}

impl Snapshot {
    async fn read(disk: &dyn Disk, folder: &Path, checkpoint: &Checkpoint) -> Result<Self, RecoveryError> {
        let mut snapshot = Self { slot: checkpoint.covers_below(), pairs: Vec::new(), faults: Vec::new() };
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

    /// The state of a complete snapshot.
    pub(super) fn restore<M: Machine>(self) -> Result<M, Corrupt> {
        let mut machine = M::default();
        self.pairs.into_iter().try_for_each(|(key, value)| machine.restore(key, value))?;
        Ok(machine)
    }

    /// A state that was replayed up to this snapshot's slot, with the pairs that are left of the snapshot in place of its own.
    pub(super) fn overlay<M: Machine>(self, replayed: &M) -> Result<M, Corrupt> {
        let pairs: BTreeMap<Bytes, Bytes> = replayed.snapshot().into_iter().chain(self.pairs).collect();
        let mut machine = M::default();
        for (key, value) in pairs {
            match machine.restore(key, value) {
                // The pair refers to a lost pair, or contradicts a replayed one.
                Err(Corrupt::MissingReferent(_) | Corrupt::Duplicate(_)) => {}
                restored => restored?,
            }
        }
        Ok(machine)
    }
}

/// What a shard has beside its journal's entries.
pub(super) struct Start {
    pub(super) head: Option<Head>,
    /// The newest complete snapshot.
    pub(super) base: Option<Snapshot>,
    /// An incomplete snapshot after that one.
    pub(super) overlay: Option<Snapshot>,
    pub(super) found: Vec<String>,
}

impl Start {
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
        let mut checkpoints = search(disk, files).await?;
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
            let snapshot = Snapshot::read(disk, folder, checkpoint).await?;
            if head_slot == Some(*slot) {
                start.found.extend(snapshot.faults.iter().cloned());
            }
            if snapshot.faults.is_empty() {
                (start.base, start.overlay) = (Some(snapshot), None);
            } else {
                start.overlay = Some(snapshot);
            }
        }
        // Only what is below the head is merged or deleted.
        let is_merged_above =
            files.iter().any(|file| file.id.generation > 0 && file.sealed_end() > head_slot);
        let is_deleted_below = head_slot.is_none() && sealed_from_zero(files) < start.replay_from();
        if start.found.is_empty() && (is_merged_above || is_deleted_below) {
            start
                .found
                .push(format!("{}: the file is missing, or older than the journal", head_path.display()));
        }
        Ok(start)
    }

    /// The first slot that is replayed.
    pub(super) fn replay_from(&self) -> Slot {
        self.base.as_ref().map_or(Slot(0), |base| base.slot)
    }

    /// From here on a broker needs every entry.
    pub(super) fn needed(&self) -> Slot {
        self.head.as_ref().map_or(self.replay_from(), |head| head.slot)
    }
}

/// The checkpoints in the last files of a journal, by their slot.
async fn search(disk: &dyn Disk, files: &[ListedFile]) -> Result<BTreeMap<Slot, Checkpoint>, RecoveryError> {
    let mut checkpoints = BTreeMap::new();
    for (number, listed) in files.iter().enumerate().skip(files.len().saturating_sub(SEARCHED_FILES)) {
        if listed.id.generation > 0 {
            continue;
        }
        for entry in RawFile::read(disk, listed).await?.entries(number + 1 == files.len())? {
            if entry.header.kind == EntryKind::Checkpoint {
                let checkpoint = Checkpoint::decode(entry.payload);
                let checkpoint = checkpoint
                    .map_err(|corrupt| RecoveryError::unreadable(listed.path.display(), corrupt))?;
                checkpoints.insert(checkpoint.covers_below(), checkpoint);
            }
        }
    }
    Ok(checkpoints)
}

/// Where the sealed files end that follow each other from slot 0 on.
fn sealed_from_zero(files: &[ListedFile]) -> Slot {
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
        Snapshot { slot: Slot(1), pairs, faults: Vec::new() }.overlay(&Rejecting).is_ok()
    };
    assert_eq!([0, 1, 2, 3].map(is_skipped), [true, true, false, false]);
}
