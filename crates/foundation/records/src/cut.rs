//! Truncates a batch at an offset.

use crate::{
    BatchBuilder, BatchError, Compression, DecompressCap, Limits, RecordIter, TimestampType, ValidBatch,
    decompress, single, validate,
};

/// Returns a new batch with the records of `batch` that precede `offset`, which must lie within the batch. The new batch has no producer
/// id, because no producer will retry it.
///
/// Errors: those of [`decompress`], and those of a corrupt record.
pub fn records_before(batch: &ValidBatch, offset: i64, cap: DecompressCap) -> Result<ValidBatch, BatchError> {
    let header = batch.header();
    let end = offset - header.base_offset;
    assert!((1..=i64::from(header.last_offset_delta)).contains(&end), "the offset lies within the batch");
    let payload = decompress(batch.codec(), &batch.payload(), cap)?;
    let mut builder = BatchBuilder::new(Compression::of(batch.codec())).last_offset_delta(end as i32 - 1);
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.append_time(header.max_timestamp);
    }
    for record in RecordIter::new(&payload, header.record_count) {
        let record = record?;
        if i64::from(record.offset_delta) >= end {
            break;
        }
        builder.push_record(header, &record);
    }
    validate(single(&builder.build()?)?, &Limits::broker())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, PatchedHead};

    #[test]
    fn preserves_the_records_before_the_offset() {
        for codec in [Codec::None, Codec::Lz4] {
            let mut builder = BatchBuilder::new(Compression::of(codec)).producer(5, 0, 7);
            for i in 0..10 {
                builder.push(100 + i, Some(b"k"), Some(format!("v{i}").as_bytes()), &[(b"h", Some(b"x"))]);
            }
            let whole = validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap();
            let (head, rest) = PatchedHead::assign_offset(&whole, 50, 1);
            let whole = validate(single(&head.join(&rest)).unwrap(), &Limits::broker()).unwrap();
            let cut = records_before(&whole, 53, DecompressCap::default()).unwrap();
            let header = cut.header();
            assert_eq!((header.last_offset_delta, header.record_count, header.max_timestamp), (2, 3, 102));
            assert!(!header.has_producer_id());
            let payload = decompress(codec, &cut.payload(), DecompressCap::default()).unwrap();
            let values: Vec<_> = RecordIter::new(&payload, 3).map(|record| record.unwrap().value).collect();
            assert_eq!(values, [Some(&b"v0"[..]), Some(b"v1"), Some(b"v2")]);
        }
    }
}
