//! How many calls may be under way on a connection, and how many bytes.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Limits, limits::SMALL_BYTES};

/// The room of a connection.
#[derive(Clone)]
pub(crate) struct Room {
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    calls_max: u32,
    bytes_max: u32,
}

/// The place of a call; given back when dropped.
pub(crate) struct Place {
    _call: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Room {
    pub(crate) fn new(limits: &Limits) -> Self {
        let [calls_max, bytes_max] =
            [limits.calls_max, limits.calls_bytes_max].map(|max| u32::try_from(max).unwrap_or(u32::MAX));
        let [calls, bytes] = [calls_max, bytes_max].map(|max| Arc::new(Semaphore::new(max as usize)));
        Self { calls, bytes, calls_max, bytes_max }
    }

    /// Waits for the place of a call with so many bytes. One that is larger than the room gets all of it.
    pub(crate) async fn enter(&self, bytes: usize) -> Place {
        let bytes = if bytes < SMALL_BYTES { 0 } else { bytes };
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        let open = "nobody closes it";
        // Bytes first: bulk that waits for them takes no place from a small call.
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(bytes).await.expect(open);
        Place { _bytes: bytes, _call: Arc::clone(&self.calls).acquire_owned().await.expect(open) }
    }

    /// Whether no call is under way.
    pub(crate) fn is_empty(&self) -> bool {
        self.calls.available_permits() == self.calls_max as usize
    }

    /// Waits until no call is under way.
    pub(crate) async fn emptied(&self) {
        let _all = self.calls.acquire_many(self.calls_max).await.expect("nobody closes it");
    }
}
