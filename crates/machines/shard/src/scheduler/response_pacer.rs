//! Spreads the responses to a producer with a full window over the put interval.
//!
//! An idempotent producer has at most five requests in flight. Under a put budget, one bundle completes all five. The producer would use
//! them up again at once, and its later records would wait for two intervals.

use std::{ops::Range, time::Duration};

/// The part of the put interval that is left for the put and the producer's next request.
const UNPACED_TIME: Duration = Duration::from_millis(100);
/// A producer with more in flight is limited by throughput, and its requests can add up to a put that needs no budget.
const PACED_WINDOW_BYTES_MAX: usize = 256 << 10;

/// Decides when a connection sends its next response to an idempotent Produce request. All times are monotonic.
#[derive(Debug, Default)]
pub struct ResponsePacer {
    /// No response is sent before this time.
    next_response: Duration,
}

impl ResponsePacer {
    /// The number of requests in flight at which an idempotent producer can't send more.
    pub const IN_FLIGHT_MAX: usize = 5;

    /// Returns how long the next response must wait.
    pub fn delay(&self, now: Duration) -> Duration {
        self.next_response.saturating_sub(now)
    }

    /// Records a response. Delays the next one if the window is full, and this request has waited for the put budget.
    ///
    /// `storing` lasts from the request's submission until it was stored. `window_bytes` has the size of each request in flight, including
    /// this one.
    pub fn on_response(
        &mut self,
        now: Duration,
        storing: Range<Duration>,
        window_bytes: impl ExactSizeIterator<Item = usize>,
        put_interval: Duration,
    ) {
        if window_bytes.len() == Self::IN_FLIGHT_MAX
            && window_bytes.sum::<usize>() <= PACED_WINDOW_BYTES_MAX
            && storing.end >= storing.start + put_interval / 3
        {
            self.next_response = now + put_interval.saturating_sub(UNPACED_TIME) / Self::IN_FLIGHT_MAX as u32;
        }
    }
}
