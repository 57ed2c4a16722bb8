//! Decides how much space is preallocated beyond a journal file's last entry. This window starts small, doubles each time it is nearly used
//! up, and shrinks when little is written. An idle shard therefore uses little disk space, and a busy shard does not wait for allocations.
//! Does no I/O.

use klamm_env::BLOCK_BYTES;

use crate::Options;

/// A file is preallocated beyond its target length, `file_bytes`, by that length divided by this number, plus the reserve.
const OVERSHOOT_DIVISOR: u64 = 4;
/// A file grows when its unused space falls below `file_bytes` divided by this number, or below half the window if that is less.
const LOW_SPACE_DIVISOR: u64 = 8;

/// The adaptive amount of space to preallocate ahead of the writer.
#[derive(Debug, Clone)]
pub(crate) struct PreallocationWindow {
    bytes: u64,
    initial_bytes: u64,
    file_bytes: u64,
    reserve_bytes: u64,
}

impl PreallocationWindow {
    /// Creates a window of the minimum size, which suits an idle shard.
    pub(crate) fn new(options: &Options) -> Self {
        let reserve_bytes = options.reserve();
        let initial_bytes = options.initial_bytes.max(2 * reserve_bytes).min(options.file_bytes);
        Self { bytes: initial_bytes, initial_bytes, file_bytes: options.file_bytes, reserve_bytes }
    }

    /// Returns the length to allocate for a file whose entries end at `end`.
    pub(crate) fn length_to_allocate(&self, end: u64) -> u64 {
        // The journal rolls to the next file at the target length, so little space is needed beyond it.
        let length_max = self.bytes.max(self.file_bytes).max(end + self.bytes.min(self.overshoot_bytes()));
        (end + self.bytes).min(length_max).next_multiple_of(BLOCK_BYTES as u64)
    }

    /// Returns the space that a file's last entries may use beyond its target length.
    fn overshoot_bytes(&self) -> u64 {
        self.file_bytes / OVERSHOOT_DIVISOR + self.reserve_bytes
    }

    /// Returns true if a file with `left` unused bytes must grow.
    pub(crate) fn needs_growth(&self, left: u64) -> bool {
        left < (self.bytes / 2).min(self.file_bytes / LOW_SPACE_DIVISOR).max(self.reserve_bytes)
    }

    /// Returns true if a file whose entries end at `end` may reach its target length soon, so that the next file should be created.
    pub(crate) fn wants_next_file(&self, end: u64) -> bool {
        end + self.bytes >= self.file_bytes
    }

    /// Returns true if a file has so much unused space that it is worth truncating it to [`PreallocationWindow::length_to_allocate`].
    pub(crate) fn is_oversized(&self, end: u64, allocated: u64) -> bool {
        allocated > self.length_to_allocate(end) + self.bytes
    }

    /// Returns true if the window is larger than its minimum size.
    pub(crate) fn is_above_minimum(&self) -> bool {
        self.bytes > self.initial_bytes
    }

    /// Returns a window of twice the size, or of `requested` bytes if that is more. The result is capped at one file with its overshoot.
    pub(crate) fn enlarged(&self, requested: u64) -> Self {
        let bytes_max = self.file_bytes + self.overshoot_bytes();
        Self { bytes: (2 * self.bytes).max(requested).min(bytes_max), ..self.clone() }
    }

    /// Returns a window capped at the space that the disk can spare, but not below the minimum size.
    pub(crate) fn capped_at(&self, headroom_bytes: u64) -> Self {
        Self { bytes: self.bytes.min(headroom_bytes).max(self.initial_bytes), ..self.clone() }
    }

    /// Shrinks the window to the number of bytes that were `written` recently, but not below the minimum size.
    pub(crate) fn shrink_to(&mut self, written: u64) {
        self.bytes = self.bytes.min(written).max(self.initial_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::trailer::TRAILER_BYTES;

    fn ahead(file_bytes: u64) -> PreallocationWindow {
        PreallocationWindow::new(&Options { file_bytes, ..Options::default() })
    }

    /// Returns the successive lengths of a file that is filled up to `end` in appends of `step` bytes.
    fn lengths(ahead: &mut PreallocationWindow, end: u64, step: u64) -> Vec<u64> {
        let mut lengths = vec![ahead.length_to_allocate(0)];
        for end in (0..=end).step_by(step as usize) {
            let allocated = *lengths.last().unwrap();
            if ahead.needs_growth(allocated.saturating_sub(end + TRAILER_BYTES as u64)) {
                *ahead = ahead.enlarged(0);
                lengths.push(ahead.length_to_allocate(end));
            }
        }
        lengths
    }

    #[test]
    fn file_grows_in_increasing_steps() {
        let mut ahead = ahead(64 << 20);
        let lengths: Vec<_> =
            lengths(&mut ahead, 64 << 20, 4096).into_iter().map(|bytes| bytes >> 10).collect();
        assert_eq!(lengths, [512, 1280, 2816, 5888, 12032, 24320, 48896, 65536, 82176]);
        assert_eq!(
            ahead.length_to_allocate(32),
            (80 << 20) + (256 << 10),
            "the next one is long enough at once"
        );
    }

    #[test]
    fn grown_file_needs_no_further_growth() {
        for file_bytes in [4 << 10, 100_000, 1 << 20, 64 << 20, 1 << 30] {
            let mut ahead = ahead(file_bytes);
            for _ in 0..20 {
                for end in (0..2 * file_bytes).step_by((file_bytes / 97) as usize) {
                    let left = ahead.length_to_allocate(end) - end - TRAILER_BYTES as u64;
                    assert!(!ahead.needs_growth(left), "{ahead:?} at {end}: {left}");
                    assert!(left >= ahead.reserve_bytes);
                }
                ahead = ahead.enlarged(0);
            }
        }
    }

    #[test]
    fn window_shrinks_to_the_recently_written_bytes() {
        let mut ahead = ahead(64 << 20).enlarged(100 << 20);
        assert!(ahead.wants_next_file(0) && ahead.is_above_minimum() && !ahead.is_oversized(0, 64 << 20));
        ahead.shrink_to(5 << 20);
        assert_eq!(ahead.length_to_allocate(0), 5 << 20);
        assert!(!ahead.wants_next_file(32 << 20) && ahead.wants_next_file(60 << 20));
        ahead.shrink_to(0);
        assert_eq!(ahead.length_to_allocate(0), 512 << 10);
        assert!(!ahead.is_above_minimum() && ahead.is_oversized(0, 64 << 20));
    }
}
