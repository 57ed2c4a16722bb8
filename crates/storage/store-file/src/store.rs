//! `FileStore` and its options: construction, the background tasks, and shutdown.

use std::{
    collections::BTreeSet,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use klamm_env::{Disk, Gate};
use klamm_model::{ShardId, Slot};
use klamm_store::Lifetimes;
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinHandle};

use crate::{
    DiskSpace,
    catalog::Catalog,
    flush,
    format::{head::Heads, name::PartId},
    preallocation,
    read::ReadCaches,
    read_ahead::ReadAheadQueue,
    shared::Shared,
    writer::Writer,
};

/// The handler that is called with the reason when the process must stop, because the state on disk can no longer be trusted.
pub type FatalHandler = Arc<dyn Fn(String) + Send + Sync>;

/// The settings of a shard's file store.
#[derive(Debug, Clone)]
pub struct Options {
    /// The target length of a journal file. A file may grow beyond it.
    pub file_bytes: u64,
    /// The space that is preallocated for a new file; at least twice the reserve is used. The amount grows with the load.
    pub initial_bytes: u64,
    /// The space held back on a full disk for entries that free space. At most a quarter of `file_bytes` is used.
    pub reserve_bytes: u64,
    /// The most sealed files that are kept open.
    pub handles_max: usize,
    /// The capacity of the cache for segments' index blocks.
    pub index_cache_bytes: u64,
    /// The disk's available space, if it is monitored.
    pub space: Option<Arc<DiskSpace>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            file_bytes: 64 << 20,
            initial_bytes: 0,
            reserve_bytes: 256 << 10,
            handles_max: 64,
            index_cache_bytes: 8 << 20,
            space: None,
        }
    }
}

impl Options {
    /// Returns the most space that may be preallocated ahead of the writer.
    pub(crate) fn headroom_bytes(&self) -> u64 {
        self.space.as_ref().map_or(u64::MAX, |space| space.headroom_bytes())
    }

    /// Reports disk space that the store has used to the space monitor.
    pub(crate) fn consumed(&self, bytes: u64) {
        self.space.iter().for_each(|space| space.consumed(bytes));
    }

    /// Triggers a new measurement of the disk, because the store ran out of space or freed some.
    pub(crate) fn measure_soon(&self) {
        self.space.iter().for_each(|space| space.measure_soon());
    }

    /// Returns the effective reserve: the space held back on a full disk for entries that free space.
    pub(crate) fn reserve(&self) -> u64 {
        self.reserve_bytes.min(self.file_bytes / 4)
    }
}

/// The store for one shard's directory. Dropping it stops its flush and preallocation tasks.
pub struct FileStore {
    pub(crate) shared: Arc<Shared>,
    pub(crate) reader: Arc<ReadCaches>,
    pub(crate) read_ahead_queue: Arc<ReadAheadQueue>,
    pub(crate) head_lock: tokio::sync::Mutex<()>,
    pub(crate) seal_lock: tokio::sync::Mutex<()>,
    pub(crate) snapshot_lock: tokio::sync::Mutex<()>,
    pub(crate) merge_lock: Arc<tokio::sync::Mutex<()>>,
    /// The parts that no segment may have: those of deleted segments and of merges, which may have failed.
    pub(crate) unused_parts: Mutex<BTreeSet<PartId>>,
    pub(crate) lifetimes: Mutex<Arc<Lifetimes>>,
    /// The slots that this process last wrote to the record of deletions.
    pub(crate) recorded_deletions: Mutex<Option<Vec<Range<Slot>>>>,
    pub(crate) gaps_at_open: (Slot, u64),
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The state that `open` recovered from the directory.
pub(crate) struct RecoveredState {
    pub(crate) catalog: Catalog,
    pub(crate) writer: Writer,
    pub(crate) heads: Heads,
    /// The number of invalid ranges in the active file.
    pub(crate) gaps: u64,
}

impl FileStore {
    pub(crate) fn start(
        disk: Arc<dyn Disk>,
        folder: &Path,
        shard: ShardId,
        options: Options,
        fatal: FatalHandler,
        recovered: RecoveredState,
    ) -> Self {
        let (reader, gaps_at_open) =
            (Arc::new(ReadCaches::new(&options)), (recovered.writer.first, recovered.gaps));
        let shared = Arc::new(Shared {
            disk,
            folder: folder.to_owned(),
            shard,
            options,
            fatal,
            writer: Mutex::new(recovered.writer),
            catalog: Mutex::new(recovered.catalog),
            heads: Mutex::new(recovered.heads),
            gate: Gate::default(),
            flush_needed: Notify::new(),
            preallocation_needed: Notify::new(),
            allocation_retry: Notify::new(),
            resize_lock: Arc::default(),
            allocation_paused: AtomicBool::new(false),
            last_allocation_failed: AtomicBool::new(false),
            active_bytes: AtomicU64::new(0),
            room: AtomicU64::new(0),
            room_owed: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
        });
        shared.publish_gauges(&shared.writer.lock());
        shared.flush_needed.notify_one();
        let tasks = vec![
            tokio::spawn(flush::run(Arc::clone(&shared))),
            tokio::spawn(preallocation::run(Arc::clone(&shared))),
        ];
        Self {
            shared,
            reader,
            read_ahead_queue: Arc::default(),
            head_lock: tokio::sync::Mutex::default(),
            seal_lock: tokio::sync::Mutex::default(),
            snapshot_lock: tokio::sync::Mutex::default(),
            merge_lock: Arc::default(),
            unused_parts: Mutex::default(),
            lifetimes: Mutex::default(),
            recorded_deletions: Mutex::default(),
            gaps_at_open,
            tasks: Mutex::new(tasks),
        }
    }

    /// Lets merges store topics of different lifetimes in separate parts.
    pub fn set_lifetimes(&self, lifetimes: Arc<Lifetimes>) {
        *self.lifetimes.lock() = lifetimes;
    }

    /// Returns the number of journal syncs since the store was opened.
    pub fn syncs(&self) -> u64 {
        self.shared.syncs.load(Ordering::Relaxed)
    }

    /// Stops the tasks and rejects all pending writes. Entries that were acknowledged are already durable. Await this before the same
    /// directory is opened again in this process.
    pub async fn close(&self) {
        self.shared.close();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
            let _ = task.await;
        }
        drop(self.merge_lock.lock().await); // waits for a merge that is committing
        drop(self.shared.resize_lock.lock().await); // waits for a resize in progress
        self.shared.gate.close();
    }
}

impl Drop for FileStore {
    fn drop(&mut self) {
        self.tasks.get_mut().iter().for_each(JoinHandle::abort);
        self.shared.gate.close();
    }
}
