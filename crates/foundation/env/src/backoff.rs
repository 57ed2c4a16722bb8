//! The retry policy: how long to wait after consecutive failures.
//!
//! A policy holds no state and reads no clock. The caller counts the failures, supplies the randomness and sleeps.

use std::time::Duration;

/// A delay that grows with each consecutive failure, from an initial value up to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    growth: Growth,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    Linear,
    Exponential,
}

impl Backoff {
    /// The policy for requests and connections to brokers.
    pub const BROKER: Self = Self::exponential(Duration::from_millis(50), Duration::from_secs(1));
    /// The policy for calls to storage servers.
    pub const STORE: Self = Self::exponential(Duration::from_millis(25), Duration::from_secs(1));

    /// A delay that starts at `initial` and doubles up to `max`.
    pub const fn exponential(initial: Duration, max: Duration) -> Self {
        Self { initial, max, growth: Growth::Exponential }
    }

    /// A delay that starts at `step` and grows by `step` up to `max`.
    pub const fn linear(step: Duration, max: Duration) -> Self {
        Self { initial: step, max, growth: Growth::Linear }
    }

    /// The same delay after every failure.
    pub const fn fixed(delay: Duration) -> Self {
        Self::exponential(delay, delay)
    }

    /// The delay after the first failure, which is the only delay of a [fixed](Self::fixed) policy.
    pub const fn initial(self) -> Duration {
        self.initial
    }

    /// The delay after `failures` consecutive failures. It is zero before the first failure.
    pub fn delay(self, failures: u32) -> Duration {
        let factor = match self.growth {
            Growth::Linear => failures,
            Growth::Exponential => {
                failures.checked_sub(1).map_or(0, |doublings| 2u32.saturating_pow(doublings))
            }
        };
        self.initial.saturating_mul(factor).min(self.max)
    }

    /// The [delay](Self::delay) scaled by a factor from `jitter`, so that callers that failed together do not retry together.
    pub fn jittered(self, failures: u32, jitter: Jitter, random: u64) -> Duration {
        let delay = self.delay(failures);
        let shortest = match jitter {
            Jitter::Centered => delay - delay / 4,
            Jitter::UpperHalf => delay / 2,
        };
        shortest + (delay / 2).mul_f64((random % 1024) as f64 / 1024.0)
    }
}

/// The range of a randomized delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jitter {
    /// From 75 % to 125 % of the delay.
    Centered,
    /// From 50 % to 100 % of the delay, so the policy's maximum is never exceeded.
    UpperHalf,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let delays =
            [0, 1, 2, 3, 5, 6, 33, u32::MAX].map(|failures| Backoff::BROKER.delay(failures).as_millis());
        assert_eq!(delays, [0, 50, 100, 200, 800, 1000, 1000, 1000]);
    }

    #[test]
    fn linear_delay_grows_by_its_step() {
        let backoff = Backoff::linear(Duration::from_millis(100), Duration::from_secs(1));
        let delays = [0, 1, 3, 10, 11, u32::MAX].map(|failures| backoff.delay(failures).as_millis());
        assert_eq!(delays, [0, 100, 300, 1000, 1000, 1000]);
    }

    #[test]
    fn fixed_delay_does_not_grow() {
        let backoff = Backoff::fixed(Duration::from_secs(2));
        assert_eq!([backoff.initial(), backoff.delay(1), backoff.delay(40)], [Duration::from_secs(2); 3]);
    }

    #[test]
    fn jitter_stays_within_its_range() {
        let backoff = Backoff::fixed(Duration::from_secs(1));
        let range = |jitter| [0, 512, 1023].map(|random| backoff.jittered(1, jitter, random).as_millis());
        assert_eq!(range(Jitter::Centered), [750, 1000, 1249]);
        assert_eq!(range(Jitter::UpperHalf), [500, 750, 999]);
    }
}
