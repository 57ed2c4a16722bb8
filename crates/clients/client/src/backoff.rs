//! Retry delays with a deadline, based on the backoff policy that brokers use. It has no I/O: the time is passed as an argument.

use std::time::Duration;

use klamm_env::Jitter;

/// The delay after a failed Fetch or ShareFetch.
pub(crate) const FETCH_BACKOFF: klamm_env::Backoff =
    klamm_env::Backoff::linear(Duration::from_millis(100), Duration::from_secs(1));

/// The retry delays of one operation. They double from 50 ms to 1 s, and end at a deadline.
#[derive(Debug, Clone)]
pub struct Backoff {
    deadline: Duration,
    failures: u32,
}

impl Backoff {
    /// Allows retries until `deadline` on the monotonic clock.
    pub fn until(deadline: Duration) -> Self {
        Self { deadline, failures: 0 }
    }

    /// Counts a failure and returns the delay before the retry, or `None` if the deadline would pass first. `random` supplies the
    /// jitter, so that clients that failed together do not retry together.
    pub fn wait(&mut self, now: Duration, random: u64) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        let wait = klamm_env::Backoff::BROKER.jittered(self.failures, Jitter::Centered, random);
        (now + wait < self.deadline).then_some(wait)
    }

    /// Returns the time that remains until the deadline.
    pub fn left(&self, now: Duration) -> Duration {
        self.deadline.saturating_sub(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_deadline() {
        let mut backoff = Backoff::until(Duration::from_secs(10));
        let waits: Vec<_> = (0..7).filter_map(|_| backoff.wait(Duration::ZERO, 512)).collect();
        let ms = |ms| Duration::from_millis(ms);
        assert_eq!(waits, [50, 100, 200, 400, 800, 1000, 1000].map(ms));
        assert_eq!(backoff.wait(ms(9500), 512), None);
        assert_eq!((backoff.left(ms(9500)), backoff.left(ms(10_500))), (ms(500), ms(0)));
    }
}
