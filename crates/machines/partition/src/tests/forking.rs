//! Forks of partitions.

use klamm_machine::Machine;
use klamm_model::{Offset, PartitionId, TopicId};

use super::{Story, TOPIC, batch};
use crate::{Command, Fork, Layer, Partition, Reply};

const SOURCE: PartitionId = PartitionId { topic: TOPIC, index: 0 };

fn id(topic: u8) -> PartitionId {
    PartitionId { topic: TopicId([topic; 16]), index: 0 }
}

impl Story {
    fn fork(&mut self, source: PartitionId, topic: u8, end: Offset) -> Partition {
        let fork = Fork { source, partition: id(topic), end, reserved_end: Offset::MAX, forgotten_below: 8 };
        assert!(matches!(self.tell(Command::Fork(fork)), Reply::Done));
        self.machine.get(id(topic)).unwrap().clone()
    }
}

#[test]
fn a_fork_has_its_sources_batches_and_goes_on_by_itself() {
    let mut story = Story::begin();
    for _ in 0..5 {
        story.produce(0, batch(Some((7, 0, 0)), 2)).ok();
        story.produce(0, batch(None, 8)).unwrap();
    }
    story.tell(Command::MoveLogStart { partition: SOURCE, to: Some(10) });
    let fork = story.fork(SOURCE, 20, 18);
    assert_eq!((fork.log_start_offset, fork.next_offset, fork.producers()), (10, 18, 0));
    let layer = |stored, end| Layer { stored, end };
    assert_eq!(fork.layers, [layer(SOURCE, 18), layer(id(20), Offset::MAX)]);
    assert_eq!(story.fork(SOURCE, 20, 12), fork, "once is enough");

    let second = story.fork(id(20), 21, 18);
    assert_eq!(second.layers, [layer(SOURCE, 18), layer(id(21), Offset::MAX)]);
    story.tell(Command::Drop { topic: TOPIC });
    assert_eq!(story.machine.get(id(20)), Some(&fork), "the source's end is none of its own");
    story.tell(Command::MoveLogStart { partition: id(20), to: Some(18) });
    assert_eq!(story.machine.get(id(20)).unwrap().layers, [], "it needs nothing of the source any more");

    let mut restored = crate::Partitions::default();
    for (key, value) in story.machine.snapshot() {
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, story.machine);
}

#[test]
fn a_fork_from_the_beginning_has_nothing() {
    let mut story = Story::begin();
    story.produce(0, batch(None, 4)).unwrap();
    let fork = story.fork(SOURCE, 20, 0);
    assert_eq!((fork.log_start_offset, fork.next_offset, fork.layers), (0, 0, Vec::new()));
    let orphan = story.fork(id(99), 21, 7);
    assert_eq!((orphan.log_start_offset, orphan.next_offset), (7, 7));
}
