//! Notices a producer that can send no more until it gets a response.
//!
//! An idempotent producer has at most five requests in flight. If they are full, a shard that goes on gathering only limits its
//! throughput. A producer with smaller requests loses nothing by the wait: its next requests are larger.

use std::collections::BTreeMap;

use klamm_model::ShardId;
use parking_lot::Mutex;

const IN_FLIGHT_MAX: usize = 5;
/// The requests in flight are full with so many bytes together. By default, clients send up to a megabyte in each.
const FULL_BYTES: usize = 3 << 20;

/// The idempotent requests of a connection that wait for remote shards.
#[derive(Default)]
pub(crate) struct Window(Mutex<Requests>);

#[derive(Default)]
struct Requests {
    next: u64,
    /// The bytes and the shards of each.
    waiting: BTreeMap<u64, (usize, Vec<ShardId>)>,
}

/// A request leaves the window when this is dropped.
pub(crate) struct InFlight<'a>(&'a Window, u64);

impl Window {
    pub(crate) fn enter(&self, bytes: usize, shards: Vec<ShardId>) -> InFlight<'_> {
        let mut requests = self.0.lock();
        let number = requests.next;
        requests.next += 1;
        requests.waiting.insert(number, (bytes, shards));
        InFlight(self, number)
    }
}

impl InFlight<'_> {
    /// The shards that the producer waits for, if its window is full; otherwise none.
    pub(crate) fn stalled_on(&self) -> Vec<ShardId> {
        let requests = self.0.0.lock();
        let waiting = || requests.waiting.values();
        if waiting().len() != IN_FLIGHT_MAX || waiting().map(|(bytes, _)| bytes).sum::<usize>() < FULL_BYTES {
            return Vec::new();
        }
        let mut shards: Vec<ShardId> = waiting().flat_map(|(_, shards)| shards).copied().collect();
        shards.sort_unstable();
        shards.dedup();
        shards
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.0.lock().waiting.remove(&self.1);
    }
}
