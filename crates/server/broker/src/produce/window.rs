//! Detects a producer that can't send more until it gets a response.
//!
//! An idempotent producer has at most five requests in flight. If these are all large, a shard that lingers to gather more batches only
//! limits the producer's throughput. A producer with smaller requests loses nothing by the wait, because its next requests grow larger.
//!
//! Under a put budget, the [`ResponsePacer`] spreads the responses to a producer with a full window over the put interval.

use std::{collections::BTreeMap, time::Duration};

use klamm_model::ShardId;
use klamm_shard::ResponsePacer;
use parking_lot::Mutex;

/// The total size at which the in-flight requests count as full. By default, clients send up to a megabyte per request.
const WINDOW_FULL_BYTES: usize = 3 << 20;

/// A connection's in-flight idempotent Produce requests that are waiting for shards in remote stores.
#[derive(Default)]
pub(crate) struct ProduceWindow(Mutex<InFlightRequests>);

#[derive(Default)]
struct InFlightRequests {
    next_number: u64,
    /// The frame size and the remote shards of each in-flight request, by request number.
    waiting: BTreeMap<u64, (usize, Vec<ShardId>)>,
    pacer: ResponsePacer,
}

/// A guard for one in-flight request. Dropping it removes the request from the window.
pub(crate) struct InFlightGuard<'a> {
    window: &'a ProduceWindow,
    number: u64,
    started: Duration,
}

impl ProduceWindow {
    pub(crate) fn track_request(
        &self,
        bytes: usize,
        shards: Vec<ShardId>,
        now: Duration,
    ) -> InFlightGuard<'_> {
        let mut requests = self.0.lock();
        let number = requests.next_number;
        requests.next_number += 1;
        requests.waiting.insert(number, (bytes, shards));
        InFlightGuard { window: self, number, started: now }
    }
}

impl InFlightGuard<'_> {
    pub(crate) fn response_delay(&self, now: Duration) -> Duration {
        self.window.0.lock().pacer.delay(now)
    }

    /// Delays the next response if the window is full, and this request has waited for the put budget.
    pub(crate) fn on_response(self, stored_at: Duration, now: Duration, put_interval: Duration) {
        let InFlightRequests { waiting, pacer, .. } = &mut *self.window.0.lock();
        let window_bytes = waiting.values().map(|(bytes, _)| *bytes);
        pacer.on_response(now, self.started..stored_at, window_bytes, put_interval);
    }

    /// Returns the shards that the producer is waiting for if its window is full, and an empty list otherwise.
    pub(crate) fn shards_blocking_producer(&self) -> Vec<ShardId> {
        let requests = self.window.0.lock();
        let waiting = || requests.waiting.values();
        if waiting().len() != ResponsePacer::IN_FLIGHT_MAX
            || waiting().map(|(bytes, _)| bytes).sum::<usize>() < WINDOW_FULL_BYTES
        {
            return Vec::new();
        }
        let mut shards: Vec<ShardId> = waiting().flat_map(|(_, shards)| shards).copied().collect();
        shards.sort_unstable();
        shards.dedup();
        shards
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.window.0.lock().waiting.remove(&self.number);
    }
}

#[cfg(test)]
#[test]
fn responses_are_paced_only_for_a_full_window_of_small_requests_that_waited() {
    let ms = Duration::from_millis;
    for (count, bytes, took, delay) in
        [(5, 500, 900, 180), (4, 500, 900, 0), (6, 500, 900, 0), (5, 1 << 20, 900, 0), (5, 500, 60, 0)]
    {
        let window = ProduceWindow::default();
        let mut requests: Vec<_> =
            (0..count).map(|_| window.track_request(bytes, Vec::new(), ms(0))).collect();
        requests.remove(0).on_response(ms(took), ms(900), ms(1000));
        assert_eq!(requests[0].response_delay(ms(900)), ms(delay));
    }
}
