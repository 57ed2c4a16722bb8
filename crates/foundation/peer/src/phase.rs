//! Aligns the periodic work of all brokers to a shared phase: the multiples of [`PERIOD`] on the wall clock (`docs/adr/0028`).
//!
//! Wake-ups account for most of an idle broker's cost. With a shared phase, a broker wakes once for both its own timers and its peers'
//! heartbeats.
//!
//! Invariant: the wall clock only shortens a wait. If it jumps, or differs between brokers, that costs wake-ups and delays nothing.

use std::time::Duration;

use klamm_env::Clock;

const TICK_PERIOD_MS: i64 = 400;
/// The interval between two ticks of the shared phase.
pub const PERIOD: Duration = Duration::from_millis(TICK_PERIOD_MS as u64);

/// Returns the time until the next tick of the shared phase: more than zero, and at most [`PERIOD`].
pub fn until_next_tick(clock: &dyn Clock) -> Duration {
    PERIOD - Duration::from_millis(clock.wall_ms().rem_euclid(TICK_PERIOD_MS).unsigned_abs())
}

/// Returns the time until the last tick of the shared phase within `limit`, or `None` if the next tick is later than that.
pub fn until_last_tick_within(clock: &dyn Clock, limit: Duration) -> Option<Duration> {
    let next = until_next_tick(clock);
    let periods = limit.checked_sub(next)?.as_millis() / PERIOD.as_millis();
    Some(next + PERIOD * u32::try_from(periods).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FixedClock(i64);

    impl Clock for FixedClock {
        fn wall_ms(&self) -> i64 {
            self.0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[test]
    fn next_phase_is_within_one_period_at_any_wall_time() {
        let cases = [(0, 400), (1, 399), (399, 1), (4003, 397), (-1, 1), (i64::MAX, 193), (i64::MIN, 208)];
        for (wall_ms, wait_ms) in cases {
            assert_eq!(
                until_next_tick(&FixedClock(wall_ms)),
                Duration::from_millis(wait_ms),
                "at {wall_ms} ms"
            );
        }
    }

    #[test]
    fn last_phase_never_exceeds_the_limit() {
        // Each case has the wall time, the limit and the expected wait.
        let cases = [
            (0, 0, None),
            (0, 399, None),
            (0, 400, Some(400)),
            (390, 10, Some(10)),
            (2, 1750, Some(1598)),
            (2, 5000, Some(4798)),
        ];
        for (wall_ms, limit_ms, wait_ms) in cases {
            let wait = until_last_tick_within(&FixedClock(wall_ms), Duration::from_millis(limit_ms));
            assert_eq!(wait, wait_ms.map(Duration::from_millis), "{limit_ms} ms from {wall_ms} ms");
        }
    }
}
