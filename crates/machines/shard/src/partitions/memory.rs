//! The memory that a broker's shards share for their newest records (`docs/adr/0052`). The tail and the unsealed entries of a remote
//! journal refer to the same frames, so one share covers both.

use std::sync::Arc;

use klamm_env::{MemoryLease, MemoryPool};
use tokio::sync::Semaphore;

/// No share makes a tail smaller.
const TAIL_BYTES_MIN: usize = 2 << 20;
/// No share makes segments smaller, because tiny ones would be merged again.
const SEGMENT_BYTES_MIN: usize = 12 << 20;

/// The pool, and which sizes it limits. A size that the user has configured is not limited.
#[derive(Debug, Clone)]
pub struct RecordsMemory {
    /// Counts the tails of all shards.
    pub pool: Arc<MemoryPool>,
    /// A merge on a remote store takes a permit, because it holds its result in memory.
    pub merges: Arc<Semaphore>,
    /// Whether a tail shrinks to its shard's share.
    pub limits_tails: bool,
    /// Whether a remote journal is sealed when it reaches half of its shard's share.
    pub limits_segments: bool,
}

impl RecordsMemory {
    pub(super) fn tail_bytes_max(&self, lease: &MemoryLease) -> usize {
        if self.limits_tails { lease.share().max(TAIL_BYTES_MIN) } else { usize::MAX }
    }

    /// The limit of one file. Another one fills while it is sealed.
    pub(super) fn unsealed_bytes_max(&self, lease: &MemoryLease) -> u64 {
        if self.limits_segments { (lease.share() / 2).max(SEGMENT_BYTES_MIN) as u64 } else { u64::MAX }
    }
}
