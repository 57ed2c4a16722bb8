//! Rewrites a batch without some of its records, for log compaction (KIP-534).
//!
//! Contract: retained records keep their offsets, timestamps and contents. The batch keeps its first and last offset, its producer and its
//! codec, even if no record remains.

use crate::{
    BatchBuilder, BatchError, BatchHeader, Compression, DecompressCap, Record, RecordIter, TimestampType,
    ValidBatch, decompress,
};

/// Rewrites the batch with only the records that `keep` accepts. Adds the delete horizon `horizon_ms`, unless the batch already has one.
/// Returns `None` if the batch would not change.
///
/// Errors: the errors of [`decompress`], [`RecordIter`] and [`BatchBuilder::build`].
pub fn retain_records(
    batch: &ValidBatch,
    horizon_ms: Option<i64>,
    keep: impl FnMut(&BatchHeader, &Record<'_>) -> bool,
) -> Result<Option<bytes::Bytes>, BatchError> {
    let plain = decompress(batch.codec(), &batch.payload(), DecompressCap::default())?;
    retain_decompressed_records(batch.header(), &plain, horizon_ms, keep)
}

/// Works like `retain_records`, for a batch whose payload is already decompressed.
///
/// Errors: the errors of [`RecordIter`] and [`BatchBuilder::build`].
pub fn retain_decompressed_records(
    header: &BatchHeader,
    plain: &[u8],
    horizon_ms: Option<i64>,
    mut keep: impl FnMut(&BatchHeader, &Record<'_>) -> bool,
) -> Result<Option<bytes::Bytes>, BatchError> {
    let horizon_ms = match header.attributes.has_delete_horizon() {
        true => Some(header.base_timestamp),
        false => horizon_ms,
    };
    let mut builder = BatchBuilder::new(Compression::of(header.attributes.codec()?))
        .base_offset(header.base_offset)
        .leader_epoch(header.partition_leader_epoch)
        .producer(header.producer_id, header.producer_epoch, header.base_sequence)
        .last_offset_delta(header.last_offset_delta);
    if header.attributes.is_transactional() {
        builder = builder.transactional();
    }
    if header.attributes.is_control() {
        builder = builder.control();
    }
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.append_time(header.max_timestamp);
    }
    if let Some(horizon_ms) = horizon_ms {
        builder = builder.delete_horizon(horizon_ms);
    }
    for record in RecordIter::new(plain, header.record_count) {
        let record = record?;
        if keep(header, &record) {
            builder.push_record(header, &record);
        }
    }
    let is_same = builder.record_count() == header.record_count
        && horizon_ms.is_some() == header.attributes.has_delete_horizon();
    if is_same { Ok(None) } else { builder.build().map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, Limits, single, validate};

    /// Offset, timestamp and key of a record.
    type RecordRow = (i64, i64, Option<Vec<u8>>);

    fn read(bytes: &bytes::Bytes) -> (BatchHeader, Vec<RecordRow>) {
        let batch = validate(single(bytes).unwrap(), &Limits::broker()).unwrap();
        let plain = decompress(batch.codec(), &batch.payload(), DecompressCap::default()).unwrap();
        let records = RecordIter::new(&plain, batch.header().record_count).map(|record| {
            let record = record.unwrap();
            (record.offset(batch.header()), record.timestamp(batch.header()), record.key.map(<[u8]>::to_vec))
        });
        (*batch.header(), records.collect())
    }

    #[test]
    fn retained_records_are_unchanged() {
        for codec in [Codec::None, Codec::Lz4] {
            let mut builder = BatchBuilder::new(Compression::of(codec)).base_offset(100).producer(7, 1, 5);
            for number in 0..4 {
                builder.push(1000 + number, Some(&[number as u8]), Some(b"v"), &[("h".as_bytes(), None)]);
            }
            let bytes = builder.build().unwrap();
            let batch = validate(single(&bytes).unwrap(), &Limits::broker()).unwrap();
            assert_eq!(retain_records(&batch, None, |_, _| true), Ok(None));
            let odd = |_: &BatchHeader, record: &Record<'_>| record.offset_delta % 2 == 1;
            let (header, records) = read(&retain_records(&batch, None, odd).unwrap().unwrap());
            let (base, last, sequence) = (header.base_offset, header.last_offset(), header.last_sequence());
            assert_eq!((base, last, sequence, header.batch_bytes() < bytes.len()), (100, 103, 8, true));
            assert_eq!(records, [(101, 1001, Some(vec![1])), (103, 1003, Some(vec![3]))]);

            let with_horizon = retain_records(&batch, Some(5000), odd).unwrap().unwrap();
            let (header, same) = read(&with_horizon);
            assert_eq!((header.attributes.has_delete_horizon(), header.base_timestamp), (true, 5000));
            assert_eq!(same, records);
            let again = validate(single(&with_horizon).unwrap(), &Limits::broker()).unwrap();
            assert_eq!(retain_records(&again, Some(9000), |_, _| true), Ok(None), "the first horizon counts");

            let (header, none) = read(&retain_records(&batch, None, |_, _| false).unwrap().unwrap());
            assert_eq!((header.base_offset, header.last_offset(), none), (100, 103, vec![]));
        }
    }
}
