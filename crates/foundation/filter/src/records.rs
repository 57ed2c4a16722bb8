//! Reads the records of a batch for a filter, and builds a batch of the matching records.

use klamm_records::{BatchError, BatchHeader, Record, RecordFault, RecordIter, retain_decompressed_records};

use crate::{Picked, condition::Condition};

/// The preliminary byte search of a payload is skipped if it would scan more than this many bytes.
const PRESCAN_BYTES_MAX: usize = 16 << 20;

/// An iterator over the records of a batch, each with its size. It is empty if a search of the payload rules out any match.
pub(crate) struct CandidateRecords<'a> {
    records: RecordIter<'a>,
    index: u32,
    last_delta: i32,
    delta_max: i32,
}

impl<'a> CandidateRecords<'a> {
    pub(crate) fn new(condition: &Condition, header: &BatchHeader, plain: &'a [u8]) -> Self {
        let is_searched = plain.len().saturating_mul(condition.payload_scan_count()) <= PRESCAN_BYTES_MAX;
        let records = match header.record_count > 0 && (!is_searched || condition.may_match_payload(plain)) {
            true => RecordIter::new(plain, header.record_count),
            false => RecordIter::new(&[], 0),
        };
        Self { records, index: 0, last_delta: -1, delta_max: header.last_offset_delta }
    }
}

impl<'a> Iterator for CandidateRecords<'a> {
    type Item = Result<(Record<'a>, usize), BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (index, remaining_bytes) = (self.index, self.records.remaining_bytes());
        self.index += 1;
        Some(self.records.next()?.and_then(|record| {
            // A topic may accept compressed batches without checking their records' offsets.
            if record.offset_delta <= self.last_delta || record.offset_delta > self.delta_max {
                return Err(BatchError::Record { index, fault: RecordFault::OffsetDelta });
            }
            self.last_delta = record.offset_delta;
            Ok((record, remaining_bytes - self.records.remaining_bytes()))
        }))
    }
}

/// Builds the filter's result for a batch. `wanted` has one flag for each record, which is true if the record matches.
pub(crate) fn retain_matching(
    header: &BatchHeader,
    plain: &[u8],
    wanted: Vec<bool>,
) -> Result<Picked, BatchError> {
    if !wanted.contains(&true) {
        return Ok(Picked::Nothing);
    }
    let mut wanted = wanted.into_iter();
    let some = retain_decompressed_records(header, plain, None, |_, _| wanted.next() == Some(true))?;
    Ok(some.map_or(Picked::All, Picked::Some))
}
