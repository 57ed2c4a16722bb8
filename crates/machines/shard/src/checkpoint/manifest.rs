//! Saves and loads the manifest, which is a checkpoint's list of segments, chunk by chunk (`docs/adr/0033`). A chunk whose entries are
//! unchanged since the owner's last checkpoint is neither encoded nor hashed again. A read replica loads only the chunks that it lacks.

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
    CHUNK_BYTES_MAX, CONCURRENT_STORE_CALLS_MAX, Checkpoint, Chunk, LoadError, PAIR_LENGTH_PREFIXES_BYTES,
    hash, is_chunk_boundary_key, name, pairs, put_pair,
};

/// The maximum number of new chunks in an incremental update, which holds them all in memory. Above it, the whole manifest is streamed.
const INCREMENTAL_UPDATE_CHUNKS_MAX: usize = 128;

/// A cache of the content hashes of the manifest chunks that the owner saved last, keyed by [`ManifestChunk::fingerprint`]. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct ChunkHashCache(Arc<Mutex<BTreeMap<u128, u128>>>);

/// The manifest chunks that a store has loaded: the key range of each, keyed by the chunk's hash.
#[derive(Default)]
pub(crate) struct LoadedChunkRanges(BTreeMap<u128, RangeInclusive<Bytes>>);

impl LoadedChunkRanges {
    fn insert(&mut self, chunk: Chunk, pairs: &[SnapshotPair]) {
        if let Some((first, last)) = pairs.first().zip(pairs.last()) {
            // Copy the keys, because a slice would keep the whole chunk in memory.
            self.0.insert(chunk.hash, Bytes::copy_from_slice(&first.0)..=Bytes::copy_from_slice(&last.0));
        }
    }
}

/// A checkpoint's list of segments, divided into chunks and ready to be saved.
#[derive(Default)]
pub(crate) struct Manifest {
    parts: Vec<ManifestChunk>,
    hashes: ChunkHashCache,
}

/// The manifest entries that make up one chunk.
#[derive(Default)]
struct ManifestChunk {
    entries: Vec<Arc<dyn ManifestEntry>>,
    /// The encoded size of the chunk.
    bytes: usize,
}

/// The destination of a checkpoint's chunks, and the chunks that it already has.
pub(super) struct SaveTarget<'a> {
    pub(super) store: &'a dyn Snapshots,
    pub(super) epoch: Epoch,
    pub(super) slot: Slot,
    /// The names of all chunks in the store.
    pub(super) stored_names: &'a BTreeSet<String>,
    /// The chunks of the owner's last checkpoint: a map from each chunk's hash to its [`Chunk::saved_at`] slot.
    pub(super) previous_chunks: &'a BTreeMap<u128, Slot>,
}

impl ManifestChunk {
    /// Returns a hash of the entries' keys and versions, or None if an entry has no version.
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
    /// Divides sorted entries into chunks, by the same rule as [`super::chunks`].
    pub(crate) fn new(entries: Vec<Arc<dyn ManifestEntry>>, hashes: ChunkHashCache) -> Self {
        let (mut parts, mut current) = (Vec::new(), ManifestChunk::default());
        for entry in entries {
            let bytes = entry.key().len() + entry.value_bytes() + PAIR_LENGTH_PREFIXES_BYTES;
            if current.bytes > 0 && current.bytes + bytes > CHUNK_BYTES_MAX {
                parts.push(std::mem::take(&mut current));
            }
            let is_last = is_chunk_boundary_key(entry.key());
            current.entries.push(entry);
            current.bytes += bytes;
            if is_last {
                parts.push(std::mem::take(&mut current));
            }
        }
        if current.bytes > 0 {
            parts.push(current);
        }
        Self { parts, hashes }
    }

    /// Saves the chunks that the store lacks, and returns references to all chunks. At most [`CONCURRENT_STORE_CALLS_MAX`] are in memory at a time.
    pub(super) async fn save(&self, target: &SaveTarget<'_>) -> Result<Vec<Chunk>, SnapshotError> {
        let saves: Vec<_> = self.parts.iter().map(|part| self.save_chunk(part, target)).collect();
        let saved: Vec<(Option<u128>, Chunk)> =
            stream::iter(saves).buffered(CONCURRENT_STORE_CALLS_MAX).try_collect().await?;
        let hashes = saved.iter().filter_map(|(fingerprint, chunk)| Some(((*fingerprint)?, chunk.hash)));
        *self.hashes.0.lock() = hashes.collect();
        Ok(saved.into_iter().map(|(_, chunk)| chunk).collect())
    }

    async fn save_chunk(
        &self,
        part: &ManifestChunk,
        target: &SaveTarget<'_>,
    ) -> Result<(Option<u128>, Chunk), SnapshotError> {
        let fingerprint = part.fingerprint();
        let cached = fingerprint.and_then(|fingerprint| self.hashes.0.lock().get(&fingerprint).copied());
        if let Some(hash) = cached
            && let Some(saved_at) = target.previous_chunks.get(&hash).copied()
        {
            return Ok((fingerprint, Chunk { hash, saved_at }));
        }
        let bytes = part.encode();
        let hash = hash(&bytes);
        let chunk =
            Chunk { hash, saved_at: target.previous_chunks.get(&hash).copied().unwrap_or(target.slot) };
        let name = name(target.epoch, chunk);
        if !target.stored_names.contains(&name) {
            target.store.put(&name, bytes).await?;
        }
        Ok((fingerprint, chunk))
    }
}

impl Checkpoint {
    /// Initializes the segment store for `epoch` with this checkpoint's manifest. The outer error means that a chunk could not be loaded.
    /// The inner error comes from the segment store.
    pub(crate) async fn init_segment_store(
        &self,
        store: &ShardStore,
        epoch: Epoch,
    ) -> Result<Result<LoadedChunkRanges, SegmentError>, LoadError> {
        let progress = Mutex::new(LoadProgress::default());
        let loads: Vec<_> = self
            .segments
            .iter()
            .map(|chunk| self.load_and_track_manifest_chunk(*chunk, store, &progress))
            .collect();
        let manifest = stream::iter(loads).buffered(CONCURRENT_STORE_CALLS_MAX).boxed();
        let result = store.segments.begin_streamed(epoch, self.slot, manifest).await;
        let LoadProgress { loaded, failure } = std::mem::take(&mut *progress.lock());
        failure.map_or(Ok(result.map(|()| loaded)), Err)
    }

    /// Updates a read replica's segment store from the manifest of `loaded` to this checkpoint's, loading only the chunks that differ. On
    /// success, `loaded` is updated too. Returns false if the caller must use [`Checkpoint::init_segment_store`] instead, which has the same
    /// errors.
    pub(crate) async fn update_segment_store(
        &self,
        store: &ShardStore,
        loaded: &mut LoadedChunkRanges,
    ) -> Result<Result<bool, SegmentError>, LoadError> {
        let new: Vec<Chunk> =
            self.segments.iter().copied().filter(|chunk| !loaded.0.contains_key(&chunk.hash)).collect();
        if new.len() > INCREMENTAL_UPDATE_CHUNKS_MAX {
            return Ok(Ok(false));
        }
        let loads: Vec<_> = new.iter().map(|chunk| self.load_manifest_chunk(*chunk, store)).collect();
        let parts: Vec<Vec<SnapshotPair>> =
            stream::iter(loads).buffered(CONCURRENT_STORE_CALLS_MAX).try_collect().await?;

        let referenced: BTreeSet<u128> = self.segments.iter().map(|chunk| chunk.hash).collect();
        let obsolete = loaded.0.iter().filter(|(hash, _)| !referenced.contains(*hash));
        let mut removed: Vec<RangeInclusive<Bytes>> = obsolete.map(|(_, keys)| keys.clone()).collect();
        removed.sort_by_key(|keys| keys.start().clone());
        let updated = store.segments.update_manifest(self.slot, &removed, parts.concat());
        if updated == Ok(true) {
            loaded.0.retain(|hash, _| referenced.contains(hash));
            for (chunk, pairs) in new.iter().zip(&parts) {
                loaded.insert(*chunk, pairs);
            }
        }
        Ok(updated)
    }

    /// Loads a manifest chunk and decodes its key-value pairs.
    async fn load_manifest_chunk(
        &self,
        chunk: Chunk,
        store: &ShardStore,
    ) -> Result<Vec<SnapshotPair>, LoadError> {
        let bytes = self.load_chunk(chunk, &*store.snapshots).await?;
        Ok(pairs(bytes).collect::<Result<Vec<SnapshotPair>, Corrupt>>()?)
    }

    /// Calls [`Checkpoint::load_manifest_chunk`] for the stream that the segment store consumes, and records the outcome in `progress`.
    async fn load_and_track_manifest_chunk(
        &self,
        chunk: Chunk,
        store: &ShardStore,
        progress: &Mutex<LoadProgress>,
    ) -> Result<Vec<SnapshotPair>, SegmentError> {
        match self.load_manifest_chunk(chunk, store).await {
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

/// The outcome of the chunk loads that the segment store has requested so far.
#[derive(Default)]
struct LoadProgress {
    loaded: LoadedChunkRanges,
    /// The first load error. It is stored here because the stream can only carry a `SegmentError`.
    failure: Option<LoadError>,
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use klamm_partition::Partitions;
    use klamm_store::memory::MemoryStore;

    use super::*;
    use crate::checkpoint::chunks;

    /// The size of a test entry's value, chosen so that ten entries fill a chunk.
    const VALUE_BYTES: usize = 100_000;

    struct CountingEntry {
        key: [u8; 8],
        version: u8,
        encodings: Arc<AtomicUsize>,
    }

    impl ManifestEntry for CountingEntry {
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
        hashes: ChunkHashCache,
        last: Option<Checkpoint>,
    }

    impl Owner {
        /// Saves a manifest whose entries have these versions, and checks the stored chunks. Returns the number of entries that were
        /// encoded.
        async fn save(&mut self, versions: &[u8]) -> usize {
            let encodings = Arc::new(AtomicUsize::new(0));
            let mut entries: Vec<Arc<dyn ManifestEntry>> = Vec::new();
            let mut expected: Vec<SnapshotPair> = Vec::new();
            for (number, version) in (0_u64..).zip(versions.iter().copied()) {
                let key = number.to_be_bytes();
                entries.push(Arc::new(CountingEntry { key, version, encodings: Arc::clone(&encodings) }));
                expected.push((Bytes::copy_from_slice(&key), vec![version; VALUE_BYTES].into()));
            }
            let (machine, manifest) = (Partitions::default(), Manifest::new(entries, self.hashes.clone()));
            let slot = self.last.as_ref().map_or(Slot(1), |last| last.slot.next());
            let saved = Checkpoint::save(&machine, manifest, slot, Epoch(1), self.last.as_ref(), &self.store);
            let saved = saved.await.unwrap();
            saved.sweep(&self.store).await.unwrap();
            let mut stored = Vec::new();
            for chunk in &saved.segments {
                stored.push(saved.load_chunk(*chunk, &self.store).await.unwrap());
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
