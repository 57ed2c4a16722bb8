//! The state that the store and its two tasks share. Lock order: writer, catalog, heads. No lock is held across an
//! await.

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
use klamm_store::{Key, NewerSet, PutError, SegmentError, SegmentId, index::IndexError};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::{
    Fatal, Options,
    catalog::Catalog,
    error::{is_scarce, remedy},
    format::{file_header::FILE_HEADER_BYTES, head::Heads, name::file_name},
    writer::{After, Waiter, Writer},
};

/// This part of the reserve is for takeovers and checkpoints alone.
const LAST_PARTS: u64 = 4;

/// One shard's state.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) folder: PathBuf,
    pub(crate) shard: ShardId,
    pub(crate) options: Options,
    pub(crate) fatal: Fatal,
    pub(crate) writer: Mutex<Writer>,
    pub(crate) catalog: Mutex<Catalog>,
    pub(crate) heads: Mutex<Heads>,
    /// Closed when nothing more may be written.
    pub(crate) gate: Gate,
    /// There is something to write.
    pub(crate) dirty: Notify,
    /// The preallocation has something to do.
    pub(crate) work: Notify,
    /// Somebody would like more room while the disk is full.
    pub(crate) asked: Notify,
    /// Taken while the length of a file changes.
    pub(crate) resize_turn: Arc<tokio::sync::Mutex<()>>,
    /// There was no space a moment ago: no more is asked for now. Then `is_scarce` holds, too.
    pub(crate) full: AtomicBool,
    /// There was no space the last time that some was asked for.
    pub(crate) is_scarce: AtomicBool,
    pub(crate) active_bytes: AtomicU64,
    pub(crate) room: AtomicU64,
    pub(crate) room_owed: AtomicU64,
    pub(crate) syncs: AtomicU64,
    /// The segments and snapshot chunks in which a read has found a format of a later release.
    pub(crate) newer_segments: NewerSet<SegmentId>,
    pub(crate) newer_chunks: NewerSet<String>,
}

/// Why written data did not become durable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    /// The store had already stopped, with this message.
    #[error("{0}")]
    Dead(String),
    #[error(transparent)]
    Write(PutError),
    #[error("the store is closed")]
    Closed,
}

impl Shared {
    pub(crate) fn journal(&self) -> PathBuf {
        self.folder.join("journal")
    }

    /// Converts an error in `part` of a segment's index to the released error, and records whether a later release wrote the index.
    pub(crate) fn unreadable_index(&self, id: SegmentId, part: &str, error: &IndexError) -> SegmentError {
        if error.is_newer() {
            self.newer_segments.insert(id);
        }
        SegmentError::Damaged { id, what: format!("{part}: {error}") }
    }

    /// The file that begins with a slot.
    pub(crate) fn path(&self, first: Slot) -> PathBuf {
        self.segment_path(SegmentId::sealed(first))
    }

    /// The file of a segment.
    pub(crate) fn segment_path(&self, id: SegmentId) -> PathBuf {
        self.journal().join(file_name(id))
    }

    /// The handle for reading of a file that is not sealed.
    pub(crate) fn handle_of(&self, first: Slot) -> io::Result<Arc<dyn File>> {
        let handle = self.catalog.lock().get(first).and_then(|file| file.handle.clone());
        handle.ok_or_else(|| io::Error::other("the file is not open"))
    }

    /// The highest head marker's slot: all below it is trimmed.
    pub(crate) fn head_slot(&self) -> Slot {
        self.heads.lock().last_key_value().map_or(Slot(0), |(slot, _)| *slot)
    }

    /// Whether a put of the key comes too late.
    pub(crate) fn taken(&self, key: Key) -> bool {
        key.slot < self.head_slot() || self.catalog.lock().find(key).is_some()
    }

    /// Publishes what a change of the writer means for readers of the gauges.
    pub(crate) fn publish(&self, writer: &Writer) {
        self.active_bytes.store(writer.end - FILE_HEADER_BYTES as u64, Ordering::Relaxed);
        let left = writer.space_left();
        let (room, owed) = match &writer.spare {
            // Files grow: what is asked meanwhile waits, however much it is.
            _ if !self.is_scarce.load(Ordering::Relaxed) => (u64::MAX, u64::MAX),
            Some(spare) => {
                let room = left + spare.bytes - FILE_HEADER_BYTES as u64;
                (room, room)
            }
            None => {
                let reserve = self.options.reserve();
                (left.saturating_sub(reserve), left.saturating_sub(reserve / LAST_PARTS))
            }
        };
        self.room.store(room, Ordering::Relaxed);
        self.room_owed.store(owed, Ordering::Relaxed);
    }

    /// Ends the shard: nothing is acknowledged any more, and the process is told to end.
    pub(crate) fn die(&self, message: String) {
        {
            let mut writer = self.writer.lock();
            if writer.dead.is_some() {
                return;
            }
            writer.dead = Some(message.clone());
            writer.refuse_all(&message);
        }
        tracing::error!(shard = self.shard.0, "{message}; the process must end");
        (self.fatal)(message);
    }

    /// Refuses all further work without calling it an error.
    pub(crate) fn close(&self) {
        let mut writer = self.writer.lock();
        let why = "the store is closed".to_owned();
        writer.refuse_all(&why);
        writer.dead.get_or_insert(why);
    }

    /// Space was made.
    pub(crate) fn has_space(&self, writer: &Writer) {
        self.full.store(false, Ordering::Relaxed);
        if self.is_scarce.swap(false, Ordering::Relaxed) {
            tracing::info!(shard = self.shard.0, "the disk has space again");
        }
        self.publish(writer);
    }

    /// No space could be made: where there was none it is asked for later, anything else ends the process.
    pub(crate) fn has_no_space(&self, what: &str, error: &io::Error) {
        if !is_scarce(error) {
            self.die(format!("{what} in {}: {error}", self.folder.display()));
            return;
        }
        self.options.measure_soon();
        let is_news = {
            // Whoever sees that it is full sees the room that there is, too.
            let writer = self.writer.lock();
            self.full.store(true, Ordering::Relaxed);
            let is_news = !self.is_scarce.swap(true, Ordering::Relaxed);
            self.publish(&writer);
            is_news
        };
        if is_news {
            tracing::warn!(
                shard = self.shard.0,
                folder = %self.folder.display(),
                room = self.room.load(Ordering::Relaxed),
                "{what}: {error}; {}, it is tried again once a second",
                remedy(error)
            );
        }
    }

    /// Returns once all that was written before the call is durable.
    pub(crate) async fn durable(&self) -> Result<(), SyncError> {
        let (done, answer) = oneshot::channel();
        {
            let mut writer = self.writer.lock();
            if let Some(why) = &writer.dead {
                return Err(SyncError::Dead(why.clone()));
            }
            if writer.synced == writer.written {
                return Ok(());
            }
            let ticket = writer.written;
            writer.waiters.push_back(Waiter { ticket, done, after: After::Written });
        }
        self.dirty.notify_one();
        match answer.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(SyncError::Write(error)),
            Err(_) => Err(SyncError::Closed),
        }
    }
}
