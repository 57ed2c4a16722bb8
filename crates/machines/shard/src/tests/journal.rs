//! A journal wrapper that lets a test delay or fail its operations.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use klamm_model::Slot;
use klamm_store::{AppendError, Entry, EntryKind, Head, Journal, StorageError, Tail, Written};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// A number of permits that no test uses up.
const UNLIMITED_PERMITS: usize = Semaphore::MAX_PERMITS / 2;

/// A journal that delegates to `inner`, with the delays and failures that its fields configure.
pub(super) struct GatedJournal {
    pub(super) inner: Arc<dyn Journal>,
    /// The time that it takes to write an entry with records.
    pub(super) write_time: Duration,
    /// Each entry with records takes one of these permits after it is written, before it is reported as durable.
    pub(super) appends: Semaphore,
    /// If set, every read fails with this error.
    pub(super) read_error: Mutex<Option<StorageError>>,
    /// Each trim takes one of these permits before it runs.
    pub(super) trims: Semaphore,
    pub(super) trims_requested: AtomicU32,
    /// The number of upcoming trims that fail.
    pub(super) trim_failures_left: AtomicU32,
    /// If true, every append fails for lack of space, and is counted in `failed_appends`.
    pub(super) full: AtomicBool,
    pub(super) failed_appends: AtomicU32,
}

impl GatedJournal {
    /// Wraps a journal. All calls pass through until a field is changed.
    pub(super) fn over(inner: &Arc<dyn Journal>) -> Self {
        Self {
            inner: Arc::clone(inner),
            write_time: Duration::ZERO,
            appends: Semaphore::new(UNLIMITED_PERMITS),
            read_error: Mutex::new(None),
            trims: Semaphore::new(UNLIMITED_PERMITS),
            trims_requested: AtomicU32::new(0),
            trim_failures_left: AtomicU32::new(0),
            full: AtomicBool::new(false),
            failed_appends: AtomicU32::new(0),
        }
    }
}

#[async_trait]
impl Journal for GatedJournal {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        if self.full.load(Ordering::Relaxed) {
            self.failed_appends.fetch_add(1, Ordering::Relaxed);
            return Err(AppendError::Io(entry.header.key.slot, "no space".to_owned()));
        }
        let gated = entry.header.kind == EntryKind::Records;
        if gated {
            tokio::time::sleep(self.write_time).await;
        }
        self.inner.append(entry, written).await?;
        if gated {
            self.appends.acquire().await.expect("never closed").forget();
        }
        Ok(())
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        if let Some(error) = self.read_error.lock().clone() {
            return Err(error);
        }
        self.inner.read(from, bytes_max).await
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        self.inner.tail().await
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.inner.head().await
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        self.trims_requested.fetch_add(1, Ordering::Relaxed);
        let decrement = |left: u32| left.checked_sub(1);
        if self.trim_failures_left.try_update(Ordering::Relaxed, Ordering::Relaxed, decrement).is_ok() {
            return Err(StorageError::not_trimmed("no space"));
        }
        self.trims.acquire().await.expect("never closed").forget();
        self.inner.trim(head).await
    }
}
