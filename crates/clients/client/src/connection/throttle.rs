//! Delays a connection's requests for the throttle time of its last response (KIP-219). The broker does not read the connection during that
//! time, so a request that was sent earlier could time out although the broker is healthy.

use std::{sync::Arc, time::Duration};

use klamm_env::Clock;
use parking_lot::Mutex;

/// The longest throttle time that is obeyed. It is below Kafka's default time after which a broker closes an idle connection.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(300);

/// The throttle state of one connection.
pub(super) struct ConnectionThrottle {
    clock: Arc<dyn Clock>,
    /// The time, on the monotonic clock, before which no request is sent.
    until: Mutex<Duration>,
}

impl ConnectionThrottle {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, until: Mutex::default() }
    }

    /// Records the throttle time of a response that has just arrived.
    pub(super) fn record(&self, throttle_time_ms: i32) {
        let throttle_time = Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0));
        let mut until = self.until.lock();
        *until = (self.clock.monotonic() + throttle_time.min(THROTTLE_TIME_MAX)).max(*until);
    }

    /// Waits until the next request may be sent.
    pub(super) async fn wait(&self) {
        let remaining = self.until.lock().saturating_sub(self.clock.monotonic());
        if !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
        }
    }
}
