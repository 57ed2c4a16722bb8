//! A host's degraded network: addresses to which its packets vanish, and a limit on the rate at which it sends.
//!
//! Unlike a partition of turmoil, a blocked address refuses nothing, and connections in the other direction keep working.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Sleep, sleep};

/// How often a blocked connection tries again, like TCP's retransmissions.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);
/// Connections share a limited rate in packets of this size.
const PACKET_BYTES: usize = 4096;

#[derive(Default)]
struct State {
    blocked: BTreeSet<String>,
    bytes_per_s: Option<u64>,
    /// The time at which all queued packets will have left.
    idle_at: Duration,
}

#[derive(Clone, Default)]
pub(crate) struct Uplink(Arc<Mutex<State>>);

impl Uplink {
    pub(crate) fn block(&self, addresses: BTreeSet<String>) {
        self.0.lock().blocked = addresses;
    }

    pub(crate) fn limit(&self, bytes_per_s: Option<u64>) {
        self.0.lock().bytes_per_s = bytes_per_s;
    }

    /// Returns the gate for one direction of a connection. `address` is None if the other side has opened it.
    pub(crate) fn gate(&self, address: Option<&str>) -> Gate {
        Gate { uplink: self.clone(), address: address.map(str::to_owned), delay: None }
    }
}

pub(crate) struct Gate {
    uplink: Uplink,
    address: Option<String>,
    delay: Option<Pin<Box<Sleep>>>,
}

impl Gate {
    /// Waits until bytes may pass, and returns how many.
    pub(crate) fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<usize> {
        loop {
            if let Some(delay) = &mut self.delay {
                ready!(delay.as_mut().poll(context));
                self.delay = None;
            }
            let state = self.uplink.0.lock();
            if self.address.as_ref().is_none_or(|address| !state.blocked.contains(address)) {
                return Poll::Ready(state.bytes_per_s.map_or(usize::MAX, |_| PACKET_BYTES));
            }
            self.delay = Some(Box::pin(sleep(RETRANSMIT_INTERVAL)));
        }
    }

    /// Closes the gate until these bytes have left.
    pub(crate) fn charge(&mut self, bytes: usize, now: Duration) {
        let mut state = self.uplink.0.lock();
        let Some(rate) = state.bytes_per_s else { return };
        state.idle_at = state.idle_at.max(now) + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        self.delay = Some(Box::pin(sleep(state.idle_at - now)));
    }
}
