//! Decides when batches are so scattered in a file that sorting it by partition would pay (`docs/adr/0071`). This module does no I/O.

use std::ops::Range;

use klamm_model::Slot;
use klamm_store::{BatchAt, Place};

/// Reads of this size reach the sequential speed of a disk with 3,000 IOPS and 190 MB/s, so longer runs are not worth sorting.
pub(crate) const SEQUENTIAL_RUN_BYTES: u64 = 64 << 10;
/// Sorting must replace at least this many reads by one.
pub(crate) const SCATTERED_RUNS_MIN: u64 = 4;
/// Batches with a gap of up to this size form one run, because headers lie between neighboring batches.
const RUN_GAP_BYTES_MAX: u64 = 512;

/// Returns true if reading these byte ranges of a file, in this order, takes many small reads.
pub(crate) fn is_scattered(ranges: &[Range<u64>]) -> bool {
    let runs = ranges.chunk_by(|one, next| (one.end..=one.end + RUN_GAP_BYTES_MAX).contains(&next.start));
    let runs = runs.count() as u64;
    let bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
    runs >= SCATTERED_RUNS_MIN && bytes < runs * SEQUENTIAL_RUN_BYTES
}

/// Returns a batch's bytes in its segment; None if it is not sealed.
pub(crate) fn byte_range(batch: &BatchAt) -> Option<Range<u64>> {
    let Place::Segment { position, .. } = batch.place else { return None };
    Some(position..position + u64::from(batch.bytes))
}

/// Returns the first slot of the oldest unsorted segment that has any of these batches, if they are scattered in it.
pub(super) fn oldest_scattered_file(batches: &[BatchAt]) -> Option<Slot> {
    let oldest = batches.iter().filter_map(BatchAt::segment).filter(|id| id.generation == 0).min()?;
    let inside = batches.iter().filter(|batch| batch.segment() == Some(oldest));
    let mut ranges: Vec<_> = inside.filter_map(byte_range).collect();
    ranges.sort_unstable_by_key(|range| range.start);
    is_scattered(&ranges).then_some(oldest.first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_short_runs_are_scattered() {
        let check = |count: u64, bytes: u64, stride: u64| {
            is_scattered(&(0..count).map(|n| n * stride..n * stride + bytes).collect::<Vec<_>>())
        };
        assert!(check(80, 4096, 200 * 4096));
        assert!(!check(80, 4096, 4200), "the batches are neighbors");
        assert!(!check(80, 1 << 20, 8 << 20), "the batches are large");
        assert!(!check(3, 4096, 200 * 4096), "sorting would save two reads");
    }
}
