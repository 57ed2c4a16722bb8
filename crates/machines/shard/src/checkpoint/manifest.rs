//! Loads the manifest, which is a checkpoint's list of segments, chunk by chunk (`docs/adr/0033`). A read replica loads only the chunks that
//! it lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_machine::{Corrupt, SnapshotPair};
use klamm_model::Epoch;
use klamm_store::{ShardStore, StorageError};
use parking_lot::Mutex;

use super::{CONCURRENT_STORE_CALLS_MAX, Checkpoint, Chunk, LoadError, pairs};

/// The maximum number of new chunks in an incremental update, which holds them all in memory. Above it, the whole manifest is streamed.
const INCREMENTAL_UPDATE_CHUNKS_MAX: usize = 128;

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

impl Checkpoint {
    /// Initializes the segment store for `epoch` with this checkpoint's manifest. The outer error means that a chunk could not be loaded.
    /// The inner error comes from the segment store.
    pub(crate) async fn init_segment_store(
        &self,
        store: &ShardStore,
        epoch: Epoch,
    ) -> Result<Result<LoadedChunkRanges, StorageError>, LoadError> {
        let progress = Mutex::new(LoadProgress::default());
        let loads: Vec<_> = self
            .segments
            .iter()
            .map(|chunk| self.load_and_track_manifest_chunk(*chunk, store, &progress))
            .collect();
        let manifest = stream::iter(loads).buffered(CONCURRENT_STORE_CALLS_MAX).boxed();
        let result = store.segments.begin(epoch, self.slot, manifest).await;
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
    ) -> Result<Result<bool, StorageError>, LoadError> {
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
    ) -> Result<Vec<SnapshotPair>, StorageError> {
        match self.load_manifest_chunk(chunk, store).await {
            Ok(pairs) => {
                progress.lock().loaded.insert(chunk, &pairs);
                Ok(pairs)
            }
            Err(error) => {
                let reported = StorageError::no_response(&error);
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
    /// The first load error. It is stored here because the stream can only carry a `StorageError`.
    failure: Option<LoadError>,
}
