//! The memory that a broker's shards share for their newest records (`docs/adr/0052`). The tail and the unsealed entries of a remote
//! journal refer to the same frames, so one share covers both.

use std::sync::Arc;

use klamm_env::{MemoryLease, MemoryPool, StateMemory};
use tokio::sync::Semaphore;

/// The estimated memory of one producer's state in one partition, with its copy during a checkpoint.
pub const PRODUCER_BYTES: usize = 400;
/// The minimum size of a shard's tail, however small its share of the memory is.
const TAIL_BYTES_MIN: usize = 2 << 20;
/// The minimum size of a remote segment, however small the shard's share is, because tiny segments would have to be merged again.
const SEGMENT_BYTES_MIN: usize = 12 << 20;

/// The memory pool that a broker's shards share for their newest records, and the sizes that it limits. A size that the user has configured
/// is not limited.
#[derive(Debug, Clone)]
pub struct RecordsMemory {
    /// The pool that accounts for the tails of all shards.
    pub pool: Arc<MemoryPool>,
    /// The account of the broker's lasting state, to which the shards charge their producers.
    pub state: Arc<StateMemory>,
    /// Limits concurrent merges on remote stores, because each builds its result in memory.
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

    /// Returns the size limit of one unsealed file. It is half of the share, because the next file fills while one is being sealed.
    pub(super) fn unsealed_bytes_max(&self, lease: &MemoryLease) -> u64 {
        if self.limits_segments { (lease.share() / 2).max(SEGMENT_BYTES_MIN) as u64 } else { u64::MAX }
    }
}
