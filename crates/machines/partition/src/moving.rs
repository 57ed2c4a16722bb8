//! Moves a partition from one shard to another, step by step. Every step is idempotent.
//!
//! The destination shard imports a copy of the batches, with their offsets and epochs ([`MoveStep::Arrive`], [`MoveStep::Import`]). Then the source
//! shard stops accepting records ([`MoveStep::Leave`]), the remaining batches are copied, and the destination serves the partition with the
//! source's state ([`MoveStep::Serve`]). Until that step, the move can be canceled without loss.
//!
//! Each step carries the number of its move, or of the outbox effect that requests it. The controller assigns these numbers in increasing
//! order. A partition stores the highest number that it has seen, and ignores steps with a lower one as stale.

use std::sync::Arc;

use klamm_machine::{DecideContext, Decision};
use klamm_model::{Bug, Epoch, Offset, PartitionId, planted};
use klamm_records::{PatchedHead, ValidBatch};

use crate::{Layer, Partition, PartitionRecord, Partitions, Reply, StoredBatch, producer_map::ProducerMap};

/// A partition's phase in a move between shards, which determines whether it accepts records from producers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MovePhase {
    /// The partition is not moving, and accepts records from producers.
    #[default]
    Serving,
    /// The partition imports batches from the source shard, which still serves it.
    Arriving,
    /// The partition accepts no records, because the destination shard is about to serve it.
    Leaving,
}

/// A command that performs one step of moving a partition between shards.
#[derive(Debug)]
pub struct Move {
    /// The partition that is being moved.
    pub partition: PartitionId,
    /// The number of the move, or of a later outbox effect. A step with a lower number than the partition has seen is ignored.
    pub number: u64,
    /// The step to perform.
    pub step: MoveStep,
}

impl Move {
    /// Returns the size of the batch that an `Import` step carries, or 0 for other steps.
    pub fn bytes(&self) -> usize {
        match &self.step {
            MoveStep::Import(batch) => batch.bytes().len(),
            _ => 0,
        }
    }
}

/// One step of moving a partition between shards.
#[derive(Debug)]
pub enum MoveStep {
    /// On the destination: create the partition, ready to import batches from offset `start` on.
    Arrive {
        /// The partition id under which segments store the batches. It was never used before, so batches from an earlier time in this shard
        /// can't be mistaken for them.
        stored_id: PartitionId,
        /// The first offset to import.
        start: Offset,
    },
    /// On the destination: append a copied batch, with its original offset and leader epoch.
    Import(ValidBatch),
    /// On the source: stop accepting records.
    Leave,
    /// On the source: accept records again, because the move was canceled.
    Stay,
    /// On the destination: start serving the partition.
    Serve {
        /// The partition's final state in the source shard.
        from: MoveState,
        /// The exclusive end of the offsets that the partition may assign before it must reserve more.
        reserved_end: Offset,
    },
    /// Remove the partition from this shard, because another shard serves it.
    Forget,
}

/// A partition's state and leader epoch after a step of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveState {
    /// The partition's state.
    pub partition: Arc<Partition>,
    /// The partition's leader epoch in the shard that performed the step.
    pub leader_epoch: Epoch,
}

impl Partitions {
    pub(crate) fn step(&self, command: Move, now: DecideContext) -> Decision<PartitionRecord, Reply> {
        let Move { partition: id, number, step } = command;
        let ignore = || Decision::reply(Reply::MoveState(None));
        let current = match (self.get_arc(id), &step) {
            (Some(current), _) if current.move_number <= number || planted(Bug::RepeatLateStep) => current,
            (Some(_), _) => return ignore(),
            (None, MoveStep::Arrive { .. }) => return decide_arrive(id, number, step, now),
            (None, _) => return ignore(),
        };
        let is_same_move = current.move_number == number;
        let set_phase = |phase| {
            let after = Partition { phase, move_number: number, ..Partition::clone(current) };
            Decision::record(
                PartitionRecord::PhaseSet { partition: id, phase, number },
                state_reply(after, now),
            )
        };
        match step {
            MoveStep::Arrive { .. } if is_same_move => Decision::reply(state_reply(Arc::clone(current), now)),
            // Resume the copy that an earlier attempt started. The source's log has not changed.
            MoveStep::Arrive { .. } if current.phase == MovePhase::Arriving => set_phase(MovePhase::Arriving),
            MoveStep::Import(batch)
                if is_same_move
                    && current.phase == MovePhase::Arriving
                    && current.next_offset <= batch.header().base_offset =>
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
            MoveStep::Leave
                if is_same_move && current.phase == MovePhase::Leaving || planted(Bug::MoveTakesMore) =>
            {
                Decision::reply(state_reply(Arc::clone(current), now))
            }
            MoveStep::Leave if current.phase != MovePhase::Arriving => set_phase(MovePhase::Leaving),
            // A partition that is not leaving stores the new number too, so that a delayed step of the canceled move is ignored.
            MoveStep::Stay
                if current.phase == MovePhase::Leaving
                    || current.phase == MovePhase::Serving && !is_same_move =>
            {
                set_phase(MovePhase::Serving)
            }
            MoveStep::Serve { from, reserved_end }
                if is_same_move
                    && (current.next_offset == from.partition.next_offset
                        || planted(Bug::MoveForgetsRest)) =>
            {
                current.serve(id, &from, reserved_end, now)
            }
            MoveStep::Forget => Decision::record(PartitionRecord::Forgotten(id), Reply::MoveState(None)),
            _ => ignore(),
        }
    }
}

fn state_reply(partition: impl Into<Arc<Partition>>, now: DecideContext) -> Reply {
    let partition = partition.into();
    let leader_epoch = partition.leader_epoch(now.epoch);
    Reply::MoveState(Some(MoveState { partition, leader_epoch }))
}

fn decide_arrive(
    id: PartitionId,
    number: u64,
    step: MoveStep,
    now: DecideContext,
) -> Decision<PartitionRecord, Reply> {
    let MoveStep::Arrive { stored_id, start } = step else { return Decision::reply(Reply::MoveState(None)) };
    let record = PartitionRecord::Arriving { partition: id, number, stored_id, start };
    Decision::record(record, state_reply(Partition::arriving(number, stored_id, start), now))
}

impl Partition {
    pub(crate) fn arriving(number: u64, stored_id: PartitionId, start: Offset) -> Self {
        let layers = vec![Layer { stored_id, end: Offset::MAX }];
        Self { phase: MovePhase::Arriving, move_number: number, layers, ..Self::new(start, Offset::MAX, 0) }
    }

    fn serve(
        self: &Arc<Self>,
        id: PartitionId,
        from: &MoveState,
        reserved_end: Offset,
        now: DecideContext,
    ) -> Decision<PartitionRecord, Reply> {
        // A repeated step succeeds only if the leader epoch is above the source's, because clients treat a lower one as stale.
        if self.phase == MovePhase::Serving && self.leader_epoch(now.epoch) > from.leader_epoch {
            return Decision::reply(state_reply(Arc::clone(self), now));
        }
        let mut after = Self {
            phase: MovePhase::Serving,
            move_number: self.move_number,
            epoch_lead: (from.leader_epoch.0 + 1).saturating_sub(now.epoch.0),
            layers: self.layers.clone(),
            reserved_end,
            // The import may have started before the source's last compaction, so the copy counts as uncompacted.
            compacted: from.partition.log_start_offset,
            ..Self::clone(&from.partition)
        };
        if planted(Bug::MoveForgetsProducers) {
            after.producers = ProducerMap::default();
        }
        let after = Arc::new(after);
        let record = PartitionRecord::Served { partition: id, state: Arc::clone(&after) };
        Decision::record(record, state_reply(after, now))
    }
}
