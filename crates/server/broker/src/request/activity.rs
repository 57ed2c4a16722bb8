//! Counts what one connection does, for the list of connections.
//!
//! Invariant: the counters have a fixed size and need no timer. A rate covers the current interval and the previous one.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use klamm_api::access::{CONNECTION_TOPICS_MAX, Rates};
use klamm_model::TopicId;
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use super::listener::Listener;

const INTERVAL_SECONDS: u64 = 5;
/// The rates of a younger connection are averaged over this time, so that its first requests do not look like a flood.
const AVERAGING_TIME_MIN: Duration = Duration::from_secs(1);

/// The activity of one connection. All times are monotonic.
pub(crate) struct Activity {
    pub(crate) peer: SocketAddr,
    pub(crate) listener: Arc<Listener>,
    pub(crate) opened_at: Duration,
    state: Mutex<ActivityState>,
}

#[derive(Clone, Default)]
pub(crate) struct ActivityState {
    pub(crate) client_id: Arc<str>,
    /// The topics with recent records, the most recent one last.
    pub(crate) produced: Vec<TopicId>,
    pub(crate) fetched: Vec<TopicId>,
    pub(crate) errors: u64,
    pub(crate) last_error: Option<ErrorCode>,
    /// The number of the interval that `current` covers.
    interval: u64,
    current: Counts,
    previous: Counts,
    throttled_until: Duration,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    requests: u64,
    errors: u64,
    bytes_in: u64,
    bytes_out: u64,
    throttled: Duration,
}

impl ActivityState {
    fn advance(&mut self, now: Duration) {
        let interval = now.as_secs() / INTERVAL_SECONDS;
        while self.interval < interval {
            self.previous = std::mem::take(&mut self.current);
            self.interval = (self.interval + 1).max(interval - 1);
            // A long throttle time counts in each interval that it reaches.
            self.current.throttled = self.throttle_within_interval(self.interval_start());
        }
    }

    fn count_error(&mut self, error: ErrorCode) {
        if error.is_err() {
            self.current.errors += 1;
            self.errors += 1;
            self.last_error = Some(error);
        }
    }

    fn interval_start(&self) -> Duration {
        Duration::from_secs(self.interval * INTERVAL_SECONDS)
    }

    /// Returns the throttle time between `from` and the end of the current interval.
    fn throttle_within_interval(&self, from: Duration) -> Duration {
        let end = self.interval_start() + Duration::from_secs(INTERVAL_SECONDS);
        self.throttled_until.min(end).saturating_sub(from)
    }
}

fn remember(topics: &mut Vec<TopicId>, topic: TopicId) {
    if topics.last() != Some(&topic) {
        topics.retain(|known| *known != topic);
        if topics.len() == CONNECTION_TOPICS_MAX {
            topics.remove(0);
        }
        topics.push(topic);
    }
}

impl Activity {
    pub(crate) fn new(peer: SocketAddr, listener: Arc<Listener>, now: Duration) -> Self {
        Self { peer, listener, opened_at: now, state: Mutex::default() }
    }

    pub(crate) fn set_client_id(&self, client_id: &Arc<str>) {
        self.state.lock().client_id = Arc::clone(client_id);
    }

    pub(crate) fn count_request(&self, now: Duration, bytes_in: usize, bytes_out: usize, error: ErrorCode) {
        let mut state = self.state.lock();
        state.advance(now);
        state.current.requests += 1;
        state.current.bytes_in += bytes_in as u64;
        state.current.bytes_out += bytes_out as u64;
        state.count_error(error);
    }

    /// Counts the error of a request without a response.
    pub(crate) fn count_error(&self, now: Duration, error: ErrorCode) {
        let mut state = self.state.lock();
        state.advance(now);
        state.count_error(error);
    }

    /// Counts the part of a throttle time that extends the earlier ones.
    pub(crate) fn count_throttle(&self, now: Duration, wait: Duration) {
        let mut state = self.state.lock();
        state.advance(now);
        let from = state.throttled_until.max(now);
        state.throttled_until = from.max(now + wait);
        let added = state.throttle_within_interval(from);
        state.current.throttled += added;
    }

    pub(crate) fn note_produced(&self, topic: TopicId) {
        remember(&mut self.state.lock().produced, topic);
    }

    pub(crate) fn note_fetched(&self, topic: TopicId) {
        remember(&mut self.state.lock().fetched, topic);
    }

    /// Returns whether the connection has had records or errors.
    pub(crate) fn is_notable(&self) -> bool {
        let state = self.state.lock();
        state.errors > 0 || !state.produced.is_empty() || !state.fetched.is_empty()
    }

    /// The rates of a closed connection cover both intervals, so that those of a client's successive connections add up.
    pub(crate) fn read(&self, now: Duration, is_open: bool) -> (ActivityState, Rates) {
        let mut state = self.state.lock().clone();
        state.advance(now);
        let start = state.interval_start().saturating_sub(Duration::from_secs(INTERVAL_SECONDS));
        let seconds = now
            .saturating_sub(if is_open { start.max(self.opened_at) } else { start })
            .max(AVERAGING_TIME_MIN)
            .as_secs_f64();
        let rate =
            |count: fn(&Counts) -> u64| (count(&state.previous) + count(&state.current)) as f64 / seconds;
        let throttled = (state.previous.throttled + state.current.throttled)
            .saturating_sub(state.throttle_within_interval(now));
        let rates = Rates {
            requests: rate(|counts| counts.requests),
            errors: rate(|counts| counts.errors),
            bytes_in: rate(|counts| counts.bytes_in),
            bytes_out: rate(|counts| counts.bytes_out),
            throttled_ms: throttled.as_millis() as f64 / seconds,
        };
        (state, rates)
    }
}

#[cfg(test)]
#[test]
fn rates_follow_the_load_and_end_with_it() {
    let (at, peer) = (Duration::from_secs, SocketAddr::from(([127, 0, 0, 1], 1)));
    let activity = Activity::new(peer, Arc::default(), at(1000));
    (1000..1020).for_each(|second| activity.count_request(at(second), 10, 30, ErrorCode::NONE));
    let steady = Rates { requests: 1.0, bytes_in: 10.0, bytes_out: 30.0, ..Rates::default() };
    assert_eq!(activity.read(at(1020), true).1, steady);
    activity.count_throttle(at(1020), at(60));
    activity.count_throttle(at(1021), at(1));
    assert_eq!(activity.read(at(1052), true).1, Rates { throttled_ms: 1000.0, ..Rates::default() });
    assert_eq!(activity.read(at(1090), true).1, Rates::default());
    (0..100_u128).for_each(|topic| activity.note_fetched(TopicId(topic.to_be_bytes())));
    assert_eq!(activity.read(at(1090), true).0.fetched.len(), CONNECTION_TOPICS_MAX);
}
