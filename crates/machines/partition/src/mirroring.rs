//! Mirrored partitions, which copy a partition of another cluster (`docs/adr/0045`). The batches keep their offsets, and get this cluster's
//! leader epoch.
//!
//! Invariants: A mirror appends only directly after its own last append, and never after the partition is sealed. So a stale or repeated
//! step overwrites nothing, and appends nothing after a local producer's record. The partition stores no state for the source's producers.
//! The outcome of each batch's transaction is already known at the source, so only aborted transactions are open here, until their markers
//! arrive.

use klamm_machine::{DecideContext, Decision};
use klamm_model::{Offset, PartitionId};
use klamm_records::{EndTxnMarker, PatchedHead, ValidBatch};

use crate::{MovePhase, Partition, PartitionRecord, Partitions, Reply, StoredBatch, Transactions};

/// The transaction number of all mirrored transactions. Coordinators number theirs from 1.
const MIRRORED_TRANSACTION_NUMBER: u64 = 0;

/// The progress of mirroring into a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorProgress {
    /// The exclusive end of the offsets that were copied from the source. They may have gaps.
    pub end: Offset,
    /// Whether the partition was promoted, so that it accepts no more mirrored batches.
    pub is_sealed: bool,
}

/// One step of mirroring a partition from another cluster.
#[derive(Debug)]
pub enum MirrorStep {
    /// Append a batch that was copied from the source cluster.
    Append {
        /// The expected log end offset. The step is rejected if the actual one differs.
        after: Offset,
        /// The batch, whose base offset is at least `after`.
        batch: ValidBatch,
        /// Whether the batch has the records or the marker of an aborted transaction.
        is_aborted: bool,
    },
    /// Discard the log and restart it at a later offset, because the source has no records before that offset.
    Skip {
        /// The expected log end offset. The step is rejected if the actual one differs.
        after: Offset,
        /// The new log start offset, which is also the new log end offset.
        to: Offset,
    },
    /// Advance the log start offset, to follow a deletion at the source.
    Start {
        /// The expected log end offset. The step is rejected if the actual one differs.
        after: Offset,
        /// The new log start offset, which is at most the log end offset.
        to: Offset,
    },
    /// Abort one open transaction. If none is open, seal the partition against further mirror steps.
    Seal,
}

/// The reason that a mirror step was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorError {
    /// This shard does not serve the partition, or the step does not match the log end offset.
    Stale,
    /// The partition is sealed, or has records that a mirror did not write.
    NotMirrored,
    /// The reserved offsets are used up. The caller must reserve more and retry.
    Unreserved,
}

type MirrorOutcome = Result<(Option<PartitionRecord>, MirrorProgress), MirrorError>;

impl Partitions {
    pub(crate) fn mirror(
        &self,
        id: PartitionId,
        step: MirrorStep,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        let partition = self.get(id).filter(|partition| partition.phase == MovePhase::Serving);
        match partition.ok_or(MirrorError::Stale).and_then(|partition| partition.mirror(id, step, now)) {
            Ok((Some(record), after)) => Decision::record(record, Reply::MirrorProgress(Ok(after))),
            Ok((None, after)) => Decision::reply(Reply::MirrorProgress(Ok(after))),
            Err(error) => Decision::reply(Reply::MirrorProgress(Err(error))),
        }
    }
}

impl Partition {
    fn mirror(&self, id: PartitionId, step: MirrorStep, now: DecideContext) -> MirrorOutcome {
        match step {
            MirrorStep::Append { after, batch, is_aborted } => {
                let base_offset = batch.header().base_offset;
                self.check_log_end(after, base_offset >= after)?;
                self.decide_append(id, &batch, base_offset, is_aborted, now)
            }
            MirrorStep::Skip { after, to } => {
                self.check_log_end(after, to > after)?;
                Ok((Some(PartitionRecord::Skipped { partition: id, to }), self.progress_with_end(to)?))
            }
            MirrorStep::Start { after, to } => {
                self.check_log_end(after, to <= after)?;
                let moved = PartitionRecord::LogStartMoved { partition: id, to };
                Ok(((to > self.log_start_offset).then_some(moved), self.mirrored))
            }
            MirrorStep::Seal if self.mirrored.is_sealed => Ok((None, self.mirrored)),
            MirrorStep::Seal => match self.transactions.all_open().next() {
                Some((producer, open)) => {
                    let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 };
                    let marker = marker.batch(producer, open.epoch, now.wall_ms);
                    self.decide_append(
                        id,
                        &marker.expect("a transaction has a producer"),
                        self.next_offset,
                        true,
                        now,
                    )
                }
                None => Ok((
                    Some(PartitionRecord::Sealed(id)),
                    MirrorProgress { is_sealed: true, ..self.mirrored },
                )),
            },
        }
    }

    fn check_log_end(&self, after: Offset, is_in_range: bool) -> Result<(), MirrorError> {
        if self.mirrored.is_sealed || self.mirrored.end != self.next_offset {
            return Err(MirrorError::NotMirrored);
        }
        if after == self.next_offset && is_in_range { Ok(()) } else { Err(MirrorError::Stale) }
    }

    fn progress_with_end(&self, end: Offset) -> Result<MirrorProgress, MirrorError> {
        if end <= self.reserved_end {
            Ok(MirrorProgress { end, is_sealed: false })
        } else {
            Err(MirrorError::Unreserved)
        }
    }

    fn decide_append(
        &self,
        id: PartitionId,
        batch: &ValidBatch,
        at: Offset,
        is_aborted: bool,
        now: DecideContext,
    ) -> MirrorOutcome {
        let (head, rest) = PatchedHead::assign_offset(batch, at, self.leader_epoch(now.epoch).leader_epoch());
        let after = self.progress_with_end(head.header().next_offset())?;
        let batch = StoredBatch {
            partition: id,
            head,
            rest,
            producer_expiration_ms: 0,
            foreign_producer: false,
            transaction: is_aborted.then_some(MIRRORED_TRANSACTION_NUMBER),
            is_mirrored: true,
        };
        Ok((Some(PartitionRecord::Batch(batch)), after))
    }

    pub(crate) fn replay_skip(&mut self, id: PartitionId, to: Offset) {
        (self.next_offset, self.mirrored.end) = (to, to);
        self.transactions = Transactions::default();
        self.advance_log_start(id, to);
    }
}
