//! Tests of partitions that mirror a partition of another cluster.

use klamm_records::EndTxnMarker;

use super::*;
use crate::{MirrorError, MirrorProgress, MirrorStep};

const ID: PartitionId = PartitionId { topic: TOPIC, index: 0 };

/// Builds a batch of two records at `base_offset`, as a source cluster with a high leader epoch would return it.
fn source_batch(base_offset: i64, producer: Option<i64>) -> ValidBatch {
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

impl Harness {
    /// Applies a mirror step, and checks that the state survives a snapshot.
    fn mirror(&mut self, step: MirrorStep) -> Result<MirrorProgress, MirrorError> {
        let Reply::MirrorProgress(result) = self.apply(Command::Mirror { partition: ID, step }) else {
            panic!()
        };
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

    fn last_stable_offset(&self) -> i64 {
        let partition = self.machine.get(ID).unwrap();
        partition.transactions.last_stable_offset(partition.next_offset)
    }
}

#[test]
fn keeps_offsets_and_gaps_but_no_epoch_or_producer() {
    let mut harness = Harness::new();
    harness.mirror(MirrorStep::Skip { after: 0, to: 100 }).unwrap();
    assert_eq!(harness.copy(100, source_batch(100, Some(4)), false), Ok(102));
    assert_eq!(harness.copy(102, source_batch(150, None), false), Ok(152));
    let partition = harness.machine.get(ID).unwrap();
    assert_eq!(
        (partition.log_start_offset, partition.producer_count(), harness.last_stable_offset()),
        (100, 0, 152)
    );
    assert_eq!(partition.epochs, [EpochStart { epoch: Epoch(3), start_offset: 100 }]);
    // A local producer with the same id as the source's producer starts at sequence 0, like any other.
    harness.mirror(MirrorStep::Seal).unwrap();
    assert_eq!(harness.produce(0, batch(Some((4, 0, 0)), 1)), Ok(152));
}

#[test]
fn late_steps_change_nothing() {
    let mut harness = Harness::new();
    assert_eq!(harness.copy(0, source_batch(0, None), false), Ok(2));
    assert_eq!(harness.copy(0, source_batch(0, None), false), Err(MirrorError::Stale));
    assert_eq!(harness.copy(2, source_batch(1, None), false), Err(MirrorError::Stale));
    assert_eq!(harness.copy(4, source_batch(4, None), false), Err(MirrorError::Stale));
    assert_eq!(harness.mirror(MirrorStep::Skip { after: 0, to: 9 }), Err(MirrorError::Stale));
    assert_eq!(harness.mirror(MirrorStep::Seal), harness.mirror(MirrorStep::Seal));
    assert_eq!(harness.copy(2, source_batch(2, None), false), Err(MirrorError::NotMirrored));
    assert_eq!(harness.mirror(MirrorStep::Start { after: 2, to: 2 }), Err(MirrorError::NotMirrored));

    let mut harness = Harness::new();
    harness.produce(0, batch(None, 1)).unwrap();
    assert_eq!(harness.copy(1, source_batch(5, None), false), Err(MirrorError::NotMirrored));
}

#[test]
fn aborted_transactions_end_by_marker_skip_or_seal() {
    let mut harness = Harness::new();
    harness.copy(0, source_batch(0, Some(7)), true).unwrap();
    assert_eq!(harness.last_stable_offset(), 0);
    harness.copy(2, abort_marker(2, 7), true).unwrap();
    assert_eq!(harness.last_stable_offset(), 3);
    assert_eq!(harness.machine.get(ID).unwrap().transactions.aborted(0, 3).len(), 1);

    harness.copy(3, source_batch(3, Some(7)), true).unwrap();
    harness.mirror(MirrorStep::Skip { after: 5, to: 20 }).unwrap();
    assert_eq!(harness.last_stable_offset(), 20);

    harness.copy(20, source_batch(20, Some(8)), true).unwrap();
    assert_eq!(harness.mirror(MirrorStep::Seal), Ok(MirrorProgress { end: 23, is_sealed: false }));
    assert_eq!(harness.mirror(MirrorStep::Seal), Ok(MirrorProgress { end: 23, is_sealed: true }));
    let aborted = harness.machine.get(ID).unwrap().transactions.aborted(20, 23);
    assert_eq!((aborted[0].producer, aborted[0].last_offset, harness.last_stable_offset()), (8, 22, 23));
}
