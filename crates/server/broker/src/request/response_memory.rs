//! The memory of responses that their clients have not read yet (`docs/adr/0088`). Responses shrink as it fills, and then wait.
//!
//! Slow readers starve nobody, because they can fill only a part of it. The rest is for connections that read their last response at once,
//! and for clients that hold none of it.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_env::{Backoff, Clock};
use parking_lot::Mutex;

use crate::{Principal, auth::sasl::Login, request::context::Incoming};

/// A response up to this size fits into a socket's buffer, and is not counted.
pub(crate) const UNCOUNTED_RESPONSE_BYTES_MAX: usize = 16 << 10;
/// A connection counts as prompt if it took its last response within this time.
const PROMPT_READ_TIME_MAX: Duration = Duration::from_secs(1);
/// While others wait, a connection that holds memory for this long is closed. Java's clients have given up by then.
const HOLD_TIME_MAX: Duration = Duration::from_secs(30);
const WAIT_BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(2), Duration::from_millis(250));
const EVICTION_MESSAGE: &str = "it is too slow to read its response, and other clients wait for the memory";

/// The memory of all responses of a broker.
pub(crate) struct ResponseMemory {
    limit: usize,
    used: AtomicUsize,
    /// The leases that began above a quarter of the limit, oldest first. Below it, no response takes this lock.
    holders: Mutex<BTreeMap<u64, Holder>>,
    has_holders: AtomicBool,
    clock: Arc<dyn Clock>,
}

struct Holder {
    since: Duration,
    source: (Principal, IpAddr),
    client: Arc<str>,
    login: Weak<Login>,
}

/// The bytes of one response, or of a read for one. Dropping it returns them.
pub(crate) struct ResponseLease {
    memory: Arc<ResponseMemory>,
    bytes: usize,
    holder: Option<u64>,
}

/// The last segment of a frame. The connection drops it when the whole frame is written.
struct LastSegment {
    bytes: Bytes,
    lease: ResponseLease,
    queued_at: Duration,
    is_prompt: Arc<AtomicBool>,
}

/// Returns the eighths of the memory up to which a connection gets responses.
fn eighths_for(is_prompt: bool, source_holds: bool, client_holds: bool) -> usize {
    4 + 2 * usize::from(is_prompt) + usize::from(!source_holds) + usize::from(!client_holds)
}

impl ResponseMemory {
    pub(crate) fn new(limit: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (used, holders, has_holders) = Default::default();
        Arc::new(Self { limit, used, holders, has_holders, clock })
    }

    /// Returns the bytes in use, and the limit.
    pub(crate) fn usage(&self) -> (usize, usize) {
        (self.used.load(Relaxed), self.limit)
    }
}

impl ResponseLease {
    /// Adds bytes without asking whether they fit.
    pub(crate) fn add(&mut self, incoming: &Incoming, bytes: usize) {
        let memory = &self.memory;
        self.bytes += bytes;
        if memory.used.fetch_add(bytes, Relaxed) + bytes > memory.limit / 4 && self.holder.is_none() {
            let holder = Holder {
                since: memory.clock.monotonic(),
                source: (incoming.principal.clone(), incoming.peer.ip()),
                client: Arc::clone(&incoming.client.name),
                login: Arc::downgrade(&incoming.login),
            };
            let mut holders = memory.holders.lock();
            let id = holders.last_key_value().map_or(0, |(id, _)| id + 1);
            holders.insert(id, holder);
            memory.has_holders.store(true, Relaxed);
            self.holder = Some(id);
        }
    }

    /// Adds bytes, unless the connection must wait. A lease that has bytes always gets more, so that nobody waits while holding some.
    pub(crate) fn try_add(&mut self, incoming: &Incoming, bytes: usize) -> bool {
        let fits = self.bytes > 0 || incoming.response_allowance().is_some();
        if fits {
            self.add(incoming, bytes);
        }
        fits
    }

    /// Returns the bytes beyond `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.bytes.saturating_sub(bytes);
        self.bytes -= surplus;
        self.memory.used.fetch_sub(surplus, Relaxed);
    }
}

impl Drop for ResponseLease {
    fn drop(&mut self) {
        self.shrink_to(0);
        if let Some(id) = self.holder {
            let mut holders = self.memory.holders.lock();
            holders.remove(&id);
            self.memory.has_holders.store(!holders.is_empty(), Relaxed);
        }
    }
}

impl AsRef<[u8]> for LastSegment {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LastSegment {
    fn drop(&mut self) {
        self.is_prompt
            .store(self.lease.memory.clock.monotonic() < self.queued_at + PROMPT_READ_TIME_MAX, Relaxed);
    }
}

impl Incoming {
    /// Creates a lease that holds no bytes yet.
    pub(crate) fn response_lease(&self) -> ResponseLease {
        ResponseLease { memory: Arc::clone(&self.broker.response_memory), bytes: 0, holder: None }
    }

    /// Returns the size that a response may have now, or None if it must wait. Its first batch may exceed that size.
    pub(crate) fn response_allowance(&self) -> Option<usize> {
        let memory = &self.broker.response_memory;
        let (mut source_holds, mut client_holds) = (false, false);
        if memory.has_holders.load(Relaxed) {
            let holders = memory.holders.lock();
            let mut own = holders
                .values()
                .filter(|holder| holder.source.1 == self.peer.ip() && holder.source.0 == self.principal)
                .peekable();
            source_holds = own.peek().is_some();
            client_holds = own.any(|holder| holder.client == self.client.name);
        }
        let threshold =
            memory.limit / 8 * eighths_for(self.is_prompt.load(Relaxed), source_holds, client_holds);
        threshold.checked_sub(memory.used.load(Relaxed)).map(|free| free / 2)
    }

    /// Waits until [`Self::response_allowance`] has a size.
    pub(crate) async fn await_response_allowance(&self) -> usize {
        let mut failures = 0;
        loop {
            if let Some(bytes) = self.response_allowance() {
                return bytes;
            }
            self.evict_slow_reader();
            failures += 1;
            Box::pin(tokio::time::sleep(WAIT_BACKOFF.delay(failures))).await;
        }
    }

    /// Closes one connection that has held memory for too long, if there is one.
    pub(crate) fn evict_slow_reader(&self) {
        let (memory, broker) = (&self.broker.response_memory, &self.broker);
        let now = memory.clock.monotonic();
        let mut holders = memory.holders.lock();
        let overdue = holders.values_mut().take_while(|holder| now >= holder.since + HOLD_TIME_MAX);
        let evicted = overdue
            .filter_map(|holder| Some((std::mem::take(&mut holder.login).upgrade()?, holder.source.1)))
            .next();
        drop(holders);
        let Some((login, address)) = evicted else { return };
        broker.local_shards.connections().close_if(EVICTION_MESSAGE, |other| std::ptr::eq(other, &*login));
        if broker.limit_log_limit.allows(now) {
            tracing::warn!(why = EVICTION_MESSAGE, %address, "connection closed");
        }
    }

    /// Counts a frame until its connection has written it.
    pub(crate) fn charge_response(&self, frame: &mut [Bytes]) {
        let bytes = frame_bytes(frame);
        let last = frame.iter_mut().rfind(|segment| !segment.is_empty());
        let Some(last) = last.filter(|_| bytes > UNCOUNTED_RESPONSE_BYTES_MAX) else { return };
        let mut lease = self.response_lease();
        lease.add(self, bytes);
        let (queued_at, is_prompt) = (lease.memory.clock.monotonic(), Arc::clone(&self.is_prompt));
        *last = Bytes::from_owner(LastSegment { bytes: std::mem::take(last), lease, queued_at, is_prompt });
    }
}

/// Returns the size of a frame.
pub(crate) fn frame_bytes(frame: &[Bytes]) -> usize {
    frame.iter().map(Bytes::len).sum()
}
