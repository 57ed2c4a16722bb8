//! Batches and responses for the tests.

use bytes::Bytes;
use klamm_records::{BatchBuilder, Compression, EndTxnMarker, PatchedHead};

use crate::fetch::{FetchedBatch, PartitionResponse};

/// Builds a batch that spans `count` offsets from `base`. Each record is `(offset delta, key, value)`, and the value `-` is a tombstone.
pub(crate) fn batch(base: i64, count: i32, producer: Option<i64>, records: &[(i32, &str, &str)]) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::default()).base_offset(base).last_offset_delta(count - 1);
    if let Some(id) = producer {
        batch = batch.producer(id, 0, 0).transactional();
    }
    for (delta, key, value) in records {
        batch.push_at(*delta, 1000, Some(key.as_bytes()), (*value != "-").then_some(value.as_bytes()), &[]);
    }
    batch.build().unwrap()
}

/// Builds a batch with one record.
pub(crate) fn single_record(offset: i64, key: &str, value: &str) -> Bytes {
    batch(offset, 1, None, &[(0, key, value)])
}

/// Builds a transactional batch with one record.
pub(crate) fn transactional(producer: i64, offset: i64) -> Bytes {
    batch(offset, 1, Some(producer), &[(0, "k", "v")])
}

pub(crate) fn marker(producer: i64, offset: i64, commit: bool) -> Bytes {
    let marker = EndTxnMarker { commit, coordinator_epoch: 0 }.batch(producer, 0, 1000).unwrap();
    let (head, rest) = PatchedHead::assign_offset(&marker, offset, 0);
    head.join(&rest)
}

/// Builds a fetch response from a log with these start and end offsets.
pub(crate) fn fetch_response(start: i64, end: i64, batches: &[Bytes]) -> PartitionResponse {
    PartitionResponse { start, end, records: batches.concat().into(), ..PartitionResponse::default() }
}

pub(crate) fn fetched_batch(batch: Bytes) -> FetchedBatch {
    fetch_response(0, 0, &[batch]).batches().unwrap().remove(0)
}
