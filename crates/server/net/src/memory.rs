//! The memory budget for the requests of all connections. While it is exhausted, no connection starts to read a large frame, so producers
//! get backpressure from TCP. Small frames always pass: heartbeats, fetches and admin requests do not wait for a stalled store.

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

/// A frame up to this size never waits for memory, and a connection that holds at most this many bytes is not charged.
pub(crate) const SMALL_FRAME_BYTES: usize = 8 << 10;

/// How long a partially read frame is charged to the pool. Without the charge, all waiting connections would start a large frame at the
/// same release. The time limit stops a peer that stalls within a frame from blocking the other connections.
pub(crate) const PARTIAL_FRAME_CHARGE_DURATION: Duration = Duration::from_secs(1);

/// The pool of request memory, and the connections that wait for free memory in it.
pub(crate) struct RequestMemory {
    pub(crate) pool: Arc<MemoryPool>,
    has_waiters: AtomicBool,
    waiters: Mutex<BTreeMap<u64, Waker>>,
}

/// The bytes that one connection's requests have leased from the pool. They are released on drop.
pub(crate) struct RequestMemoryLease {
    lease: MemoryLease,
    memory: Arc<RequestMemory>,
}

impl RequestMemory {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let pool = MemoryPool::new(bytes_max);
        Arc::new(Self { pool, has_waiters: AtomicBool::new(false), waiters: Mutex::default() })
    }

    pub(crate) fn new_lease(self: &Arc<Self>) -> RequestMemoryLease {
        RequestMemoryLease { lease: self.pool.lease(), memory: Arc::clone(self) }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.pool.used() >= self.pool.limit()
    }

    /// Registers a connection to be woken at the next release that leaves memory free. The caller must check the pool again after this
    /// call.
    pub(crate) fn register(&self, connection: u64, waker: &Waker) {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner).insert(connection, waker.clone());
        self.has_waiters.store(true, SeqCst);
    }

    fn wake_waiters(&self) {
        if self.has_waiters.load(SeqCst) && !self.is_exhausted() && self.has_waiters.swap(false, SeqCst) {
            let waiters = std::mem::take(&mut *self.waiters.lock().unwrap_or_else(PoisonError::into_inner));
            waiters.into_values().for_each(Waker::wake);
        }
    }
}

impl RequestMemoryLease {
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = self.lease.bytes();
        self.lease.set(if bytes > SMALL_FRAME_BYTES { bytes } else { 0 });
        if self.lease.bytes() < before {
            self.memory.wake_waiters();
        }
    }
}

impl Drop for RequestMemoryLease {
    fn drop(&mut self) {
        self.set(0);
    }
}
