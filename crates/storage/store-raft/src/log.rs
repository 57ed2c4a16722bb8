//! The log that all groups of a broker share. It is one journal on one disk, so that one sync serves all groups.
//!
//! A *kept file* is a complete log file that stays on disk after the log has been trimmed past it, because values still point into it.
//!
//! Invariant: an appended record gets its slot immediately, and records are written in slot order. A slot below the one that was passed to
//! [`SharedLog::trim`] is never read again.

mod append;
mod writer;

use std::{collections::BTreeMap, io, ops::Range};

use bytes::Bytes;
use klamm_env::watch;
use klamm_machine::Corrupt;
use klamm_model::{BrokerId, Epoch, Offset, PartitionId, ShardId, Slot, TopicId};
use klamm_store::Place::{Journal, Segment};
use klamm_store::{
    AcquireError, BatchAt, BatchTime, Claim, Entry, EntryHash, EntryKind, Fault, Head, Key, Nonce, SegmentId,
    ShardStore, SpacePressure, StorageError, acquire, flatten,
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, task::JoinHandle};

pub(crate) use self::append::AppendPermit;
use self::writer::WriterJob;
use crate::pieces::{Location, Piece};

/// The capacity of the writer's queue. A group that appends while it is full has to wait.
const QUEUED_JOBS_MAX: usize = 1024;
const REPLAY_READ_BYTES: usize = 16 << 20;

/// Why the shared log could not be opened, or its space could not be freed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A record has a valid checksum, but can't be decoded.
    #[error(transparent)]
    Record(#[from] Corrupt),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl LogError {
    /// Returns whether the log is damaged, rather than written by a newer release or out of reach.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Acquire(error) => error.fault() == Fault::Damaged,
            Self::Storage(error) => error.fault() == Fault::Damaged,
            Self::Record(_) | Self::Io(_) => false,
        }
    }
}

/// Returns whether a read of the log failed because a newer release wrote the entry.
pub(crate) fn is_from_newer_release(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(StorageError::TooNew(..)))
}

/// A callback that is called when an entry is durable, or with the error if it never will be.
pub(crate) type DurableCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The position of the next entry, and the index of the log's files and entries.
struct LogEnd {
    next: Key,
    hash: EntryHash,
    /// The payload bytes appended since the last roll.
    file_bytes: u64,
    /// The first slot of each file, with the key and hash of the entry there once it is known.
    files: BTreeMap<Slot, Option<(Key, EntryHash)>>,
    /// The epoch and payload size of each entry that has a payload.
    entries: BTreeMap<Slot, (Epoch, u32)>,
    /// The slot ranges of the kept files, by first slot. They are sealed, and stay until [`SharedLog::delete`].
    kept: BTreeMap<Slot, Range<Slot>>,
}

/// The on-disk log that holds the Raft records of all groups on this broker.
pub(crate) struct SharedLog {
    store: ShardStore,
    shard: ShardId,
    writer: BrokerId,
    nonce: Nonce,
    file_bytes: u64,
    end: Mutex<LogEnd>,
    jobs: mpsc::Sender<WriterJob>,
    /// The durable end of the log: all slots below it are synced.
    durable: watch::Receiver<Slot>,
    task: JoinHandle<()>,
}

impl SharedLog {
    /// Opens the log in `store`, and passes all of its entries to `replay` in order. Nothing else may use the store.
    pub(crate) async fn open(
        store: ShardStore,
        claim: Claim,
        file_bytes: u64,
        mut replay: impl FnMut(Slot, Bytes) -> Result<(), Corrupt>,
    ) -> Result<Self, LogError> {
        let ownership = acquire(&*store.journal, claim).await?;
        let start = ownership.head.as_ref().map_or(Slot(0), |head| head.slot);
        let sealed = store.segments.list().await?;
        let kept: BTreeMap<_, _> = sealed.into_iter().map(|info| (info.id.first, info.slots)).collect();
        let mut files = BTreeMap::from([(start, None)]);
        // Include kept files: one may have been sealed just before a trim that did not complete.
        for slots in store.segments.unsealed().iter().chain(kept.range(start..).map(|(_, slots)| slots)) {
            files.insert(slots.start, None);
            files.insert(slots.end, None);
        }
        let (mut next_slot, mut sizes) = (start, BTreeMap::new());
        while next_slot < ownership.next.slot {
            let entries = store.journal.read(next_slot, REPLAY_READ_BYTES).await?;
            for Entry { header, payload } in entries {
                if let Some(first) = files.get_mut(&header.key.slot) {
                    *first = Some((header.key, header.hash()));
                }
                next_slot = header.key.slot.next();
                if header.payload_bytes > 0 {
                    sizes.insert(header.key.slot, (header.key.epoch, header.payload_bytes));
                }
                if header.kind == EntryKind::Records {
                    replay(header.key.slot, flatten(payload))?;
                }
            }
        }
        let (jobs, receiver) = mpsc::channel(QUEUED_JOBS_MAX);
        let (durable_sender, durable) = watch::channel(ownership.next.slot);
        let task = tokio::spawn(writer::run(store.clone(), receiver, durable_sender));
        let file_start = files.last_key_value().map_or(start, |(slot, _)| *slot);
        tracing::debug!(slots = ownership.next.slot.0 - start.0, %file_start, "read the log of the replicas");
        let end = LogEnd {
            next: ownership.next,
            hash: ownership.hash,
            file_bytes: store.segments.active_bytes(),
            files,
            entries: sizes,
            kept,
        };
        Ok(Self {
            store,
            shard: claim.shard,
            writer: claim.writer,
            nonce: ownership.nonce,
            file_bytes,
            end: Mutex::new(end),
            jobs,
            durable,
            task,
        })
    }

    /// Waits until the oldest entry that is not durable is, if there is one.
    pub(crate) async fn wait_for_pending_write(&self) -> io::Result<()> {
        let durable = self.durable();
        if durable < self.next_slot() { self.wait_durable(durable).await } else { Ok(()) }
    }

    /// Returns the size at which the log rolls to a new file.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns this disk's space pressure, or None if it has enough free space.
    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        self.store.segments.pressure()
    }

    /// Returns the slot range and the size of the file that is being written.
    pub(crate) fn active_file(&self) -> (Range<Slot>, u64) {
        let end = self.end.lock();
        let start = end.files.last_key_value().map_or(Slot(0), |(slot, _)| *slot);
        (start..end.next.slot, self.store.segments.active_bytes())
    }

    pub(crate) fn next_slot(&self) -> Slot {
        self.end.lock().next.slot
    }

    /// Returns the durable end of the log: all slots below it are synced.
    pub(crate) fn durable(&self) -> Slot {
        *self.durable.borrow()
    }

    /// Waits until a slot is durable.
    pub(crate) async fn wait_durable(&self, slot: Slot) -> io::Result<()> {
        let mut durable = self.durable.clone();
        let written = durable.wait_for(|durable| *durable > slot).await.map(drop);
        written.map_err(|_| closed())
    }

    /// Makes the next entry start a new file, and returns that entry's slot.
    pub(crate) fn roll(&self) -> Slot {
        let mut end = self.end.lock();
        end.file_bytes = self.file_bytes;
        end.next.slot
    }

    /// Returns the first slot of the log.
    pub(crate) fn start(&self) -> Slot {
        self.end.lock().files.first_key_value().map_or(Slot(0), |(slot, _)| *slot)
    }

    /// Reads the payload of the entry at `slot`.
    pub(crate) async fn read(&self, slot: Slot) -> io::Result<Bytes> {
        let read = self.read_from(slot, 1).await?.next();
        Ok(read.expect("one was read").1)
    }

    /// Reads the payloads of the entry at `slot` and of the following ones, until they total `bytes_max` bytes.
    pub(crate) async fn read_from(
        &self,
        slot: Slot,
        bytes_max: usize,
    ) -> io::Result<impl Iterator<Item = (Slot, Bytes)>> {
        let mut durable = self.durable.clone();
        let written = durable.wait_for(|durable| *durable > slot).await.map(|durable| *durable);
        let end = written.map_err(|_| closed())?;
        let entries = self.store.journal.read(slot, bytes_max).await.map_err(io::Error::other)?;
        if entries.first().is_none_or(|entry| entry.header.key.slot != slot) {
            return Err(io::Error::other(format!("slot {slot} of the replicas' log is not there")));
        }
        let payloads = entries.into_iter().map(|entry| (entry.header.key.slot, flatten(entry.payload)));
        Ok(payloads.take_while(move |(slot, _)| *slot < end))
    }

    /// Reads pieces from the log or from kept files, with one call to the store, which coalesces adjacent reads. No checksum is verified.
    pub(crate) async fn read_pieces(&self, pieces: &[Piece]) -> io::Result<Vec<Bytes>> {
        let (mut batches, mut newest) = (Vec::with_capacity(pieces.len()), None::<Slot>);
        for piece in pieces {
            let place = match piece.location {
                Location::Kept { file, offset } => Segment { id: SegmentId::sealed(file), position: offset },
                Location::Log { slot, offset } => {
                    newest = newest.max(Some(slot));
                    Journal { key: self.key(slot)?, at: u32::try_from(offset).map_err(io::Error::other)? }
                }
                _ => return Err(io::Error::other("a piece is not in the replicas' log")),
            };
            batches.push(batch(0, place, u32::try_from(piece.bytes).map_err(io::Error::other)?));
        }
        // An entry may be applied before it is durable on this disk.
        if let Some(slot) = newest {
            self.wait_durable(slot).await?;
        }
        let values = self.store.segments.read(&batches).await.map_err(io::Error::other)?;
        Ok(values.into_iter().map(flatten).collect())
    }

    fn key(&self, slot: Slot) -> io::Result<Key> {
        let key = self.end.lock().entries.get(&slot).map(|(epoch, _)| Key { epoch: *epoch, slot });
        key.ok_or_else(|| io::Error::other(format!("slot {slot} of the replicas' log is not there")))
    }

    /// Seals a complete file as a kept file, which survives a trim. Returns the position of each entry's payload in that file.
    pub(crate) async fn seal_as_kept_file(
        &self,
        slots: Range<Slot>,
    ) -> Result<BTreeMap<Slot, u64>, LogError> {
        let partition = PartitionId { topic: TopicId([0; 16]), index: 0 };
        let entries: Vec<_> = {
            let end = self.end.lock();
            end.entries.range(slots.clone()).map(|(slot, entry)| (*slot, *entry)).collect()
        };
        let batches = (0..).zip(&entries).map(|(number, (slot, (epoch, bytes)))| {
            let place = Journal { key: Key { epoch: *epoch, slot: *slot }, at: 0 };
            (partition, batch(number, place, *bytes))
        });
        let (segments, id) = (&self.store.segments, SegmentId::sealed(slots.start));
        let is_sealed = self.end.lock().kept.contains_key(&slots.start);
        let extents = if is_sealed {
            let sealed = segments.list().await?;
            sealed.into_iter().find(|info| info.id == id).map(|info| info.extents).unwrap_or_default()
        } else {
            segments.seal(slots.clone(), batches.collect()).await?.extents
        };
        let mut positions = BTreeMap::new();
        for extent in &extents {
            let placed = segments.index(id, extent).await?;
            for ((slot, _), batch) in entries.iter().zip(placed) {
                if let Segment { position, .. } = batch.place {
                    positions.insert(*slot, position);
                }
            }
        }
        self.end.lock().kept.insert(slots.start, slots);
        Ok(positions)
    }

    /// Returns the first slots of the kept files that lie before the start of the log.
    pub(crate) fn kept_files(&self) -> Vec<Slot> {
        let end = self.end.lock();
        let start = end.files.first_key_value().map_or(Slot(0), |(slot, _)| *slot);
        end.kept.iter().filter(|(_, slots)| slots.end <= start).map(|(file, _)| *file).collect()
    }

    /// Returns whether the kept file with this first slot exists.
    pub(crate) fn has_kept_file(&self, file: Slot) -> bool {
        self.end.lock().kept.contains_key(&file)
    }

    /// Returns whether a kept file before the start of the log starts below `slot`.
    pub(crate) fn has_kept_file_below(&self, slot: Slot) -> bool {
        let (start, end) = (self.start(), self.end.lock());
        end.kept.values().next().is_some_and(|slots| slots.start < slot && slots.end <= start)
    }

    /// Deletes a kept file.
    pub(crate) async fn delete(&self, file: Slot) -> Result<(), LogError> {
        self.store.segments.delete(SegmentId::sealed(file)).await?;
        self.end.lock().kept.remove(&file);
        Ok(())
    }

    /// Returns the slot range and payload size of each complete file in the log, oldest first.
    pub(crate) fn files(&self) -> Vec<(Range<Slot>, u64)> {
        let (unsealed, end) = (self.store.segments.unsealed(), self.end.lock());
        let start = end.files.first_key_value().map_or(Slot(0), |(slot, _)| *slot);
        let kept = end.kept.range(start..).map(|(_, slots)| slots.clone());
        let mut files: Vec<_> = unsealed.into_iter().chain(kept).collect();
        files.sort_unstable_by_key(|slots| slots.start);
        let bytes = |slots: &Range<Slot>| {
            end.entries.range(slots.clone()).map(|(_, (_, bytes))| u64::from(*bytes)).sum()
        };
        files.into_iter().map(|slots| (slots.clone(), bytes(&slots))).collect()
    }

    /// Trims the log to the last file boundary at or below the slot `needed`. Earlier files are deleted, unless they are kept files.
    pub(crate) async fn trim(&self, needed: Slot) -> Result<(), LogError> {
        let mut below: Vec<_> = self.files().into_iter().map(|(slots, _)| slots).collect();
        below.retain(|slots| slots.end <= needed);
        let Some(start) = below.last().map(|slots| slots.end) else { return Ok(()) };
        let Some(Some((key, hash))) = self.end.lock().files.get(&start).copied() else { return Ok(()) };
        let mut durable = self.durable.clone();
        let written = durable.wait_for(|durable| *durable > key.slot).await.map(drop);
        written.map_err(|_| closed())?;
        let head = Head { slot: key.slot, key_epoch: key.epoch, hash, checkpoint: Bytes::new() };
        self.store.journal.trim(head).await?;
        for slots in below {
            if !self.end.lock().kept.contains_key(&slots.start) {
                let id = SegmentId::sealed(slots.start);
                self.store.segments.delete(id).await?;
            }
        }
        let mut end = self.end.lock();
        end.files = end.files.split_off(&start);
        end.entries = end.entries.split_off(&start);
        Ok(())
    }
}

/// Describes a byte range of the log as a batch, which is the unit that the segment store reads and indexes.
fn batch(offset: Offset, place: klamm_store::Place, bytes: u32) -> BatchAt {
    BatchAt { base_offset: offset, last_offset: offset, time: BatchTime::Unknown, place, bytes }
}

impl Drop for SharedLog {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn closed() -> io::Error {
    io::Error::other("the log is closed")
}

/// Builds the claim with which [`SharedLog::open`] takes the log over from the previous process.
pub(crate) fn claim(shard: ShardId, writer: BrokerId, nonce: [u8; 16], time_ms: i64) -> Claim {
    Claim { shard, writer, nonce: Nonce(nonce), time_ms, epoch_above: Epoch(0), only_at: None }
}
