//! Reads the records of a batch for a filter, and builds the batch of those that are wanted.

use klamm_records::{BatchError, BatchHeader, Record, RecordFault, RecordIter, without_in};

use crate::{Picked, condition::Condition};

/// The search for the bytes that a wanted record must have is skipped if it would read more than this.
const SEARCH_BYTES_MAX: usize = 16 << 20;

/// The records of a batch, each with its size. There are none if a search of the payload shows that none can be wanted.
pub(crate) struct Candidates<'a> {
    records: RecordIter<'a>,
    index: u32,
    last_delta: i32,
    delta_max: i32,
}

impl<'a> Candidates<'a> {
    pub(crate) fn new(condition: &Condition, header: &BatchHeader, plain: &'a [u8]) -> Self {
        let is_searched = plain.len().saturating_mul(condition.searches()) <= SEARCH_BYTES_MAX;
        let records = match header.record_count > 0 && (!is_searched || condition.may_hold_in(plain)) {
            true => RecordIter::new(plain, header.record_count),
            false => RecordIter::new(&[], 0),
        };
        Self { records, index: 0, last_delta: -1, delta_max: header.last_offset_delta }
    }
}

impl<'a> Iterator for Candidates<'a> {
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

/// The result for a batch, given whether each of its records is wanted.
pub(crate) fn keep(header: &BatchHeader, plain: &[u8], wanted: Vec<bool>) -> Result<Picked, BatchError> {
    if !wanted.contains(&true) {
        return Ok(Picked::Nothing);
    }
    let mut wanted = wanted.into_iter();
    let some = without_in(header, plain, None, |_, _| wanted.next() == Some(true))?;
    Ok(some.map_or(Picked::All, Picked::Some))
}
