//! Tests of open and aborted transactions, and of stale writes and markers.

use klamm_records::{BatchBuilder, Codec, Compression};

use super::*;
use crate::{AbortedTransaction, EndTransactionError, Partition, TransactionEnd};

const ID: PartitionId = PartitionId { topic: TOPIC, index: 0 };

fn transactional_batch(producer: i64, epoch: i16, sequence: i32) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    builder = builder.producer(producer, epoch, sequence).transactional();
    builder.push(1000, None, Some(b"v"), &[]);
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
}

fn ending(producer_id: i64, producer_epoch: i16, number: u64, commit: bool) -> TransactionEnd {
    TransactionEnd { producer_id, producer_epoch, number: Some(number), commit, coordinator_epoch: 9 }
}

impl Harness {
    fn end(&mut self, ending: TransactionEnd) -> Result<(), EndTransactionError> {
        match self.apply(Command::End { partition: ID, ending }) {
            Reply::Ended(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn partition(&self) -> &Partition {
        self.machine.get(ID).unwrap()
    }

    fn stable(&self) -> i64 {
        let partition = self.partition();
        partition.transactions.last_stable_offset(partition.next_offset)
    }

    fn aborted(&self, from: i64, until: i64) -> Vec<(i64, i64, i64)> {
        let to_tuple =
            |aborted: AbortedTransaction| (aborted.producer, aborted.first_offset, aborted.last_offset);
        self.partition().transactions.aborted(from, until).into_iter().map(to_tuple).collect()
    }

    fn restore(&mut self) {
        let mut restored = Partitions::default();
        self.machine.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
        assert_eq!(restored, self.machine);
        self.machine = restored;
    }
}

#[test]
fn oldest_open_transaction_holds_back_last_stable_offset() {
    let mut harness = Harness::new();
    assert_eq!(harness.produce(0, batch(None, 1)), Ok(0));
    assert_eq!(harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 0)), Ok(1));
    assert_eq!(harness.produce_in_transaction(Some(5), 0, transactional_batch(2, 0, 0)), Ok(2));
    assert_eq!(harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 1)), Ok(3));
    assert_eq!(harness.stable(), 1);
    harness.restore();
    assert_eq!(harness.end(ending(1, 0, 1, true)), Ok(()));
    assert_eq!((harness.stable(), harness.partition().next_offset), (2, 5), "a marker takes an offset");
    assert_eq!(harness.end(ending(2, 1, 5, false)), Ok(()));
    assert_eq!(harness.stable(), 6);
    assert_eq!(harness.aborted(0, 6), [(2, 2, 5)]);
    harness.restore();
}

#[test]
fn stale_writes_and_markers_change_nothing() {
    let mut harness = Harness::new();
    let over = Err(ProduceError::TransactionOver);
    assert_eq!(
        harness.end(ending(1, 0, 1, false)),
        Ok(()),
        "the marker arrives before the transaction's batch"
    );
    assert_eq!(
        harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 0)),
        over,
        "the delayed batch is rejected"
    );
    assert_eq!(harness.produce_in_transaction(Some(2), 0, transactional_batch(1, 0, 0)), Ok(1));
    assert_eq!(harness.end(ending(1, 0, 1, false)), Ok(()));
    assert_eq!(harness.stable(), 1, "the later transaction goes on");
    assert_eq!(
        harness.produce_in_transaction(Some(3), 0, transactional_batch(1, 0, 1)),
        over,
        "a producer has only one open transaction"
    );
    assert_eq!(harness.produce(0, batch(Some((1, 0, 1)), 1)), Err(ProduceError::InTransaction));
    assert_eq!(
        harness.produce_in_transaction(Some(2), 0, transactional_batch(1, 0, 0)),
        Ok(1),
        "a duplicate"
    );
    assert_eq!(harness.end(ending(1, 1, 2, true)), Ok(()));
    let stale = Err(ProduceError::Sequence(SequenceError::StaleEpoch { current: 1 }));
    assert_eq!(harness.produce_in_transaction(Some(2), 0, transactional_batch(1, 0, 1)), stale);
    let out_of_order = Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 0, got: 1 }));
    assert_eq!(
        harness.produce_in_transaction(Some(3), 0, transactional_batch(1, 1, 1)),
        out_of_order,
        "a new epoch begins at 0"
    );
    assert_eq!(harness.produce_in_transaction(Some(3), 0, transactional_batch(1, 1, 0)), Ok(3));
}

#[test]
fn administrator_aborts_open_transaction() {
    let mut harness = Harness::new();
    let admin_abort = |epoch, coordinator_epoch| TransactionEnd {
        number: None,
        coordinator_epoch,
        ..ending(1, epoch, 0, false)
    };
    harness.produce_in_transaction(Some(4), 0, transactional_batch(1, 3, 0)).unwrap();
    assert_eq!(harness.end(admin_abort(2, 9)), Err(EndTransactionError::StaleEpoch));
    assert_eq!(harness.end(admin_abort(3, 9)), Ok(()));
    assert_eq!(harness.aborted(0, 9), [(1, 0, 1)]);
    assert_eq!(harness.end(admin_abort(3, 8)), Err(EndTransactionError::StaleCoordinator));
    assert_eq!(
        harness.produce_in_transaction(Some(4), 0, transactional_batch(1, 3, 1)),
        Err(ProduceError::TransactionOver)
    );
}

#[test]
fn aborted_transactions_are_found_by_range_and_forgotten_with_their_records() {
    let mut harness = Harness::new();
    for number in 1..=100 {
        harness
            .produce_in_transaction(Some(number), 0, transactional_batch(1, 0, number as i32 - 1))
            .unwrap();
        harness.end(ending(1, 0, number, number % 2 == 0)).unwrap();
    }
    assert_eq!(harness.aborted(0, 200).len(), 50);
    assert_eq!(harness.aborted(0, 1), [(1, 0, 1)]);
    assert_eq!(harness.aborted(1, 5), [(1, 0, 1), (1, 4, 5)], "the marker is still to be read");
    assert_eq!(harness.aborted(2, 4), []);
    let to = Some(190);
    harness.apply(Command::MoveLogStart { partition: ID, to });
    assert_eq!(harness.aborted(0, 200), [(1, 192, 193), (1, 196, 197)]);
    harness.restore();
}

#[test]
fn the_producer_of_an_open_transaction_is_not_forgotten() {
    let mut harness = Harness::new();
    harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 0)).unwrap();
    harness.time_ms += 2 * DAY_MS;
    harness.produce(0, batch(Some((2, 0, 0)), 1)).unwrap();
    assert_eq!(
        harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 0)),
        Ok(0),
        "a duplicate"
    );
    assert_eq!(harness.produce_in_transaction(Some(1), 0, transactional_batch(1, 0, 1)), Ok(2));
}
