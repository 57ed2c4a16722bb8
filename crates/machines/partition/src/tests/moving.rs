//! Tests of moving a partition from one shard to another.

use klamm_machine::{Format as _, Machine};
use klamm_model::{Epoch, Offset, PartitionId, TopicId};
use klamm_records::{Limits, ValidBatch, single, validate};

use super::{Harness, TOPIC, batch};
use crate::{
    Command, Move, MoveLogStartError, MovePhase, MoveState, MoveStep, PartitionFormat, PartitionRecord,
    ProduceError, Reply, SequenceError,
};

const MOVED: PartitionId = PartitionId { topic: TOPIC, index: 0 };
const STORED: PartitionId = PartitionId { topic: TopicId([77; 16]), index: 0 };

/// Builds a move command and round-trips it through the wire encoding, as if another broker had sent it.
fn command(number: u64, step: MoveStep) -> Command {
    let bytes = PartitionFormat::to_bytes(&Move { partition: MOVED, number, step });
    Command::Move(PartitionFormat::from_bytes(bytes.into()).unwrap())
}

/// A shard's state machine, and its batches as a reader would fetch them.
struct Shard {
    harness: Harness,
    log: Vec<ValidBatch>,
}

impl Shard {
    fn new(harness: Harness) -> Self {
        Self { harness, log: Vec::new() }
    }

    fn produce(&mut self, batch: ValidBatch) -> Result<Offset, ProduceError> {
        let end = |harness: &Harness| harness.machine.get(MOVED).map(|partition| partition.next_offset);
        let (before, offset) = (end(&self.harness), self.harness.produce(0, batch.clone())?);
        if end(&self.harness) > before {
            let leader_epoch =
                self.harness.machine.get(MOVED).unwrap().leader_epoch(Epoch(self.harness.epoch));
            let (head, rest) =
                klamm_records::PatchedHead::assign_offset(&batch, offset, leader_epoch.leader_epoch());
            self.log.push(validate(single(&head.join(&rest)).unwrap(), &Limits::broker()).unwrap());
        }
        Ok(offset)
    }

    fn step(&mut self, step: MoveStep) -> Option<MoveState> {
        self.step_with_number(5, step)
    }

    fn step_with_number(&mut self, number: u64, step: MoveStep) -> Option<MoveState> {
        match self.harness.apply(command(number, step)) {
            Reply::MoveState(state) => state,
            other => panic!("{other:?}"),
        }
    }

    /// Imports the batches of `from` that this shard lacks.
    fn import(&mut self, from: &Self) {
        let next = self.harness.machine.get(MOVED).unwrap().next_offset;
        for batch in from.log.iter().filter(|batch| batch.header().base_offset >= next) {
            assert!(matches!(
                self.harness.apply(command(5, MoveStep::Import(batch.clone()))),
                Reply::Imported
            ));
        }
    }
}

fn shards() -> (Shard, Shard) {
    let (mut from, mut to) = (Harness::new(), Harness::new());
    from.epoch = 9;
    to.machine = Default::default();
    (Shard::new(from), Shard::new(to))
}

#[test]
fn a_partition_keeps_its_offsets_and_producers() {
    let (mut from, mut to) = shards();
    for sequence in 0..7 {
        from.produce(batch(Some((7, 1, sequence)), 1)).unwrap();
    }
    let arrive = || MoveStep::Arrive { stored_id: STORED, start: 0 };
    assert_eq!(to.step(arrive()).unwrap().partition.phase, MovePhase::Arriving);
    to.import(&from);
    assert_eq!(to.harness.produce(0, batch(None, 1)), Err(ProduceError::Moving), "it does not serve yet");
    // While the copy is in progress, the source appends records and deletes others.
    from.produce(batch(None, 3)).unwrap();
    from.harness.apply(Command::MoveLogStart { partition: MOVED, to: Some(2) });
    assert_eq!(to.step(arrive()).unwrap().partition.next_offset, 7, "a copy goes on where it was");

    let left = from.step(MoveStep::Leave).unwrap();
    assert_eq!(from.produce(batch(None, 1)), Err(ProduceError::Moving));
    let refused = from.harness.apply(Command::MoveLogStart { partition: MOVED, to: Some(3) });
    assert!(matches!(refused, Reply::Moved(Err(MoveLogStartError::Moving))));
    let serve = || MoveStep::Serve { from: left.clone(), reserved_end: Offset::MAX };
    assert_eq!(to.step(serve()), None, "some batches are missing");
    to.import(&from);
    let served = to.step(serve()).unwrap();
    assert!(served.leader_epoch > left.leader_epoch, "clients treat a lower epoch as stale");
    let slot = to.harness.slot;
    assert_eq!(to.step(serve()).unwrap(), served, "a repeated step changes nothing");
    assert_eq!(to.harness.slot, slot);
    assert_eq!(from.step(MoveStep::Forget), None);
    assert_eq!(from.harness.machine.get(MOVED), None);

    assert_eq!(to.produce(batch(Some((7, 1, 5)), 1)), Ok(5), "a duplicate");
    let gap = SequenceError::OutOfOrder { expected: 7, got: 9 };
    assert_eq!(to.produce(batch(Some((7, 1, 9)), 1)), Err(ProduceError::Sequence(gap)));
    assert_eq!(to.produce(batch(Some((7, 1, 7)), 1)), Ok(10));
    let partition = to.harness.machine.get(MOVED).unwrap();
    assert_eq!((partition.log_start_offset, partition.layers[0].stored_id), (2, STORED));
    let epochs: Vec<u32> = partition.epochs.iter().map(|epoch| epoch.epoch.0).collect();
    assert_eq!(epochs, [9, 10]);

    let mut restored = crate::Partitions::default();
    for (key, value) in to.harness.machine.snapshot() {
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, to.harness.machine);
}

#[test]
fn canceled_move_changes_nothing() {
    let (mut from, mut to) = shards();
    from.produce(batch(Some((7, 1, 0)), 1)).unwrap();
    to.step(MoveStep::Arrive { stored_id: STORED, start: 0 });
    to.import(&from);
    let left = from.step(MoveStep::Leave).unwrap();
    from.step_with_number(6, MoveStep::Stay);
    assert_eq!(from.step(MoveStep::Leave), None, "the step is stale");
    assert_eq!(from.produce(batch(Some((7, 1, 1)), 1)), Ok(1));
    to.step_with_number(6, MoveStep::Forget);
    to.step_with_number(6, MoveStep::Forget);
    assert_eq!(to.harness.machine.iter().count(), 0);
    for step in [MoveStep::Leave, MoveStep::Stay, MoveStep::Serve { from: left, reserved_end: 9 }] {
        assert_eq!(to.step(step), None, "the partition is not there");
    }
}

#[test]
fn ignores_leave_step_that_arrives_after_cancellation() {
    let (mut from, _) = shards();
    from.step_with_number(6, MoveStep::Stay);
    assert_eq!(from.step(MoveStep::Leave), None, "the step is stale");
    assert_eq!(from.produce(batch(None, 1)), Ok(0));
    let slot = from.harness.slot;
    from.step_with_number(6, MoveStep::Stay);
    assert_eq!(from.harness.slot, slot, "a repeated step changes nothing");
    assert!(from.step_with_number(7, MoveStep::Leave).is_some(), "the next move is accepted");
}

#[test]
fn stale_steps_do_not_affect_the_next_move() {
    let (mut from, mut to) = shards();
    to.step(MoveStep::Arrive { stored_id: STORED, start: 0 });
    // The next attempt resumes the copy that the first one started.
    let arrive = || MoveStep::Arrive { stored_id: PartitionId { index: 9, ..STORED }, start: 0 };
    let begun = to.step_with_number(8, arrive()).unwrap().partition;
    assert_eq!((begun.layers[0].stored_id, begun.move_number), (STORED, 8));
    let left = from.step_with_number(8, MoveStep::Leave).unwrap();
    for late in [MoveStep::Forget, MoveStep::Leave, MoveStep::Serve { from: left.clone(), reserved_end: 9 }] {
        assert_eq!(to.step_with_number(7, late), None);
    }
    assert_eq!(to.harness.machine.get(MOVED).unwrap().phase, MovePhase::Arriving);
    to.step_with_number(8, MoveStep::Serve { from: left, reserved_end: 9 }).unwrap();
    to.step_with_number(7, MoveStep::Forget);
    assert_eq!(to.harness.machine.get(MOVED).unwrap().phase, MovePhase::Serving);
    // A partition that is already serving rejects `Arrive`. The mover must remove it and copy it from the start.
    assert_eq!(to.step_with_number(9, arrive()), None);
}

#[test]
fn destination_with_higher_epoch_needs_no_epoch_lead() {
    let (mut from, mut to) = shards();
    to.harness.epoch = 20;
    to.step(MoveStep::Arrive { stored_id: STORED, start: 0 });
    let left = from.step(MoveStep::Leave).unwrap();
    let served = to.step(MoveStep::Serve { from: left, reserved_end: 50 }).unwrap();
    assert_eq!((served.leader_epoch, served.partition.epoch_lead), (Epoch(20), 0));
    assert_eq!(served.partition.reserved_end, 50);
}

#[test]
fn damaged_records_are_refused() {
    let (mut from, mut to) = shards();
    from.produce(batch(Some((7, 1, 0)), 1)).unwrap();
    to.step(MoveStep::Arrive { stored_id: STORED, start: 0 });
    to.import(&from);
    let from = from.step(MoveStep::Leave).unwrap();
    let now = klamm_machine::DecideContext { epoch: Epoch(1), wall_ms: 0 };
    let step = command(5, MoveStep::Serve { from, reserved_end: 1 });
    let record = to.harness.machine.decide(step, now).record.unwrap();
    let mut out = klamm_machine::PayloadWriter::default();
    klamm_machine::Record::encode(&record, &mut out);
    let bytes = bytes::Bytes::from(out.finish().concat());
    for end in 0..bytes.len() {
        let mut input = klamm_machine::PayloadReader::new(bytes.slice(..end));
        assert!(<PartitionRecord as klamm_machine::Record>::decode(&mut input).is_err());
    }
}
