//! Reads the remains of a remote shard's journal and snapshots, and chooses the point at which its replay starts.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_machine::SnapshotPair;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_shard::{Checkpoint, chunk_pairs, chunk_position, is_chunk_intact};
use klamm_store::{Driver as _, Entry, EntryKind, Head, Key, Listing, Name, Snapshots, Value, flatten};
use klamm_store_blobs::{RemoteShard, is_manifest_pair};

use crate::RecoveryError;

const ORIGIN: Key = Key { epoch: Epoch(0), slot: Slot(0) };

/// The remains of a journal and its snapshots.
pub(super) struct Remains {
    /// The keys of the intact entries from `start` on, without those of fenced owners.
    pub(super) entries: BTreeMap<Slot, Key>,
    /// The slot up to which `state` covers the journal.
    pub(super) start: Slot,
    pub(super) state: Vec<SnapshotPair>,
    pub(super) manifest: Vec<SnapshotPair>,
    /// False if no checkpoint is complete, so that the pairs come from whichever chunks are left.
    pub(super) is_exact: bool,
    /// The highest epoch and the highest slot in the name of any entry, marker or chunk.
    pub(super) highest: Key,
}

/// Reads a value that was listed. No broker runs, so a store that does not return it is failing.
async fn get_listed(shard: &RemoteShard, name: Name) -> Result<Value, RecoveryError> {
    let value = shard.get(name).await.map_err(RecoveryError::remote)?;
    value.ok_or_else(|| {
        RecoveryError::remote(format_args!("the store lists {name:?}, but does not return it"))
    })
}

/// Reads an entry. Returns None if it is damaged.
pub(super) async fn read_entry(
    shard: &RemoteShard,
    id: ShardId,
    key: Key,
) -> Result<Option<Entry>, RecoveryError> {
    match Entry::decode(&get_listed(shard, Name::Entry(key)).await?) {
        Err(error) if error.is_newer() => Err(RecoveryError::Stores(format!("shard {id}: {error}"))),
        entry => Ok(entry.ok().filter(|entry| (entry.header.shard, entry.header.key) == (id, key))),
    }
}

impl Remains {
    /// Reads the remains below the slot `end`.
    pub(super) async fn read(
        shard: &RemoteShard,
        id: ShardId,
        snapshots: &dyn Snapshots,
        end: Slot,
    ) -> Result<Self, RecoveryError> {
        let unreadable = |corrupt| RecoveryError::unreadable(format_args!("shard {id}"), corrupt);
        let keys = shard.list_entries().await.map_err(RecoveryError::remote)?;
        let (mut positions, mut chunks, mut checkpoints) = (keys.clone(), BTreeMap::new(), Vec::new());
        for name in snapshots.list().await.map_err(RecoveryError::remote)? {
            positions.extend(chunk_position(&name));
            let chunk = snapshots.get(&name).await.map_err(RecoveryError::remote)?;
            if is_chunk_intact(&name, &chunk) {
                chunks.insert(name, chunk_pairs(chunk).map_err(unreadable)?);
            }
        }
        for name in shard.list(Listing::Heads).await.map_err(RecoveryError::remote)? {
            let Name::Head(slot) = name else { continue };
            positions.push(Key { slot, ..ORIGIN });
            if let Some(head) = Head::decode(&flatten(get_listed(shard, name).await?)) {
                checkpoints.push(Checkpoint::decode(head.checkpoint).map_err(unreadable)?);
            }
        }
        let is_complete =
            |checkpoint: &&Checkpoint| checkpoint.names().all(|name| chunks.contains_key(&name));
        let first = checkpoints.iter().filter(is_complete).map(Checkpoint::end_slot).max().unwrap_or(Slot(0));

        let mut headers = BTreeMap::new();
        let mut fenced_below = Epoch(0);
        for key in keys.into_iter().filter(|key| (first..end).contains(&key.slot)) {
            if key.epoch < fenced_below {
                continue;
            }
            // Keys are sorted by epoch. The first entry of an owner voids those of earlier owners from its slot on.
            headers.split_off(&key.slot);
            let Some(Entry { header, payload }) = read_entry(shard, id, key).await? else { continue };
            fenced_below = header.epoch;
            positions.push(Key { epoch: header.epoch, ..key });
            let checkpoint =
                (header.kind == EntryKind::Checkpoint).then(|| Checkpoint::decode(flatten(payload)));
            headers.insert(key.slot, (header, checkpoint.transpose().map_err(unreadable)?));
        }
        checkpoints.extend(headers.values_mut().filter_map(|(_, checkpoint)| checkpoint.take()));

        let newest = checkpoints.iter().filter(is_complete).max_by_key(|checkpoint| checkpoint.position());
        let chunks_end = chunks.keys().filter_map(|name| chunk_position(name)).max().unwrap_or(ORIGIN).slot;
        let is_untrimmed =
            headers.contains_key(&Slot(0)) && headers.range(..chunks_end).count() as u64 == chunks_end.0;
        let is_exact = newest.is_some() || is_untrimmed;
        let chosen: BTreeSet<String> = newest.into_iter().flat_map(Checkpoint::names).collect();
        let (mut start, mut state, mut manifest) =
            (newest.map_or(ORIGIN, Checkpoint::position), BTreeMap::new(), Vec::new());
        // The names sort by age, so newer pairs replace older ones.
        for (name, pairs) in chunks.iter().filter(|(name, _)| !is_exact || chosen.contains(*name)) {
            if pairs.first().is_some_and(is_manifest_pair) {
                manifest.extend(pairs.iter().cloned());
            } else {
                start = start.max(chunk_position(name).unwrap_or(ORIGIN));
                state.extend(pairs.iter().cloned());
            }
        }
        let replayed = headers.range(start.slot..).filter(|(_, (header, _))| header.epoch >= start.epoch);
        Ok(Self {
            entries: replayed.map(|(slot, (header, _))| (*slot, header.key)).collect(),
            start: start.slot,
            state: state.into_iter().collect(),
            manifest,
            is_exact,
            highest: positions.iter().fold(ORIGIN, |all, one| Key {
                epoch: all.epoch.max(one.epoch),
                slot: all.slot.max(one.slot),
            }),
        })
    }

    /// Returns true if a segment with these slots may have batches that neither the manifest nor the entries have.
    pub(super) fn lacks(&self, slots: &Range<Slot>) -> bool {
        let is_covered = self.is_exact && slots.start < self.start;
        !is_covered
            && !slots.is_empty()
            && (self.entries.range(slots.clone()).count() as u64) < slots.end.0 - slots.start.0
    }
}
