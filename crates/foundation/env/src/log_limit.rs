//! Rate limits for repeated log lines. The module reads no clock: the caller passes the time.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Limits the number of log lines of one kind in a time window, and counts the suppressed lines.
#[derive(Debug)]
pub struct LogLimit {
    lines_max: u32,
    window: Duration,
    state: Mutex<WindowState>,
}

#[derive(Debug)]
struct WindowState {
    window_end: Duration,
    lines: u32,
    suppressed: u64,
}

impl LogLimit {
    /// Creates a limit of `lines_max` lines per `window`. A window starts with its first line.
    pub const fn new(lines_max: u32, window: Duration) -> Self {
        let state = WindowState { window_end: Duration::ZERO, lines: 0, suppressed: 0 };
        Self { lines_max, window, state: Mutex::new(state) }
    }

    /// Creates a limit of ten lines per minute, for events that clients can trigger at any rate.
    pub const fn for_client_events() -> Self {
        Self::new(10, Duration::from_secs(60))
    }

    /// Creates a limit of one line per minute, for the broker's own periodic work and retries.
    pub const fn once_per_minute() -> Self {
        Self::new(1, Duration::from_secs(60))
    }

    /// Returns whether a line may be logged at the monotonic time `now`. If not, the line is counted as suppressed.
    pub fn allows(&self, now: Duration) -> bool {
        let mut state = self.state();
        if now >= state.window_end {
            (state.window_end, state.lines) = (now + self.window, 0);
        }
        let allowed = state.lines < self.lines_max;
        match allowed {
            true => state.lines += 1,
            false => state.suppressed += 1,
        }
        allowed
    }

    /// Counts one event. If a line may be logged, returns the number of events since the previous line, including this one.
    pub fn count(&self, now: Duration) -> Option<u64> {
        self.allows(now).then(|| 1 + std::mem::take(&mut self.state().suppressed))
    }

    /// Returns and resets the number of suppressed lines, if the window has ended and there are any.
    pub fn take_suppressed(&self, now: Duration) -> Option<u64> {
        let mut state = self.state();
        (now >= state.window_end && state.suppressed > 0).then(|| std::mem::take(&mut state.suppressed))
    }

    fn state(&self) -> MutexGuard<'_, WindowState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn limits_lines_per_window_and_counts_suppressed_ones() {
        let limit = LogLimit::new(2, at(10));
        let allows = |seconds| limit.allows(at(seconds));
        assert_eq!([allows(100), allows(101), allows(102), allows(109)], [true, true, false, false]);
        assert_eq!([109, 110, 111].map(|now| limit.take_suppressed(at(now))), [None, Some(2), None]);
        assert_eq!([allows(112), allows(121), allows(121), allows(122)], [true, true, false, true]);
        assert_eq!([131, 132].map(|now| limit.take_suppressed(at(now))), [None, Some(1)]);
    }

    #[test]
    fn count_includes_suppressed_events() {
        let limit = LogLimit::once_per_minute();
        let counts = [0, 1, 59, 60, 130].map(|now| limit.count(at(now)));
        assert_eq!(counts, [Some(1), None, None, Some(3), Some(1)]);
    }
}
