//! A partition that is a copy of another cluster's (`docs/adr/0045`). Its batches keep their offsets, and get this cluster's leader epoch.
//!
//! Invariants: A mirror appends only where a mirror appended last, and never after the seal. So a late or repeated step overwrites
//! nothing, and adds nothing behind a producer's record. No producer of the source is remembered. The source has decided each batch, so
//! only its aborted transactions are open here, until their markers come.

use klamm_machine::{DecideContext, Decision};
use klamm_model::{Offset, PartitionId};
use klamm_records::{EndTxnMarker, PatchedHead, ValidBatch};

use crate::{Partition, PartitionRecord, Partitions, Phase, Reply, StoredBatch, Transactions};

/// The number of every mirrored transaction. Coordinators count from 1.
const UNNUMBERED: u64 = 0;

/// What a mirror has done to a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mirrored {
    /// The offsets below are the source's. They may have gaps.
    pub end: Offset,
    /// Whether the partition was promoted.
    pub is_sealed: bool,
}

/// A step of a mirror.
#[derive(Debug)]
pub enum MirrorStep {
    /// Append a batch of the source.
    Append {
        /// Where the partition must end.
        after: Offset,
        /// The batch, which begins there or later.
        batch: ValidBatch,
        /// Whether it has records of an aborted transaction, or is the marker of one.
        is_aborted: bool,
    },
    /// Begin anew at a later offset: the source has nothing before it.
    Skip {
        /// Where the partition must end.
        after: Offset,
        /// The new start.
        to: Offset,
    },
    /// Forget the records before an offset, as the source has.
    Start {
        /// Where the partition must end.
        after: Offset,
        /// The new start, up to the end.
        to: Offset,
    },
    /// Abort one open transaction, or if there is none, take no more steps.
    Seal,
}

/// Why a step was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorError {
    /// This shard does not serve the partition, or it ends elsewhere.
    Stale,
    /// It was sealed, or has offsets that no mirror gave it.
    NotMirrored,
    /// The reserved offsets are used up; reserve more and try again.
    Unreserved,
}

type Decided = Result<(Option<PartitionRecord>, Mirrored), MirrorError>;

impl Partitions {
    pub(crate) fn mirror(
        &self,
        id: PartitionId,
        step: MirrorStep,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        let partition = self.get(id).filter(|partition| partition.phase == Phase::Serving);
        match partition.ok_or(MirrorError::Stale).and_then(|partition| partition.mirror(id, step, now)) {
            Ok((Some(record), after)) => Decision::record(record, Reply::Mirrored(Ok(after))),
            Ok((None, after)) => Decision::reply(Reply::Mirrored(Ok(after))),
            Err(error) => Decision::reply(Reply::Mirrored(Err(error))),
        }
    }
}

impl Partition {
    fn mirror(&self, id: PartitionId, step: MirrorStep, now: DecideContext) -> Decided {
        match step {
            MirrorStep::Append { after, batch, is_aborted } => {
                let base_offset = batch.header().base_offset;
                self.check_end(after, base_offset >= after)?;
                self.place(id, &batch, base_offset, is_aborted, now)
            }
            MirrorStep::Skip { after, to } => {
                self.check_end(after, to > after)?;
                Ok((Some(PartitionRecord::Skipped { partition: id, to }), self.mirrored_until(to)?))
            }
            MirrorStep::Start { after, to } => {
                self.check_end(after, to <= after)?;
                let moved = PartitionRecord::LogStartMoved { partition: id, to };
                Ok(((to > self.log_start_offset).then_some(moved), self.mirrored))
            }
            MirrorStep::Seal if self.mirrored.is_sealed => Ok((None, self.mirrored)),
            MirrorStep::Seal => match self.transactions.all_open().next() {
                Some((producer, open)) => {
                    let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 };
                    let marker = marker.batch(producer, open.epoch, now.wall_ms);
                    self.place(
                        id,
                        &marker.expect("a transaction has a producer"),
                        self.next_offset,
                        true,
                        now,
                    )
                }
                None => {
                    Ok((Some(PartitionRecord::Sealed(id)), Mirrored { is_sealed: true, ..self.mirrored }))
                }
            },
        }
    }

    fn check_end(&self, after: Offset, fits: bool) -> Result<(), MirrorError> {
        if self.mirrored.is_sealed || self.mirrored.end != self.next_offset {
            return Err(MirrorError::NotMirrored);
        }
        if after == self.next_offset && fits { Ok(()) } else { Err(MirrorError::Stale) }
    }

    fn mirrored_until(&self, end: Offset) -> Result<Mirrored, MirrorError> {
        if end <= self.reserved_end {
            Ok(Mirrored { end, is_sealed: false })
        } else {
            Err(MirrorError::Unreserved)
        }
    }

    fn place(
        &self,
        id: PartitionId,
        batch: &ValidBatch,
        at: Offset,
        is_aborted: bool,
        now: DecideContext,
    ) -> Decided {
        let (head, rest) = PatchedHead::assign_offset(batch, at, self.leader_epoch(now.epoch).leader_epoch());
        let after = self.mirrored_until(head.header().next_offset())?;
        let batch = StoredBatch {
            partition: id,
            head,
            rest,
            producer_expiration_ms: 0,
            foreign_producer: false,
            transaction: is_aborted.then_some(UNNUMBERED),
            is_mirrored: true,
        };
        Ok((Some(PartitionRecord::Batch(batch)), after))
    }

    pub(crate) fn replay_skip(&mut self, id: PartitionId, to: Offset) {
        (self.next_offset, self.mirrored.end) = (to, to);
        self.transactions = Transactions::default();
        self.start_at(id, to);
    }
}
