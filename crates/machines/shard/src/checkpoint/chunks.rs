//! Divides sorted key-value pairs into chunks, and saves them. A chunk whose pairs are unchanged since the owner's last checkpoint is neither
//! encoded nor hashed again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_model::{Epoch, Slot};
use klamm_store::{ManifestEntry, Snapshots, StorageError};
use parking_lot::Mutex;

use super::{CONCURRENT_STORE_CALLS_MAX, Chunk, hash, name};

/// The maximum size of a chunk, unless it consists of a single larger pair.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The size of the two length prefixes of a key-value pair.
const PAIR_LENGTH_PREFIXES_BYTES: usize = 8;
/// The mean number of pairs in a chunk: a chunk ends at each key whose hash is a multiple of this.
const CHUNK_PAIRS_MEAN: u64 = 256;

/// A cache of the content hashes of the chunks that the owner saved last, keyed by [`LazyChunk::fingerprint`]. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct ChunkHashCache(Arc<Mutex<BTreeMap<u128, u128>>>);

/// The pairs of a state or a manifest, divided into chunks and ready to be saved.
#[derive(Default)]
pub(crate) struct LazyChunks {
    parts: Vec<LazyChunk>,
    hashes: ChunkHashCache,
}

/// The entries that make up one chunk.
#[derive(Default)]
struct LazyChunk {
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

fn put_pair(chunk: &mut BytesMut, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        chunk.put_u32(u32::try_from(part.len()).expect("pairs are below 4 GiB"));
        chunk.put_slice(part);
    }
}

fn is_chunk_boundary_key(key: &[u8]) -> bool {
    twox_hash::XxHash3_64::oneshot(key).is_multiple_of(CHUNK_PAIRS_MEAN)
}

impl LazyChunk {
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

impl LazyChunks {
    /// Divides sorted entries into chunks.
    pub(crate) fn new(entries: Vec<Arc<dyn ManifestEntry>>, hashes: ChunkHashCache) -> Self {
        let (mut parts, mut current) = (Vec::new(), LazyChunk::default());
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

    /// Encodes the chunks, one at a time.
    pub(super) fn encode(&self) -> impl Iterator<Item = Bytes> {
        self.parts.iter().map(LazyChunk::encode)
    }

    /// Saves the chunks that the store lacks, and returns references to all chunks. At most [`CONCURRENT_STORE_CALLS_MAX`] are in memory at a time.
    pub(super) async fn save(&self, target: &SaveTarget<'_>) -> Result<Vec<Chunk>, StorageError> {
        let saves: Vec<_> = self.parts.iter().map(|part| self.save_chunk(part, target)).collect();
        let saved: Vec<(Option<u128>, Chunk)> =
            stream::iter(saves).buffered(CONCURRENT_STORE_CALLS_MAX).try_collect().await?;
        let hashes = saved.iter().filter_map(|(fingerprint, chunk)| Some(((*fingerprint)?, chunk.hash)));
        *self.hashes.0.lock() = hashes.collect();
        Ok(saved.into_iter().map(|(_, chunk)| chunk).collect())
    }

    async fn save_chunk(
        &self,
        part: &LazyChunk,
        target: &SaveTarget<'_>,
    ) -> Result<(Option<u128>, Chunk), StorageError> {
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use klamm_machine::SnapshotPair;
    use klamm_partition::Partitions;
    use klamm_store::memory::MemoryStore;

    use super::*;
    use crate::checkpoint::{Checkpoint, StateCache, chunk_pairs};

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
            let state =
                StateCache::default().prepare(&Partitions::default(), klamm_model::FormatLevel::FIRST);
            let manifest = LazyChunks::new(entries, self.hashes.clone());
            let slot = self.last.as_ref().map_or(Slot(1), |last| last.slot.next());
            let saved = Checkpoint::save(state, manifest, slot, Epoch(1), self.last.as_ref(), &self.store);
            let saved = saved.await.unwrap();
            saved.sweep(&self.store).await.unwrap();
            let mut stored = Vec::new();
            for chunk in &saved.segments {
                stored.extend(chunk_pairs(saved.load_chunk(*chunk, &self.store).await.unwrap()).unwrap());
            }
            assert!(stored == expected);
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
