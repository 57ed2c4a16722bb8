//! Decides how much space a journal file keeps allocated ahead of its entries. The amount begins small, doubles each
//! time it is nearly used up, and falls back when little is written. So an idle shard takes little of the disk, and a
//! busy shard does not wait for space. Pure.

use klamm_env::BLOCK_BYTES;

use crate::Options;

/// Beyond its full length a file has this part of it.
const BEYOND_PARTS: u64 = 4;
/// A file grows when less than this part of its full length is left, or half of what is kept ahead.
const LOW_PARTS: u64 = 8;

/// The space to keep ahead of the writer.
#[derive(Debug, Clone)]
pub(crate) struct Ahead {
    bytes: u64,
    first_bytes: u64,
    file_bytes: u64,
    reserve_bytes: u64,
}

impl Ahead {
    /// Little, as for an idle shard.
    pub(crate) fn new(options: &Options) -> Self {
        let reserve_bytes = options.reserve();
        let first_bytes = options.first_bytes.max(2 * reserve_bytes).min(options.file_bytes);
        Self { bytes: first_bytes, first_bytes, file_bytes: options.file_bytes, reserve_bytes }
    }

    /// The length for a file whose entries end at `end`.
    pub(crate) fn length(&self, end: u64) -> u64 {
        // The next file comes when the full length is reached: little is needed then.
        let enough = self.bytes.max(self.file_bytes).max(end + self.bytes.min(self.beyond_bytes()));
        (end + self.bytes).min(enough).next_multiple_of(BLOCK_BYTES as u64)
    }

    /// What the last entries of a file may take beyond its full length.
    fn beyond_bytes(&self) -> u64 {
        self.file_bytes / BEYOND_PARTS + self.reserve_bytes
    }

    /// Whether a file with so much space left must grow.
    pub(crate) fn is_short(&self, left: u64) -> bool {
        left < (self.bytes / 2).min(self.file_bytes / LOW_PARTS).max(self.reserve_bytes)
    }

    /// Whether a file whose entries end at `end` may be complete soon.
    pub(crate) fn wants_next_file(&self, end: u64) -> bool {
        end + self.bytes >= self.file_bytes
    }

    /// Whether a file is so much too long that it pays to cut it to [`Ahead::length`].
    pub(crate) fn is_surplus(&self, end: u64, allocated: u64) -> bool {
        allocated > self.length(end) + self.bytes
    }

    /// Whether more is kept than for an idle shard.
    pub(crate) fn is_raised(&self) -> bool {
        self.bytes > self.first_bytes
    }

    /// Twice as much, or as much as was asked for at once; no more than a whole file.
    pub(crate) fn raised(&self, asked: u64) -> Self {
        let whole = self.file_bytes + self.beyond_bytes();
        Self { bytes: (2 * self.bytes).max(asked).min(whole), ..self.clone() }
    }

    /// No more than the disk can spare, but as much as for an idle shard.
    pub(crate) fn within(&self, headroom_bytes: u64) -> Self {
        Self { bytes: self.bytes.min(headroom_bytes).max(self.first_bytes), ..self.clone() }
    }

    /// No more than what was written lately.
    pub(crate) fn fall_back(&mut self, written: u64) {
        self.bytes = self.bytes.min(written).max(self.first_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::trailer::TRAILER_BYTES;

    fn ahead(file_bytes: u64) -> Ahead {
        Ahead::new(&Options { file_bytes, ..Options::default() })
    }

    /// The lengths that a file has while it is filled up to `end`, with so much at a time.
    fn lengths(ahead: &mut Ahead, end: u64, step: u64) -> Vec<u64> {
        let mut lengths = vec![ahead.length(0)];
        for end in (0..=end).step_by(step as usize) {
            let allocated = *lengths.last().unwrap();
            if ahead.is_short(allocated.saturating_sub(end + TRAILER_BYTES as u64)) {
                *ahead = ahead.raised(0);
                lengths.push(ahead.length(end));
            }
        }
        lengths
    }

    #[test]
    fn a_file_grows_faster_and_faster() {
        let mut ahead = ahead(64 << 20);
        let lengths: Vec<_> =
            lengths(&mut ahead, 64 << 20, 4096).into_iter().map(|bytes| bytes >> 10).collect();
        assert_eq!(lengths, [512, 1280, 2816, 5888, 12032, 24320, 48896, 65536, 82176]);
        assert_eq!(ahead.length(32), (80 << 20) + (256 << 10), "the next one is long enough at once");
    }

    #[test]
    fn what_has_grown_is_long_enough() {
        for file_bytes in [4 << 10, 100_000, 1 << 20, 64 << 20, 1 << 30] {
            let mut ahead = ahead(file_bytes);
            for _ in 0..20 {
                for end in (0..2 * file_bytes).step_by((file_bytes / 97) as usize) {
                    let left = ahead.length(end) - end - TRAILER_BYTES as u64;
                    assert!(!ahead.is_short(left), "{ahead:?} at {end}: {left}");
                    assert!(left >= ahead.reserve_bytes);
                }
                ahead = ahead.raised(0);
            }
        }
    }

    #[test]
    fn it_falls_back_to_what_was_written_lately() {
        let mut ahead = ahead(64 << 20).raised(100 << 20);
        assert!(ahead.wants_next_file(0) && ahead.is_raised() && !ahead.is_surplus(0, 64 << 20));
        ahead.fall_back(5 << 20);
        assert_eq!(ahead.length(0), 5 << 20);
        assert!(!ahead.wants_next_file(32 << 20) && ahead.wants_next_file(60 << 20));
        ahead.fall_back(0);
        assert_eq!(ahead.length(0), 512 << 10);
        assert!(!ahead.is_raised() && ahead.is_surplus(0, 64 << 20));
    }
}
