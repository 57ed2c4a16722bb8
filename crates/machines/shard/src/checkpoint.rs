//! Checkpoints. A checkpoint is a snapshot plus the journal entry that makes the snapshot valid. The snapshot contains the machine's state
//! as sorted key-value pairs, divided into chunks. The hash of a key decides whether a chunk ends there, so a change to one pair changes
//! only one chunk.
//!
//! A chunk's name consists of its owner's epoch, the slot of the checkpoint for which it was saved, and a hash of its content. Later
//! checkpoints reuse the chunk as long as it does not change. A deleted name is never used again, so a delayed deletion does no harm.
//!
//! Invariant: an owner deletes only chunks of its own epoch and earlier ones, and its checkpoints refer only to chunks of its own epoch. So
//! an owner that was replaced, and does not know it yet, deletes nothing that its successor's checkpoints need.

mod chunks;
mod listing_cache;
mod manifest;
mod offline;
mod state;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join, stream};
use klamm_machine::{Corrupt, Machine, PayloadReader, PayloadWriter, SnapshotPair};
use klamm_model::{Epoch, FormatLevel, Slot};
use klamm_store::{EntryHash, Key, Snapshots, StorageError};

use self::chunks::SaveTarget;
pub(crate) use self::{
    chunks::{ChunkHashCache, LazyChunks},
    listing_cache::ListingCache,
    manifest::LoadedChunkRanges,
    state::StateCache,
};

/// The maximum number of concurrent store calls for chunks, which hide the latency of a remote store.
const CONCURRENT_STORE_CALLS_MAX: usize = 8;
/// Checkpoint version 4 adds a slot to each chunk's name.
const VERSION_4: u8 = 4;
/// Checkpoint version 3 adds the list of segments.
const VERSION_3: u8 = 3;
const VERSION_2: u8 = 2;
/// In checkpoint version 1, chunk names have no epoch.
const VERSION_1: u8 = 1;

/// The payload of a Checkpoint entry: the snapshot that covers all slots below `slot`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    pub(crate) slot: Slot,
    /// The epoch of the owner that saved the checkpoint. It is zero in version 1; no owner has that epoch.
    pub(crate) epoch: Epoch,
    /// The chunks of the machine's state.
    pub(crate) chunks: Vec<Chunk>,
    /// The chunks of the manifest, which is the list of segments. Empty if the store can list its segments without one.
    pub(crate) segments: Vec<Chunk>,
}

/// A checkpoint's reference to one chunk of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chunk {
    /// The hash of the chunk's bytes.
    pub(crate) hash: u128,
    /// The slot of the checkpoint for which the chunk was first saved; zero up to version 3.
    pub(crate) saved_at: Slot,
}

/// A point where the journal rolled to a new file. The slots below it can be sealed and covered by a snapshot.
pub(crate) struct RollPoint<M> {
    /// The slots of the file that ends at the boundary.
    pub(crate) slots: std::ops::Range<Slot>,
    /// True if the file is already sealed as a segment, and only its checkpoint is missing.
    pub(crate) sealed: bool,
    /// The machine's state at the boundary.
    pub(crate) machine: M,
    /// The key epoch and hash of the first entry after the boundary; None until that entry is appended.
    pub(crate) entry: Option<(Epoch, EntryHash)>,
}

/// The reason that a snapshot could not be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Store(#[from] StorageError),
    #[error(transparent)]
    Corrupt(#[from] Corrupt),
}

fn name(epoch: Epoch, Chunk { hash, saved_at }: Chunk) -> String {
    match (epoch, saved_at) {
        (Epoch(0), _) => format!("{hash:032x}"),
        (Epoch(epoch), Slot(0)) => format!("{epoch:08x}-{hash:032x}"),
        (Epoch(epoch), Slot(saved_at)) => format!("{epoch:08x}-{saved_at:016x}-{hash:032x}"),
    }
}

/// Parses the epoch from a chunk's name. Returns None for a name that [`name`] can't have produced.
fn parse_chunk_epoch(name: &str) -> Option<Epoch> {
    match name.split_once('-') {
        None => Some(Epoch(0)),
        Some((epoch, _)) => u32::from_str_radix(epoch, 16).ok().map(Epoch),
    }
}

/// Returns the epoch and the slot of the checkpoint for which a chunk was saved. The names of early versions lack them.
pub fn chunk_position(name: &str) -> Option<Key> {
    let (_, rest) = name.split_once('-')?;
    let slot = u64::from_str_radix(rest.split_once('-')?.0, 16).ok()?;
    Some(Key { epoch: parse_chunk_epoch(name)?, slot: Slot(slot) })
}

fn hash(bytes: &[u8]) -> u128 {
    twox_hash::XxHash3_128::oneshot(bytes)
}

/// Returns true if a snapshot chunk's bytes match the hash at the end of its name.
pub fn is_chunk_intact(name: &str, chunk: &[u8]) -> bool {
    name.ends_with(&format!("{:032x}", hash(chunk)))
}

/// Decodes the key-value pairs of a chunk.
fn pairs(chunk: Bytes) -> impl Iterator<Item = Result<SnapshotPair, Corrupt>> {
    let mut input = PayloadReader::new(chunk);
    std::iter::from_fn(move || (input.remaining() > 0).then(|| Ok((input.bytes()?, input.bytes()?))))
}

/// Decodes all key-value pairs of a snapshot chunk.
pub fn chunk_pairs(chunk: Bytes) -> Result<Vec<SnapshotPair>, Corrupt> {
    pairs(chunk).collect()
}

/// Restores the key-value pairs of a snapshot chunk into a state machine.
pub fn restore_chunk<M: Machine>(machine: &mut M, chunk: Bytes) -> Result<(), Corrupt> {
    pairs(chunk).try_for_each(|pair| pair.and_then(|(key, value)| machine.restore(key, value)))
}

impl Checkpoint {
    /// Encodes the checkpoint, in the lowest version that can represent it.
    pub fn encode(&self) -> Bytes {
        let mut out = PayloadWriter::default();
        let version = match (self.epoch, &self.segments[..]) {
            (Epoch(0), _) => VERSION_1,
            _ if self.all_chunks().any(|chunk| chunk.saved_at > Slot(0)) => VERSION_4,
            (_, []) => VERSION_2,
            _ => VERSION_3,
        };
        out.u8(version);
        out.u64(self.slot.0);
        if version >= VERSION_2 {
            out.u32(self.epoch.0);
        }
        let lists = [&self.chunks, &self.segments];
        for list in &lists[..if version >= VERSION_3 { 2 } else { 1 }] {
            out.u32(list.len() as u32);
            for Chunk { hash, saved_at } in list.iter() {
                out.raw(&hash.to_be_bytes());
                if version >= VERSION_4 {
                    out.u64(saved_at.0);
                }
            }
        }
        Bytes::from(out.finish().concat())
    }

    /// Decodes a checkpoint that [`Checkpoint::encode`] wrote.
    pub fn decode(bytes: Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(bytes);
        let version = input.u8()?;
        if !(VERSION_1..=VERSION_4).contains(&version) {
            return Err(Corrupt::Unknown("a checkpoint of an unknown version"));
        }
        let slot = Slot(input.u64()?);
        let epoch = if version == VERSION_1 { Epoch(0) } else { Epoch(input.u32()?) };
        if version > VERSION_1 && epoch == Epoch(0) {
            return Err(Corrupt::Malformed("a checkpoint of no owner"));
        }
        let mut list = || {
            let has_slots = version >= VERSION_4;
            let count = input.count(if has_slots { 24 } else { 16 })?;
            let mut chunk = || {
                let hash = u128::from_be_bytes(input.array()?);
                Ok(Chunk { hash, saved_at: Slot(if has_slots { input.u64()? } else { 0 }) })
            };
            (0..count).map(|_| chunk()).collect::<Result<Vec<_>, _>>()
        };
        let chunks = list()?;
        let segments = if version >= VERSION_3 { list()? } else { Vec::new() };
        if version == VERSION_3 && segments.is_empty() {
            return Err(Corrupt::Malformed("a checkpoint of version 3 without segments"));
        }
        input.finish()?;
        let checkpoint = Self { slot, epoch, chunks, segments };
        let saved = checkpoint.all_chunks().map(|chunk| chunk.saved_at).min();
        if version == VERSION_4 && saved.unwrap_or_default() == Slot(0) {
            return Err(Corrupt::Malformed("a checkpoint of version 4 with a chunk of no checkpoint"));
        }
        Ok(checkpoint)
    }

    fn all_chunks(&self) -> impl Iterator<Item = Chunk> {
        self.chunks.iter().chain(&self.segments).copied()
    }

    /// Returns the names under which the checkpoint's chunks are stored.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.all_chunks().map(|chunk| name(self.epoch, chunk))
    }

    /// Returns true if the checkpoint's chunk hashes match this machine's state, in the layout of any format level.
    pub(crate) fn matches_state<M: Machine>(&self, machine: &M) -> bool {
        [FormatLevel::FIRST, FormatLevel::OLDEST_SERVED].into_iter().any(|level| {
            let state = StateCache::default().prepare(machine, level);
            state.encode().map(|chunk| hash(&chunk)).eq(self.chunks.iter().map(|chunk| chunk.hash))
        })
    }

    /// Saves the machine's state and the manifest, except for the chunks that the owner's `previous` checkpoint already has. The returned
    /// checkpoint is valid only once a journal entry that contains it is durable.
    pub(crate) async fn save(
        state: LazyChunks,
        manifest: LazyChunks,
        slot: Slot,
        epoch: Epoch,
        previous: Option<&Self>,
        store: &dyn Snapshots,
    ) -> Result<Self, StorageError> {
        let stored_names: BTreeSet<String> = store.list().await?.into_iter().collect();
        let previous_chunks = previous
            .into_iter()
            .flat_map(Self::all_chunks)
            .filter(|chunk| stored_names.contains(&name(epoch, *chunk)));
        let previous_chunks: BTreeMap<u128, Slot> =
            previous_chunks.map(|chunk| (chunk.hash, chunk.saved_at)).collect();
        let target =
            SaveTarget { store, epoch, slot, stored_names: &stored_names, previous_chunks: &previous_chunks };
        let (chunks, segments) = try_join(state.save(&target), manifest.save(&target)).await?;
        Ok(Self { slot, epoch, chunks, segments })
    }

    async fn load_chunk(&self, expected: Chunk, store: &dyn Snapshots) -> Result<Bytes, LoadError> {
        let name = name(self.epoch, expected);
        let mut chunk = store.get(&name).await?;
        if hash(&chunk) != expected.hash && store.heal(&name).await? {
            chunk = store.get(&name).await?;
        }
        if hash(&chunk) != expected.hash {
            return Err(Corrupt::Malformed("a snapshot chunk that is not what was saved").into());
        }
        Ok(chunk)
    }

    /// Loads the machine's state from the checkpoint's chunks.
    pub(crate) async fn load<M: Machine>(&self, store: &dyn Snapshots) -> Result<M, LoadError> {
        let mut machine = M::default();
        for expected in &self.chunks {
            restore_chunk(&mut machine, self.load_chunk(*expected, store).await?)?;
        }
        Ok(machine)
    }

    /// Deletes the chunks of this and earlier epochs that this checkpoint does not refer to.
    pub(crate) async fn sweep(&self, store: &dyn Snapshots) -> Result<(), StorageError> {
        sweep(store, |epoch| epoch <= self.epoch, &self.names().collect()).await
    }
}

/// Deletes the chunks of epochs before `epoch`, except the `referenced` ones: those of the checkpoints that the new owner found in the
/// journal, from the head on. A replaced owner that does not know it yet may still make one of these checkpoints the head, but no other.
pub(crate) async fn delete_chunks_of_earlier_epochs(
    store: &dyn Snapshots,
    epoch: Epoch,
    referenced: &BTreeSet<String>,
) -> Result<(), StorageError> {
    sweep(store, |other| other < epoch, referenced).await
}

async fn sweep(
    store: &dyn Snapshots,
    includes_epoch: impl Fn(Epoch) -> bool,
    referenced: &BTreeSet<String>,
) -> Result<(), StorageError> {
    let mut names = store.list().await?;
    names.retain(|name| parse_chunk_epoch(name).is_some_and(&includes_epoch) && !referenced.contains(name));
    let deletions = stream::iter(names).map(|name| async move { store.delete(&name).await });
    deletions.buffer_unordered(CONCURRENT_STORE_CALLS_MAX).try_collect().await
}

#[cfg(test)]
mod tests {
    use klamm_machine::ReplayContext;
    use klamm_model::TopicId;
    use klamm_partition::{PartitionRecord, Partitions};
    use klamm_store::memory::MemoryStore;

    use super::*;

    fn state(topics: u8) -> Partitions {
        let mut machine = Partitions::default();
        for topic in 1..=topics {
            let (topic, partitions) = (TopicId([topic; 16]), vec![(0, 0, 1)]);
            let record = PartitionRecord::Created { topic, partitions, forgotten_below: 0 };
            machine.replay(&record, ReplayContext { slot: Slot(0), epoch: Epoch(1), time_ms: 0 });
        }
        machine
    }

    async fn save(
        store: &MemoryStore,
        topics: u8,
        slot: u64,
        epoch: u32,
        previous: Option<&Checkpoint>,
    ) -> Checkpoint {
        let state = StateCache::default().prepare(&state(topics), FormatLevel::FIRST);
        Checkpoint::save(state, LazyChunks::default(), Slot(slot), Epoch(epoch), previous, store)
            .await
            .unwrap()
    }

    #[test]
    fn all_versions_are_read() {
        for (version, epoch, saved, segments) in [
            (VERSION_1, 0, 0, vec![]),
            (VERSION_2, 7, 0, vec![]),
            (VERSION_3, 7, 0, vec![3, 4, 5]),
            (VERSION_4, 7, 2, vec![]),
            (VERSION_4, 7, 2, vec![3, 4, 5]),
        ] {
            let all = |hashes: Vec<u128>| {
                hashes.into_iter().map(|hash| Chunk { hash, saved_at: Slot(saved) }).collect::<Vec<_>>()
            };
            let (chunks, segments) = (all(vec![1, 2]), all(segments));
            let checkpoint = Checkpoint { slot: Slot(3), epoch: Epoch(epoch), chunks, segments };
            assert_eq!(checkpoint.encode()[0], version);
            assert_eq!(Checkpoint::decode(checkpoint.encode()), Ok(checkpoint));
        }
        let none = Checkpoint { slot: Slot(3), epoch: Epoch(1), chunks: Vec::new(), segments: Vec::new() };
        let mut none = none.encode().to_vec();
        none[12] = 0;
        assert!(Checkpoint::decode(none.into()).is_err(), "epoch 0 is valid only in version 1");
    }

    #[tokio::test]
    async fn a_replaced_owner_sweeps_nothing_of_its_successor() {
        let store = MemoryStore::default();
        let old = save(&store, 1, 5, 1, None).await;
        let same = save(&store, 1, 7, 2, None).await;
        let new = save(&store, 2, 9, 3, None).await;
        old.sweep(&store).await.unwrap();
        for checkpoint in [&old, &same, &new] {
            checkpoint.load::<Partitions>(&store).await.unwrap();
        }
        new.sweep(&store).await.unwrap();
        assert_eq!(new.load::<Partitions>(&store).await.unwrap(), state(2));
        assert!(old.load::<Partitions>(&store).await.is_err(), "superseded chunks are deleted");
        assert!(same.load::<Partitions>(&store).await.is_err());
    }

    /// A deletion that timed out is retried, and the first attempt may still take effect at any later time.
    #[tokio::test]
    async fn delayed_deletion_spares_a_chunk_that_was_saved_again() {
        let store = MemoryStore::default();
        let first = save(&store, 1, 5, 1, None).await;
        let second = save(&store, 2, 7, 1, Some(&first)).await;
        second.sweep(&store).await.unwrap();
        let third = save(&store, 1, 9, 1, Some(&second)).await;
        for deleted in first.names().filter(|name| !second.names().any(|other| other == *name)) {
            store.delete(&deleted).await.unwrap();
        }
        assert_eq!(third.load::<Partitions>(&store).await.unwrap(), state(1));
        let fourth = save(&store, 1, 11, 1, Some(&third)).await;
        assert!(fourth.names().eq(third.names()), "unchanged chunks are not saved again");
    }

    #[tokio::test]
    async fn chunks_without_an_epoch_are_read_and_swept() {
        let store = MemoryStore::default();
        let old = save(&store, 2, 5, 0, None).await;
        let old = Checkpoint::decode(old.encode()).unwrap();
        assert_eq!(old.load::<Partitions>(&store).await.unwrap(), state(2));
        let new = save(&store, 2, 9, 3, None).await;
        new.sweep(&store).await.unwrap();
        assert!(old.load::<Partitions>(&store).await.is_err());
        assert_eq!(new.load::<Partitions>(&store).await.unwrap(), state(2));
    }
}
