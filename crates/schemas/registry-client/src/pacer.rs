//! Limits the rate of an import's requests to a registry, whose quota it shares with live applications.
//!
//! Contract: after the registry refuses a request because of its load, no request starts until the requested delay has passed. The rate
//! then drops to a quarter, and doubles again with each minute without a refusal.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use klamm_env::{Backoff, Clock};
use parking_lot::Mutex;
use tokio::time::sleep;

/// The number of requests that may start early after an idle period, so that a small registry is read without delay.
const BURST_REQUESTS: u32 = 10;
/// The longest interval between two requests, however often the registry has refused.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The time without a refusal after which a reduced rate doubles.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// The pause after a refusal that requests no delay, or a shorter one.
const REFUSAL_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));
/// The longest delay that a registry can request.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How long a registry may refuse all requests before they fail instead of waiting.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(120);

/// The registry has refused all requests for too long, or has requested too long a delay.
#[derive(Debug, thiserror::Error)]
#[error("keeps refusing requests because of its load or its rate limit; try again in {} s", .0.as_secs() + 1)]
pub(crate) struct Overloaded(Duration);

/// The schedule of the requests to one registry.
pub(crate) struct Pacer {
    clock: Arc<dyn Clock>,
    /// The interval between two requests at the full rate.
    interval_min: Duration,
    schedule: Mutex<Schedule>,
}

/// All points in time are monotonic.
#[derive(Default)]
struct Schedule {
    interval: Duration,
    interval_changed_at: Duration,
    next_request_at: Duration,
    paused_until: Duration,
    /// The time of the first refusal since the last accepted request.
    refused_since: Option<Duration>,
}

impl Pacer {
    pub(crate) fn new(clock: Arc<dyn Clock>, requests_per_second: NonZeroU32) -> Self {
        let interval = Duration::from_secs(1) / requests_per_second.get();
        Self {
            clock,
            interval_min: interval,
            schedule: Mutex::new(Schedule { interval, ..Schedule::default() }),
        }
    }

    /// Waits until the next request may start.
    pub(crate) async fn acquire(&self) -> Result<(), Overloaded> {
        while let Some(delay) = self.try_acquire()? {
            sleep(delay).await;
        }
        Ok(())
    }

    /// Takes the next slot if it is due. Otherwise returns the time until then.
    fn try_acquire(&self) -> Result<Option<Duration>, Overloaded> {
        let (now, mut schedule) = (self.clock.monotonic(), self.schedule.lock());
        if now < schedule.next_request_at {
            let delay = schedule.next_request_at - now;
            let is_overloaded = now < schedule.paused_until
                && schedule
                    .refused_since
                    .is_some_and(|since| schedule.paused_until > since + REFUSAL_TIME_MAX);
            return if is_overloaded { Err(Overloaded(delay)) } else { Ok(Some(delay)) };
        }
        if now >= schedule.interval_changed_at + RECOVERY_TIME {
            schedule.interval = (schedule.interval / 2).max(self.interval_min);
            schedule.interval_changed_at = now;
        }
        let earliest = now.saturating_sub(self.interval_min * BURST_REQUESTS);
        schedule.next_request_at = schedule.next_request_at.max(earliest) + schedule.interval;
        Ok(None)
    }

    /// Records that the registry refused a request because of its load. `retry_after` is the delay that it requested.
    pub(crate) fn record_refusal(&self, retry_after: Option<Duration>) {
        let (now, mut schedule) = (self.clock.monotonic(), self.schedule.lock());
        // Requests that were in flight together are refused together, and reduce the rate only once.
        if now >= schedule.paused_until {
            schedule.interval = (schedule.interval * 4).min(INTERVAL_MAX);
        }
        let pause = retry_after.unwrap_or_default().clamp(REFUSAL_BACKOFF.initial(), PAUSE_MAX);
        schedule.paused_until = schedule.paused_until.max(now + pause);
        schedule.next_request_at = schedule.next_request_at.max(schedule.paused_until);
        schedule.interval_changed_at = schedule.paused_until;
        schedule.refused_since = schedule.refused_since.or(Some(now));
    }

    /// Records that the registry processed a request.
    pub(crate) fn record_acceptance(&self) {
        let (now, mut schedule) = (self.clock.monotonic(), self.schedule.lock());
        // A response that arrives during a pause belongs to a request from before the refusal.
        if now >= schedule.paused_until {
            schedule.refused_since = None;
        }
    }

    /// Returns whether a refusal has paused the requests, or reduced their rate.
    pub(crate) fn is_throttled(&self) -> bool {
        let (now, schedule) = (self.clock.monotonic(), self.schedule.lock());
        now < schedule.paused_until || schedule.interval > self.interval_min
    }
}
