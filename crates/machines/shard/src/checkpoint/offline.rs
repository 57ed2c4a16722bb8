//! Checkpoints chunk by chunk and without a store, for repairs of a data folder.

use bytes::Bytes;
use klamm_machine::{Corrupt, Machine, SnapshotPair};
use klamm_model::{Epoch, Slot};

use super::{Checkpoint, Chunk, chunks, hash, name, pairs};

impl Checkpoint {
    /// A checkpoint of a state as of `slot`, and its chunks with their names. Neither `slot` nor `epoch` may be zero.
    pub fn of_state<M: Machine>(machine: &M, slot: Slot, epoch: Epoch) -> (Self, Vec<(String, Bytes)>) {
        assert!(slot > Slot(0) && epoch > Epoch(0), "zero stands for an older version");
        let state = chunks(machine.snapshot());
        let named = state.iter().map(|chunk| Chunk { hash: hash(chunk), saved: slot }).collect();
        let checkpoint = Self { slot, epoch, chunks: named, segments: Vec::new() };
        let files = checkpoint.state_chunk_names().into_iter().zip(state).collect();
        (checkpoint, files)
    }

    /// The snapshot covers all slots below this one.
    pub fn covers_below(&self) -> Slot {
        self.slot
    }

    /// The names of the chunks of the machine's state, in order.
    pub fn state_chunk_names(&self) -> Vec<String> {
        self.chunks.iter().map(|chunk| name(self.epoch, *chunk)).collect()
    }

    /// The pairs in the chunk with this number; None if these are not its bytes.
    ///
    /// # Errors
    /// If they are its bytes, and this release can't read them.
    pub fn pairs_of_chunk(&self, number: usize, chunk: Bytes) -> Result<Option<Vec<SnapshotPair>>, Corrupt> {
        if self.chunks.get(number).is_none_or(|expected| expected.hash != hash(&chunk)) {
            return Ok(None);
        }
        pairs(chunk).collect::<Result<Vec<_>, _>>().map(Some)
    }
}
