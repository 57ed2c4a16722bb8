//! The state that the store shares with its flush and preallocation tasks. Lock order: writer, catalog, heads. None of these locks is held
//! across an await.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use klamm_env::{Disk, File, Gate};
use klamm_model::{ShardId, Slot};
use klamm_store::{Key, PutError, SegmentId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::{
    FatalHandler, Options,
    catalog::Catalog,
    error::{exhaustion_advice, is_resource_exhausted},
    format::{file_header::FILE_HEADER_BYTES, head::Heads, name::FileId},
    writer::{SyncResponse, SyncWaiter, Writer},
};

/// The reserve divided by this number is set aside for takeovers and checkpoints only.
const TAKEOVER_RESERVE_DIVISOR: u64 = 4;

/// The state of one shard's file store.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) folder: PathBuf,
    pub(crate) shard: ShardId,
    pub(crate) options: Options,
    pub(crate) fatal: FatalHandler,
    pub(crate) writer: Mutex<Writer>,
    pub(crate) catalog: Mutex<Catalog>,
    pub(crate) heads: Mutex<Heads>,
    /// Closed when the store is closed or dropped, which blocks all further appends.
    pub(crate) gate: Gate,
    /// Wakes the flush task when entries are staged.
    pub(crate) flush_needed: Notify,
    /// Wakes the preallocation task when there may be something to allocate.
    pub(crate) preallocation_needed: Notify,
    /// Asks the preallocation task to retry on a full disk, because space is wanted or was freed.
    pub(crate) allocation_retry: Notify,
    /// Held while the active file is being resized.
    pub(crate) resize_lock: Arc<tokio::sync::Mutex<()>>,
    /// True from a failed allocation until the next retry; nothing is allocated proactively meanwhile. Implies `last_allocation_failed`.
    pub(crate) allocation_paused: AtomicBool,
    /// True if the most recent allocation failed for lack of space or file descriptors.
    pub(crate) last_allocation_failed: AtomicBool,
    pub(crate) active_bytes: AtomicU64,
    pub(crate) room: AtomicU64,
    pub(crate) room_owed: AtomicU64,
    pub(crate) syncs: AtomicU64,
}

/// An error from waiting for staged entries to become durable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    /// The store had already stopped, with this message.
    #[error("{0}")]
    Stopped(String),
    #[error(transparent)]
    Write(PutError),
    #[error("the store is closed")]
    Closed,
}

impl Shared {
    pub(crate) fn journal_dir(&self) -> PathBuf {
        self.folder.join("journal")
    }

    /// Returns the path of the journal file that starts at slot `first`.
    pub(crate) fn path(&self, first: Slot) -> PathBuf {
        self.file_path(FileId::Segment(SegmentId::sealed(first)))
    }

    pub(crate) fn file_path(&self, file: FileId) -> PathBuf {
        self.journal_dir().join(file.file_name())
    }

    /// Returns the open handle of an unsealed file, for reading.
    pub(crate) fn unsealed_handle(&self, first: Slot) -> io::Result<Arc<dyn File>> {
        let handle = self.catalog.lock().get(first).and_then(|file| file.handle.clone());
        handle.ok_or_else(|| io::Error::other("the file is not open"))
    }

    /// Returns the slot of the highest head marker. The journal is trimmed below it.
    pub(crate) fn head_slot(&self) -> Slot {
        self.heads.lock().last_key_value().map_or(Slot(0), |(slot, _)| *slot)
    }

    /// Returns true if the key can't be put any more: its entry exists, or its slot was trimmed.
    pub(crate) fn is_key_taken(&self, key: Key) -> bool {
        key.slot < self.head_slot() || self.catalog.lock().find(key).is_some()
    }

    /// Updates `active_bytes`, `room` and `room_owed` from the writer's state, so that they can be read without its lock.
    pub(crate) fn publish_gauges(&self, writer: &Writer) {
        self.active_bytes.store(writer.end - FILE_HEADER_BYTES as u64, Ordering::Relaxed);
        let left = writer.space_left();
        let (room, owed) = match &writer.spare {
            // While allocations succeed, the capacity is unlimited: a put of any size just waits for the file to grow.
            _ if !self.last_allocation_failed.load(Ordering::Relaxed) => (u64::MAX, u64::MAX),
            Some(spare) => {
                let room = left + spare.bytes - FILE_HEADER_BYTES as u64;
                (room, room)
            }
            None => {
                let reserve = self.options.reserve();
                (left.saturating_sub(reserve), left.saturating_sub(reserve / TAKEOVER_RESERVE_DIVISOR))
            }
        };
        self.room.store(room, Ordering::Relaxed);
        self.room_owed.store(owed, Ordering::Relaxed);
    }

    /// Stops the store after a fatal error. Rejects all pending and future writes, and calls the `fatal` handler to stop the process.
    pub(crate) fn stop_with_fatal_error(&self, message: String) {
        {
            let mut writer = self.writer.lock();
            if writer.stop_reason.is_some() {
                return;
            }
            writer.stop_reason = Some(message.clone());
            writer.reject_all_pending(&message);
        }
        tracing::error!(shard = self.shard.0, "{message}; the process must end");
        (self.fatal)(message);
    }

    /// Rejects all pending and future writes, without reporting a fatal error.
    pub(crate) fn close(&self) {
        let mut writer = self.writer.lock();
        let reason = "the store is closed".to_owned();
        writer.reject_all_pending(&reason);
        writer.stop_reason.get_or_insert(reason);
    }

    /// Records a successful allocation, which ends the disk-full state.
    pub(crate) fn record_allocation_success(&self, writer: &Writer) {
        self.allocation_paused.store(false, Ordering::Relaxed);
        if self.last_allocation_failed.swap(false, Ordering::Relaxed) {
            tracing::info!(shard = self.shard.0, "the disk has space again");
        }
        self.publish_gauges(writer);
    }

    /// Handles a failed allocation. A lack of space or file descriptors pauses preallocation until a retry; any other error stops the
    /// process.
    pub(crate) fn handle_allocation_error(&self, context: &str, error: &io::Error) {
        if !is_resource_exhausted(error) {
            self.stop_with_fatal_error(format!("{context} in {}: {error}", self.folder.display()));
            return;
        }
        self.options.measure_soon();
        let is_first_failure = {
            // Hold the writer's lock, so that a submitter that sees the disk-full state also sees the updated capacity.
            let writer = self.writer.lock();
            self.allocation_paused.store(true, Ordering::Relaxed);
            let is_first_failure = !self.last_allocation_failed.swap(true, Ordering::Relaxed);
            self.publish_gauges(&writer);
            is_first_failure
        };
        if is_first_failure {
            tracing::warn!(
                shard = self.shard.0,
                folder = %self.folder.display(),
                room = self.room.load(Ordering::Relaxed),
                "{context}: {error}; {}, it is tried again once a second",
                exhaustion_advice(error)
            );
        }
    }

    /// Waits until all entries that were staged before this call are durable.
    pub(crate) async fn wait_until_durable(&self) -> Result<(), SyncError> {
        let (done, receiver) = oneshot::channel();
        {
            let mut writer = self.writer.lock();
            if let Some(reason) = &writer.stop_reason {
                return Err(SyncError::Stopped(reason.clone()));
            }
            if writer.synced_ticket == writer.staged_ticket {
                return Ok(());
            }
            let ticket = writer.staged_ticket;
            writer.waiters.push_back(SyncWaiter { ticket, done, response: SyncResponse::Written });
        }
        self.flush_needed.notify_one();
        match receiver.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(SyncError::Write(error)),
            Err(_) => Err(SyncError::Closed),
        }
    }
}
