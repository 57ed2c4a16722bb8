//! Clocks. Wall time, which may jump, is separate from monotonic time, which never decreases. Timers use Tokio's clock, which the simulator
//! virtualizes.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A broker's clock.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch. May jump in either direction.
    fn wall_ms(&self) -> i64;
    /// The time since an arbitrary starting point. It never decreases.
    fn monotonic(&self) -> Duration;

    /// Wall time for deadlines and for the times that are stored with them. In a broker, it disregards a jump of [`Clock::wall_ms`],
    /// and follows the majority of the cluster.
    fn steady_ms(&self) -> i64 {
        self.wall_ms()
    }

    /// Whether data may be deleted because of its age according to [`Clock::steady_ms`]. False while another clock contradicts that time.
    fn may_expire(&self) -> bool {
        true
    }
}

/// The operating system's clock.
#[derive(Debug)]
pub struct OsClock {
    start: Instant,
}

impl OsClock {
    /// A clock whose monotonic time starts now.
    #[expect(clippy::new_without_default, reason = "reading the clock is not a default")]
    pub fn new() -> Self {
        Self { start: Instant::now() }
    }
}

impl Clock for OsClock {
    fn wall_ms(&self) -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}
