//! Plans the reads for a set of batches: one call per file, with neighboring batches coalesced into one range. Does no I/O.
//!
//! Invariant: a gap is read only if it is no larger than the batch after it, or than [`ALWAYS_READ_GAP_BYTES`]. A consumer of one partition among
//! many therefore reads, and holds in memory, little more than it needs.

use std::ops::Range;

use klamm_store::SegmentId;

use crate::format::name::FileId;

/// A gap of up to this size is always read, because entry and record headers lie between neighboring batches.
const ALWAYS_READ_GAP_BYTES: u64 = 512;
/// Copying a larger gap costs more than another system call.
const COALESCED_GAP_BYTES_MAX: u64 = 4 << 10;
/// The most bytes that one call reads, unless a single batch is larger. It allows for a full fetch response plus the gaps.
const READ_BYTES_MAX: u64 = 5 << 20;

/// The location of a batch to read.
pub(crate) struct BatchLocation {
    pub(crate) id: SegmentId,
    pub(crate) file: FileId,
    /// The position in `file`.
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    /// The batch's index in the caller's list.
    pub(crate) request_index: usize,
}

/// One call of [`klamm_env::File::read_ranges`].
pub(crate) struct CoalescedRead {
    pub(crate) id: SegmentId,
    pub(crate) file: FileId,
    /// The byte ranges to read. They are sorted, and there is at least one.
    pub(crate) ranges: Vec<Range<u64>>,
    /// The batches, each with the index of its range.
    pub(crate) locations: Vec<(usize, BatchLocation)>,
    /// The total length of the ranges.
    pub(crate) bytes: u64,
}

impl CoalescedRead {
    /// Adds a batch that starts at or after all earlier ones. It may be a duplicate, because a forked topic shares batches with its source.
    fn push(&mut self, location: BatchLocation) {
        let (end, gap) = (
            location.position + location.bytes,
            location.bytes.clamp(ALWAYS_READ_GAP_BYTES, COALESCED_GAP_BYTES_MAX),
        );
        match self.ranges.last_mut() {
            Some(last) if location.position <= last.end + gap => {
                self.bytes += end.saturating_sub(last.end);
                last.end = last.end.max(end);
            }
            _ => {
                self.bytes += location.bytes;
                self.ranges.push(location.position..end);
            }
        }
        self.locations.push((self.ranges.len() - 1, location));
    }
}

/// Groups these batches into read calls.
pub(crate) fn coalesce(mut locations: Vec<BatchLocation>) -> Vec<CoalescedRead> {
    locations.sort_unstable_by_key(|location| (location.file, location.position));
    let mut reads: Vec<CoalescedRead> = Vec::new();
    for location in locations {
        if reads
            .last()
            .is_none_or(|read| read.file != location.file || read.bytes + location.bytes > READ_BYTES_MAX)
        {
            reads.push(CoalescedRead {
                id: location.id,
                file: location.file,
                ranges: Vec::new(),
                locations: Vec::new(),
                bytes: 0,
            });
        }
        reads.last_mut().expect("there is one now").push(location);
    }
    reads
}

#[cfg(test)]
mod tests {
    use klamm_model::Slot;

    use super::*;

    /// Coalesces batches given as (file, position, bytes), and returns the number of ranges and the bytes of each call.
    fn calls(batches: impl IntoIterator<Item = (u64, u64, u64)>) -> Vec<(usize, u64)> {
        let locations = batches.into_iter().enumerate().map(|(request_index, (file, position, bytes))| {
            let id = SegmentId::sealed(Slot(file));
            BatchLocation { id, file: FileId::Segment(id), position, bytes, request_index }
        });
        let reads = coalesce(locations.collect());
        for read in &reads {
            assert_eq!(read.bytes, read.ranges.iter().map(|range| range.end - range.start).sum::<u64>());
            for (at, location) in &read.locations {
                let range = &read.ranges[*at];
                assert!(
                    location.id == read.id
                        && range.start <= location.position
                        && location.position + location.bytes <= range.end
                );
            }
        }
        reads.iter().map(|read| (read.ranges.len(), read.bytes)).collect()
    }

    #[test]
    fn neighboring_batches_are_read_as_one_range() {
        assert_eq!(calls((0..200).rev().map(|n| (0, n * 16_100, 16_000))), [(1, 200 * 16_100 - 100)]);
        assert_eq!(calls([(0, 50, 100), (0, 50, 100), (0, 150, 10)]), [(1, 110)], "a fork and its source");
    }

    #[test]
    fn interleaved_partition_is_read_in_one_call_without_the_gaps() {
        assert_eq!(calls((0..64).map(|n| (0, n * 48 * 16_100, 16_000))), [(64, 64 * 16_000)]);
        assert_eq!(calls((0..64).map(|n| (0, n * 10 * 200, 200))), [(64, 64 * 200)]);
    }

    #[test]
    fn a_call_has_one_file_and_a_bounded_size() {
        assert_eq!(calls([(0, 0, 100), (9, 100, 100)]), [(1, 100), (1, 100)]);
        assert_eq!(calls((0..7).map(|n| (0, n << 20, 1 << 20))), [(1, 5 << 20), (1, 2 << 20)]);
        assert_eq!(calls([(0, 0, 9 << 20), (0, 9 << 20, 1)]), [(1, 9 << 20), (1, 1)]);
    }
}
