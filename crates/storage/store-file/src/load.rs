//! Decides whether a journal is under heavy write load. Writing zeros ahead of the entries would then nearly double the bytes written, so
//! it is disabled (`docs/adr/0011-zeros-ahead.md`). Uses no clock: the caller ends each window.

use std::time::Duration;

use klamm_env::BLOCK_BYTES;

/// The length of one measurement window.
pub(crate) const MEASUREMENT_WINDOW: Duration = Duration::from_millis(250);
/// The minimum number of bytes in a window that counts as heavy.
const HEAVY_WINDOW_BYTES_MIN: u64 = 1 << 20;

/// The appends in the current window, and whether the previous window was heavy.
#[derive(Debug, Default)]
pub(crate) struct WriteLoad {
    bytes: u64,
    appends: u64,
    was_heavy: bool,
}

impl WriteLoad {
    /// Counts an append.
    pub(crate) fn record(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.appends += 1;
    }

    /// Ends the current window and starts the next.
    pub(crate) fn end_window(&mut self) {
        *self = Self { bytes: 0, appends: 0, was_heavy: self.is_current_window_heavy() };
    }

    /// Returns true if ending the window would change the state. An idle journal needs no timer.
    pub(crate) fn has_recent_activity(&self) -> bool {
        self.was_heavy || self.appends > 0
    }

    /// Returns true if the current or the previous window is heavy.
    pub(crate) fn is_heavy(&self) -> bool {
        self.was_heavy || self.is_current_window_heavy()
    }

    /// Returns true if the current window is heavy. Appends that average less than a block never are: they gain the most from zeros written
    /// ahead, and they rewrite their last block anyway.
    fn is_current_window_heavy(&self) -> bool {
        self.bytes >= HEAVY_WINDOW_BYTES_MIN.max(self.appends * BLOCK_BYTES as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(load: &mut WriteLoad, appends: usize, bytes: u64) {
        for _ in 0..appends {
            load.record(bytes);
        }
    }

    #[test]
    fn sustained_load_is_heavy_until_a_light_window_ends() {
        let mut load = WriteLoad::default();
        record(&mut load, 63, 16 << 10);
        assert!(!load.is_heavy());
        load.record(16 << 10);
        assert!(load.is_heavy());
        load.end_window();
        assert!(load.is_heavy() && load.has_recent_activity());
        load.record(100);
        assert!(load.is_heavy());
        load.end_window();
        assert!(!load.is_heavy() && !load.has_recent_activity());
    }

    #[test]
    fn slow_or_tiny_appends_are_light() {
        for (appends, bytes) in [(1, 100), (25, 16 << 10), (5000, 2000)] {
            let mut load = WriteLoad::default();
            for _ in 0..10 {
                record(&mut load, appends, bytes);
                assert!(!load.is_heavy() && load.has_recent_activity(), "{appends} of {bytes}");
                load.end_window();
            }
        }
    }
}
