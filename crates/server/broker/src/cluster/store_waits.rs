//! Tracks how long a proxy's puts and consumers' reads have waited for a store (`docs/adr/0085`). All times are monotonic.

use std::time::Duration;

use klamm_env::Clock;
use parking_lot::Mutex;

/// A wait continues after a failed call for this long, until the clients' retries arrive.
const RETRY_GAP_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct StoreWaits(Mutex<State>);

/// The waits of fetches for records that are not in memory.
#[derive(Default)]
pub struct ReadWaits {
    pub(crate) all: StoreWaits,
    /// An error ends these waits too, because the other replicas have been tried by then.
    pub(crate) replicas: StoreWaits,
}

impl ReadWaits {
    /// Returns the time since which no read has succeeded, if consumers are trying.
    pub fn fail_since(&self, now: Duration) -> Option<Duration> {
        self.all.since(now)
    }

    /// Returns the time since which no read of a replicated shard has ended, if one is in flight.
    pub fn replicas_hang_since(&self, now: Duration) -> Option<Duration> {
        self.replicas.since(now)
    }
}

#[derive(Default)]
struct State {
    since: Duration,
    in_flight: usize,
    continues_until: Duration,
}

/// A call in flight. Dropping it counts as a failure, unless `has_succeeded` is set.
pub(crate) struct StoreWait<'a> {
    waits: &'a StoreWaits,
    clock: &'a dyn Clock,
    pub(crate) has_succeeded: bool,
}

impl State {
    fn waits_since(&self, now: Duration) -> Option<Duration> {
        (self.in_flight > 0 || now < self.continues_until).then_some(self.since)
    }

    fn start(&mut self, now: Duration) {
        self.since = self.waits_since(now).unwrap_or(now);
        self.in_flight += 1;
    }

    fn end(&mut self, now: Duration, has_succeeded: bool) {
        self.in_flight -= 1;
        (self.since, self.continues_until) =
            if has_succeeded { (now, now) } else { (self.since, now + RETRY_GAP_MAX) };
    }
}

impl StoreWaits {
    pub(crate) fn start<'a>(&'a self, clock: &'a dyn Clock) -> StoreWait<'a> {
        self.0.lock().start(clock.monotonic());
        StoreWait { waits: self, clock, has_succeeded: false }
    }

    pub(crate) fn since(&self, now: Duration) -> Option<Duration> {
        self.0.lock().waits_since(now)
    }
}

impl Drop for StoreWait<'_> {
    fn drop(&mut self) {
        self.waits.0.lock().end(self.clock.monotonic(), self.has_succeeded);
    }
}

#[cfg(test)]
#[test]
fn wait_spans_failed_puts_until_one_succeeds_or_clients_leave() {
    let (mut state, at) = (State::default(), Duration::from_secs);
    state.start(at(10));
    state.end(at(11), false);
    state.start(at(12));
    assert_eq!(state.waits_since(at(20)), Some(at(10)));
    state.end(at(20), false);
    assert_eq!([21, 22].map(|now| state.waits_since(at(now))), [Some(at(10)), None]);
    state.start(at(21));
    state.end(at(21), true);
    assert_eq!(state.waits_since(at(21)), None);
}
