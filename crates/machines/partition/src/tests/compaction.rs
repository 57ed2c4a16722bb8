//! Tests of which records survive compaction.

use klamm_records::{DecompressCap, RecordIter, decompress};

use super::*;
use crate::{AbortedTransaction, Compaction, KeyOffsetMap, TransactionEnd, Transactions};

const SECRET: [u64; 2] = [1, 2];
const RETENTION_MS: i64 = 100;

/// One partition's log, as readers see it.
#[derive(Default)]
struct Log {
    batches: Vec<ValidBatch>,
    transactions: Transactions,
}

impl Log {
    /// Appends a batch of space-separated records, each `key=value`, `key=` (a tombstone) or `=value` (no key).
    fn push(&mut self, records: &str) {
        self.push_with_producer(records, None);
    }

    fn push_with_producer(&mut self, records: &str, producer: Option<i64>) {
        let mut builder = BatchBuilder::new(Compression::of(Codec::None)).base_offset(self.end());
        if let Some(id) = producer {
            builder = builder.producer(id, 0, 0).transactional();
        }
        for record in records.split(' ') {
            let (key, value) = record.split_once('=').unwrap();
            let given = |text: &'static str| (!text.is_empty()).then_some(text.as_bytes());
            builder.push(1000, given(key.to_owned().leak()), given(value.to_owned().leak()), &[]);
        }
        self.batches.push(validated_batch(&builder.build().unwrap()));
    }

    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.header().next_offset())
    }

    /// Compacts the log below `until`, with the keys of the dirty range `from..until`.
    fn compact(&mut self, from: i64, until: i64, now_ms: i64) {
        let mut last = KeyOffsetMap::new(SECRET, 100);
        for batch in &self.batches {
            if (from..until).contains(&batch.header().base_offset) {
                assert!(last.add_batch(batch, &self.transactions).unwrap());
            }
        }
        let rules = Compaction::new(last, &self.transactions, until, now_ms, RETENTION_MS);
        for batch in &mut self.batches {
            if let Some(rewritten) = rules.compact_batch(batch).unwrap() {
                *batch = validated_batch(&rewritten);
            }
        }
    }

    fn read(&self) -> String {
        let mut records = Vec::new();
        for batch in &self.batches {
            let plain = decompress(batch.codec(), &batch.payload(), DecompressCap::default()).unwrap();
            for record in RecordIter::new(&plain, batch.header().record_count) {
                let record = record.unwrap();
                let text =
                    |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
                let offset = record.offset(batch.header());
                records.push(match batch.header().attributes.is_control() {
                    true => format!("{offset}:marker"),
                    false => format!("{offset}:{}={}", text(record.key), text(record.value)),
                });
            }
        }
        records.join(" ")
    }
}

fn validated_batch(bytes: &bytes::Bytes) -> ValidBatch {
    validate(single(bytes).unwrap(), &Limits::broker()).unwrap()
}

#[test]
fn the_last_record_of_each_key_stays() {
    let mut log = Log::default();
    log.push("a=1 b=1 a=2");
    log.push("=x c=1");
    log.push("b=2 d=1");
    log.compact(0, 5, 0);
    assert_eq!(log.read(), "1:b=1 2:a=2 4:c=1 5:b=2 6:d=1", "what comes later does not count yet");
    log.compact(5, 7, 0);
    assert_eq!(log.read(), "2:a=2 4:c=1 5:b=2 6:d=1");
    assert_eq!(log.end(), 7, "offsets stay");
}

#[test]
fn retains_tombstones_for_the_delete_retention_time() {
    let mut log = Log::default();
    log.push("a=1 b=1");
    log.push("a= b=2");
    log.compact(0, 4, 1000);
    assert_eq!(log.read(), "2:a= 3:b=2");
    log.compact(4, 4, 1000 + RETENTION_MS - 1);
    assert_eq!(log.read(), "2:a= 3:b=2", "the time counts from when it was first compacted");
    log.compact(4, 4, 1000 + RETENTION_MS);
    assert_eq!(log.read(), "3:b=2");
}

#[test]
fn removes_aborted_records_and_later_their_markers() {
    // Build the log together with the state machine. Transactions 1 and 3 commit, and 2 aborts.
    let mut harness = Harness::new();
    let id = PartitionId { topic: TOPIC, index: 0 };
    let mut log = Log::default();
    for (number, text, commit) in [(1, "a=1 b=1", true), (2, "a=2", false), (3, "c=1", true)] {
        log.push_with_producer(text, Some(7));
        let batch = log.batches.last().unwrap();
        let mut sent = BatchBuilder::new(Compression::of(Codec::None)).producer(7, 0, 0).transactional();
        (0..batch.header().record_count).for_each(|_| sent.push(0, None, None, &[]));
        let epoch = i16::try_from(number).unwrap();
        let sent = validated_batch(&sent.producer(7, epoch, 0).build().unwrap());
        harness.produce_in_transaction(Some(number), 0, sent).unwrap();
        let ending = TransactionEnd {
            producer_id: 7,
            producer_epoch: epoch,
            number: Some(number),
            commit,
            coordinator_epoch: 1,
        };
        harness.apply(Command::End { partition: id, ending });
        let marker = klamm_records::EndTxnMarker { commit, coordinator_epoch: 1 }.batch(7, epoch, 0).unwrap();
        let (head, rest) = klamm_records::PatchedHead::assign_offset(&marker, log.end(), 0);
        log.batches.push(validated_batch(&head.join(&rest)));
    }
    log.transactions = harness.machine.get(id).unwrap().transactions.clone();
    let aborted: Vec<AbortedTransaction> = log.transactions.aborted(0, 100);
    assert_eq!((aborted.len(), aborted[0].first_offset), (1, 3));
    log.compact(0, 7, 0);
    assert_eq!(log.read(), "0:a=1 1:b=1 2:marker 4:marker 5:c=1 6:marker");
    log.compact(7, 7, RETENTION_MS);
    assert_eq!(
        log.read(),
        "0:a=1 1:b=1 4:marker 5:c=1",
        "the aborted transaction is still reported to readers"
    );

    harness.apply(Command::Compacted { partition: id, until: 7 });
    log.transactions = harness.machine.get(id).unwrap().transactions.clone();
    assert_eq!(log.transactions.aborted(0, 100), []);
    log.compact(7, 7, RETENTION_MS);
    assert_eq!(log.read(), "0:a=1 1:b=1 5:c=1", "markers expire like tombstones");
}

#[test]
fn offset_map_stops_at_its_capacity() {
    let mut log = Log::default();
    log.push("a=1 b=1 a=2");
    log.push("c=1");
    let mut last = KeyOffsetMap::new(SECRET, 2);
    assert_eq!(last.add_batch(&log.batches[0], &log.transactions), Ok(true));
    assert_eq!(last.add_batch(&log.batches[1], &log.transactions), Ok(false));
    assert_eq!(last.keys(), 2);
}
