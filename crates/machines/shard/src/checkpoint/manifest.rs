//! Saves and loads the manifest, which is a checkpoint's list of segments, chunk by chunk (`docs/adr/0033`). A chunk whose entries
//! are those of a chunk of the owner's last checkpoint is neither encoded nor hashed again. A read replica loads only the chunks that it
//! does not have.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_machine::{Corrupt, SnapshotPair};
use klamm_model::{Epoch, Slot};
use klamm_store::{ManifestEntry, SegmentError, ShardStore, SnapshotError, Snapshots};
use parking_lot::Mutex;

use super::{
    CALLS_MAX, CHUNK_BYTES_MAX, Checkpoint, Chunk, LoadError, PAIR_FRAME_BYTES, ends_chunk, hash, name,
    pairs, put_pair,
};

/// The new chunks of an update are in memory together. If there are more than these, the whole manifest is streamed.
const UPDATE_CHUNKS_MAX: usize = 128;

/// The hashes of the manifest's chunks that an owner saved last, by [`Part::fingerprint`]. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ChunkHashes(Arc<Mutex<BTreeMap<u128, u128>>>);

/// The chunks of the manifest that a store has begun with: the first and the last key of each, by its hash.
#[derive(Default)]
pub(crate) struct LoadedChunks(BTreeMap<u128, RangeInclusive<Bytes>>);

impl LoadedChunks {
    fn insert(&mut self, chunk: Chunk, pairs: &[SnapshotPair]) {
        if let Some((first, last)) = pairs.first().zip(pairs.last()) {
            // Copies, because a slice would keep the whole chunk in memory.
            self.0.insert(chunk.hash, Bytes::copy_from_slice(&first.0)..=Bytes::copy_from_slice(&last.0));
        }
    }
}

/// A manifest to save.
#[derive(Default)]
pub(crate) struct Manifest {
    parts: Vec<Part>,
    hashes: ChunkHashes,
}

/// The entries of one chunk.
#[derive(Default)]
struct Part {
    entries: Vec<Arc<dyn ManifestEntry>>,
    /// The size of the chunk.
    bytes: usize,
}

/// Where the chunks of a checkpoint go, and which are there already.
pub(super) struct Target<'a> {
    pub(super) store: &'a dyn Snapshots,
    pub(super) epoch: Epoch,
    pub(super) slot: Slot,
    /// All names in the store.
    pub(super) known: &'a BTreeSet<String>,
    /// [`Chunk::saved`] of the chunks of the owner's last checkpoint, by their hashes.
    pub(super) kept: &'a BTreeMap<u128, Slot>,
}

impl Part {
    /// A hash of its entries' keys and versions; None if one has no version.
    fn fingerprint(&self) -> Option<u128> {
        let mut identity = BytesMut::new();
        for entry in &self.entries {
            put_pair(&mut identity, entry.key(), &entry.version()?.to_be_bytes());
        }
        Some(hash(&identity))
    }

    fn encode(&self) -> Bytes {
        let mut chunk = BytesMut::with_capacity(self.bytes);
        for entry in &self.entries {
            put_pair(&mut chunk, entry.key(), &entry.value());
        }
        chunk.freeze()
    }
}

impl Manifest {
    /// Divides sorted entries as [`super::chunks`] divides pairs.
    pub(crate) fn new(entries: Vec<Arc<dyn ManifestEntry>>, hashes: ChunkHashes) -> Self {
        let (mut parts, mut open) = (Vec::new(), Part::default());
        for entry in entries {
            let bytes = entry.key().len() + entry.value_bytes() + PAIR_FRAME_BYTES;
            if open.bytes > 0 && open.bytes + bytes > CHUNK_BYTES_MAX {
                parts.push(std::mem::take(&mut open));
            }
            let is_last = ends_chunk(entry.key());
            open.entries.push(entry);
            open.bytes += bytes;
            if is_last {
                parts.push(std::mem::take(&mut open));
            }
        }
        if open.bytes > 0 {
            parts.push(open);
        }
        Self { parts, hashes }
    }

    /// Saves the chunks that the store lacks, and gives all of them. At most [`CALLS_MAX`] are in memory at a time.
    pub(super) async fn save(&self, target: &Target<'_>) -> Result<Vec<Chunk>, SnapshotError> {
        let saves: Vec<_> = self.parts.iter().map(|part| self.save_part(part, target)).collect();
        let saved: Vec<(Option<u128>, Chunk)> = stream::iter(saves).buffered(CALLS_MAX).try_collect().await?;
        let hashes = saved.iter().filter_map(|(fingerprint, chunk)| Some(((*fingerprint)?, chunk.hash)));
        *self.hashes.0.lock() = hashes.collect();
        Ok(saved.into_iter().map(|(_, chunk)| chunk).collect())
    }

    async fn save_part(
        &self,
        part: &Part,
        target: &Target<'_>,
    ) -> Result<(Option<u128>, Chunk), SnapshotError> {
        let fingerprint = part.fingerprint();
        let cached = fingerprint.and_then(|fingerprint| self.hashes.0.lock().get(&fingerprint).copied());
        if let Some(hash) = cached
            && let Some(saved) = target.kept.get(&hash).copied()
        {
            return Ok((fingerprint, Chunk { hash, saved }));
        }
        let bytes = part.encode();
        let hash = hash(&bytes);
        let chunk = Chunk { hash, saved: target.kept.get(&hash).copied().unwrap_or(target.slot) };
        let name = name(target.epoch, chunk);
        if !target.known.contains(&name) {
            target.store.put(&name, bytes).await?;
        }
        Ok((fingerprint, chunk))
    }
}

impl Checkpoint {
    /// Has the store begin in an epoch with this checkpoint's manifest. The outer error says that a chunk was not loaded, and the
    /// inner one is the store's.
    pub(crate) async fn begin_segments(
        &self,
        store: &ShardStore,
        epoch: Epoch,
    ) -> Result<Result<LoadedChunks, SegmentError>, LoadError> {
        let progress = Mutex::new(Progress::default());
        let loads: Vec<_> =
            self.segments.iter().map(|chunk| self.stream_part(*chunk, store, &progress)).collect();
        let manifest = stream::iter(loads).buffered(CALLS_MAX).boxed();
        let begun = store.segments.begin_streamed(epoch, self.slot, manifest).await;
        let Progress { loaded, failure } = std::mem::take(&mut *progress.lock());
        failure.map_or(Ok(begun.map(|()| loaded)), Err)
    }

    /// Brings a reader's store from the manifest of `loaded` to this checkpoint's, and loads only the chunks that differ. False if
    /// it needs [`Checkpoint::begin_segments`]. Otherwise `loaded` is this checkpoint's now. The errors are the same.
    pub(crate) async fn update_segments(
        &self,
        store: &ShardStore,
        loaded: &mut LoadedChunks,
    ) -> Result<Result<bool, SegmentError>, LoadError> {
        let new: Vec<Chunk> =
            self.segments.iter().copied().filter(|chunk| !loaded.0.contains_key(&chunk.hash)).collect();
        if new.len() > UPDATE_CHUNKS_MAX {
            return Ok(Ok(false));
        }
        let loads: Vec<_> = new.iter().map(|chunk| self.load_part(*chunk, store)).collect();
        let parts: Vec<Vec<SnapshotPair>> = stream::iter(loads).buffered(CALLS_MAX).try_collect().await?;

        let named: BTreeSet<u128> = self.segments.iter().map(|chunk| chunk.hash).collect();
        let gone = loaded.0.iter().filter(|(hash, _)| !named.contains(*hash));
        let mut removed: Vec<RangeInclusive<Bytes>> = gone.map(|(_, keys)| keys.clone()).collect();
        removed.sort_by_key(|keys| keys.start().clone());
        let updated = store.segments.update_manifest(self.slot, &removed, parts.concat());
        if updated == Ok(true) {
            loaded.0.retain(|hash, _| named.contains(hash));
            for (chunk, pairs) in new.iter().zip(&parts) {
                loaded.insert(*chunk, pairs);
            }
        }
        Ok(updated)
    }

    /// The pairs of a chunk.
    async fn load_part(&self, chunk: Chunk, store: &ShardStore) -> Result<Vec<SnapshotPair>, LoadError> {
        let bytes = self.chunk(chunk, &*store.snapshots).await?;
        Ok(pairs(bytes).collect::<Result<Vec<SnapshotPair>, Corrupt>>()?)
    }

    /// [`Checkpoint::load_part`] for the store's stream.
    async fn stream_part(
        &self,
        chunk: Chunk,
        store: &ShardStore,
        progress: &Mutex<Progress>,
    ) -> Result<Vec<SnapshotPair>, SegmentError> {
        match self.load_part(chunk, store).await {
            Ok(pairs) => {
                progress.lock().loaded.insert(chunk, &pairs);
                Ok(pairs)
            }
            Err(error) => {
                let reported = SegmentError::Io(error.to_string());
                progress.lock().failure.get_or_insert(error);
                Err(reported)
            }
        }
    }
}

/// What came of the chunks that a store's stream has asked for.
#[derive(Default)]
struct Progress {
    loaded: LoadedChunks,
    /// The first error, which the stream can't carry.
    failure: Option<LoadError>,
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use klamm_partition::Partitions;
    use klamm_store::memory::MemoryStore;

    use super::*;
    use crate::checkpoint::chunks;

    /// Ten of them fill a chunk.
    const VALUE_BYTES: usize = 100_000;

    struct Counted {
        key: [u8; 8],
        version: u8,
        encodings: Arc<AtomicUsize>,
    }

    impl ManifestEntry for Counted {
        fn key(&self) -> &[u8] {
            &self.key
        }

        fn version(&self) -> Option<u64> {
            Some(u64::from(self.version))
        }

        fn value_bytes(&self) -> usize {
            VALUE_BYTES
        }

        fn value(&self) -> Bytes {
            self.encodings.fetch_add(1, Ordering::Relaxed);
            vec![self.version; VALUE_BYTES].into()
        }
    }

    #[derive(Default)]
    struct Owner {
        store: MemoryStore,
        hashes: ChunkHashes,
        last: Option<Checkpoint>,
    }

    impl Owner {
        /// Saves entries of these versions, and checks the stored chunks. Gives how many entries were encoded.
        async fn save(&mut self, versions: &[u8]) -> usize {
            let encodings = Arc::new(AtomicUsize::new(0));
            let mut entries: Vec<Arc<dyn ManifestEntry>> = Vec::new();
            let mut expected: Vec<SnapshotPair> = Vec::new();
            for (number, version) in (0_u64..).zip(versions.iter().copied()) {
                let key = number.to_be_bytes();
                entries.push(Arc::new(Counted { key, version, encodings: Arc::clone(&encodings) }));
                expected.push((Bytes::copy_from_slice(&key), vec![version; VALUE_BYTES].into()));
            }
            let (machine, manifest) = (Partitions::default(), Manifest::new(entries, self.hashes.clone()));
            let slot = self.last.as_ref().map_or(Slot(1), |last| last.slot.next());
            let saved = Checkpoint::save(&machine, manifest, slot, Epoch(1), self.last.as_ref(), &self.store);
            let saved = saved.await.unwrap();
            saved.sweep(&self.store).await.unwrap();
            let mut stored = Vec::new();
            for chunk in &saved.segments {
                stored.push(saved.chunk(*chunk, &self.store).await.unwrap());
            }
            assert!(stored == chunks(expected), "the stored format is that of plain pairs");
            self.last = Some(saved);
            encodings.load(Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn only_changed_chunks_are_encoded() {
        let (mut owner, mut versions) = (Owner::default(), vec![1; 45]);
        assert_eq!(owner.save(&versions).await, 45);
        assert_eq!(owner.save(&versions).await, 0);
        versions.push(1);
        assert!((1..=10).contains(&owner.save(&versions).await));
        versions[20] = 2;
        assert!((1..=10).contains(&owner.save(&versions).await));
    }

    #[tokio::test]
    async fn a_lost_chunk_is_saved_again() {
        let (mut owner, versions) = (Owner::default(), [1; 25]);
        owner.save(&versions).await;
        let lost = name(Epoch(1), owner.last.as_ref().unwrap().segments[0]);
        Snapshots::delete(&owner.store, &lost).await.unwrap();
        assert!((1..=10).contains(&owner.save(&versions).await));
    }
}
