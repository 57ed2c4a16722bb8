//! Limits how often the log says the same thing. Pure: the caller gives the time.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// So many lines of one kind in a window of time. Lines that are left out are counted.
#[derive(Debug)]
pub struct LogLimit {
    lines_max: u32,
    window: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    window_end: Duration,
    lines: u32,
    left_out: u64,
}

impl LogLimit {
    /// At most `lines_max` lines in each `window`, which begins with a line.
    pub const fn new(lines_max: u32, window: Duration) -> Self {
        let state = State { window_end: Duration::ZERO, lines: 0, left_out: 0 };
        Self { lines_max, window, state: Mutex::new(state) }
    }

    /// For what clients cause, as often as they like: ten lines a minute.
    pub const fn of_clients() -> Self {
        Self::new(10, Duration::from_secs(60))
    }

    /// For what the broker does or tries again and again: one line a minute.
    pub const fn each_minute() -> Self {
        Self::new(1, Duration::from_secs(60))
    }

    /// Whether a line may be logged at this (monotonic) time. If not, it is counted.
    pub fn allows(&self, now: Duration) -> bool {
        let mut state = self.state();
        if now >= state.window_end {
            (state.window_end, state.lines) = (now + self.window, 0);
        }
        let allowed = state.lines < self.lines_max;
        match allowed {
            true => state.lines += 1,
            false => state.left_out += 1,
        }
        allowed
    }

    /// Counts something. If a line may be logged: how often it happened since the line before.
    pub fn count(&self, now: Duration) -> Option<u64> {
        self.allows(now).then(|| 1 + std::mem::take(&mut self.state().left_out))
    }

    /// How many lines were left out of a window that is over. Each is told once.
    pub fn left_out(&self, now: Duration) -> Option<u64> {
        let mut state = self.state();
        (now >= state.window_end && state.left_out > 0).then(|| std::mem::take(&mut state.left_out))
    }

    fn state(&self) -> MutexGuard<'_, State> {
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
    fn a_window_has_so_many_lines_and_the_rest_is_counted() {
        let limit = LogLimit::new(2, at(10));
        let allows = |seconds| limit.allows(at(seconds));
        assert_eq!([allows(100), allows(101), allows(102), allows(109)], [true, true, false, false]);
        assert_eq!([109, 110, 111].map(|now| limit.left_out(at(now))), [None, Some(2), None]);
        assert_eq!([allows(112), allows(121), allows(121), allows(122)], [true, true, false, true]);
        assert_eq!([131, 132].map(|now| limit.left_out(at(now))), [None, Some(1)]);
    }

    #[test]
    fn what_happens_often_is_summed_up() {
        let limit = LogLimit::each_minute();
        let counts = [0, 1, 59, 60, 130].map(|now| limit.count(at(now)));
        assert_eq!(counts, [Some(1), None, None, Some(3), Some(1)]);
    }
}
