//! Assigns positions in the active file to puts, in order of arrival. A roll starts the next file.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use klamm_model::Slot;
use klamm_store::{PutError, StorageError};
use tokio::sync::oneshot;

use crate::{
    catalog::JournalFile,
    format::{
        file_header::{FILE_HEADER_BYTES, FileHeader},
        trailer::TRAILER_BYTES,
    },
    keys::KeyIndex,
    shared::Shared,
    staged::StagedGroup,
    writer::{AllocationNeed, Put, QueuedOperation, SpareFile, SyncResponse, SyncWaiter, Writer},
};

/// The error message for a roll that fails because the disk has no space for the next file.
const NO_NEXT_FILE_MESSAGE: &str = "the next journal file could not be made";

impl Shared {
    /// Stages the put immediately, or queues it if other operations are waiting or the file must grow first.
    pub(crate) fn submit(&self, put: Put) {
        let mut writer = self.writer.lock();
        if let Some(reason) = &writer.stop_reason {
            let _ = put.done.send(Err(PutError::Refused(reason.clone())));
            return;
        }
        if !writer.queue.is_empty() {
            writer.queue.push_back(QueuedOperation::Put(put));
            return;
        }
        match self.try_stage(&mut writer, put) {
            Some(put) => writer.queue.push_back(QueuedOperation::Put(put)),
            None if self.allocation_paused.load(Ordering::Relaxed)
                || matches!(writer.proactive_allocation(), AllocationNeed::Nothing) =>
            {
                return;
            }
            None => {}
        }
        self.preallocation_needed.notify_one();
    }

    /// Requests space for `bytes` of entries, and returns a receiver that completes when the allocation has succeeded or failed. Returns
    /// None if there is enough space, if the disk was just found to be full, or if the store has stopped.
    pub(crate) fn submit_reservation(&self, bytes: u64) -> Option<oneshot::Receiver<()>> {
        let mut writer = self.writer.lock();
        let was_full = self.allocation_paused.load(Ordering::Relaxed) && writer.spare.is_none();
        if was_full || writer.stop_reason.is_some() || writer.has_space_for(bytes, self.options.reserve()) {
            return None;
        }
        let (done, receiver) = oneshot::channel();
        writer.queue.push_back(QueuedOperation::Reservation { bytes, done });
        self.preallocation_needed.notify_one();
        Some(receiver)
    }

    /// Rolls to a new file that starts at slot `at`, or queues the roll until the next file has been created.
    pub(crate) fn submit_roll(&self, at: Slot, done: oneshot::Sender<Result<(), StorageError>>) {
        let mut writer = self.writer.lock();
        if let Some(reason) = &writer.stop_reason {
            let _ = done.send(Err(StorageError::no_response(reason.clone())));
            return;
        }
        let full = self.allocation_paused.load(Ordering::Relaxed);
        if full && writer.queue.is_empty() && writer.spare.is_none() && at > writer.first {
            // The preallocation task already knows that the disk is full, and retries by itself.
            let _ = done.send(Err(StorageError::Full(NO_NEXT_FILE_MESSAGE.to_owned())));
            self.allocation_retry.notify_one();
            return;
        }
        writer.queue.push_back(QueuedOperation::Roll { at, done });
        let is_only_operation = writer.queue.len() == 1;
        drop(writer);
        if is_only_operation && !matches!(self.process_queue(), AllocationNeed::Nothing) {
            self.preallocation_needed.notify_one();
        }
    }

    /// Processes queued operations until the queue is empty or its first operation is blocked. Returns the allocation that would unblock
    /// it.
    pub(crate) fn process_queue(&self) -> AllocationNeed {
        loop {
            let mut writer = self.writer.lock();
            match writer.queue.pop_front() {
                None => return AllocationNeed::Nothing,
                Some(QueuedOperation::Put(put)) => {
                    if let Some(put) = self.try_stage(&mut writer, put) {
                        writer.queue.push_front(QueuedOperation::Put(put));
                        return writer.allocation_for_queued_puts();
                    }
                }
                Some(QueuedOperation::Reservation { bytes, done }) => {
                    let reserve = self.options.reserve();
                    if !writer.has_space_for(bytes, reserve) {
                        writer.queue.push_front(QueuedOperation::Reservation { bytes, done });
                        return AllocationNeed::Space {
                            bytes_min: bytes + reserve,
                            bytes_total: bytes + reserve,
                        };
                    }
                    let _ = done.send(());
                }
                Some(QueuedOperation::Roll { at, done }) if at <= writer.first => {
                    let message = || format!("slot {at} is below the active file's first, {}", writer.first);
                    let result =
                        if at == writer.first { Ok(()) } else { Err(StorageError::no_response(message())) };
                    let _ = done.send(result);
                }
                Some(QueuedOperation::Roll { at, done })
                    if writer.refused_slot_min.is_some_and(|slot| slot < at) =>
                {
                    let message =
                        "an entry before the next file was refused, and is not there yet".to_owned();
                    let _ = done.send(Err(StorageError::no_response(message)));
                }
                Some(roll @ QueuedOperation::Roll { .. }) if writer.torn || writer.resizing => {
                    writer.queue.push_front(roll);
                    return AllocationNeed::Space { bytes_min: 0, bytes_total: 0 };
                }
                Some(QueuedOperation::Roll { at, done }) => match writer.spare.take() {
                    None => {
                        writer.queue.push_front(QueuedOperation::Roll { at, done });
                        return AllocationNeed::NextFile;
                    }
                    Some(spare) => {
                        self.switch_to_spare_file(&mut writer, spare, at);
                        let _ = done.send(Ok(()));
                    }
                },
            }
        }
    }

    /// Rejects the first queued operation, because its allocation failed. A rejected put also rejects the rest of the queue; a rejected
    /// roll does not.
    pub(crate) fn reject_first_queued(&self, reason: &str) {
        let mut writer = self.writer.lock();
        match writer.queue.pop_front() {
            Some(QueuedOperation::Roll { done, .. }) => {
                drop(done.send(Err(StorageError::Full(reason.to_owned()))))
            }
            Some(QueuedOperation::Put(put)) => {
                writer.record_rejected_slots(std::iter::once(put.key.slot));
                QueuedOperation::Put(put).refuse(reason);
                writer.reject_queued(reason);
            }
            Some(reservation @ QueuedOperation::Reservation { .. }) => reservation.refuse(reason),
            None => {}
        }
    }

    /// Stages the put, or responds with `Exists` if its key is taken. Returns the put if the file must grow first.
    fn try_stage(&self, writer: &mut Writer, put: Put) -> Option<Put> {
        if self.is_key_taken(put.key) {
            // A caller that put the same bytes before may take `Exists` to mean "durable", so this response also waits for the sync.
            let waiter =
                SyncWaiter { ticket: writer.staged_ticket, done: put.done, response: SyncResponse::Exists };
            if writer.synced_ticket == writer.staged_ticket {
                waiter.notify();
            } else {
                writer.waiters.push_back(waiter);
            }
            return None;
        }
        if u64::from(put.bytes) > writer.space_left() {
            return Some(put);
        }
        writer.refused_slot_min = writer.refused_slot_min.filter(|slot| *slot < put.key.slot);
        let position = writer.end;
        writer.end += u64::from(put.bytes);
        writer.put_bytes += u64::from(put.bytes);
        assert!(
            writer.end + TRAILER_BYTES as u64 <= writer.allocated,
            "entries stay within the preallocated space"
        );
        {
            let mut catalog = self.catalog.lock();
            let file = catalog.get_mut(writer.first).expect("the active file is in the catalog");
            assert!(file.keys.insert(put.key, position, put.bytes), "the key was free");
        }
        writer.stage(position, put.value, Some((put.key, put.written)), None);
        writer.waiters.push_back(SyncWaiter {
            ticket: writer.staged_ticket,
            done: put.done,
            response: SyncResponse::Written,
        });
        self.publish_gauges(writer);
        self.flush_needed.notify_one();
        None
    }

    /// Records that staged entries have been written to the file `first`, up to position `end`.
    pub(crate) fn mark_written(&self, first: Slot, end: u64) {
        if let Some(file) = self.catalog.lock().get_mut(first) {
            file.end = end;
        }
    }

    /// Rejects the entries of a write that found the disk full, and all later entries. This can happen although the space was preallocated,
    /// because some file systems can't guarantee preallocated space.
    ///
    /// Returns false if this was the file's first write, or if the journal has rolled to another file since. The write must then be
    /// retried: otherwise, the next entries would be in a file without a header, or without a durable name.
    pub(crate) fn abort_staged(&self, failed: &StagedGroup, error: &io::Error) -> bool {
        let mut writer = self.writer.lock();
        if failed.first != writer.first || failed.rename.is_some() {
            return false;
        }
        let reason = format!("cannot write an entry into {}: {error}", self.path(writer.first).display());
        let later: Vec<StagedGroup> = writer.staged.drain(..).collect();
        let mut keys: Vec<_> =
            std::iter::once(failed).chain(&later).flat_map(|staged| staged.keys.iter().copied()).collect();
        keys.sort_unstable();
        writer.record_rejected_slots(keys.iter().map(|key| key.slot));
        {
            let mut catalog = self.catalog.lock();
            let file = catalog.get_mut(writer.first).expect("the active file is in the catalog");
            file.keys.remove(&keys);
            file.end = failed.position; // a sync may have failed after the write
        }
        for waiter in writer.waiters.drain(..) {
            let _ = waiter.done.send(Err(PutError::Refused(reason.clone())));
        }
        writer.reject_queued(&reason);
        (writer.end, writer.torn, writer.synced_ticket) = (failed.position, true, writer.staged_ticket);
        self.publish_gauges(&writer);
        true
    }

    /// Makes the spare file the active file, starting at slot `at`.
    fn switch_to_spare_file(&self, writer: &mut Writer, spare: SpareFile, at: Slot) {
        assert!(at > writer.first, "files follow each other");
        let header = FileHeader { shard: self.shard, first: at }.encode();
        {
            let mut catalog = self.catalog.lock();
            let old = catalog.get_mut(writer.first).expect("the active file is in the catalog");
            old.slots_end = Some(at);
            old.keys.shrink_to_fit();
            let handle = Some(Arc::clone(&spare.file));
            catalog.insert(
                at,
                JournalFile {
                    slots_end: None,
                    end: 0,
                    handle,
                    sealed: None,
                    keys: KeyIndex::default(),
                    bytes_read: 0,
                },
            );
        }
        writer.first = at;
        (writer.file, writer.appender) = (spare.file, spare.appender);
        writer.end = FILE_HEADER_BYTES as u64;
        writer.allocated = spare.bytes;
        writer.torn = false;
        writer.stage(0, vec![Bytes::copy_from_slice(&header)], None, Some((spare.path, self.path(at))));
        self.publish_gauges(writer);
        self.flush_needed.notify_one();
        self.preallocation_needed.notify_one();
    }
}
