//! A rate limiter for bytes per second.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::Clock;

/// The throttle admits bytes in this many slices per second, so that a new rate soon applies to waiting callers.
const SLICES_PER_SECOND: u64 = 10;

/// Limits the combined rate of all callers that share it, in bytes per second.
pub struct Throttle {
    clock: Arc<dyn Clock>,
    rate: AtomicU64,
    /// The monotonic time at which the next slice may be admitted.
    free_at: Mutex<Duration>,
}

impl Throttle {
    /// Creates a throttle for `rate` bytes per second. A rate of 0 is treated as 1.
    pub fn new(clock: Arc<dyn Clock>, rate: u64) -> Self {
        Self { clock, rate: AtomicU64::new(rate.max(1)), free_at: Mutex::default() }
    }

    /// Changes the rate, also for callers that are already waiting.
    pub fn set_rate(&self, rate: u64) {
        self.rate.store(rate.max(1), Relaxed);
    }

    /// Returns the maximum number of bytes that are admitted at once at the current rate.
    pub fn slice_bytes(&self) -> usize {
        usize::try_from(self.rate.load(Relaxed).div_ceil(SLICES_PER_SECOND)).unwrap_or(usize::MAX)
    }

    /// Waits until the rate limit admits `bytes` bytes.
    pub async fn pass(&self, mut bytes: usize) {
        while bytes > 0 {
            let rate = self.rate.load(Relaxed);
            // The rate may have risen since it was read.
            let slice = bytes.min(self.slice_bytes()).min(usize::try_from(rate).unwrap_or(usize::MAX));
            let now = self.clock.monotonic();
            let at = {
                let mut free_at = self.free_at.lock();
                let at = now.max(*free_at);
                *free_at = at + Duration::from_secs_f64(slice as f64 / rate as f64);
                at
            };
            sleep(at - now).await;
            bytes -= slice;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, pause};

    use super::*;

    struct TokioClock(Instant);

    impl Clock for TokioClock {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            self.0.elapsed()
        }
    }

    #[tokio::test]
    async fn limits_the_combined_rate_of_callers() {
        pause();
        let started = Instant::now();
        let throttle = Throttle::new(Arc::new(TokioClock(started)), 1000);
        let some = async { throttle.pass(500).await };
        tokio::join!(some, throttle.pass(1500), throttle.pass(1));
        // The last slice is admitted at the start of its interval, so its own duration is not included.
        assert!((1900..2100).contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn new_rate_applies_to_waiting_callers() {
        pause();
        let started = Instant::now();
        let throttle = Throttle::new(Arc::new(TokioClock(started)), 10);
        let lift = async {
            sleep(Duration::from_secs(3)).await;
            throttle.set_rate(u64::MAX);
        };
        tokio::join!(throttle.pass(1 << 20), lift);
        assert_eq!(started.elapsed().as_secs(), 3);
    }
}
