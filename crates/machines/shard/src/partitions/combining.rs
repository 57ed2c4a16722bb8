//! Chooses the segments of a remote shard to combine into a multipart segment (`docs/adr/0036`). Each segment costs an extent for each
//! partition in it, in memory and in checkpoints, so a shard that retains more data uses larger segments. This module does no I/O.

use std::ops::Range;

use klamm_model::early_segment_combining_enabled;
use klamm_store::SegmentInfo;

/// A multipart segment is at most the shard's live data divided by this, which bounds the space that retention frees late.
const LIVE_BYTES_DIVISOR: u64 = 64;
/// The maximum number of segments in a combination. It also caps the result at this multiple of the configured file size.
const INPUT_SEGMENTS_MAX: u64 = 128;
/// The minimum number of segments in a combination. Each input must also fit this many times into the result, so a batch is reindexed only
/// a few times.
const INPUT_SEGMENTS_MIN: u64 = 4;
/// The maximum number of batches in a multipart segment. Its index is in memory while it is built, and in the cache while a consumer reads
/// all its partitions.
const MULTIPART_BATCHES_MAX: u64 = 256 << 10;
/// The maximum number of one partition's batches in a multipart segment, because each fetch decodes the index of a whole extent.
const PARTITION_BATCHES_MAX: u64 = 4096;

/// The size of one or more segments, in each dimension that limits a multipart segment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SegmentSize {
    segments: u64,
    bytes: u64,
    batches: u64,
    /// An upper bound of the number of batches that any one partition has.
    partition_batches: u64,
}

impl SegmentSize {
    pub(super) fn of(info: &SegmentInfo) -> Self {
        let batches = || info.extents.iter().map(|extent| u64::from(extent.batches));
        let partition_batches = batches().max().unwrap_or(0);
        Self { segments: 1, bytes: info.bytes, batches: batches().sum(), partition_batches }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            segments: self.segments + other.segments,
            bytes: self.bytes.saturating_add(other.bytes),
            batches: self.batches + other.batches,
            partition_batches: self.partition_batches + other.partition_batches,
        }
    }

    /// Returns true if `times` copies of this size fit into one multipart segment.
    fn fits(self, times: u64, bytes_max: u64) -> bool {
        self.segments <= INPUT_SEGMENTS_MAX / times
            && self.bytes <= bytes_max / times
            && self.batches <= MULTIPART_BATCHES_MAX / times
            && self.partition_batches <= PARTITION_BATCHES_MAX / times
    }
}

/// Returns the maximum size of a multipart segment in a shard whose segments have `live_bytes` of live data.
pub(super) fn bytes_max(file_bytes: u64, live_bytes: u64) -> u64 {
    if early_segment_combining_enabled() {
        return u64::MAX;
    }
    (live_bytes / LIVE_BYTES_DIVISOR).min(file_bytes.saturating_mul(INPUT_SEGMENTS_MAX))
}

/// Returns the first run of adjacent segments that can't grow any further. `segments` is in slot order, with None for a segment that can't
/// be an input.
pub(super) fn choose(
    segments: impl Iterator<Item = Option<SegmentSize>>,
    bytes_max: u64,
) -> Option<Range<usize>> {
    let (mut start, mut sum) = (0, SegmentSize::default());
    for (index, size) in segments.enumerate() {
        let size = size.filter(|size| size.fits(INPUT_SEGMENTS_MIN, bytes_max));
        match size {
            _ if sum.segments >= 2 && early_segment_combining_enabled() => return Some(start..index),
            Some(size) if sum.plus(size).fits(1, bytes_max) => sum = sum.plus(size),
            _ if sum.segments >= INPUT_SEGMENTS_MIN => return Some(start..index),
            _ => (start, sum) = (index + 1, SegmentSize::default()),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(bytes: u64, batches: u64, partition_batches: u64) -> SegmentSize {
        SegmentSize { segments: 1, bytes, batches, partition_batches }
    }

    #[test]
    fn a_run_is_combined_once_it_is_complete() {
        let of =
            |bytes: &[u64]| choose(bytes.iter().map(|bytes| (*bytes > 0).then(|| size(*bytes, 1, 1))), 100);
        assert_eq!(of(&[20; 5]), None, "more may come");
        assert_eq!(of(&[20; 6]), Some(0..5));
        assert_eq!(of(&[26; 9]), None);
        assert_eq!(of(&[90, 5, 5, 5, 90, 5, 5, 5, 5, 90]), Some(5..9));
        assert_eq!(of(&[5, 5, 0, 5, 5, 90]), None, "not across a damaged one");
    }

    #[test]
    fn limits_segment_and_batch_counts() {
        let of = |one: SegmentSize| choose(std::iter::repeat_n(Some(one), 1000), u64::MAX);
        assert_eq!(of(size(1, 1, 1)), Some(0..128));
        assert_eq!(of(size(1, 32 << 10, 64)), Some(0..8));
        assert_eq!(of(size(1, 4096, 256)), Some(0..16));
        assert_eq!(of(size(1, 4096, 4096)), None);
    }

    /// The shard has 1,000 partitions, and batches of 16 KiB.
    #[test]
    fn a_terabyte_takes_a_few_hundred_segments_and_few_new_indexes() {
        const FILE_BYTES: u64 = 64 << 20;
        let (mut segments, mut live, mut indexed) = (Vec::new(), 0, 0);
        while live < 1_000_000_000_000 {
            segments.push(size(FILE_BYTES, 4096, 5));
            live += FILE_BYTES;
            while let Some(run) = choose(segments.iter().copied().map(Some), bytes_max(FILE_BYTES, live)) {
                let sum =
                    segments[run.clone()].iter().copied().fold(SegmentSize::default(), SegmentSize::plus);
                indexed += sum.bytes;
                segments.splice(run, [SegmentSize { segments: 1, ..sum }]);
            }
        }
        assert!(segments.len() < 600 && indexed < 2 * live, "{}, {indexed}", segments.len());
    }
}
