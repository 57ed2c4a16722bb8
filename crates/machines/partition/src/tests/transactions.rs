//! Transactions: what is open, what was aborted, and what comes too late.

use klamm_records::{BatchBuilder, Codec, Compression};

use super::*;
use crate::{AbortedTransaction, EndError, Ending, Partition};

const ID: PartitionId = PartitionId { topic: TOPIC, index: 0 };

fn records(producer: i64, epoch: i16, sequence: i32) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    builder = builder.producer(producer, epoch, sequence).transactional();
    builder.push(1000, None, Some(b"v"), &[]);
    validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
}

fn ending(producer_id: i64, producer_epoch: i16, number: u64, commit: bool) -> Ending {
    Ending { producer_id, producer_epoch, number: Some(number), commit, coordinator_epoch: 9 }
}

impl Story {
    fn end(&mut self, ending: Ending) -> Result<(), EndError> {
        match self.tell(Command::End { partition: ID, ending }) {
            Reply::Ended(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn partition(&self) -> &Partition {
        self.machine.get(ID).unwrap()
    }

    fn stable(&self) -> i64 {
        let partition = self.partition();
        partition.transactions.stable_end(partition.next_offset)
    }

    fn aborted(&self, from: i64, until: i64) -> Vec<(i64, i64, i64)> {
        let told =
            |aborted: AbortedTransaction| (aborted.producer, aborted.first_offset, aborted.last_offset);
        self.partition().transactions.aborted(from, until).into_iter().map(told).collect()
    }

    fn restore(&mut self) {
        let mut restored = Partitions::default();
        self.machine.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
        assert_eq!(restored, self.machine);
        self.machine = restored;
    }
}

#[test]
fn the_first_open_transaction_holds_the_stable_end_back() {
    let mut story = Story::begin();
    assert_eq!(story.produce(0, batch(None, 1)), Ok(0));
    assert_eq!(story.produce_in(Some(1), 0, records(1, 0, 0)), Ok(1));
    assert_eq!(story.produce_in(Some(5), 0, records(2, 0, 0)), Ok(2));
    assert_eq!(story.produce_in(Some(1), 0, records(1, 0, 1)), Ok(3));
    assert_eq!(story.stable(), 1);
    story.restore();
    assert_eq!(story.end(ending(1, 0, 1, true)), Ok(()));
    assert_eq!((story.stable(), story.partition().next_offset), (2, 5), "a marker takes an offset");
    assert_eq!(story.end(ending(2, 1, 5, false)), Ok(()));
    assert_eq!(story.stable(), 6);
    assert_eq!(story.aborted(0, 6), [(2, 2, 5)]);
    story.restore();
}

#[test]
fn late_writes_and_late_endings_change_nothing() {
    let mut story = Story::begin();
    let over = Err(ProduceError::TransactionOver);
    assert_eq!(story.end(ending(1, 0, 1, false)), Ok(()), "nothing had arrived");
    assert_eq!(story.produce_in(Some(1), 0, records(1, 0, 0)), over, "now it does");
    assert_eq!(story.produce_in(Some(2), 0, records(1, 0, 0)), Ok(1));
    assert_eq!(story.end(ending(1, 0, 1, false)), Ok(()));
    assert_eq!(story.stable(), 1, "the later transaction goes on");
    assert_eq!(story.produce_in(Some(3), 0, records(1, 0, 1)), over, "one after the other");
    assert_eq!(story.produce(0, batch(Some((1, 0, 1)), 1)), Err(ProduceError::InTransaction));
    assert_eq!(story.produce_in(Some(2), 0, records(1, 0, 0)), Ok(1), "a duplicate");
    assert_eq!(story.end(ending(1, 1, 2, true)), Ok(()));
    let stale = Err(ProduceError::Sequence(SequenceError::StaleEpoch { current: 1 }));
    assert_eq!(story.produce_in(Some(2), 0, records(1, 0, 1)), stale);
    let out_of_order = Err(ProduceError::Sequence(SequenceError::OutOfOrder { expected: 0, got: 1 }));
    assert_eq!(story.produce_in(Some(3), 0, records(1, 1, 1)), out_of_order, "a new epoch begins at 0");
    assert_eq!(story.produce_in(Some(3), 0, records(1, 1, 0)), Ok(3));
}

#[test]
fn an_administrator_ends_what_is_open() {
    let mut story = Story::begin();
    let by_hand =
        |epoch, coordinator_epoch| Ending { number: None, coordinator_epoch, ..ending(1, epoch, 0, false) };
    story.produce_in(Some(4), 0, records(1, 3, 0)).unwrap();
    assert_eq!(story.end(by_hand(2, 9)), Err(EndError::StaleEpoch));
    assert_eq!(story.end(by_hand(3, 9)), Ok(()));
    assert_eq!(story.aborted(0, 9), [(1, 0, 1)]);
    assert_eq!(story.end(by_hand(3, 8)), Err(EndError::StaleCoordinator));
    assert_eq!(story.produce_in(Some(4), 0, records(1, 3, 1)), Err(ProduceError::TransactionOver));
}

#[test]
fn aborted_transactions_are_found_by_range_and_forgotten_with_their_records() {
    let mut story = Story::begin();
    for number in 1..=100 {
        story.produce_in(Some(number), 0, records(1, 0, number as i32 - 1)).unwrap();
        story.end(ending(1, 0, number, number % 2 == 0)).unwrap();
    }
    assert_eq!(story.aborted(0, 200).len(), 50);
    assert_eq!(story.aborted(0, 1), [(1, 0, 1)]);
    assert_eq!(story.aborted(1, 5), [(1, 0, 1), (1, 4, 5)], "the marker is still to be read");
    assert_eq!(story.aborted(2, 4), []);
    let to = Some(190);
    story.tell(Command::MoveLogStart { partition: ID, to });
    assert_eq!(story.aborted(0, 200), [(1, 192, 193), (1, 196, 197)]);
    story.restore();
}

#[test]
fn the_producer_of_an_open_transaction_is_not_forgotten() {
    let mut story = Story::begin();
    story.produce_in(Some(1), 0, records(1, 0, 0)).unwrap();
    story.time_ms += 2 * DAY_MS;
    story.produce(0, batch(Some((2, 0, 0)), 1)).unwrap();
    assert_eq!(story.produce_in(Some(1), 0, records(1, 0, 0)), Ok(0), "a duplicate");
    assert_eq!(story.produce_in(Some(1), 0, records(1, 0, 1)), Ok(2));
}
