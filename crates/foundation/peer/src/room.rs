//! Limits the number and the total size of the in-flight calls on a connection.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Limits, limits::UNCOUNTED_CALL_BYTES};

/// The semaphores that limit the in-flight calls and bytes of one connection.
#[derive(Clone)]
pub(crate) struct CallLimiter {
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    calls_max: u32,
    bytes_max: u32,
}

/// One call's share of its connection's limits, which is released on drop.
pub(crate) struct CallPermit {
    _call: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl CallLimiter {
    pub(crate) fn new(limits: &Limits) -> Self {
        let [calls_max, bytes_max] =
            [limits.calls_max, limits.calls_bytes_max].map(|max| u32::try_from(max).unwrap_or(u32::MAX));
        let [calls, bytes] = [calls_max, bytes_max].map(|max| Arc::new(Semaphore::new(max as usize)));
        Self { calls, bytes, calls_max, bytes_max }
    }

    /// Waits for the permit for a call with a body of `bytes` bytes. A body above the byte limit takes all of that limit.
    pub(crate) async fn acquire(&self, bytes: usize) -> CallPermit {
        let bytes = if bytes < UNCOUNTED_CALL_BYTES { 0 } else { bytes };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        let never_closed = "the semaphore is never closed";
        // Acquire the bytes first, so that a large call that waits for them holds no call slot that a small call could use.
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(bytes).await.expect(never_closed);
        CallPermit {
            _bytes: bytes,
            _call: Arc::clone(&self.calls).acquire_owned().await.expect(never_closed),
        }
    }

    /// Whether no call is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.available_permits() == self.calls_max as usize
    }

    /// Waits until no call is in flight.
    pub(crate) async fn wait_until_empty(&self) {
        let _all = self.calls.acquire_many(self.calls_max).await.expect("the semaphore is never closed");
    }
}
