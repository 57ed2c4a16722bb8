//! Spaces out the small entries of a shard, so that single records share writes, replication and fetch responses
//! (`docs/adr/0079-write-interval.md`). This module does no I/O, and the caller passes in the time.
//!
//! Time is divided into periods of the interval, and a shard starts at most one small entry in each. The periods are those of the broker's
//! monotonic clock, so its busy shards write together.

use std::time::Duration;

/// A batch of this size outweighs the fixed cost of an entry, and does not wait.
const DELAYED_BATCH_BYTES_MAX: usize = 64 << 10;

/// Decides how long the pending requests wait for the next period.
#[derive(Debug, Default)]
pub(super) struct WriteInterval {
    /// The shortest interval that a pending request allows. None if there is no such request.
    interval: Option<Duration>,
    /// The monotonic time at which the last batch with produced records was written.
    last_write: Option<Duration>,
}

impl WriteInterval {
    /// Adds a request to the pending batch.
    pub(super) fn add(&mut self, allowed: Duration) {
        self.interval = Some(self.interval.map_or(allowed, |interval| interval.min(allowed)));
    }

    /// Returns how long a pending batch of this size still waits.
    pub(super) fn remaining(&self, now: Duration, bytes: usize) -> Duration {
        let (Some(interval), Some(last_write)) = (self.interval, self.last_write) else {
            return Duration::ZERO;
        };
        if interval.is_zero() || bytes >= DELAYED_BATCH_BYTES_MAX {
            return Duration::ZERO;
        }
        let since_period_start = Duration::from_nanos((last_write.as_nanos() % interval.as_nanos()) as u64);
        (last_write - since_period_start + interval).saturating_sub(now)
    }

    /// Records that the batch was written, and starts the next one.
    pub(super) fn on_batch_written(&mut self, now: Duration) {
        if self.interval.take().is_some_and(|interval| !interval.is_zero()) {
            self.last_write = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Returns the state after a write at 103 ms, with one more request pending. The interval is 10 ms.
    fn after_write() -> WriteInterval {
        let mut pacing = WriteInterval::default();
        pacing.add(ms(10));
        assert_eq!(pacing.remaining(ms(103), 100), ms(0), "the first write does not wait");
        pacing.on_batch_written(ms(103));
        pacing.add(ms(10));
        pacing
    }

    #[test]
    fn second_write_of_a_period_waits_for_the_next_one() {
        let waits = [104, 109, 110, 500].map(|now| after_write().remaining(ms(now), 100));
        assert_eq!(waits, [6, 1, 0, 0].map(ms));
    }

    #[test]
    fn large_batch_does_not_wait() {
        assert_eq!(after_write().remaining(ms(104), DELAYED_BATCH_BYTES_MAX), ms(0));
    }

    #[test]
    fn request_without_an_interval_ends_the_wait() {
        let mut pacing = after_write();
        pacing.add(ms(0));
        pacing.add(ms(10));
        assert_eq!(pacing.remaining(ms(104), 100), ms(0));
    }
}
