//! Partitions that copy another cluster's.

use klamm_records::EndTxnMarker;

use super::*;
use crate::{MirrorError, MirrorStep, Mirrored};

const ID: PartitionId = PartitionId { topic: TOPIC, index: 0 };

/// Two records at this offset, as a source with a high leader epoch has them.
fn copied(base_offset: i64, producer: Option<i64>) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::default()).base_offset(base_offset).leader_epoch(77);
    if let Some(id) = producer {
        builder = builder.producer(id, 9, 500).transactional();
    }
    (0..2).for_each(|_| builder.push(1000, None, Some(b"v"), &[]));
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap()
}

fn abort_marker(offset: i64, producer: i64) -> ValidBatch {
    let marker = EndTxnMarker { commit: false, coordinator_epoch: 4 }.batch(producer, 9, 1000).unwrap();
    let (head, rest) = klamm_records::PatchedHead::assign_offset(&marker, offset, 77);
    validate(single(&head.join(&rest)).unwrap(), &Limits::broker()).unwrap()
}

impl Story {
    /// Takes a step, and checks that a snapshot keeps its effect.
    fn mirror(&mut self, step: MirrorStep) -> Result<Mirrored, MirrorError> {
        let Reply::Mirrored(result) = self.tell(Command::Mirror { partition: ID, step }) else { panic!() };
        let mut restored = Partitions::default();
        for (key, value) in self.machine.snapshot() {
            restored.restore(key, value).unwrap();
        }
        assert_eq!(restored, self.machine);
        result
    }

    fn copy(&mut self, after: i64, batch: ValidBatch, is_aborted: bool) -> Result<i64, MirrorError> {
        self.mirror(MirrorStep::Append { after, batch, is_aborted }).map(|mirrored| mirrored.end)
    }

    fn stable_end(&self) -> i64 {
        let partition = self.machine.get(ID).unwrap();
        partition.transactions.stable_end(partition.next_offset)
    }
}

#[test]
fn keeps_offsets_and_gaps_but_no_epoch_or_producer() {
    let mut story = Story::begin();
    story.mirror(MirrorStep::Skip { after: 0, to: 100 }).unwrap();
    assert_eq!(story.copy(100, copied(100, Some(4)), false), Ok(102));
    assert_eq!(story.copy(102, copied(150, None), false), Ok(152));
    let partition = story.machine.get(ID).unwrap();
    assert_eq!((partition.log_start_offset, partition.producers(), story.stable_end()), (100, 0, 152));
    assert_eq!(partition.epochs, [EpochStart { epoch: Epoch(3), start_offset: 100 }]);
    // A producer of this cluster with the same id begins as any other.
    story.mirror(MirrorStep::Seal).unwrap();
    assert_eq!(story.produce(0, batch(Some((4, 0, 0)), 1)), Ok(152));
}

#[test]
fn late_steps_change_nothing() {
    let mut story = Story::begin();
    assert_eq!(story.copy(0, copied(0, None), false), Ok(2));
    assert_eq!(story.copy(0, copied(0, None), false), Err(MirrorError::Stale));
    assert_eq!(story.copy(2, copied(1, None), false), Err(MirrorError::Stale));
    assert_eq!(story.copy(4, copied(4, None), false), Err(MirrorError::Stale));
    assert_eq!(story.mirror(MirrorStep::Skip { after: 0, to: 9 }), Err(MirrorError::Stale));
    assert_eq!(story.mirror(MirrorStep::Seal), story.mirror(MirrorStep::Seal));
    assert_eq!(story.copy(2, copied(2, None), false), Err(MirrorError::NotMirrored));
    assert_eq!(story.mirror(MirrorStep::Start { after: 2, to: 2 }), Err(MirrorError::NotMirrored));

    let mut story = Story::begin();
    story.produce(0, batch(None, 1)).unwrap();
    assert_eq!(story.copy(1, copied(5, None), false), Err(MirrorError::NotMirrored));
}

#[test]
fn aborted_transactions_end_by_marker_skip_or_seal() {
    let mut story = Story::begin();
    story.copy(0, copied(0, Some(7)), true).unwrap();
    assert_eq!(story.stable_end(), 0);
    story.copy(2, abort_marker(2, 7), true).unwrap();
    assert_eq!(story.stable_end(), 3);
    assert_eq!(story.machine.get(ID).unwrap().transactions.aborted(0, 3).len(), 1);

    story.copy(3, copied(3, Some(7)), true).unwrap();
    story.mirror(MirrorStep::Skip { after: 5, to: 20 }).unwrap();
    assert_eq!(story.stable_end(), 20);

    story.copy(20, copied(20, Some(8)), true).unwrap();
    assert_eq!(story.mirror(MirrorStep::Seal), Ok(Mirrored { end: 23, is_sealed: false }));
    assert_eq!(story.mirror(MirrorStep::Seal), Ok(Mirrored { end: 23, is_sealed: true }));
    let aborted = story.machine.get(ID).unwrap().transactions.aborted(20, 23);
    assert_eq!((aborted[0].producer, aborted[0].last_offset, story.stable_end()), (8, 22, 23));
}
