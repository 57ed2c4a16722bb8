//! Divides the memory of a broker's exports. An export holds rows only while it has a turn, so the memory does not grow with their number.
//! A commit needs only a slot, of which there are many, because it mostly waits for the store.

use tokio::sync::{Semaphore, SemaphorePermit};

const TURN_BYTES_MIN: usize = 128 << 20;
const TURNS_MAX: usize = 4;
/// The size of the files of a table that wait for its commit.
pub(crate) const DEFERRED_BYTES_MAX: usize = 256 << 10;
/// The memory of a commit: the deferred files, and a metadata file with an hour's snapshots.
const SLOT_BYTES: usize = 1 << 20;
const SLOTS_MIN: usize = 8;
const SLOTS_MAX: usize = 64;

pub(crate) struct Memory {
    turns: Semaphore,
    slots: Semaphore,
    pub(crate) limits: Limits,
    /// The fetcher's limit. It accepts a record whose headers take this much memory, and a batch of eight times this size.
    pub(crate) partition_bytes: usize,
}

/// The limits of one turn.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The total size of the open files, and so the size of a full one.
    pub(crate) file_bytes: usize,
    /// The size of each of these: rows that are not encoded yet, changes of the key index, and positions of deleted rows.
    pub(crate) buffer_bytes: usize,
}

impl Memory {
    pub(crate) fn new(bytes: usize, peak_bytes: usize) -> Self {
        let turns = (bytes / TURN_BYTES_MIN).clamp(1, TURNS_MAX);
        let limits = Limits {
            file_bytes: (bytes / turns / 3).min(128 << 20),
            buffer_bytes: (bytes / turns / 16).min(16 << 20),
        };
        // A batch is held decompressed, as columns, and encoded.
        let partition_bytes = (peak_bytes / turns / 4 / 8).min(32 << 20);
        Self {
            turns: Semaphore::new(turns),
            slots: Semaphore::new((bytes / 8 / SLOT_BYTES).clamp(SLOTS_MIN, SLOTS_MAX)),
            limits,
            partition_bytes,
        }
    }

    /// The holder of a slot must not wait for a turn.
    pub(crate) async fn commit_slot(&self) -> SemaphorePermit<'_> {
        self.slots.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) async fn turn(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("the semaphore is never closed")
    }
}
