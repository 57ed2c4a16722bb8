//! Reads the records of a batch and checks what the header and the CRC cannot show.
//!
//! Contract: after `Ok`, the payload contains exactly `record_count` well-formed records. Their offset deltas
//! increase within `0..=last_offset_delta`. For a client's batch, whose record count fills that range, the
//! deltas are 0, 1, 2, … Kafka checks this for every produced batch. [`crate::scan`] checks the same
//! without holding the decompressed records.

use bytes::Bytes;

use crate::{
    BatchError, BatchHeader, Codec, DecompressCap, NO_TIMESTAMP, Record, RecordFault, RecordIter, ValidBatch,
    decompress, record::timestamp,
};

/// A summary of a batch's records, collected while they are validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsInfo {
    /// The largest record timestamp in milliseconds. It is at least -1, like the value that Kafka writes into the header. The batch's own
    /// header may claim a different value.
    pub max_timestamp: i64,
    /// Smallest timestamp of a record in milliseconds; -1 if there is no record.
    pub min_timestamp: i64,
    /// True if any record has a null key. Compacted topics reject such records.
    pub has_keyless: bool,
    /// The total uncompressed size of the records.
    pub bytes: usize,
    /// The uncompressed size of the largest record, without its length prefix.
    pub record_bytes_max: usize,
}

/// Checks the records of a valid batch. A compressed batch is checked only if `inflate` is set; otherwise the result is `None`.
///
/// Errors: `Record`, and the errors of [`decompress`].
pub fn validate_records(
    batch: &ValidBatch,
    inflate: bool,
    cap: DecompressCap,
) -> Result<Option<RecordsInfo>, BatchError> {
    if batch.codec() != Codec::None && !inflate {
        return Ok(None);
    }
    let payload = decompress(batch.codec(), &batch.payload(), cap)?;
    walk(batch.header(), &payload).map(Some)
}

/// Validates and summarizes the records of an uncompressed payload.
///
/// Errors: `Record`.
pub fn walk(header: &BatchHeader, payload: &Bytes) -> Result<RecordsInfo, BatchError> {
    walk_records_with(header, payload, |_| {})
}

/// Works like [`walk`], and also passes each well-formed record to `visit`.
///
/// Errors: `Record`.
pub fn walk_records_with(
    header: &BatchHeader,
    payload: &Bytes,
    mut visit: impl FnMut(&Record<'_>),
) -> Result<RecordsInfo, BatchError> {
    let mut summary = RecordsInfoBuilder::new(header);
    let mut records = RecordIter::new(payload, header.record_count);
    while let (length, Some(record)) = (records.next_length(), records.next()) {
        let record = record?;
        let added = summary.add(length, record.offset_delta, record.timestamp_delta, record.key.is_some());
        added.map_err(|fault| BatchError::Record { index: summary.count, fault })?;
        visit(&record);
    }
    Ok(RecordsInfo { bytes: payload.len(), ..summary.info })
}

/// Checks the offsets of a batch's records, one by one, and collects their [`RecordsInfo`], except for their total size.
pub(crate) struct RecordsInfoBuilder<'a> {
    header: &'a BatchHeader,
    last_delta: i32,
    pub(crate) count: u32,
    pub(crate) info: RecordsInfo,
}

impl<'a> RecordsInfoBuilder<'a> {
    pub(crate) fn new(header: &'a BatchHeader) -> Self {
        let info = RecordsInfo {
            max_timestamp: NO_TIMESTAMP,
            min_timestamp: NO_TIMESTAMP,
            has_keyless: false,
            bytes: 0,
            record_bytes_max: 0,
        };
        Self { header, last_delta: -1, count: 0, info }
    }

    /// Returns true once the header's `record_count` records have been added.
    pub(crate) fn is_complete(&self) -> bool {
        i64::from(self.count) >= i64::from(self.header.record_count)
    }

    #[inline]
    pub(crate) fn add(
        &mut self,
        length: usize,
        offset_delta: i32,
        timestamp_delta: i64,
        has_key: bool,
    ) -> Result<(), RecordFault> {
        if offset_delta <= self.last_delta || offset_delta > self.header.last_offset_delta {
            return Err(RecordFault::OffsetDelta);
        }
        self.last_delta = offset_delta;
        let (timestamp, info) = (timestamp(self.header, timestamp_delta), &mut self.info);
        info.max_timestamp = info.max_timestamp.max(timestamp);
        info.min_timestamp = if self.count == 0 { timestamp } else { info.min_timestamp.min(timestamp) };
        info.has_keyless |= !has_key;
        info.record_bytes_max = info.record_bytes_max.max(length);
        self.count += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
