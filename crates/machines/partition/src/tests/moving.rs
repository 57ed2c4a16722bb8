//! A partition moves from one shard to another.

use klamm_machine::Machine;
use klamm_model::{Epoch, Offset, PartitionId, TopicId};
use klamm_records::{Limits, ValidBatch, single, validate};

use super::{Story, TOPIC, batch};
use crate::{
    Command, Move, MoveError, PartitionRecord, Phase, ProduceError, Reply, SequenceError, Standing, Step,
};

const MOVED: PartitionId = PartitionId { topic: TOPIC, index: 0 };
const STORED: PartitionId = PartitionId { topic: TopicId([77; 16]), index: 0 };

/// A step as another broker sends it.
fn command(number: u64, step: Step) -> Command {
    let mut out = klamm_machine::PayloadWriter::default();
    Move { partition: MOVED, number, step }.encode(&mut out);
    let mut input = klamm_machine::PayloadReader::new(out.finish().concat().into());
    let step = Move::decode(&mut input).unwrap();
    input.finish().unwrap();
    Command::Move(step)
}

/// A shard and the batches that it has, as a reader gets them.
struct Shard {
    story: Story,
    log: Vec<ValidBatch>,
}

impl Shard {
    fn new(story: Story) -> Self {
        Self { story, log: Vec::new() }
    }

    fn produce(&mut self, batch: ValidBatch) -> Result<Offset, ProduceError> {
        let end = |story: &Story| story.machine.get(MOVED).map(|partition| partition.next_offset);
        let (before, offset) = (end(&self.story), self.story.produce(0, batch.clone())?);
        if end(&self.story) > before {
            let leader_epoch = self.story.machine.get(MOVED).unwrap().leader_epoch(Epoch(self.story.epoch));
            let (head, rest) =
                klamm_records::PatchedHead::assign_offset(&batch, offset, leader_epoch.leader_epoch());
            self.log.push(validate(single(&head.join(&rest)).unwrap(), &Limits::broker()).unwrap());
        }
        Ok(offset)
    }

    fn step(&mut self, step: Step) -> Option<Standing> {
        self.step_of(5, step)
    }

    fn step_of(&mut self, number: u64, step: Step) -> Option<Standing> {
        match self.story.tell(command(number, step)) {
            Reply::Standing(standing) => standing,
            other => panic!("{other:?}"),
        }
    }

    /// Takes what another shard has and this one does not.
    fn import(&mut self, from: &Self) {
        let next = self.story.machine.get(MOVED).unwrap().next_offset;
        for batch in from.log.iter().filter(|batch| batch.header().base_offset >= next) {
            assert!(matches!(self.story.tell(command(5, Step::Import(batch.clone()))), Reply::Imported));
        }
    }
}

fn shards() -> (Shard, Shard) {
    let (mut from, mut to) = (Story::begin(), Story::begin());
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
    let arrive = || Step::Arrive { stored: STORED, start: 0 };
    assert_eq!(to.step(arrive()).unwrap().partition.phase, Phase::Arriving);
    to.import(&from);
    assert_eq!(to.story.produce(0, batch(None, 1)), Err(ProduceError::Moving), "it does not serve yet");
    // Records come in while the copy is made, and some go.
    from.produce(batch(None, 3)).unwrap();
    from.story.tell(Command::MoveLogStart { partition: MOVED, to: Some(2) });
    assert_eq!(to.step(arrive()).unwrap().partition.next_offset, 7, "a copy goes on where it was");

    let left = from.step(Step::Leave).unwrap();
    assert_eq!(from.produce(batch(None, 1)), Err(ProduceError::Moving));
    let refused = from.story.tell(Command::MoveLogStart { partition: MOVED, to: Some(3) });
    assert!(matches!(refused, Reply::Moved(Err(MoveError::Moving))));
    let serve = || Step::Serve { from: left.clone(), reserved_end: Offset::MAX };
    assert_eq!(to.step(serve()), None, "some batches are missing");
    to.import(&from);
    let served = to.step(serve()).unwrap();
    assert!(served.leader_epoch > left.leader_epoch, "clients take a lower epoch for an old one");
    let slot = to.story.slot;
    assert_eq!(to.step(serve()).unwrap(), served, "once is enough");
    assert_eq!(to.story.slot, slot);
    assert_eq!(from.step(Step::Forget), None);
    assert_eq!(from.story.machine.get(MOVED), None);

    assert_eq!(to.produce(batch(Some((7, 1, 5)), 1)), Ok(5), "a duplicate");
    let gap = SequenceError::OutOfOrder { expected: 7, got: 9 };
    assert_eq!(to.produce(batch(Some((7, 1, 9)), 1)), Err(ProduceError::Sequence(gap)));
    assert_eq!(to.produce(batch(Some((7, 1, 7)), 1)), Ok(10));
    let partition = to.story.machine.get(MOVED).unwrap();
    assert_eq!((partition.log_start_offset, partition.layers[0].stored), (2, STORED));
    let epochs: Vec<u32> = partition.epochs.iter().map(|epoch| epoch.epoch.0).collect();
    assert_eq!(epochs, [9, 10]);

    let mut restored = crate::Partitions::default();
    for (key, value) in to.story.machine.snapshot() {
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, to.story.machine);
}

#[test]
fn a_move_that_is_given_up_changes_nothing() {
    let (mut from, mut to) = shards();
    from.produce(batch(Some((7, 1, 0)), 1)).unwrap();
    to.step(Step::Arrive { stored: STORED, start: 0 });
    to.import(&from);
    let left = from.step(Step::Leave).unwrap();
    from.step_of(6, Step::Stay);
    assert_eq!(from.step(Step::Leave), None, "it comes too late");
    assert_eq!(from.produce(batch(Some((7, 1, 1)), 1)), Ok(1));
    to.step_of(6, Step::Forget);
    to.step_of(6, Step::Forget);
    assert_eq!(to.story.machine.iter().count(), 0);
    for step in [Step::Leave, Step::Stay, Step::Serve { from: left, reserved_end: 9 }] {
        assert_eq!(to.step(step), None, "the partition is not there");
    }
}

#[test]
fn a_move_that_is_given_up_before_it_takes_the_partition_does_not_take_it_later() {
    let (mut from, _) = shards();
    from.step_of(6, Step::Stay);
    assert_eq!(from.step(Step::Leave), None, "it comes too late");
    assert_eq!(from.produce(batch(None, 1)), Ok(0));
    let slot = from.story.slot;
    from.step_of(6, Step::Stay);
    assert_eq!(from.story.slot, slot, "once is enough");
    assert!(from.step_of(7, Step::Leave).is_some(), "the next move does");
}

#[test]
fn what_is_late_takes_nothing_from_the_next_move() {
    let (mut from, mut to) = shards();
    to.step(Step::Arrive { stored: STORED, start: 0 });
    // The next try goes on with what the first one copied.
    let arrive = || Step::Arrive { stored: PartitionId { index: 9, ..STORED }, start: 0 };
    let begun = to.step_of(8, arrive()).unwrap().partition;
    assert_eq!((begun.layers[0].stored, begun.number), (STORED, 8));
    let left = from.step_of(8, Step::Leave).unwrap();
    for late in [Step::Forget, Step::Leave, Step::Serve { from: left.clone(), reserved_end: 9 }] {
        assert_eq!(to.step_of(7, late), None);
    }
    assert_eq!(to.story.machine.get(MOVED).unwrap().phase, Phase::Arriving);
    to.step_of(8, Step::Serve { from: left, reserved_end: 9 }).unwrap();
    to.step_of(7, Step::Forget);
    assert_eq!(to.story.machine.get(MOVED).unwrap().phase, Phase::Serving);
    // It served already, for all that it knows: such a copy is made anew.
    assert_eq!(to.step_of(9, arrive()), None);
}

#[test]
fn a_shard_with_higher_epochs_needs_no_lead() {
    let (mut from, mut to) = shards();
    to.story.epoch = 20;
    to.step(Step::Arrive { stored: STORED, start: 0 });
    let left = from.step(Step::Leave).unwrap();
    let served = to.step(Step::Serve { from: left, reserved_end: 50 }).unwrap();
    assert_eq!((served.leader_epoch, served.partition.epoch_lead), (Epoch(20), 0));
    assert_eq!(served.partition.reserved_end, 50);
}

#[test]
fn damaged_records_are_refused() {
    let (mut from, mut to) = shards();
    from.produce(batch(Some((7, 1, 0)), 1)).unwrap();
    to.step(Step::Arrive { stored: STORED, start: 0 });
    to.import(&from);
    let from = from.step(Step::Leave).unwrap();
    let now = klamm_machine::DecideContext { epoch: Epoch(1), wall_ms: 0 };
    let step = command(5, Step::Serve { from, reserved_end: 1 });
    let record = to.story.machine.decide(step, now).record.unwrap();
    let mut out = klamm_machine::PayloadWriter::default();
    klamm_machine::Record::encode(&record, &mut out);
    let bytes = bytes::Bytes::from(out.finish().concat());
    for end in 0..bytes.len() {
        let mut input = klamm_machine::PayloadReader::new(bytes.slice(..end));
        assert!(<PartitionRecord as klamm_machine::Record>::decode(&mut input).is_err());
    }
}
