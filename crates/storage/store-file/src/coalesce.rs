//! Plans the reads for a set of batches: one call for each file, in which neighbouring batches are one range. Pure.
//!
//! Invariant: a gap is read only if it is no larger than the batch behind it, or than [`GAP_BYTES_MIN`]. So a reader of one
//! partition among many reads, and keeps in memory, little more than it needs.

use std::ops::Range;

use klamm_store::SegmentId;

/// A gap of this size is always read: the headers of entries and records lie between neighbours.
const GAP_BYTES_MIN: u64 = 512;
/// Copying a larger gap costs more than another system call.
const GAP_BYTES_MAX: u64 = 4 << 10;
/// No more than this is read with one call, unless one batch is larger. It leaves room for the gaps in a full fetch response.
const READ_BYTES_MAX: u64 = 5 << 20;

/// A batch to read.
pub(crate) struct Want {
    pub(crate) id: SegmentId,
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    /// Its place in the caller's order.
    pub(crate) number: usize,
}

/// One call of [`klamm_env::File::read_ranges`].
pub(crate) struct FileRead {
    pub(crate) id: SegmentId,
    /// Sorted, and never empty.
    pub(crate) ranges: Vec<Range<u64>>,
    /// The batches, each with the index of its range.
    pub(crate) wants: Vec<(usize, Want)>,
    /// The sum of the ranges.
    bytes: u64,
}

impl FileRead {
    /// Adds a batch that begins at or after all earlier ones. It may repeat one: a fork shares batches with its source.
    fn push(&mut self, want: Want) {
        let (end, gap) = (want.position + want.bytes, want.bytes.clamp(GAP_BYTES_MIN, GAP_BYTES_MAX));
        match self.ranges.last_mut() {
            Some(last) if want.position <= last.end + gap => {
                self.bytes += end.saturating_sub(last.end);
                last.end = last.end.max(end);
            }
            _ => {
                self.bytes += want.bytes;
                self.ranges.push(want.position..end);
            }
        }
        self.wants.push((self.ranges.len() - 1, want));
    }
}

/// The calls that read these batches.
pub(crate) fn coalesce(mut wants: Vec<Want>) -> Vec<FileRead> {
    wants.sort_unstable_by_key(|want| (want.id, want.position));
    let mut reads: Vec<FileRead> = Vec::new();
    for want in wants {
        if reads.last().is_none_or(|read| read.id != want.id || read.bytes + want.bytes > READ_BYTES_MAX) {
            reads.push(FileRead { id: want.id, ranges: Vec::new(), wants: Vec::new(), bytes: 0 });
        }
        reads.last_mut().expect("there is one now").push(want);
    }
    reads
}

#[cfg(test)]
mod tests {
    use klamm_model::Slot;

    use super::*;

    /// For batches as (file, position, bytes): the ranges and the bytes of each call.
    fn calls(batches: impl IntoIterator<Item = (u64, u64, u64)>) -> Vec<(usize, u64)> {
        let wants = batches.into_iter().enumerate().map(|(number, (file, position, bytes))| Want {
            id: SegmentId::sealed(Slot(file)),
            position,
            bytes,
            number,
        });
        let reads = coalesce(wants.collect());
        for read in &reads {
            assert_eq!(read.bytes, read.ranges.iter().map(|range| range.end - range.start).sum::<u64>());
            for (at, want) in &read.wants {
                let range = &read.ranges[*at];
                assert!(
                    want.id == read.id
                        && range.start <= want.position
                        && want.position + want.bytes <= range.end
                );
            }
        }
        reads.iter().map(|read| (read.ranges.len(), read.bytes)).collect()
    }

    #[test]
    fn neighbours_are_one_range() {
        assert_eq!(calls((0..200).rev().map(|n| (0, n * 16_100, 16_000))), [(1, 200 * 16_100 - 100)]);
        assert_eq!(calls([(0, 50, 100), (0, 50, 100), (0, 150, 10)]), [(1, 110)], "a fork and its source");
    }

    #[test]
    fn one_partition_among_many_is_one_call_without_the_others() {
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
