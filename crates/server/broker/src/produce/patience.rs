//! Decides how long a connection's requests may wait to share a write with those of other clients (`docs/adr/0079`). The caller passes the
//! time.
//!
//! A client that sends its next request as soon as it has a response would be slowed down, so its requests never wait.

use std::{net::SocketAddr, time::Duration};

use klamm_records::BatchHeader;
use klamm_shard::Patience;
use parking_lot::Mutex;

/// A client is independent if this much time passes between a response and its next request, on average.
const INDEPENDENT_GAP_MIN: Duration = Duration::from_millis(3);
/// A longer gap counts as this one, so that a pause does not hide the requests that follow it.
const GAP_MAX: Duration = Duration::from_millis(8);
/// The newest gap has one part in this many of the average.
const GAP_SMOOTHING: u32 = 4;
/// A client lingers if the timestamps of a request are this far apart.
const LINGER_SPAN_MIN_MS: i64 = 3;
/// The number of requests for which one such request counts. At a low rate, most have a single record.
const LINGER_REQUESTS: u32 = 32;

/// The rhythm of one connection's Produce requests.
#[derive(Default)]
pub(super) struct SendRhythm(Mutex<RhythmState>);

#[derive(Default)]
struct RhythmState {
    last_response: Option<Duration>,
    mean_gap: Duration,
    lingering_requests_left: u32,
}

impl SendRhythm {
    /// Records a request of the connection `sender`, whose timestamps are `span_ms` apart.
    pub(super) fn on_request(&self, now: Duration, span_ms: i64, sender: SocketAddr) -> Patience {
        let state = &mut *self.0.lock();
        let gap = state.last_response.map_or(Duration::ZERO, |last| now.saturating_sub(last).min(GAP_MAX));
        state.mean_gap = (state.mean_gap * (GAP_SMOOTHING - 1) + gap) / GAP_SMOOTHING;
        state.lingering_requests_left = if span_ms >= LINGER_SPAN_MIN_MS {
            LINGER_REQUESTS
        } else {
            state.lingering_requests_left.saturating_sub(1)
        };
        if state.mean_gap < INDEPENDENT_GAP_MIN {
            return Patience::None;
        }
        Patience::Independent { sender, lingers: state.lingering_requests_left > 0 }
    }

    pub(super) fn on_response(&self, now: Duration) {
        self.0.lock().last_response = Some(now);
    }
}

/// Returns the time from the first to the last record of these batches, in milliseconds.
pub(super) fn span_ms<'a>(batches: impl Iterator<Item = &'a BatchHeader>) -> i64 {
    let spans = batches.map(|header| (header.base_timestamp, header.max_timestamp));
    let all = spans.reduce(|(first, last), (base, max)| (first.min(base), last.max(max)));
    all.map_or(0, |(first, last)| last.saturating_sub(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a request for each pair of the gap after the last response and the span. Each response takes 10 ms.
    fn patience_of(requests: &[(u64, i64)]) -> Vec<Patience> {
        let (rhythm, mut now) = (SendRhythm::default(), Duration::ZERO);
        let send = |&(gap_ms, span_ms): &(u64, i64)| {
            now += Duration::from_millis(gap_ms);
            let patience = rhythm.on_request(now, span_ms, SocketAddr::from(([127, 0, 0, 1], 1)));
            now += Duration::from_millis(10);
            rhythm.on_response(now);
            patience
        };
        requests.iter().map(send).collect()
    }

    #[test]
    fn a_client_that_waits_for_responses_is_impatient_despite_a_pause() {
        let requests = [&[(0, 5); 20][..], &[(60_000, 5)], &[(1, 5); 20]].concat();
        assert!(patience_of(&requests).iter().all(|patience| *patience == Patience::None));
        let turned = patience_of(&[[(100, 0); 20], [(0, 0); 20]].concat());
        assert!(
            turned[19] != Patience::None && turned[23..].iter().all(|patience| *patience == Patience::None)
        );
    }

    #[test]
    fn a_request_with_a_span_shows_for_a_while_that_its_client_lingers() {
        let requests = [&[(5, 0); 10][..], &[(5, 4)], &[(5, 0); 50]].concat();
        let lingers = |patience: &&Patience| matches!(patience, Patience::Independent { lingers: true, .. });
        assert_eq!(patience_of(&requests).iter().filter(lingers).count(), LINGER_REQUESTS as usize);
    }
}
