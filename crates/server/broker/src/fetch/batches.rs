//! Splits the pieces that a read returns into batches, and builds the marker batches that move a client past offsets without records.

use bytes::Bytes;
use klamm_model::Offset;
use klamm_records::{BatchBuilder, BatchHeader, Compression, HEAD_BYTES};
use klamm_shard::Fetched;

/// The key of a commit marker: a version and a type.
const COMMIT_MARKER_KEY: &[u8] = &[0, 0, 0, 1];

/// A stored batch, which a read returns in one or two pieces.
pub(crate) struct StoredBatch {
    first: Bytes,
    second: Bytes,
}

impl StoredBatch {
    /// Wraps a batch that is in one piece.
    pub(super) fn whole(batch: Bytes) -> Self {
        Self { first: batch, second: Bytes::new() }
    }

    pub(crate) fn header(&self) -> Option<BatchHeader> {
        BatchHeader::parse(self.first.first_chunk()?).ok()
    }

    /// Returns the bytes after the header. Nothing is copied if the header is a piece of its own, or if there is only one piece.
    pub(crate) fn payload(&self) -> Bytes {
        match self.first.len() {
            HEAD_BYTES => self.second.clone(),
            _ if self.second.is_empty() => self.first.slice(HEAD_BYTES..),
            _ => [&self.first[HEAD_BYTES..], &self.second[..]].concat().into(),
        }
    }

    pub(crate) fn pieces(self) -> Vec<Bytes> {
        [self.first, self.second].into_iter().filter(|piece| !piece.is_empty()).collect()
    }
}

pub(crate) fn batches(pieces: Vec<Bytes>) -> impl Iterator<Item = StoredBatch> {
    let mut pieces = pieces.into_iter();
    std::iter::from_fn(move || {
        let mut batch = StoredBatch { first: pieces.next()?, second: Bytes::new() };
        if batch.header().is_some_and(|header| batch.first.len() < header.batch_bytes()) {
            batch.second = pieces.next()?;
        }
        Some(batch)
    })
}

/// Hides the batches without records that compaction leaves. aiokafka and kafka-python fail on an empty control batch, and other clients
/// stall on a response of empty batches. If the last batch is empty, a marker at its last offset takes the reader past it.
pub(crate) fn without_empty_batches(mut fetched: Fetched) -> Fetched {
    let is_empty = |header: &BatchHeader| header.record_count == 0;
    let mut heads = fetched.pieces.iter().filter(|piece| piece.len() == HEAD_BYTES);
    // The record count is the last field of a batch header.
    if !heads.any(|head| head.ends_with(&[0; 4])) {
        return fetched;
    }
    let mut last_empty = None;
    for batch in batches(std::mem::take(&mut fetched.pieces)) {
        last_empty = batch.header().filter(is_empty);
        if last_empty.is_none() {
            fetched.pieces.extend(batch.pieces());
        }
    }
    let marker =
        |last: BatchHeader| gap_batch(last.last_offset(), last.next_offset(), last.partition_leader_epoch);
    fetched.pieces.extend(last_empty.map(marker));
    fetched.bytes = fetched.pieces.iter().map(Bytes::len).sum();
    fetched
}

/// Builds a batch that covers the offsets `from..end` without data. Its only record is a commit marker at the last offset, with no producer
/// id.
pub(super) fn gap_batch(from: Offset, end: Offset, leader_epoch: i32) -> Bytes {
    let last = i32::try_from(end - from - 1).expect("the caller limits a gap to i32::MAX offsets");
    let mut gap =
        BatchBuilder::new(Compression::default()).base_offset(from).leader_epoch(leader_epoch).control();
    gap.push_at(last, -1, Some(COMMIT_MARKER_KEY), Some(&[0; 6]), &[]);
    gap.build().expect("a single marker fits into a batch")
}

#[cfg(test)]
#[test]
fn gap_batches_are_valid_control_batches() {
    use klamm_records::{Limits, single, validate};
    for (from, end) in [(0, 1), (5, 1000), (7, 7 + i64::from(i32::MAX))] {
        let batch = validate(single(&gap_batch(from, end, -1)).unwrap(), &Limits::broker()).unwrap();
        assert_eq!((batch.header().base_offset, batch.header().next_offset()), (from, end));
        assert!(batch.header().attributes.is_control());
    }
}
