//! Throttles a remote shard while its sealing lags, because unsealed entries stay in memory (`docs/adr/0052`). It never blocks the shard
//! completely, because the segment store may be down while the journal's store works. The caller passes in the time.

use std::time::Duration;

/// The rate to which a shard is throttled while it exceeds its share of the memory.
const THROTTLED_BYTES_PER_MS: u64 = 8 << 10;
/// The longest delay that earlier bytes can impose on a request.
const THROTTLE_DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct BacklogThrottle {
    /// The excess bytes that have been charged, and the monotonic time at which their delay ends.
    charged: Option<(u64, Duration)>,
}

impl BacklogThrottle {
    /// Returns how long the shard must wait before it receives more requests. `excess_bytes` is None while sealing keeps up.
    pub(super) fn delay(&mut self, now: Duration, excess_bytes: Option<u64>) -> Duration {
        self.charged = excess_bytes.map(|excess| {
            let (charged_bytes, until) = self.charged.unwrap_or((0, now));
            let millis = excess.saturating_sub(charged_bytes) / THROTTLED_BYTES_PER_MS;
            let until = (until.max(now) + Duration::from_millis(millis)).min(now + THROTTLE_DELAY_MAX);
            (charged_bytes + millis * THROTTLED_BYTES_PER_MS, until)
        });
        self.charged.map_or(Duration::ZERO, |(_, until)| until - now)
    }
}

#[test]
fn new_bytes_delay_the_shard_until_sealing_has_caught_up() {
    let mut backlog = BacklogThrottle::default();
    let mut delay_ms =
        |(now_ms, excess_bytes)| backlog.delay(Duration::from_millis(now_ms), excess_bytes).as_millis();
    let steps = [
        (0, Some(1 << 20)),
        (100, Some(1 << 20)),
        (200, Some((1 << 20) + 100)),
        (300, Some(1 << 30)),
        (400, None),
    ];
    assert_eq!(steps.map(&mut delay_ms), [128, 28, 0, 1000, 0]);
}
