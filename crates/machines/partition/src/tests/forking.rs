//! Tests of forked partitions.

use klamm_machine::Machine;
use klamm_model::{Offset, PartitionId, TopicId};

use super::{Harness, TOPIC, batch};
use crate::{Command, Fork, Layer, Partition, Reply};

const SOURCE: PartitionId = PartitionId { topic: TOPIC, index: 0 };

fn id(topic: u8) -> PartitionId {
    PartitionId { topic: TopicId([topic; 16]), index: 0 }
}

impl Harness {
    fn fork(&mut self, source: PartitionId, topic: u8, end: Offset) -> Partition {
        let fork = Fork { source, partition: id(topic), end, reserved_end: Offset::MAX, forgotten_below: 8 };
        assert!(matches!(self.apply(Command::Fork(fork)), Reply::Done));
        self.machine.get(id(topic)).unwrap().clone()
    }
}

#[test]
fn fork_inherits_batches_and_outlives_its_source() {
    let mut harness = Harness::new();
    for _ in 0..5 {
        harness.produce(0, batch(Some((7, 0, 0)), 2)).ok();
        harness.produce(0, batch(None, 8)).unwrap();
    }
    harness.apply(Command::MoveLogStart { partition: SOURCE, to: Some(10) });
    let fork = harness.fork(SOURCE, 20, 18);
    assert_eq!((fork.log_start_offset, fork.next_offset, fork.producer_count()), (10, 18, 0));
    let layer = |stored_id, end| Layer { stored_id, end };
    assert_eq!(fork.layers, [layer(SOURCE, 18), layer(id(20), Offset::MAX)]);
    assert_eq!(harness.fork(SOURCE, 20, 12), fork, "a repeated fork changes nothing");

    let second = harness.fork(id(20), 21, 18);
    assert_eq!(second.layers, [layer(SOURCE, 18), layer(id(21), Offset::MAX)]);
    harness.apply(Command::Drop { topic: TOPIC });
    assert_eq!(harness.machine.get(id(20)), Some(&fork), "deleting the source does not affect the fork");
    harness.apply(Command::MoveLogStart { partition: id(20), to: Some(18) });
    assert_eq!(harness.machine.get(id(20)).unwrap().layers, [], "it needs nothing of the source any more");

    let mut restored = crate::Partitions::default();
    for (key, value) in harness.machine.snapshot() {
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, harness.machine);
}

#[test]
fn fork_at_log_start_or_without_source_is_empty() {
    let mut harness = Harness::new();
    harness.produce(0, batch(None, 4)).unwrap();
    let fork = harness.fork(SOURCE, 20, 0);
    assert_eq!((fork.log_start_offset, fork.next_offset, fork.layers), (0, 0, Vec::new()));
    let orphan = harness.fork(id(99), 21, 7);
    assert_eq!((orphan.log_start_offset, orphan.next_offset), (7, 7));
}
