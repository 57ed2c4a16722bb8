//! The writer's state: the active file, the queued operations, and the staged entries. `placing` assigns each put its position in the file,
//! in order of arrival, and `flush` writes the entries. A put waits in the queue only while the file grows, or while a roll waits for its
//! next file.
//!
//! Invariants: Entries are contiguous. The last [`TRAILER_BYTES`] of an unsealed file stay zero, so that no payload is mistaken for a
//! trailer.

use std::{collections::VecDeque, path::PathBuf, sync::Arc};

use bytes::Bytes;

use klamm_env::File;
use klamm_model::Slot;
use klamm_store::{Key, PutError, StorageError, Value, Written};
use tokio::sync::oneshot;

use crate::{
    ahead::PreallocationWindow,
    format::trailer::TRAILER_BYTES,
    staged::{STAGED_GROUP_BYTES_MAX, StagedGroup},
};

/// The append state of the journal's active file.
pub(crate) struct Writer {
    /// The active file's first slot.
    pub(crate) first: Slot,
    pub(crate) file: Arc<dyn File>,
    /// The same file, opened for appending.
    pub(crate) appender: Arc<dyn File>,
    /// The position of the next entry.
    pub(crate) end: u64,
    /// The total size of the entries that were put since the store was opened.
    pub(crate) put_bytes: u64,
    /// The position up to which the active file is preallocated.
    pub(crate) allocated: u64,
    /// Decides how much space is preallocated beyond `end`.
    pub(crate) ahead: PreallocationWindow,
    /// True while the active file is being resized. A roll waits for the resize, because a sealed file must keep its length.
    pub(crate) resizing: bool,
    /// True after a write failed on a full disk, which may have left garbage after `end`.
    pub(crate) torn: bool,
    /// The preallocated file that becomes active at the next roll.
    pub(crate) spare: Option<SpareFile>,
    pub(crate) queue: VecDeque<QueuedOperation>,
    /// The lowest slot whose put was rejected; cleared when that slot or a lower one is put again. The caller may not have seen the
    /// rejection yet, and may request a roll that assumes the entry exists.
    pub(crate) refused_slot_min: Option<Slot>,
    /// The ticket of the latest staged write. Tickets count up from 1, and all writes up to `synced_ticket` are durable.
    pub(crate) staged_ticket: u64,
    pub(crate) synced_ticket: u64,
    /// The groups of entries that wait for the flush task, in order.
    pub(crate) staged: VecDeque<StagedGroup>,
    /// The callers that wait for a sync, sorted by ticket.
    pub(crate) waiters: VecDeque<SyncWaiter>,
    /// The reason why the store has stopped accepting writes; None while it is running.
    pub(crate) stop_reason: Option<String>,
}

/// A preallocated file with a temporary name, which gets its first slot at the next roll.
pub(crate) struct SpareFile {
    pub(crate) file: Arc<dyn File>,
    /// The same file, opened for appending.
    pub(crate) appender: Arc<dyn File>,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// A request to append one entry.
pub(crate) struct Put {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) bytes: u32,
    pub(crate) written: Written,
    pub(crate) done: oneshot::Sender<Result<(), PutError>>,
}

/// An operation that is queued until the preallocation task has allocated space for it or for an earlier operation.
pub(crate) enum QueuedOperation {
    Put(Put),
    Roll {
        at: Slot,
        done: oneshot::Sender<Result<(), StorageError>>,
    },
    /// A request for space for `bytes` of entries. `done` is signaled when the allocation has succeeded or failed.
    Reservation {
        bytes: u64,
        done: oneshot::Sender<()>,
    },
}

/// The response that a waiter gets once all writes up to its ticket are durable.
pub(crate) enum SyncResponse {
    Written,
    Exists,
}

/// A caller that waits until all writes up to `ticket` are durable.
pub(crate) struct SyncWaiter {
    pub(crate) ticket: u64,
    pub(crate) done: oneshot::Sender<Result<(), PutError>>,
    pub(crate) response: SyncResponse,
}

/// The next allocation that the preallocation task should perform.
pub(crate) enum AllocationNeed {
    Nothing,
    /// The first queued operation needs `bytes_min` in the active file, and `bytes_total` together with the puts behind it. A roll needs no
    /// bytes, only a file that is neither torn nor being resized.
    Space {
        bytes_min: u64,
        bytes_total: u64,
    },
    /// No operation is waiting, but the active file should grow proactively.
    SpaceAhead,
    NextFile,
}

impl SyncWaiter {
    pub(crate) fn notify(self) {
        let _ = self.done.send(match self.response {
            SyncResponse::Written => Ok(()),
            SyncResponse::Exists => Err(PutError::Exists),
        });
    }
}

impl Writer {
    /// Returns the preallocated bytes that are still available for entries in the active file.
    pub(crate) fn space_left(&self) -> u64 {
        if self.torn {
            return 0;
        }
        self.allocated.saturating_sub(self.end + TRAILER_BYTES as u64)
    }

    /// Returns true if `bytes` of entries fit without using the reserve. If there is a spare file, it provides the reserve.
    pub(crate) fn has_space_for(&self, bytes: u64, reserve: u64) -> bool {
        bytes + if self.spare.is_none() { reserve } else { 0 } <= self.space_left()
    }

    /// Returns true if all puts are durable, nothing is queued, and no failed write has left garbage.
    pub(crate) fn is_quiescent(&self) -> bool {
        !self.torn && self.queue.is_empty() && self.synced_ticket == self.staged_ticket
    }

    /// Returns true if more space is preallocated than an idle shard needs, or than the recent load needed.
    pub(crate) fn has_surplus_space(&self) -> bool {
        self.ahead.is_above_minimum() || self.is_active_file_oversized() || self.has_surplus_spare_file()
    }

    /// Returns true if the active file has much more preallocated space than it needs.
    pub(crate) fn is_active_file_oversized(&self) -> bool {
        self.ahead.is_oversized(self.end, self.allocated)
    }

    /// Returns true if there is a spare file that is too large, or is not needed soon.
    pub(crate) fn has_surplus_spare_file(&self) -> bool {
        let is_surplus = |spare: &SpareFile| {
            self.ahead.is_oversized(0, spare.bytes) || !self.ahead.wants_next_file(self.end)
        };
        self.spare.as_ref().is_some_and(is_surplus)
    }

    /// Returns the allocation to perform proactively, before an operation has to wait for it.
    pub(crate) fn proactive_allocation(&self) -> AllocationNeed {
        if self.stop_reason.is_some() {
            AllocationNeed::Nothing
        } else if self.ahead.needs_growth(self.space_left()) {
            AllocationNeed::SpaceAhead
        } else if self.spare.is_none() && self.ahead.wants_next_file(self.end) {
            AllocationNeed::NextFile
        } else {
            AllocationNeed::Nothing
        }
    }

    /// Returns the space that the puts at the front of the queue need.
    pub(crate) fn allocation_for_queued_puts(&self) -> AllocationNeed {
        let mut bytes = self.queue.iter().map_while(|waiting| match waiting {
            QueuedOperation::Put(put) => Some(u64::from(put.bytes)),
            _ => None,
        });
        let bytes_min = bytes.next().unwrap_or_default();
        AllocationNeed::Space { bytes_min, bytes_total: bytes_min + bytes.sum::<u64>() }
    }

    /// Stages `pieces` at `position` in the active file. `entry` has their key and write notification, unless they are a file header.
    /// `rename` has the temporary and final paths of a new file.
    pub(crate) fn stage(
        &mut self,
        position: u64,
        pieces: Vec<Bytes>,
        entry: Option<(Key, Written)>,
        rename: Option<(PathBuf, PathBuf)>,
    ) {
        self.staged_ticket += 1;
        let can_extend = |last: &StagedGroup| last.first == self.first && last.bytes < STAGED_GROUP_BYTES_MAX;
        if self.staged.back().is_none_or(|last| !can_extend(last)) {
            self.staged.push_back(StagedGroup {
                first: self.first,
                file: Arc::clone(&self.appender),
                rename,
                position,
                bytes: 0,
                allocated: 0,
                pieces: Vec::new(),
                keys: Vec::new(),
                written: Vec::new(),
                ticket: 0,
            });
        }
        let last = self.staged.back_mut().expect("it was pushed");
        assert_eq!(last.end(), position, "entries lie back to back");
        last.bytes += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        last.pieces.extend(pieces);
        last.allocated = self.allocated;
        last.ticket = self.staged_ticket;
        if let Some((key, written)) = entry {
            last.keys.push(key);
            last.written.push(written);
        }
    }

    /// Drops the staged entries, and rejects all waiters and queued operations.
    pub(crate) fn reject_all_pending(&mut self, reason: &str) {
        self.staged.clear();
        for waiter in self.waiters.drain(..) {
            let _ = waiter.done.send(Err(PutError::Refused(reason.to_owned())));
        }
        self.reject_queued(reason);
    }

    /// Rejects all queued operations. They rely on the slot of the rejected put before them: a queued roll would start the next file before
    /// the entry that later fills that slot.
    pub(crate) fn reject_queued(&mut self, reason: &str) {
        self.queue.drain(..).for_each(|waiting| waiting.refuse(reason));
    }

    /// Records that the puts of these slots were rejected or aborted.
    pub(crate) fn record_rejected_slots(&mut self, slots: impl Iterator<Item = Slot>) {
        self.refused_slot_min = self.refused_slot_min.into_iter().chain(slots).min();
    }
}

impl QueuedOperation {
    pub(crate) fn refuse(self, reason: &str) {
        match self {
            Self::Put(put) => drop(put.done.send(Err(PutError::Refused(reason.to_owned())))),
            Self::Roll { done, .. } => drop(done.send(Err(StorageError::no_response(reason.to_owned())))),
            Self::Reservation { done, .. } => drop(done.send(())),
        }
    }
}
