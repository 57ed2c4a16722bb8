//! Tests of the partition state machine, and their shared harness.

use bytes::Bytes;
use klamm_machine::{DecideContext, Machine, PayloadReader, PayloadWriter, Record, ReplayContext};
use klamm_model::{Epoch, PartitionId, Slot, TopicId};
use klamm_records::{BatchBuilder, Codec, Compression, Limits, ValidBatch, single, validate};

use crate::{
    Command, EpochStart, MoveLogStartError, PartitionRecord, Partitions, Produce, ProduceError, Reply,
    SequenceError,
};

mod compaction;
mod forking;
mod mirroring;
mod moving;
mod transactions;

/// Producer ids from this one on count as issued by another cluster.
const FOREIGN_PRODUCER_ID: i64 = 1000;
const TOPIC: TopicId = TopicId([5; 16]);
const DAY_MS: i64 = 86_400_000;

struct Harness {
    machine: Partitions,
    epoch: u32,
    slot: u64,
    time_ms: i64,
}

fn batch(producer: Option<(i64, i16, i32)>, count: usize) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(id, epoch, sequence);
    }
    for _ in 0..count {
        builder.push(1000, None, Some(b"v"), &[]);
    }
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
}

impl Harness {
    fn new() -> Self {
        let mut harness = Self { machine: Partitions::default(), epoch: 3, slot: 0, time_ms: 1_000_000 };
        let partitions = vec![(0, 0, i64::MAX), (1, 100, 110)];
        harness.apply(Command::Create { topic: TOPIC, partitions, forgotten_below: 3 });
        harness
    }

    /// Decides a command, round-trips its record through the codec, replays the record, and returns the reply.
    fn apply(&mut self, command: Command) -> Reply {
        let now = DecideContext { epoch: Epoch(self.epoch), wall_ms: self.time_ms };
        let space = Partitions::space_bytes(&command).unwrap_or(u64::MAX);
        let decision = self.machine.decide(command, now);
        if let Some(record) = decision.record {
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            assert!(out.len() as u64 <= space, "space_bytes is an upper bound of the record's size");
            let mut input = PayloadReader::new(out.finish().concat().into());
            let back = PartitionRecord::decode(&mut input).unwrap();
            input.finish().unwrap();
            assert_eq!(back, record);
            self.machine.replay(
                &back,
                ReplayContext { slot: Slot(self.slot), epoch: Epoch(self.epoch), time_ms: self.time_ms },
            );
            self.slot += 1;
        }
        decision.reply
    }

    fn produce(&mut self, index: i32, batch: ValidBatch) -> Result<i64, ProduceError> {
        self.produce_in_transaction(None, index, batch)
    }

    fn produce_in_transaction(
        &mut self,
        transaction: Option<u64>,
        index: i32,
        batch: ValidBatch,
    ) -> Result<i64, ProduceError> {
        let partition = PartitionId { topic: TOPIC, index };
        let foreign_producer = batch.header().producer_id >= FOREIGN_PRODUCER_ID;
        let producer_expiration_ms = DAY_MS;
        let produce = Produce {
            partition,
            batch,
            append_time: false,
            producer_expiration_ms,
            foreign_producer,
            admits: crate::Admits::All,
            transaction,
        };
        match self.apply(Command::Produce(produce)) {
            Reply::Produced(result) => result.map(|produced| produced.base_offset),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn offsets_are_contiguous() {
    let mut harness = Harness::new();
    assert_eq!([3, 1, 2].map(|count| harness.produce(0, batch(None, count)).unwrap()), [0, 3, 4]);
    assert_eq!(harness.produce(9, batch(None, 1)), Err(ProduceError::UnknownPartition));
}

#[test]
fn a_limit_refuses_no_retry_of_a_stored_batch() {
    let mut harness = Harness::new();
    harness.produce(0, batch(Some((1, 0, 0)), 1)).unwrap();
    for (admits, producer, expected) in [
        (crate::Admits::OnlyRetries, Some((1, 0, 0)), Ok(0)),
        (crate::Admits::OnlyRetries, Some((1, 0, 1)), Err(ProduceError::OverCap)),
        (crate::Admits::OnlyRetries, None, Err(ProduceError::OverCap)),
        (crate::Admits::ProducersUpTo(1), Some((2, 0, 0)), Err(ProduceError::TooManyProducers)),
        (crate::Admits::ProducersUpTo(1), Some((1, 0, 1)), Ok(1)),
        (crate::Admits::ProducersUpTo(2), Some((2, 0, 0)), Ok(2)),
    ] {
        let produce = Produce {
            partition: PartitionId { topic: TOPIC, index: 0 },
            batch: batch(producer, 1),
            append_time: false,
            producer_expiration_ms: DAY_MS,
            foreign_producer: false,
            admits,
            transaction: None,
        };
        let Reply::Produced(result) = harness.apply(Command::Produce(produce)) else { panic!() };
        assert_eq!(result.map(|produced| produced.base_offset), expected);
    }
}

#[test]
fn assigns_only_reserved_offsets() {
    let mut harness = Harness::new();
    assert_eq!(harness.produce(1, batch(None, 10)), Ok(100));
    assert_eq!(harness.produce(1, batch(None, 1)), Err(ProduceError::Unreserved));
    harness.apply(Command::Reserve { partition: PartitionId { topic: TOPIC, index: 1 }, end: 111 });
    assert_eq!(harness.produce(1, batch(None, 1)), Ok(110));
}

#[test]
fn deduplicates_the_last_five_batches() {
    let mut harness = Harness::new();
    for i in 0..6 {
        assert_eq!(harness.produce(0, batch(Some((7, 0, i * 2)), 2)), Ok(i64::from(i) * 2));
    }
    for i in 1..6 {
        assert_eq!(
            harness.produce(0, batch(Some((7, 0, i * 2)), 2)),
            Ok(i64::from(i) * 2),
            "inside the window"
        );
    }
    let out_of_order =
        |expected, got| Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected, got }));
    assert_eq!(harness.produce(0, batch(Some((7, 0, 0)), 2)), out_of_order(12, 0), "before the window");
    assert_eq!(harness.produce(0, batch(Some((7, 0, 13)), 1)), out_of_order(12, 13), "a gap");
    assert_eq!(harness.produce(0, batch(Some((7, 1, 5)), 1)), out_of_order(0, 5), "a new epoch begins at 0");
    assert_eq!(harness.produce(0, batch(Some((7, 1, 0)), 1)), Ok(12));
    let stale = Err(ProduceError::Sequence(SequenceError::StaleEpoch { current: 1 }));
    assert_eq!(harness.produce(0, batch(Some((7, 0, 12)), 1)), stale);
    assert_eq!(harness.produce(1, batch(Some((7, 0, 0)), 1)), Ok(100), "windows are per partition");
}

#[test]
fn the_log_start_moves_forward_only() {
    let mut harness = Harness::new();
    harness.produce(0, batch(None, 10)).unwrap();
    let id = PartitionId { topic: TOPIC, index: 0 };
    let mut move_to = |to| match harness.apply(Command::MoveLogStart { partition: id, to }) {
        Reply::Moved(result) => result,
        other => panic!("{other:?}"),
    };
    assert_eq!(move_to(Some(4)), Ok(4));
    assert_eq!(move_to(Some(2)), Ok(4));
    assert_eq!(move_to(Some(11)), Err(MoveLogStartError::OutOfRange));
    assert_eq!(move_to(Some(-2)), Err(MoveLogStartError::OutOfRange));
    assert_eq!(move_to(None), Ok(10));
    let partition = harness.machine.get(id).unwrap();
    assert_eq!((partition.log_start_offset, partition.next_offset), (10, 10));
    assert_eq!(partition.epochs, [EpochStart { epoch: Epoch(3), start_offset: 10 }]);
}

#[test]
fn sequences_wrap_to_zero() {
    let mut harness = Harness::new();
    assert_eq!(harness.produce(0, batch(Some((2, 0, i32::MAX - 1)), 2)), Ok(0));
    assert_eq!(harness.produce(0, batch(Some((2, 0, 0)), 1)), Ok(2));
}

#[test]
fn expires_idle_producers() {
    let mut harness = Harness::new();
    harness.produce(0, batch(Some((7, 4, 0)), 1)).unwrap();
    harness.time_ms += DAY_MS;
    assert_eq!(harness.produce(0, batch(Some((7, 0, 50)), 1)), Ok(1), "its old epoch and sequence are gone");
    harness.time_ms += DAY_MS;
    harness.produce(0, batch(Some((8, 0, 0)), 1)).unwrap();
    assert_eq!(harness.machine.get(PartitionId { topic: TOPIC, index: 0 }).unwrap().producer_count(), 1);
}

#[test]
fn foreign_producer_may_start_at_any_sequence() {
    let mut harness = Harness::new();
    assert_eq!(harness.produce(0, batch(Some((FOREIGN_PRODUCER_ID, 0, 40)), 1)), Ok(0));
    let gap = Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 41, got: 43 }));
    assert_eq!(harness.produce(0, batch(Some((FOREIGN_PRODUCER_ID, 0, 43)), 1)), gap, "known now");
}

#[test]
fn new_producer_must_start_at_sequence_0() {
    let mut harness = Harness::new();
    let gap = |got| Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 0, got }));
    assert_eq!(harness.produce(0, batch(Some((2, 0, 40)), 1)), Ok(0), "2 may have been forgotten");
    // Producer 3 is new, and its first batch was rejected. If its second were accepted, the first could never be retried.
    assert_eq!(harness.produce(0, batch(Some((3, 0, 5)), 1)), gap(5));
    assert_eq!(harness.produce(0, batch(Some((3, 0, 0)), 5)), Ok(1));
    assert_eq!(harness.produce(0, batch(Some((3, 0, 5)), 1)), Ok(6));
    assert_eq!(harness.produce(0, batch(Some((9, 2, 1)), 1)), gap(1), "in a later epoch, too");
    // After a day, any producer's batch expires producer 3. From then on, every id up to 3 may have been forgotten.
    harness.time_ms += DAY_MS;
    assert_eq!(
        harness.produce(0, batch(Some((3, 0, 90)), 1)),
        Ok(7),
        "after an idle day, any sequence is accepted"
    );
    harness.time_ms += DAY_MS;
    harness.produce(0, batch(Some((9, 0, 0)), 1)).unwrap();
    assert_eq!(
        harness.produce(0, batch(Some((3, 0, 91)), 1)),
        Ok(9),
        "an expired producer may use any sequence"
    );
    assert_eq!(harness.produce(0, batch(Some((4, 0, 1)), 1)), gap(1));
    let mut restored = Partitions::default();
    harness.machine.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    harness.machine = restored;
    assert_eq!(harness.produce(0, batch(Some((4, 0, 1)), 1)), gap(1), "also after a snapshot is restored");
}

#[test]
fn expiry_of_foreign_producer_does_not_raise_forgotten_below() {
    let mut harness = Harness::new();
    let gap = Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 0, got: 5 }));
    assert_eq!(harness.produce(0, batch(Some((FOREIGN_PRODUCER_ID, 0, 40)), 1)), Ok(0));
    let mut restored = Partitions::default();
    harness.machine.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.machine);
    harness.machine = restored;
    harness.time_ms += DAY_MS;
    assert_eq!(harness.produce(0, batch(None, 1)), Ok(1));
    assert_eq!(harness.produce(0, batch(Some((9, 0, 0)), 1)), Ok(2));
    assert_eq!(harness.machine.get(PartitionId { topic: TOPIC, index: 0 }).unwrap().producer_count(), 1);
    assert_eq!(harness.produce(0, batch(Some((4, 0, 5)), 1)), gap, "4 was never here");
    assert_eq!(
        harness.produce(0, batch(Some((FOREIGN_PRODUCER_ID, 0, 41)), 1)),
        Ok(3),
        "the foreign producer may still use any sequence"
    );
}

#[test]
fn old_create_record_allows_any_first_sequence() {
    let mut out = PayloadWriter::default();
    out.u8(2);
    out.raw(&TOPIC.0);
    out.u32(1);
    out.i32(0);
    out.i64(0);
    out.i64(i64::MAX);
    let bytes = Bytes::from(out.finish().concat());
    let record = PartitionRecord::decode(&mut PayloadReader::new(bytes.clone())).unwrap();
    let mut reencoded = PayloadWriter::default();
    record.encode(&mut reencoded);
    assert_eq!(reencoded.finish().concat(), bytes);
    let mut harness = Harness { machine: Partitions::default(), epoch: 3, slot: 0, time_ms: 1_000_000 };
    harness.machine.replay(&record, ReplayContext { slot: Slot(0), epoch: Epoch(3), time_ms: 0 });
    let [(key, value)] = &harness.machine.snapshot()[..] else { panic!("one partition") };
    assert_eq!(value[0], 1, "its checkpoint's hash is that of the older version");
    let mut restored = Partitions::default();
    restored.restore(key.clone(), value.clone()).unwrap();
    assert_eq!(restored, harness.machine);
    assert_eq!(harness.produce(0, batch(Some((77, 0, 5)), 1)), Ok(0), "any producer may have been forgotten");
}

#[test]
fn create_and_drop_are_idempotent() {
    let mut harness = Harness::new();
    harness.produce(0, batch(None, 4)).unwrap();
    let before = harness.machine.clone();
    harness.apply(Command::Create { topic: TOPIC, partitions: vec![(0, 0, 9)], forgotten_below: 9 });
    assert_eq!(harness.machine, before);
    harness.apply(Command::Drop { topic: TOPIC });
    assert_eq!(harness.machine, Partitions::default());
    let slot = harness.slot;
    harness.apply(Command::Drop { topic: TOPIC });
    assert_eq!(harness.slot, slot);
}

#[test]
fn a_snapshot_restores_the_state() {
    let mut harness = Harness::new();
    for i in 0..7 {
        harness.produce(0, batch(Some((i % 3, 1, 0)), 1)).ok();
    }
    let mut restored = Partitions::default();
    for (key, value) in harness.machine.snapshot() {
        for end in 0..value.len() {
            assert!(Partitions::default().restore(key.clone(), value.slice(..end)).is_err());
        }
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, harness.machine);
    assert!(restored.restore(Bytes::new(), Bytes::new()).is_err());
}

#[test]
fn describes_producers() {
    let mut harness = Harness::new();
    harness.produce(0, batch(Some((7, 1, 0)), 3)).unwrap();
    let slot = harness.slot;
    let mut describe =
        |index| harness.apply(Command::DescribeProducers { partition: PartitionId { topic: TOPIC, index } });
    let Reply::Producers(Some(producers)) = describe(0) else { panic!("the partition is there") };
    let [producer] = producers[..] else { panic!("{producers:?}") };
    assert_eq!(
        (producer.id, producer.epoch, producer.last_sequence, producer.last_time_ms),
        (7, 1, 2, 1_000_000)
    );
    assert!(matches!(describe(9), Reply::Producers(None)));
    assert_eq!(harness.slot, slot, "it changes nothing");
}

/// The expected results are those of Kafka's `LeaderEpochFileCache.endOffsetFor`.
#[test]
fn finds_end_offsets_of_leader_epochs() {
    let start = |epoch, start_offset| EpochStart { epoch: Epoch(epoch), start_offset };
    let known = [start(2, 5), start(4, 10), start(5, 12)];
    let end = |requested, current| {
        crate::epochs::end_offset_for(&known, Epoch(requested), Epoch(current), 20)
            .map(|(epoch, end)| (epoch.0, end))
    };
    assert_eq!(end(1, 5), Some((1, 5)), "before all that is known");
    assert_eq!(end(2, 5), Some((2, 10)));
    assert_eq!(end(3, 5), Some((2, 10)), "an epoch without records");
    assert_eq!(end(4, 5), Some((4, 12)));
    assert_eq!(end(5, 5), Some((5, 20)));
    assert_eq!(end(6, 5), None);
    assert_eq!(end(5, 7), Some((5, 20)), "a leader that has not written yet");
    assert_eq!(end(6, 7), Some((5, 20)));
    assert_eq!(end(7, 7), Some((7, 20)));
    assert_eq!(crate::epochs::end_offset_for(&[], Epoch(1), Epoch(2), 20), Some((Epoch(1), 20)));
}

#[test]
fn expires_idle_producers_without_new_writes() {
    let mut harness = Harness::new();
    let partition = PartitionId { topic: TOPIC, index: 0 };
    let known = |harness: &Harness| harness.machine.get(partition).expect("it is there").producer_count();
    harness.produce(0, batch(Some((7, 0, 0)), 1)).unwrap();
    harness.time_ms += DAY_MS / 2;
    harness.produce(0, batch(Some((8, 0, 0)), 1)).unwrap();
    harness.produce_in_transaction(Some(1), 0, batch(Some((9, 0, 0)), 1)).unwrap();
    for (later_ms, slots, producers) in [(0, 0, 3), (DAY_MS / 2, 1, 2), (DAY_MS / 2, 1, 1), (DAY_MS, 0, 1)] {
        harness.time_ms += later_ms;
        let slot = harness.slot;
        harness.apply(Command::ExpireProducers { expiration_ms: DAY_MS });
        assert_eq!(
            (harness.slot - slot, known(&harness)),
            (slots, producers),
            "a producer with an open transaction does not expire"
        );
    }
}
