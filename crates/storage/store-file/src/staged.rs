//! Staged entries, which were put but are not written yet. The entries of one group belong to one file, are contiguous, and become durable
//! together.

use std::{io, path::PathBuf, sync::Arc};

use bytes::Bytes;
use klamm_env::{BLOCK_BYTES, Blocks, File, Gate};
use klamm_model::Slot;
use klamm_store::{Key, Written};

/// The size at which a staged group is closed. A larger write would delay the acknowledgment of its first entries.
pub(crate) const STAGED_GROUP_BYTES_MAX: u64 = 8 << 20;

/// A group of contiguous entries that the flush task writes and syncs together.
pub(crate) struct StagedGroup {
    /// The file's first slot.
    pub(crate) first: Slot,
    /// The file, opened for appending.
    pub(crate) file: Arc<dyn File>,
    /// For the first write of a new file: its temporary and final paths. The file is renamed once this write is durable.
    pub(crate) rename: Option<(PathBuf, PathBuf)>,
    /// The file position at which the group is written.
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    /// The position up to which the file is preallocated.
    pub(crate) allocated: u64,
    pub(crate) pieces: Vec<Bytes>,
    pub(crate) keys: Vec<Key>,
    pub(crate) written: Vec<Written>,
    /// The ticket of the group's last write; see `Writer::staged_ticket`.
    pub(crate) ticket: u64,
}

impl StagedGroup {
    pub(crate) fn end(&self) -> u64 {
        self.position + self.bytes
    }
}

/// Returns the state for appending to a file at position `end`, and reads the partial last block for it. `file` must be open for reading.
pub(crate) async fn load_tail_block(gate: Gate, file: &Arc<dyn File>, end: u64) -> io::Result<Blocks> {
    let partial_bytes = end % BLOCK_BYTES as u64;
    let last = match partial_bytes {
        0 => Bytes::new(),
        _ => file.read_at(end - partial_bytes, partial_bytes as usize).await?,
    };
    if last.len() as u64 != partial_bytes {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Blocks::new(gate, end, &last))
}
