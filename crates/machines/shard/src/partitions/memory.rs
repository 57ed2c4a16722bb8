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
    /// The memory that the tails may take while consumers lag; at least the pool's limit.
    pub lag_bytes: usize,
    /// Whether a tail shrinks to its shard's share, and grows for consumers that lag.
    pub limits_tails: bool,
    /// Whether a remote journal is sealed when it reaches half of its shard's share.
    pub limits_segments: bool,
}

impl RecordsMemory {
    /// Returns the limit of a tail that usually has `bytes`, and whose consumers need `wanted_bytes`.
    pub(super) fn tail_bytes_max(&self, lease: &MemoryLease, bytes: usize, wanted_bytes: usize) -> usize {
        if !self.limits_tails {
            return bytes;
        }
        bytes.min(lease.share().max(TAIL_BYTES_MIN)).max(wanted_bytes.min(self.lag_share(lease)))
    }

    /// Returns the size to which one tail may grow for consumers that lag.
    pub(super) fn lag_share(&self, lease: &MemoryLease) -> usize {
        self.lag_bytes / lease.holders()
    }

    /// Returns the size limit of one unsealed file. It is half of the share, because the next file fills while one is being sealed.
    pub(super) fn unsealed_bytes_max(&self, lease: &MemoryLease) -> u64 {
        if self.limits_segments { (lease.share() / 2).max(SEGMENT_BYTES_MIN) as u64 } else { u64::MAX }
    }
}

/// Tells from outside a shard when its share of the pool has shrunk, because other shards have become busy.
pub(super) struct ShareWatch {
    /// It stays empty.
    lease: MemoryLease,
    holders: usize,
}

impl ShareWatch {
    pub(super) fn new(pool: &Arc<MemoryPool>) -> Self {
        let lease = pool.lease();
        Self { holders: lease.holders(), lease }
    }

    /// Returns true if the pool has more holders than at the last call.
    pub(super) fn has_shrunk(&mut self) -> bool {
        let holders = self.lease.holders();
        std::mem::replace(&mut self.holders, holders) < holders
    }
}

#[test]
fn a_new_holder_is_noticed_once() {
    let pool = MemoryPool::new(100 << 20);
    let (mut watch, mut other) = (ShareWatch::new(&pool), pool.lease());
    let noticed = [0, 1 << 20, 2 << 20, 0, 1 << 20].map(|bytes| {
        other.set(bytes);
        watch.has_shrunk()
    });
    assert_eq!(noticed, [false, true, false, false, true]);
}

#[test]
fn a_tail_grows_for_lagging_consumers_within_its_share_of_their_memory() {
    const MIB: usize = 1 << 20;
    let memory = RecordsMemory {
        pool: MemoryPool::new(100 * MIB),
        state: StateMemory::new(0),
        merges: Arc::new(Semaphore::new(1)),
        lag_bytes: 1000 * MIB,
        limits_tails: true,
        limits_segments: true,
    };
    let (own, mut other) = (memory.pool.lease(), memory.pool.lease());
    other.set(MIB);
    let mib = |memory: &RecordsMemory| {
        [0, 200, 9000].map(|wanted| memory.tail_bytes_max(&own, 64 * MIB, wanted * MIB) / MIB)
    };
    assert_eq!(mib(&memory), [50, 200, 500]);
    assert_eq!(mib(&RecordsMemory { limits_tails: false, ..memory.clone() }), [64; 3]);
}
