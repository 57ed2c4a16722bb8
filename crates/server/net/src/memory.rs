//! The memory for the requests of all connections. While it is used up, no connection starts to read a large frame, so producers get
//! backpressure from TCP. Small frames always pass: heartbeats, fetches and administration do not wait for a stalled store.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::Waker,
    time::Duration,
};

use klamm_env::{MemoryLease, MemoryPool};

/// A frame up to this size never waits for memory, and a connection that holds no more is not counted.
pub(crate) const SMALL_FRAME_BYTES: usize = 8 << 10;

/// A frame that is being read counts for this long. Otherwise all waiting connections would start one at the same release. A peer
/// that stops within a frame holds the others up no longer.
pub(crate) const PARTIAL_FRAME_COUNTS: Duration = Duration::from_secs(1);

/// The pool, and the connections that wait for it.
pub(crate) struct RequestMemory {
    pub(crate) pool: Arc<MemoryPool>,
    has_waiters: AtomicBool,
    waiters: Mutex<BTreeMap<u64, Waker>>,
}

/// The bytes of one connection's requests.
pub(crate) struct HeldBytes {
    lease: MemoryLease,
    memory: Arc<RequestMemory>,
}

impl RequestMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let pool = MemoryPool::new(bytes_max);
        Arc::new(Self { pool, has_waiters: AtomicBool::new(false), waiters: Mutex::default() })
    }

    pub(crate) fn hold(self: &Arc<Self>) -> HeldBytes {
        HeldBytes { lease: self.pool.lease(), memory: Arc::clone(self) }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.pool.used() >= self.pool.limit()
    }

    /// Wakes a connection at the next release that leaves memory free. The caller checks again after this call.
    pub(crate) fn register(&self, connection: u64, waker: &Waker) {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner).insert(connection, waker.clone());
        self.has_waiters.store(true, SeqCst);
    }

    fn released(&self) {
        if self.has_waiters.load(SeqCst) && !self.is_exhausted() && self.has_waiters.swap(false, SeqCst) {
            let waiters = std::mem::take(&mut *self.waiters.lock().unwrap_or_else(PoisonError::into_inner));
            waiters.into_values().for_each(Waker::wake);
        }
    }
}

impl HeldBytes {
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = self.lease.bytes();
        self.lease.set(if bytes > SMALL_FRAME_BYTES { bytes } else { 0 });
        if self.lease.bytes() < before {
            self.memory.released();
        }
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}
