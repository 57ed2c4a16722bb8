//! Truncates a log before its first record at or after a given time, for a point-in-time restore. This module does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_api::backup::{LogBounds, OpenTransaction};
use klamm_records::{
    BatchError, DecompressCap, Limits, PatchedHead, batches, first_at_or_after, records_before, validate,
};

use crate::{Error, Result};

/// A generous decompression limit, because the brokers that accepted these batches may have had a higher limit than the default.
pub(super) const DECOMPRESS_CAP: DecompressCap = DecompressCap { bytes_max: 1 << 30, ratio_max: usize::MAX };

pub(super) fn damaged_batch_error(error: BatchError) -> Error {
    Error::Damaged(vec![format!("a record batch can't be read: {error}")])
}

/// A search through a log's parts, in order, for the first record at or after `time_ms`.
pub(super) struct TimestampSearch<'a> {
    log: &'a LogBounds,
    time_ms: i64,
    /// The end offset of the records scanned so far.
    end: i64,
    /// The transactions that are open at offset `end`, by producer id.
    open: BTreeMap<i64, OpenTransaction>,
}

impl<'a> TimestampSearch<'a> {
    pub(super) fn new(log: &'a LogBounds, time_ms: i64) -> Self {
        Self { log, time_ms, end: log.start, open: BTreeMap::new() }
    }

    /// Scans the batches of the next part. Returns the offsets of the truncated log once it finds a record at or after `time_ms`.
    pub(super) fn scan_part(&mut self, body: &Bytes) -> Result<Option<LogBounds>> {
        for batch in batches(body) {
            let batch =
                batch.and_then(|batch| validate(batch, &Limits::broker())).map_err(damaged_batch_error)?;
            let header = batch.header();
            if header.next_offset() <= self.end {
                continue;
            }
            // A gap in the offsets comes from compaction. All transactions before it had ended, although their markers may be gone.
            if header.base_offset > self.end {
                self.open.clear();
            }
            let is_transactional = header.attributes.is_transactional();
            if header.max_timestamp >= self.time_ms
                && let Some(late) =
                    first_at_or_after(header, &batch.payload(), self.end, self.time_ms, DECOMPRESS_CAP)
                        .map_err(damaged_batch_error)?
            {
                // Keep the batch's earlier records, unless the batch is transactional: then they would be aborted anyway.
                if !is_transactional && late.offset > header.base_offset {
                    self.end = late.offset;
                }
                let open = self.open.values().cloned().collect();
                return Ok(Some(LogBounds { end: self.end, open, ..self.log.clone() }));
            }
            let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch.into());
            if header.attributes.is_control() {
                self.open.remove(&producer_id);
            } else if is_transactional && header.record_count > 0 {
                self.open.entry(producer_id).or_insert(OpenTransaction {
                    producer_id,
                    producer_epoch,
                    first_offset: header.base_offset,
                });
            }
            self.end = header.next_offset();
        }
        Ok(None)
    }
}

/// Returns the batches in `body` without the records at or after offset `end`.
pub(super) fn truncate_batches(body: Bytes, end: i64) -> Result<Bytes> {
    let mut kept = Vec::new();
    for batch in batches(&body) {
        let batch =
            batch.and_then(|batch| validate(batch, &Limits::broker())).map_err(damaged_batch_error)?;
        let header = batch.header();
        if header.next_offset() <= end {
            kept.extend_from_slice(batch.bytes());
        } else if header.base_offset < end {
            let (head, rest) = PatchedHead::assign_offset(
                &records_before(&batch, end, DECOMPRESS_CAP).map_err(damaged_batch_error)?,
                header.base_offset,
                0,
            );
            kept.extend_from_slice(&head.join(&rest));
        }
    }
    Ok(kept.into())
}

#[cfg(test)]
mod tests {
    use klamm_records::{BatchBuilder, Compression, EndTxnMarker};

    use super::*;

    /// Builds a batch with one record for each timestamp in `times`. It is transactional if `producer` is given.
    fn batch(offset: i64, producer: Option<i64>, times: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::default()).base_offset(offset);
        if let Some(producer) = producer {
            builder = builder.producer(producer, 0, 0).transactional();
        }
        times.iter().for_each(|time| builder.push(*time, None, Some(b"v"), &[]));
        builder.build().unwrap().to_vec()
    }

    fn commit(offset: i64, producer: i64, time: i64) -> Vec<u8> {
        let marker = EndTxnMarker { commit: true, coordinator_epoch: 0 }.batch(producer, 0, time).unwrap();
        let (head, rest) = PatchedHead::assign_offset(&marker, offset, 0);
        head.join(&rest).to_vec()
    }

    /// Searches `log` for `time`. Returns the truncated log's end offset, and the first offsets of its open transactions.
    fn search(log: &[Vec<u8>], start: i64, time: i64) -> Option<(i64, Vec<i64>)> {
        let offsets = LogBounds { start, ..LogBounds::default() };
        let found = TimestampSearch::new(&offsets, time).scan_part(&log.concat().into()).unwrap()?;
        Some((found.end, found.open.iter().map(|open| open.first_offset).collect()))
    }

    #[test]
    fn truncates_before_the_first_record_at_or_after_the_time() {
        let log = [batch(0, None, &[10, 30, 20]), batch(5, None, &[40])];
        let ends = [10, 11, 31, 41].map(|time| search(&log, 0, time).map(|(end, _)| end));
        assert_eq!(ends, [Some(0), Some(1), Some(3), None]);
        assert_eq!(search(&log, 2, 21), Some((3, vec![])), "the late record was deleted");
        let kept = truncate_batches(log.concat().into(), 1).unwrap();
        let headers = Vec::from_iter(batches(&kept).map(|batch| *batch.unwrap().header()));
        assert_eq!((headers.len(), headers[0].next_offset(), headers[0].record_count), (1, 1, 1));
    }

    #[test]
    fn a_transaction_is_open_until_its_marker_or_a_gap() {
        let log = [
            batch(0, Some(7), &[10]),
            batch(1, Some(7), &[20, 30]),
            commit(3, 7, 40),
            batch(4, Some(7), &[50]),
            batch(6, Some(7), &[60]),
            commit(7, 7, 70),
        ];
        let found = [25, 40, 50, 70].map(|time| search(&log, 0, time).unwrap());
        assert_eq!(found, [(1, vec![0]), (3, vec![0]), (4, vec![]), (7, vec![6])]);
    }
}
