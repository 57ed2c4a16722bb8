//! Runs the pending requests through the state machine, and packs their records into entries.
//!
//! A record is replayed as soon as it is decided, so the next command sees its effect. A request is acknowledged with the last entry
//! that holds one of its records, or with a later one.

use std::mem;

use klamm_machine::{DecideContext, Decision, Machine, ReplayContext, SpaceError};
use klamm_model::{Bug, Slot, planted};
use klamm_store::{AppendError, Pace, entry::PAYLOAD_BYTES_MAX};

use super::Owner;
use crate::{
    View,
    handle::{Ack, Request},
    pipeline::{DraftEntry, Waiting},
    room::{self, SpaceBudget},
};

/// The initial capacity of an entry's buffer.
const DRAFT_CAPACITY_BYTES: usize = 256;
/// A retained slice pins its request's whole frame. So records are copied if the frame is more than this many times their size.
const PINNED_TO_RETAINED_RATIO_MAX: usize = 2;
/// The largest record. It still fits into an entry that is just below its target size.
const RECORD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX - Pace::ENTRY_BYTES_MAX;

/// The entries that are being built from one batch of requests.
struct DraftBatch<M: Machine> {
    /// The entry that receives the next record.
    draft: DraftEntry<M>,
    /// The entries that the current request has filled, and that are not appended yet.
    filled: Vec<DraftEntry<M>>,
    /// The replies that are released with the next entry to be appended.
    waiting: Vec<Waiting<M>>,
    /// The disk space that further records may use.
    budget: SpaceBudget,
    /// The size at which an entry is closed.
    entry_bytes: usize,
    now: DecideContext,
    /// True if another broker can take the shard over, so that only an append proves that this one still owns it.
    can_be_fenced: bool,
}

impl<M: Machine> DraftBatch<M> {
    fn is_draft_full(&self) -> bool {
        self.draft.bytes() >= self.entry_bytes
    }

    /// Starts a new entry, and returns the previous one.
    fn close_draft(&mut self) -> DraftEntry<M> {
        self.budget.charge_entry_header();
        mem::replace(&mut self.draft, DraftEntry::with_capacity(DRAFT_CAPACITY_BYTES))
    }
}

impl<M: Machine, V: View<M>> Owner<'_, M, V> {
    /// Decides all pending requests, and appends their records. It does not wait until they are durable.
    pub(super) async fn decide_and_append(
        &mut self,
        pending: &mut Vec<Request<M>>,
    ) -> Result<(), AppendError> {
        self.scheduler.on_batch_written(self.now(), self.in_flight.len());
        self.roll_if_full().await?;

        let context = self.context;
        let segments = &*context.store.segments;
        let now = DecideContext { epoch: self.epoch, wall_ms: self.entry_time_ms() };
        pending.iter_mut().for_each(Request::claim);

        // Space is reserved first: an append that fails after its records were replayed forces a reload of the shard.
        let is_disk_full = M::STORES_RECORDS
            && !planted(Bug::IgnoreFreeSpace)
            && segments.pressure().is_some_and(|pressure| pressure.is_full);
        let needed_bytes = if is_disk_full { 0 } else { estimate_disk_bytes(pending) };
        if let Some(reservation) = segments.make_room(needed_bytes) {
            reservation.await;
        }
        let mut budget = SpaceBudget::new(segments);
        if is_disk_full {
            budget.restrict_to_reserve();
        }

        let mut batch = DraftBatch {
            draft: DraftEntry::with_capacity(DRAFT_CAPACITY_BYTES),
            filled: Vec::new(),
            waiting: Vec::new(),
            budget,
            entry_bytes: context.store.pace.entry_bytes,
            now,
            can_be_fenced: context.store.is_shared && !planted(Bug::JudgeOnOldState),
        };
        for request in pending.drain(..) {
            let replies = self.decide_request(request, &mut batch);
            // The request's replies wait for its last entry, so they join the list after the entries that it filled are appended.
            for filled in mem::take(&mut batch.filled) {
                self.append_records(filled, mem::take(&mut batch.waiting), now.wall_ms).await;
            }
            batch.waiting.push(replies);
            if batch.is_draft_full() {
                let filled = batch.close_draft();
                self.append_records(filled, mem::take(&mut batch.waiting), now.wall_ms).await;
            }
        }
        self.append_records(batch.draft, batch.waiting, now.wall_ms).await;
        Ok(())
    }

    /// Decides a request's commands in order, and returns their replies.
    fn decide_request(&mut self, request: Request<M>, batch: &mut DraftBatch<M>) -> Waiting<M> {
        batch.draft.begin_request();
        batch.draft.proves_ownership |= request.ack == Ack::Proven && batch.can_be_fenced;
        let mut replies = Vec::with_capacity(request.commands.len());
        let mut request_bytes = 0;
        for command in request.commands {
            let (reply, record_bytes) = self.decide_command(command, batch);
            replies.push(reply);
            request_bytes += record_bytes;
        }
        if request_bytes < request.pinned_bytes / PINNED_TO_RETAINED_RATIO_MAX {
            batch.filled.iter_mut().chain([&mut batch.draft]).for_each(DraftEntry::copy_out_of_request_frame);
        }
        Waiting { reply: request.reply, replies, ack: request.ack }
    }

    /// Decides a command, adds its record to the draft and replays it. Returns the reply and the bytes that were added.
    fn decide_command(&mut self, command: M::Command, batch: &mut DraftBatch<M>) -> (M::Reply, usize) {
        let space = M::space_bytes(&command);
        let Decision { record, reply, needs_ownership_proof } = self.machine.decide(command, batch.now);
        batch.draft.proves_ownership |= needs_ownership_proof && batch.can_be_fenced;
        // A command without a record needs no space. So a duplicate batch is acknowledged even on a full disk. If it were refused, it
        // could drop out of its producer's deduplication window while later batches are accepted.
        let Some(record) = record else { return (reply, 0) };
        if !batch.budget.try_charge(space, &record) {
            return (M::refuse(reply, SpaceError::Full), 0);
        }
        if batch.is_draft_full() {
            let filled = batch.close_draft();
            batch.filled.push(filled);
        }
        let Some((record, record_bytes)) = batch.draft.push(record, RECORD_BYTES_MAX) else {
            return (M::refuse(reply, SpaceError::TooLarge), 0);
        };
        let slot = Slot(self.next.slot.0 + batch.filled.len() as u64);
        self.machine.replay(record, ReplayContext { slot, epoch: self.epoch, time_ms: batch.now.wall_ms });
        (reply, record_bytes)
    }
}

/// Estimates the disk space that the records of these requests need.
fn estimate_disk_bytes<M: Machine>(requests: &[Request<M>]) -> u64 {
    let commands = requests.iter().flat_map(|request| &request.commands);
    commands.filter_map(M::space_bytes).map(room::bytes_to_reserve).sum()
}
