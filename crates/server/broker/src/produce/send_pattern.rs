//! Recognizes a client whose throughput depends on the latency of its writes (`docs/adr/0096`). The caller passes the time.
//!
//! Most clients lose nothing under a put budget, because their batches grow while they wait. Two kinds do: a client whose window is full
//! of batches that can't grow, and one that sends its next request only when it has the last response.

use std::{collections::BTreeMap, time::Duration};

use klamm_records::BatchHeader;
use klamm_shard::ResponsePacer;
use parking_lot::Mutex;

/// A smaller batch is not full under any usual setting.
const FULL_BATCH_BYTES_MIN: usize = 4 << 10;
/// The default of Java's `batch.size`. A larger record is a full batch by itself.
const SINGLE_RECORD_BYTES_MAX: usize = 16 << 10;
/// A request that comes this soon after the last response was waiting for it.
const TURNAROUND_MAX: Duration = Duration::from_millis(50);
/// The records of a batch with a longer span of timestamps have gathered while the client waited.
const SPAN_MAX_MS: i64 = 25;
/// A client whose records have grown older by this much has a backlog.
const LAG_GROWTH_MAX_MS: i64 = 500;
/// The number of consecutive turnarounds that prove the pattern.
const TURNAROUNDS_MIN: u32 = 2;

/// The largest batch of a request. An offset commit has the default.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BatchShape {
    bytes: usize,
    span_ms: i64,
    /// The age of its newest record, by two clocks that may differ.
    lag_ms: i64,
}

impl BatchShape {
    pub(super) fn of(header: &BatchHeader, wall_ms: i64) -> Self {
        let bytes = header.batch_length.max(0) as usize;
        Self {
            bytes: if header.record_count == 1 { bytes.min(SINGLE_RECORD_BYTES_MAX) } else { bytes },
            span_ms: header.max_timestamp.saturating_sub(header.base_timestamp),
            lag_ms: wall_ms.saturating_sub(header.max_timestamp),
        }
    }
}

/// One connection's requests of one API.
#[derive(Default)]
pub(crate) struct SendPattern(Mutex<PatternState>);

#[derive(Default)]
struct PatternState {
    next_number: u64,
    /// The batch's size of each request in flight, and whether the request holds the client back.
    in_flight: BTreeMap<u64, (usize, bool)>,
    has_exceeded_window: bool,
    last_response: Option<Duration>,
    turnarounds: u32,
    lag_min_ms: Option<i64>,
}

/// A request in flight, until it is dropped.
pub(crate) struct TrackedRequest<'a> {
    pattern: &'a SendPattern,
    number: u64,
    pub(crate) holds_client_back: bool,
}

impl SendPattern {
    pub(crate) fn on_request(&self, now: Duration, batch: BatchShape) -> TrackedRequest<'_> {
        let state = &mut *self.0.lock();
        let lag_min_ms = *state.lag_min_ms.insert(state.lag_min_ms.unwrap_or(i64::MAX).min(batch.lag_ms));
        let is_turnaround = state.in_flight.is_empty()
            && state.last_response.is_some_and(|last| now < last + TURNAROUND_MAX)
            && (batch.span_ms < SPAN_MAX_MS || batch.lag_ms.saturating_sub(lag_min_ms) > LAG_GROWTH_MAX_MS);
        state.turnarounds = if is_turnaround { state.turnarounds.saturating_add(1) } else { 0 };
        state.has_exceeded_window |= state.in_flight.len() >= ResponsePacer::IN_FLIGHT_MAX;
        let sizes = || state.in_flight.values().map(|(bytes, _)| *bytes).chain([batch.bytes]);
        let is_window_full = !state.has_exceeded_window
            && sizes().count() == ResponsePacer::IN_FLIGHT_MAX
            && sizes().min() >= sizes().max().map(|largest| FULL_BATCH_BYTES_MIN.max(largest / 2));
        let (number, holds_client_back) =
            (state.next_number, is_window_full || state.turnarounds >= TURNAROUNDS_MIN);
        state.next_number += 1;
        state.in_flight.insert(number, (batch.bytes, holds_client_back));
        TrackedRequest { pattern: self, number, holds_client_back }
    }

    /// Whether any request in flight holds the client back.
    pub(super) fn is_held_back(&self) -> bool {
        let state = self.0.lock();
        !state.has_exceeded_window && state.in_flight.values().any(|(_, holds)| *holds)
    }
}

impl TrackedRequest<'_> {
    pub(crate) fn on_response(self, now: Duration) {
        self.pattern.0.lock().last_response = Some(now);
    }
}

impl Drop for TrackedRequest<'_> {
    fn drop(&mut self) {
        self.pattern.0.lock().in_flight.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_holds_its_client_back_if_all_five_batches_are_full() {
        let holds = |kilobytes: &[usize]| {
            let (pattern, shape) = (SendPattern::default(), BatchShape::default());
            let send =
                |size: &usize| pattern.on_request(Duration::ZERO, BatchShape { bytes: size << 10, ..shape });
            Vec::from_iter(kilobytes.iter().map(send)).last().unwrap().holds_client_back
        };
        assert!(holds(&[16, 16, 15, 16, 9]));
        for window in [&[16; 4][..], &[16; 6], &[1; 5], &[250, 5, 5, 5, 5]] {
            assert!(!holds(window), "{window:?}");
        }
    }

    #[test]
    fn a_single_request_holds_its_client_back_unless_its_batches_grow() {
        for (gap_ms, span_ms, lag_growth_ms, expected) in
            [(2, 0, 0, true), (100, 0, 0, false), (2, 240, 0, false), (2, 160, 300, true)]
        {
            let (pattern, mut now, mut holds) = (SendPattern::default(), Duration::ZERO, Vec::new());
            for round in 0..5 {
                let lag_ms = 1_000_000 + round * lag_growth_ms;
                let request = pattern.on_request(now, BatchShape { bytes: 100, span_ms, lag_ms });
                holds.push(request.holds_client_back);
                request.on_response(now + Duration::from_millis(250));
                now += Duration::from_millis(250 + gap_ms);
            }
            assert_eq!((holds[1], holds[4]), (false, expected), "{gap_ms} {span_ms} {lag_growth_ms}");
        }
    }
}
