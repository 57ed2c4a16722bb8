//! Ends a log before its first record of a given time or later. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_backup_api::{LogEnd, OpenTransaction};
use klamm_records::{
    BatchError, DecompressCap, Limits, PatchedHead, batches, before, first_at_or_after, validate,
};

use crate::{Error, Result};

/// The brokers that accepted these batches may have had a higher limit than the default.
const CAP: DecompressCap = DecompressCap { bytes_max: 1 << 30, ratio_max: usize::MAX };

fn damaged(error: BatchError) -> Error {
    Error::Damaged(vec![format!("a record batch can't be read: {error}")])
}

/// Searches the parts of a log, in order.
pub(super) struct Search<'a> {
    log: &'a LogEnd,
    time_ms: i64,
    /// The end of the records so far.
    end: i64,
    /// The transactions that are open there, by producer.
    open: BTreeMap<i64, OpenTransaction>,
}

impl<'a> Search<'a> {
    pub(super) fn new(log: &'a LogEnd, time_ms: i64) -> Self {
        Self { log, time_ms, end: log.start, open: BTreeMap::new() }
    }

    /// Takes in the batches of the next part. Returns the shortened log if one of them has a record that is too late.
    pub(super) fn next(&mut self, body: &Bytes) -> Result<Option<LogEnd>> {
        for batch in batches(body) {
            let batch = batch.and_then(|batch| validate(batch, &Limits::broker())).map_err(damaged)?;
            let header = batch.header();
            if header.next_offset() <= self.end {
                continue;
            }
            // Compaction made this gap. All transactions before it had ended, and their markers may be gone.
            if header.base_offset > self.end {
                self.open.clear();
            }
            let is_transactional = header.attributes.is_transactional();
            if header.max_timestamp >= self.time_ms
                && let Some(late) = first_at_or_after(header, &batch.payload(), self.end, self.time_ms, CAP)
                    .map_err(damaged)?
            {
                // The earlier records of a transactional batch would be aborted anyway.
                if !is_transactional && late.offset > header.base_offset {
                    self.end = late.offset;
                }
                let open = self.open.values().cloned().collect();
                return Ok(Some(LogEnd { end: self.end, open, ..self.log.clone() }));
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

/// The records of some batches that are before an offset.
pub(super) fn up_to(body: Bytes, end: i64) -> Result<Bytes> {
    let mut kept = Vec::new();
    for batch in batches(&body) {
        let batch = batch.and_then(|batch| validate(batch, &Limits::broker())).map_err(damaged)?;
        let header = batch.header();
        if header.next_offset() <= end {
            kept.extend_from_slice(batch.bytes());
        } else if header.base_offset < end {
            let (head, rest) = PatchedHead::assign_offset(
                &before(&batch, end, CAP).map_err(damaged)?,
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

    /// A batch with records of these times; transactional if it has a producer.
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

    /// The end, and the first offsets of the open transactions.
    fn search(log: &[Vec<u8>], start: i64, time: i64) -> Option<(i64, Vec<i64>)> {
        let offsets = LogEnd { start, ..LogEnd::default() };
        let found = Search::new(&offsets, time).next(&log.concat().into()).unwrap()?;
        Some((found.end, found.open.iter().map(|open| open.first_offset).collect()))
    }

    #[test]
    fn a_log_ends_before_its_first_late_record() {
        let log = [batch(0, None, &[10, 30, 20]), batch(5, None, &[40])];
        let ends = [10, 11, 31, 41].map(|time| search(&log, 0, time).map(|(end, _)| end));
        assert_eq!(ends, [Some(0), Some(1), Some(3), None]);
        assert_eq!(search(&log, 2, 21), Some((3, vec![])), "the late record was deleted");
        let kept = up_to(log.concat().into(), 1).unwrap();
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
