//! A limit on bytes a second.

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

/// Bytes pass in slices of so many a second, so that a new rate soon holds for those that wait.
const SLICES_PER_SECOND: u64 = 10;

/// Lets so many bytes a second pass, of all who share it.
pub struct Throttle {
    clock: Arc<dyn Clock>,
    rate: AtomicU64,
    /// When the next bytes may pass, by the monotonic clock.
    free_at: Mutex<Duration>,
}

impl Throttle {
    /// `rate` is in bytes a second; 0 counts as 1.
    pub fn new(clock: Arc<dyn Clock>, rate: u64) -> Self {
        Self { clock, rate: AtomicU64::new(rate.max(1)), free_at: Mutex::default() }
    }

    /// Changes the rate, also for bytes that wait.
    pub fn set_rate(&self, rate: u64) {
        self.rate.store(rate.max(1), Relaxed);
    }

    /// The most bytes that pass at once, at the current rate.
    pub fn slice_bytes(&self) -> usize {
        usize::try_from(self.rate.load(Relaxed).div_ceil(SLICES_PER_SECOND)).unwrap_or(usize::MAX)
    }

    /// Waits until these bytes may pass.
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

    struct Tokio(Instant);

    impl Clock for Tokio {
        fn wall_ms(&self) -> i64 {
            0
        }

        fn monotonic(&self) -> Duration {
            self.0.elapsed()
        }
    }

    #[tokio::test]
    async fn bytes_pass_at_their_rate() {
        pause();
        let began = Instant::now();
        let throttle = Throttle::new(Arc::new(Tokio(began)), 1000);
        let some = async { throttle.pass(500).await };
        tokio::join!(some, throttle.pass(1500), throttle.pass(1));
        // The last slice does not wait for its own time.
        assert!((1900..2100).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn a_new_rate_holds_for_bytes_that_wait() {
        pause();
        let began = Instant::now();
        let throttle = Throttle::new(Arc::new(Tokio(began)), 10);
        let lift = async {
            sleep(Duration::from_secs(3)).await;
            throttle.set_rate(u64::MAX);
        };
        tokio::join!(throttle.pass(1 << 20), lift);
        assert_eq!(began.elapsed().as_secs(), 3);
    }
}
