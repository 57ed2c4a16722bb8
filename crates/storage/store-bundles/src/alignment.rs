//! Times a proxy's bundles so that their batches reach the owner just before its own bundle (`docs/adr/0081`). A proxied write then waits for
//! one interval instead of two. The caller passes the monotonic time.

use std::time::Duration;

/// The time for the calls between proxy and owner, and for variation in the store's latency.
const MARGIN: Duration = Duration::from_millis(30);
/// The weight of the newest put in the mean latency is one divided by this.
const SMOOTHING: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Alignment {
    put_latency: Option<Duration>,
    /// The time at which the next bundle should start.
    start: Option<Duration>,
}

impl Alignment {
    /// Aims to have a bundle stored within `time`, unless that is too soon. The first request counts, so several owners can't postpone a
    /// bundle forever.
    pub(crate) fn request(&mut self, now: Duration, time: Duration, interval: Duration) {
        if self.delay(now).is_none() {
            let wait = time.checked_sub(self.put_latency.unwrap_or_default() + MARGIN);
            self.start = wait.map(|wait| now + wait.min(2 * interval));
        }
    }

    /// Returns the time until the aligned bundle is due, or None if there is none that can still be in time.
    pub(crate) fn delay(&self, now: Duration) -> Option<Duration> {
        self.start.filter(|start| now <= *start + MARGIN).map(|start| start.saturating_sub(now))
    }

    pub(crate) fn on_bundle_started(&mut self) {
        self.start = None;
    }

    pub(crate) fn on_bundle_stored(&mut self, latency: Duration) {
        self.put_latency =
            Some((self.put_latency.unwrap_or(latency) * (SMOOTHING - 1) + latency) / SMOOTHING);
    }
}
