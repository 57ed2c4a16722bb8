//! Decides whether a journal is under heavy load. Zeros ahead would then double most of its bytes, so it gets none
//! (`docs/adr/0011-zeros-ahead.md`). Pure: the caller ends the windows.

use std::time::Duration;

use klamm_env::BLOCK_BYTES;

/// The load is measured over this time.
pub(crate) const WINDOW: Duration = Duration::from_millis(250);
/// A heavy window has at least so many bytes.
const HEAVY_BYTES_MIN: u64 = 1 << 20;

/// The appends of the current window, and the verdict on the window before it.
#[derive(Debug, Default)]
pub(crate) struct Load {
    bytes: u64,
    appends: u64,
    was_heavy: bool,
}

impl Load {
    /// Counts an append.
    pub(crate) fn record(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.appends += 1;
    }

    /// Begins the next window.
    pub(crate) fn end_window(&mut self) {
        *self = Self { bytes: 0, appends: 0, was_heavy: self.is_window_heavy() };
    }

    /// Whether the end of the window would change anything. An idle journal needs no timer.
    pub(crate) fn is_measuring(&self) -> bool {
        self.was_heavy || self.appends > 0
    }

    /// Whether this window or the one before it is heavy.
    pub(crate) fn is_heavy(&self) -> bool {
        self.was_heavy || self.is_window_heavy()
    }

    /// Appends that average less than a block are never heavy: zeros save the most for them, and they rewrite their last
    /// block anyway.
    fn is_window_heavy(&self) -> bool {
        self.bytes >= HEAVY_BYTES_MIN.max(self.appends * BLOCK_BYTES as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(load: &mut Load, appends: usize, bytes: u64) {
        for _ in 0..appends {
            load.record(bytes);
        }
    }

    #[test]
    fn sustained_load_is_heavy_until_a_light_window_ends() {
        let mut load = Load::default();
        record(&mut load, 63, 16 << 10);
        assert!(!load.is_heavy());
        load.record(16 << 10);
        assert!(load.is_heavy());
        load.end_window();
        assert!(load.is_heavy() && load.is_measuring());
        load.record(100);
        assert!(load.is_heavy());
        load.end_window();
        assert!(!load.is_heavy() && !load.is_measuring());
    }

    #[test]
    fn slow_or_tiny_appends_are_light() {
        for (appends, bytes) in [(1, 100), (25, 16 << 10), (5000, 2000)] {
            let mut load = Load::default();
            for _ in 0..10 {
                record(&mut load, appends, bytes);
                assert!(!load.is_heavy() && load.is_measuring(), "{appends} of {bytes}");
                load.end_window();
            }
        }
    }
}
