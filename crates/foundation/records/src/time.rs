//! Finds a record of one batch by its timestamp, as ListOffsets does (KIP-79; KIP-734 for -3).
//!
//! Contract: the result is the same as that of Kafka's `FileRecords.searchForTimestamp`: the first record, in
//! offset order, at or after both the timestamp and the start offset. A batch with log append time has only
//! one timestamp, so most such batches are not decompressed.

use bytes::Bytes;

use crate::{BatchError, BatchHeader, DecompressCap, NO_TIMESTAMP, RecordIter, TimestampType, decompress};

/// The offset and timestamp of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's absolute offset in the partition.
    pub offset: i64,
    /// The record's timestamp, in milliseconds.
    pub timestamp: i64,
}

/// Finds the first record with offset >= `from_offset` and timestamp >= `timestamp_ms`. `payload` is in its stored form, which may be
/// compressed.
///
/// Errors: `Record`, and the errors of [`decompress`].
pub fn first_at_or_after(
    header: &BatchHeader,
    payload: &Bytes,
    from_offset: i64,
    timestamp_ms: i64,
    cap: DecompressCap,
) -> Result<Option<TimestampOffset>, BatchError> {
    let append_time = header.attributes.timestamp_type() == TimestampType::LogAppendTime;
    if header.last_offset() < from_offset || (append_time && header.max_timestamp < timestamp_ms) {
        return Ok(None);
    }
    let payload = decompress(header.attributes.codec()?, payload, cap)?;
    for record in RecordIter::new(&payload, header.record_count) {
        let record = record?;
        let found = TimestampOffset { offset: record.offset(header), timestamp: record.timestamp(header) };
        if found.timestamp >= timestamp_ms && found.offset >= from_offset {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Finds the first record with the largest timestamp, by reading the records instead of the header. Returns `None` if the batch is empty or
/// all timestamps are below -1: as in Kafka, such a record is never the latest.
///
/// Errors: `Record`, and the errors of [`decompress`].
pub fn max_timestamp(
    header: &BatchHeader,
    payload: &Bytes,
    cap: DecompressCap,
) -> Result<Option<TimestampOffset>, BatchError> {
    let payload = decompress(header.attributes.codec()?, payload, cap)?;
    let mut best: Option<TimestampOffset> = None;
    for record in RecordIter::new(&payload, header.record_count) {
        let record = record?;
        let timestamp = record.timestamp(header);
        if timestamp >= NO_TIMESTAMP && best.is_none_or(|best| timestamp > best.timestamp) {
            best = Some(TimestampOffset { offset: record.offset(header), timestamp });
        }
    }
    Ok(best)
}

#[cfg(test)]
mod tests;
