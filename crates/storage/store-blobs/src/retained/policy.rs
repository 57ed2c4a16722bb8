//! Decides which journal entries are worth retaining as parts of a segment. This module does no I/O.

use klamm_model::{PartitionId, early_segment_combining_enabled};
use klamm_store::{BatchAt, LARGE_PUT_BYTES};

use crate::parts::{BATCH_GAP_BYTES_MAX, Part, byte_range};

/// A shard with this many retained entries copies further ones. Each takes about 100 bytes of memory, and 40 in the manifest.
pub(super) const RETAINED_ENTRIES_MAX: usize = 1 << 18;
/// The minimum mean size of a run of one partition's batches. A consumer needs a get for each run, and the cache reads whole mebibytes.
const RUN_BYTES_MIN: u64 = 768 << 10;
/// Headers are stored as long as the batches, so they may take at most the entry's size divided by this.
const OVERHEAD_DIVISOR: u64 = 32;
/// The same for the small entries of the simulator. At 4, the cleaner would try forever to merge the headers away.
const SIMULATED_OVERHEAD_DIVISOR: u64 = 5;

/// Returns true if an entry is large and well ordered, and has only these batches, which are sorted by partition and offset.
pub(super) fn is_worth_retaining(entry: &Part, batches: &[(PartitionId, BatchAt)]) -> bool {
    if !entry.is_filled_by(batches) {
        return false;
    }
    let overhead = entry.bytes - batches.iter().map(|(_, batch)| u64::from(batch.bytes)).sum::<u64>();
    if early_segment_combining_enabled() {
        return overhead * SIMULATED_OVERHEAD_DIVISOR <= entry.bytes;
    }
    let runs = batches.chunk_by(|(partition, batch), (next_partition, next)| {
        partition == next_partition && byte_range(next).start <= byte_range(batch).end + BATCH_GAP_BYTES_MAX
    });
    entry.bytes >= LARGE_PUT_BYTES as u64
        && entry.bytes >= runs.count() as u64 * RUN_BYTES_MIN
        && overhead * OVERHEAD_DIVISOR <= entry.bytes
}
