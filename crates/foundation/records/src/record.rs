//! Reads the records of an uncompressed payload without copying.
//!
//! Contract: the iterator yields exactly `record_count` records, or it ends with one error. The length of
//! every record equals the sum of its fields, and no byte follows the last record. The iterator never panics
//! and allocates nothing. It does not check offset deltas; `walk` does. Header keys are bytes: Kafka
//! specifies UTF-8 but does not check it.

use crate::{BatchError, BatchHeader, RecordFault, TimestampType, varint::Reader};

/// One record; key, value and headers point into the payload.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The record's offset, relative to the batch's base offset.
    pub offset_delta: i32,
    /// The record's timestamp, relative to the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// The record's key, or `None` for a null key.
    pub key: Option<&'a [u8]>,
    /// The record's value. In a compacted topic, `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: Headers<'a>,
}

impl Record<'_> {
    /// Returns the record's absolute offset in the partition.
    pub fn offset(&self, header: &BatchHeader) -> i64 {
        header.base_offset.wrapping_add(i64::from(self.offset_delta))
    }

    /// Returns the record's timestamp in milliseconds. In a `LogAppendTime` batch, this is the batch's append time.
    pub fn timestamp(&self, header: &BatchHeader) -> i64 {
        timestamp(header, self.timestamp_delta)
    }
}

/// Returns the absolute timestamp, in milliseconds, of a record with this timestamp delta.
pub(crate) fn timestamp(header: &BatchHeader, delta: i64) -> i64 {
    match header.attributes.timestamp_type() {
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(delta),
        TimestampType::LogAppendTime => header.max_timestamp,
    }
}

/// An iterator over the key and value of each header of a record. The headers were validated when the record was read.
#[derive(Clone, Copy, Debug)]
pub struct Headers<'a> {
    rest: Reader<'a>,
    count: u32,
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        self.count = self.count.checked_sub(1)?;
        read_header(&mut self.rest).ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count as usize, Some(self.count as usize))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// An iterator over the records of an uncompressed payload.
#[derive(Clone, Debug)]
pub struct RecordIter<'a> {
    rest: Reader<'a>,
    next: u32,
    count: u32,
}

impl<'a> RecordIter<'a> {
    /// Creates an iterator over `payload`, which should hold `record_count` records. A negative count is treated as 0.
    pub fn new(payload: &'a [u8], record_count: i32) -> RecordIter<'a> {
        RecordIter { rest: Reader(payload), next: 0, count: u32::try_from(record_count).unwrap_or(0) }
    }

    /// Returns the size of the records that have not been read yet.
    #[inline]
    pub fn remaining_bytes(&self) -> usize {
        self.rest.0.len()
    }

    /// Returns the [`record_length`] of the next record.
    #[inline]
    pub(crate) fn next_length(&self) -> usize {
        record_length(self.rest)
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let index = self.next;
        let result = if index < self.count {
            read_record(&mut self.rest)
        } else if self.rest.0.is_empty() {
            return None;
        } else {
            Err(RecordFault::Trailing)
        };
        self.next += 1;
        Some(result.map_err(|fault| {
            (self.rest, self.count) = (Reader(&[]), 0);
            BatchError::Record { index, fault }
        }))
    }
}

impl std::iter::FusedIterator for RecordIter<'_> {}

/// Returns the length prefix of the first record in `payload`, in bytes, or 0 if the prefix is missing or invalid.
#[inline]
pub(crate) fn record_length(mut payload: Reader<'_>) -> usize {
    payload.varint().map_or(0, |length| usize::try_from(length).unwrap_or(0))
}

pub(crate) fn read_record<'a>(payload: &mut Reader<'a>) -> Result<Record<'a>, RecordFault> {
    let length = usize::try_from(payload.varint()?).map_err(|_| RecordFault::Length)?;
    let mut body = Reader(payload.take(length).ok_or(RecordFault::Truncated)?);
    body.u8().map_err(truncated_to_length_fault)?; // The attributes byte is unused.
    let timestamp_delta = body.varlong().map_err(truncated_to_length_fault)?;
    let offset_delta = body.varint().map_err(truncated_to_length_fault)?;
    let key = read_nullable_bytes(&mut body, RecordFault::Key)?;
    let value = read_nullable_bytes(&mut body, RecordFault::Value)?;
    let count =
        u32::try_from(body.varint().map_err(truncated_to_length_fault)?).map_err(|_| RecordFault::Headers)?;
    let headers = Headers { rest: body, count };
    for _ in 0..count {
        read_header(&mut body)?;
    }
    if !body.0.is_empty() {
        return Err(RecordFault::Length);
    }
    Ok(Record { offset_delta, timestamp_delta, key, value, headers })
}

/// Reads one record header. Each takes at least two bytes, so a forged header count soon exhausts the input and can't cause a long loop.
fn read_header<'a>(body: &mut Reader<'a>) -> Result<(&'a [u8], Option<&'a [u8]>), RecordFault> {
    let key = read_nullable_bytes(body, RecordFault::Headers)?.ok_or(RecordFault::Headers)?;
    Ok((key, read_nullable_bytes(body, RecordFault::Headers)?))
}

fn read_nullable_bytes<'a>(
    body: &mut Reader<'a>,
    fault: RecordFault,
) -> Result<Option<&'a [u8]>, RecordFault> {
    match body.varint().map_err(truncated_to_length_fault)? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| fault)?;
            body.take(length).map(Some).ok_or(fault)
        }
    }
}

/// Maps `Truncated` to `Length`: if a record's body ends before its fields do, its length prefix is invalid, but the payload is not
/// truncated.
fn truncated_to_length_fault(fault: RecordFault) -> RecordFault {
    if fault == RecordFault::Truncated { RecordFault::Length } else { fault }
}
