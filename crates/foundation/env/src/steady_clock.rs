//! A broker's wall clock for deadlines (`docs/adr/0051`). Each time is kept as an *offset*: wall time minus monotonic time.
//!
//! Invariant: a step of the system's clock has no effect until it has lasted for a hundredth of its size, and at least a minute. A
//! time that the cluster has agreed on overrides this broker's own.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;

use crate::Clock;

/// The largest difference at which the clocks of two brokers still agree, in milliseconds.
pub const CLOCK_SKEW_MAX_MS: u64 = 10_000;
/// A change of the system clock up to this size does not count as a step, and takes effect at once.
const CLOCK_STEP_MIN_MS: u64 = 2_000;
/// The shortest time for which a step of the system clock is ignored.
const STEP_IGNORE_TIME_MIN: Duration = Duration::from_secs(60);
/// A clock step is ignored for its size divided by this number. So the more data a step would expire, the longer an operator has to undo
/// it.
const STEP_IGNORE_TIME_DIVISOR: u64 = 100;
/// A sentinel value that is never a real offset.
const NO_OFFSET: i64 = i64::MIN;

/// The result of comparing the clocks of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockAgreement {
    /// There is no other broker to compare clocks with.
    Unchecked,
    /// No majority has agreed yet.
    Disputed,
    /// The wall time of the majority at the moment of the call, in milliseconds.
    Agreed(i64),
}

/// Adds [`Clock::steady_ms`] and [`Clock::may_expire`] to a clock.
pub struct SteadyClock {
    system: Arc<dyn Clock>,
    /// The offset of the system clock while nothing contradicts that clock, otherwise [`NO_OFFSET`]. It lets readers skip the lock.
    confirmed_offset: AtomicI64,
    state: Mutex<ClockOffsets>,
}

#[derive(Debug)]
struct ClockOffsets {
    own_offset: i64,
    /// A pending step: the system clock's offset while it differs from `own_offset`, and the monotonic time when it took that value.
    step: Option<(i64, Duration)>,
    agreed_offset: Option<i64>,
    is_disputed: bool,
}

impl ClockOffsets {
    fn observe_system_offset(&mut self, offset: i64, now: Duration) {
        let size_ms = offset.abs_diff(self.own_offset);
        if size_ms <= CLOCK_STEP_MIN_MS {
            self.step = None;
            return;
        }
        let known = self.step.filter(|(known, _)| known.abs_diff(offset) <= CLOCK_STEP_MIN_MS);
        let (_, since) = *self.step.insert(known.unwrap_or((offset, now)));
        if now.saturating_sub(since)
            >= STEP_IGNORE_TIME_MIN.max(Duration::from_millis(size_ms / STEP_IGNORE_TIME_DIVISOR))
        {
            (self.own_offset, self.step) = (offset, None);
        }
    }

    fn steady_offset(&self) -> i64 {
        let differs = |agreed: &i64| agreed.abs_diff(self.own_offset) > CLOCK_SKEW_MAX_MS;
        self.agreed_offset.filter(differs).unwrap_or(self.own_offset)
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

impl SteadyClock {
    /// A clock that starts at the time of `system`.
    pub fn new(system: Arc<dyn Clock>) -> Self {
        let own_offset = system.wall_ms().saturating_sub(millis(system.monotonic()));
        let state = ClockOffsets { own_offset, step: None, agreed_offset: None, is_disputed: false };
        Self { system, confirmed_offset: own_offset.into(), state: Mutex::new(state) }
    }

    /// Returns this broker's vote for the cluster's time: the wall time without recent steps, and without the cluster's correction.
    pub fn local_steady_ms(&self) -> i64 {
        self.update(|state, now_ms| state.own_offset.saturating_add(now_ms))
    }

    /// Records the result of comparing the cluster's clocks. A dispute does not undo an earlier agreement, because the monotonic clock
    /// keeps the agreed time accurate.
    pub fn set_cluster_time(&self, time: ClockAgreement) {
        self.update(|state, now_ms| {
            state.agreed_offset = match time {
                ClockAgreement::Unchecked => None,
                ClockAgreement::Disputed => state.agreed_offset,
                ClockAgreement::Agreed(wall_ms) => Some(wall_ms.saturating_sub(now_ms)),
            };
            state.is_disputed = time == ClockAgreement::Disputed && state.agreed_offset.is_none();
        });
    }

    /// Returns the state of the cluster's agreement on the time.
    pub fn cluster_time(&self) -> ClockAgreement {
        self.update(|state, now_ms| match state.agreed_offset {
            Some(offset) => ClockAgreement::Agreed(offset.saturating_add(now_ms)),
            None if state.is_disputed => ClockAgreement::Disputed,
            None => ClockAgreement::Unchecked,
        })
    }

    /// Reads the system's clock, and calls `change` with the state and the monotonic time in milliseconds.
    fn update<T>(&self, change: impl FnOnce(&mut ClockOffsets, i64) -> T) -> T {
        let mut state = self.state.lock();
        let (wall_ms, now) = (self.system.wall_ms(), self.system.monotonic());
        state.observe_system_offset(wall_ms.saturating_sub(millis(now)), now);
        let result = change(&mut state, millis(now));
        let is_confirmed = state.step.is_none() && state.steady_offset() == state.own_offset;
        self.confirmed_offset.store(if is_confirmed { state.own_offset } else { NO_OFFSET }, Relaxed);
        result
    }
}

impl Clock for SteadyClock {
    fn wall_ms(&self) -> i64 {
        self.system.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }

    fn steady_ms(&self) -> i64 {
        let wall_ms = self.system.wall_ms();
        let offset = wall_ms.saturating_sub(millis(self.system.monotonic()));
        if offset.abs_diff(self.confirmed_offset.load(Relaxed)) <= CLOCK_STEP_MIN_MS {
            return wall_ms;
        }
        self.update(|state, now_ms| state.steady_offset().saturating_add(now_ms))
    }

    fn may_expire(&self) -> bool {
        self.update(|state, _| {
            // Without peers, a step back may be the correction of a clock that was ahead from the start.
            let has_stepped_back = state.step.is_some_and(|(offset, _)| offset < state.own_offset);
            state.agreed_offset.is_some() || !(state.is_disputed || has_stepped_back)
        })
    }
}

impl fmt::Debug for SteadyClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_900_000_000_000;
    const HOUR_MS: i64 = 3_600_000;
    const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

    #[derive(Default)]
    struct ManualClock {
        elapsed_ms: AtomicI64,
        error_ms: AtomicI64,
    }

    impl Clock for ManualClock {
        fn wall_ms(&self) -> i64 {
            START_MS + self.elapsed_ms.load(Relaxed) + self.error_ms.load(Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.elapsed_ms.load(Relaxed).unsigned_abs())
        }
    }

    /// Creates a steady clock over a system clock that is off by `error_ms`. Also returns a function that sets the elapsed time and the
    /// system clock's error, and returns the steady clock's error.
    fn start(error_ms: i64) -> (Arc<SteadyClock>, impl Fn(i64, i64) -> i64) {
        let system = Arc::new(ManualClock { error_ms: error_ms.into(), ..ManualClock::default() });
        let clock = Arc::new(SteadyClock::new(Arc::clone(&system) as _));
        (Arc::clone(&clock), move |elapsed_ms, error_ms| {
            system.elapsed_ms.store(elapsed_ms, Relaxed);
            system.error_ms.store(error_ms, Relaxed);
            clock.steady_ms() - START_MS - elapsed_ms
        })
    }

    #[test]
    fn step_takes_effect_after_a_hundredth_of_its_size() {
        for (step_ms, hold_ms) in [(YEAR_MS, YEAR_MS / 100), (-YEAR_MS, YEAR_MS / 100), (HOUR_MS, 60_000)] {
            let (clock, error_at) = start(0);
            assert_eq!([error_at(0, step_ms), error_at(hold_ms - 1, step_ms)], [0, 0]);
            assert_eq!(clock.may_expire(), step_ms > 0);
            assert_eq!(error_at(hold_ms, step_ms), step_ms);
            assert!(clock.may_expire());
        }
    }

    #[test]
    fn short_or_changing_steps_do_not_add_up() {
        let (_, error_at) = start(0);
        assert_eq!([error_at(0, HOUR_MS), error_at(1, 0), error_at(60_000, HOUR_MS)], [0; 3]);
        let (_, error_at) = start(0);
        let racing = (1..1000).map(|second| error_at(second * 1000, second * 1500));
        assert_eq!(racing.max(), Some(1500));
    }

    #[test]
    fn the_cluster_corrects_a_clock_that_starts_wrong() {
        let (clock, error_at) = start(YEAR_MS);
        clock.set_cluster_time(ClockAgreement::Disputed);
        assert!(!clock.may_expire());
        clock.set_cluster_time(ClockAgreement::Agreed(START_MS));
        clock.set_cluster_time(ClockAgreement::Disputed);
        assert_eq!((error_at(HOUR_MS, YEAR_MS), clock.may_expire()), (0, true));
        assert_eq!(clock.local_steady_ms(), START_MS + HOUR_MS + YEAR_MS);
    }
}
