//! Detects a producer that can't send more until it gets a response.
//!
//! An idempotent producer has at most five requests in flight. If these are all large, a shard that lingers to gather more batches only
//! limits the producer's throughput. A producer with smaller requests loses nothing by the wait, because its next requests grow larger.

use std::collections::BTreeMap;

use klamm_model::ShardId;
use parking_lot::Mutex;

const IN_FLIGHT_MAX: usize = 5;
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
}

/// A guard for one in-flight request. Dropping it removes the request from the window.
pub(crate) struct InFlightGuard<'a>(&'a ProduceWindow, u64);

impl ProduceWindow {
    pub(crate) fn track_request(&self, bytes: usize, shards: Vec<ShardId>) -> InFlightGuard<'_> {
        let mut requests = self.0.lock();
        let number = requests.next_number;
        requests.next_number += 1;
        requests.waiting.insert(number, (bytes, shards));
        InFlightGuard(self, number)
    }
}

impl InFlightGuard<'_> {
    /// Returns the shards that the producer is waiting for if its window is full, and an empty list otherwise.
    pub(crate) fn shards_blocking_producer(&self) -> Vec<ShardId> {
        let requests = self.0.0.lock();
        let waiting = || requests.waiting.values();
        if waiting().len() != IN_FLIGHT_MAX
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
        self.0.0.lock().waiting.remove(&self.1);
    }
}
