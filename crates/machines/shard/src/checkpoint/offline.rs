//! Builds and reads checkpoints for offline repairs.

use bytes::Bytes;
use klamm_machine::{Corrupt, Machine, SnapshotPair};
use klamm_model::{Epoch, FormatLevel, Slot};
use klamm_store::{Key, ShardStore, StorageError};

use super::{Checkpoint, Chunk, ChunkHashCache, LazyChunks, StateCache, chunk_pairs, hash, name};

impl Checkpoint {
    /// Builds a checkpoint of a machine's state as of `slot`, and returns it with the name and bytes of each chunk. Neither `slot` nor
    /// `epoch` may be zero.
    pub fn of_state<M: Machine>(machine: &M, slot: Slot, epoch: Epoch) -> (Self, Vec<(String, Bytes)>) {
        assert!(slot > Slot(0) && epoch > Epoch(0), "zero stands for an older version");
        let state: Vec<Bytes> = StateCache::default().prepare(machine, FormatLevel::FIRST).encode().collect();
        let named = state.iter().map(|chunk| Chunk { hash: hash(chunk), saved_at: slot }).collect();
        let checkpoint = Self { slot, epoch, chunks: named, segments: Vec::new() };
        let files = checkpoint.state_chunk_names().into_iter().zip(state).collect();
        (checkpoint, files)
    }

    /// Saves a machine's state and the store's list of segments, as of the epoch and slot of `at`.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn save_at<M: Machine>(machine: &M, at: Key, store: &ShardStore) -> Result<Self, StorageError> {
        let manifest = LazyChunks::new(store.segments.manifest(at.slot), ChunkHashCache::default());
        let state = StateCache::default().prepare(machine, FormatLevel::FIRST);
        Self::save(state, manifest, at.slot, at.epoch, None, &*store.snapshots).await
    }

    /// Returns the epoch of the owner that saved the checkpoint, and [`Self::end_slot`].
    pub fn position(&self) -> Key {
        Key { epoch: self.epoch, slot: self.slot }
    }

    /// Returns the exclusive end of the slots that the snapshot covers.
    pub fn end_slot(&self) -> Slot {
        self.slot
    }

    /// Returns the names of the chunks of the machine's state, in order.
    pub fn state_chunk_names(&self) -> Vec<String> {
        self.chunks.iter().map(|chunk| name(self.epoch, *chunk)).collect()
    }

    /// Decodes the key-value pairs of the state's chunk at `index`. Returns None if `chunk` does not match the hash in the checkpoint.
    ///
    /// # Errors
    /// If the bytes match the hash, but this release can't decode them.
    pub fn pairs_of_chunk(&self, index: usize, chunk: Bytes) -> Result<Option<Vec<SnapshotPair>>, Corrupt> {
        if self.chunks.get(index).is_none_or(|expected| expected.hash != hash(&chunk)) {
            return Ok(None);
        }
        chunk_pairs(chunk).map(Some)
    }
}
