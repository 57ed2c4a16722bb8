//! Moves a partition from one shard to another, step by step. Every step may be repeated.
//!
//! The new shard takes a copy of the batches with their offsets and epochs ([`Step::Arrive`], [`Step::Import`]). Then the old
//! shard takes no more records ([`Step::Leave`]), the rest is copied, and the new shard serves the partition with the state that
//! it had ([`Step::Serve`]). Until then nothing is lost if the move is given up.
//!
//! Each step carries the number of its move, or of the effect that asks for it; the cluster gives out rising numbers. A partition
//! remembers the highest number that it heard of, and ignores steps with lower ones: they come too late.

use std::sync::Arc;

use klamm_machine::{DecideContext, Decision};
use klamm_model::{Bug, Epoch, Offset, PartitionId, planted};
use klamm_records::{PatchedHead, ValidBatch};

use crate::{Layer, Partition, PartitionRecord, Partitions, Reply, StoredBatch};

/// Whether a partition takes records of producers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// It does.
    #[default]
    Serving,
    /// It takes copies of the batches of another shard, which serves the partition.
    Arriving,
    /// It takes nothing: another shard is about to serve the partition.
    Leaving,
}

/// A command to a partition that moves.
#[derive(Debug)]
pub struct Move {
    /// The partition.
    pub partition: PartitionId,
    /// The number of the move, or of a later effect.
    pub number: u64,
    /// What to do.
    pub step: Step,
}

impl Move {
    /// The bytes of the batch that it carries.
    pub fn bytes(&self) -> usize {
        match &self.step {
            Step::Import(batch) => batch.bytes().len(),
            _ => 0,
        }
    }
}

/// A step of a move.
#[derive(Debug)]
pub enum Step {
    /// Take batches of another shard from this offset on.
    Arrive {
        /// The id under which segments have the batches. Never used before, so that what an earlier stay left is not taken for it.
        stored: PartitionId,
        /// The first offset.
        start: Offset,
    },
    /// Append a copy of a batch, which has its offset and its epoch.
    Import(ValidBatch),
    /// Take no more records.
    Leave,
    /// Take records again: the move was given up.
    Stay,
    /// Serve the partition.
    Serve {
        /// The partition as it left the other shard.
        from: Standing,
        /// Offsets from here on may not be given out yet.
        reserved_end: Offset,
    },
    /// Forget the partition: another shard serves it.
    Forget,
}

/// A partition as a step leaves it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// Its state.
    pub partition: Arc<Partition>,
    /// Its leader epoch.
    pub leader_epoch: Epoch,
}

impl Partitions {
    pub(crate) fn step(&self, asked: Move, now: DecideContext) -> Decision<PartitionRecord, Reply> {
        let Move { partition: id, number, step } = asked;
        let nothing = || Decision::reply(Reply::Standing(None));
        let known = match (self.shared(id), &step) {
            (Some(known), _) if known.number <= number || planted(Bug::RepeatLateStep) => known,
            (Some(_), _) => return nothing(),
            (None, Step::Arrive { .. }) => return arrive(id, number, step, now),
            (None, _) => return nothing(),
        };
        let is_of_move = known.number == number;
        let set = |phase| {
            let after = Partition { phase, number, ..Partition::clone(known) };
            Decision::record(PartitionRecord::PhaseSet { partition: id, phase, number }, standing(after, now))
        };
        match step {
            Step::Arrive { .. } if is_of_move => Decision::reply(standing(Arc::clone(known), now)),
            // A copy that an earlier try began: the log that it is a copy of has not changed.
            Step::Arrive { .. } if known.phase == Phase::Arriving => set(Phase::Arriving),
            Step::Import(batch)
                if is_of_move
                    && known.phase == Phase::Arriving
                    && known.next_offset <= batch.header().base_offset =>
            {
                let (head, rest) = PatchedHead::split(&batch);
                let batch = StoredBatch {
                    partition: id,
                    head,
                    rest,
                    producer_expiration_ms: 0,
                    foreign_producer: false,
                    transaction: None,
                    is_mirrored: false,
                };
                Decision::record(PartitionRecord::Batch(batch), Reply::Imported)
            }
            Step::Leave if is_of_move && known.phase == Phase::Leaving || planted(Bug::MoveTakesMore) => {
                Decision::reply(standing(Arc::clone(known), now))
            }
            Step::Leave if known.phase != Phase::Arriving => set(Phase::Leaving),
            // Of a partition that does not leave, too: an earlier move that comes late must find that it is over.
            Step::Stay if known.phase == Phase::Leaving || known.phase == Phase::Serving && !is_of_move => {
                set(Phase::Serving)
            }
            Step::Serve { from, reserved_end }
                if is_of_move
                    && (known.next_offset == from.partition.next_offset || planted(Bug::MoveForgetsRest)) =>
            {
                known.serve(id, &from, reserved_end, now)
            }
            Step::Forget => Decision::record(PartitionRecord::Forgotten(id), Reply::Standing(None)),
            _ => nothing(),
        }
    }
}

fn standing(partition: impl Into<Arc<Partition>>, now: DecideContext) -> Reply {
    let partition = partition.into();
    let leader_epoch = partition.leader_epoch(now.epoch);
    Reply::Standing(Some(Standing { partition, leader_epoch }))
}

fn arrive(id: PartitionId, number: u64, step: Step, now: DecideContext) -> Decision<PartitionRecord, Reply> {
    let Step::Arrive { stored, start } = step else { return Decision::reply(Reply::Standing(None)) };
    let record = PartitionRecord::Arriving { partition: id, number, stored, start };
    Decision::record(record, standing(Partition::arriving(number, stored, start), now))
}

impl Partition {
    pub(crate) fn arriving(number: u64, stored: PartitionId, start: Offset) -> Self {
        let layers = vec![Layer { stored, end: Offset::MAX }];
        Self { phase: Phase::Arriving, number, layers, ..Self::new(start, Offset::MAX, 0) }
    }

    fn serve(
        self: &Arc<Self>,
        id: PartitionId,
        from: &Standing,
        reserved_end: Offset,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        // Clients take a lower leader epoch for an old one.
        if self.phase == Phase::Serving && self.leader_epoch(now.epoch) > from.leader_epoch {
            return Decision::reply(standing(Arc::clone(self), now));
        }
        let mut after = Self {
            phase: Phase::Serving,
            number: self.number,
            epoch_lead: (from.leader_epoch.0 + 1).saturating_sub(now.epoch.0),
            layers: self.layers.clone(),
            reserved_end,
            // The copy may have begun before the last compaction.
            compacted: from.partition.log_start_offset,
            ..Self::clone(&from.partition)
        };
        if planted(Bug::MoveForgetsProducers) {
            after.producers.clear();
        }
        let after = Arc::new(after);
        let record = PartitionRecord::Served { partition: id, state: Arc::clone(&after) };
        Decision::record(record, standing(after, now))
    }
}
