//! Tests of record validation, with valid records and records that have a single fault.

use super::*;
use crate::{
    BatchBuilder, Compression, ErrorClass, HEAD_BYTES, Limits, builder::assemble_batch, single, validate,
};

fn builder() -> BatchBuilder {
    BatchBuilder::new(Compression::default())
}

fn info(bytes: Bytes) -> Result<RecordsInfo, BatchError> {
    let batch = validate(single(&bytes)?, &Limits::broker())?;
    validate_records(&batch, true, DecompressCap::default()).map(Option::unwrap)
}

/// Validates a batch with this raw payload, whose header claims `record_count` records.
fn validate_payload(payload: &[u8], record_count: i32) -> Result<RecordsInfo, BatchError> {
    let mut builder = builder();
    builder.push(0, None, None, &[]);
    let bytes = builder.build().unwrap();
    let mut header = BatchHeader::parse(bytes.first_chunk().unwrap()).unwrap();
    (header.record_count, header.last_offset_delta) = (record_count, record_count - 1);
    info(assemble_batch(header, payload).unwrap())
}

#[track_caller]
fn assert_fault(payload: &[u8], expected: RecordFault) {
    let error = validate_payload(payload, 1).unwrap_err();
    assert_eq!(error, BatchError::Record { index: 0, fault: expected });
    assert_eq!(error.class(), ErrorClass::Invalid);
}

#[test]
fn summarizes_timestamps_keys_and_sizes() {
    let mut builder = builder();
    builder.push(500, Some(b"a"), None, &[]);
    builder.push(900, Some(b"b"), None, &[]);
    builder.push(100, Some(b"c"), None, &[]);
    builder.push(900, None, None, &[]);
    let bytes = builder.build().unwrap();
    let expected = RecordsInfo {
        max_timestamp: 900,
        min_timestamp: 100,
        has_keyless: true,
        bytes: bytes.len() - HEAD_BYTES,
        record_bytes_max: 8,
    };
    assert_eq!(info(bytes), Ok(expected));
}

#[test]
fn max_timestamp_is_at_least_minus_one() {
    for (times, max_timestamp, min_timestamp) in
        [(&[-5][..], -1, -5), (&[-5, -1], -1, -5), (&[-1, -5, 0, -9], 0, -9), (&[7, i64::MIN], 7, i64::MIN)]
    {
        let mut builder = builder();
        times.iter().for_each(|time| builder.push(*time, None, None, &[]));
        let info = info(builder.build().unwrap()).unwrap();
        assert_eq!((info.max_timestamp, info.min_timestamp), (max_timestamp, min_timestamp), "{times:?}");
    }
}

#[test]
fn compressed_batches_are_walked_on_demand() {
    let mut builder = BatchBuilder::new(Compression::of(Codec::Gzip));
    builder.push(1, None, Some(b"v"), &[]);
    let batch = validate(single(&builder.build().unwrap()).unwrap(), &Limits::broker()).unwrap();
    assert_eq!(validate_records(&batch, false, DecompressCap::default()), Ok(None));
    assert!(matches!(validate_records(&batch, true, DecompressCap::default()), Ok(Some(_))));
}

#[test]
fn offset_deltas_must_increase_within_the_range() {
    let mut gaps = builder().last_offset_delta(9);
    gaps.push_at(3, 0, None, None, &[]);
    gaps.push_at(7, 0, None, None, &[]);
    assert!(info(gaps.build().unwrap()).is_ok());
    // A record of length 6: attributes, timestamp delta, offset delta 1, null key, null value, no headers.
    assert_fault(&[12, 0, 0, 2, 1, 1, 0], RecordFault::OffsetDelta);
    let twice = [12, 0, 0, 0, 1, 1, 0, 12, 0, 0, 0, 1, 1, 0];
    assert_eq!(
        validate_payload(&twice, 2),
        Err(BatchError::Record { index: 1, fault: RecordFault::OffsetDelta })
    );
}

#[test]
fn rejects_malformed_records() {
    assert!(validate_payload(&[12, 0, 0, 0, 1, 1, 0], 1).is_ok());
    assert_fault(&[], RecordFault::Truncated);
    assert_fault(&[12, 0, 0, 0, 1, 1], RecordFault::Truncated);
    assert_fault(&[1], RecordFault::Length);
    assert_fault(&[10, 0, 0, 0, 1, 1], RecordFault::Length);
    assert_fault(&[14, 0, 0, 0, 1, 1, 0, 0], RecordFault::Length);
    assert_fault(&[12, 0, 0, 0, 3, 1, 0], RecordFault::Key);
    assert_fault(&[12, 0, 0, 0, 20, 1, 0], RecordFault::Key);
    assert_fault(&[12, 0, 0, 0, 1, 20, 0], RecordFault::Value);
    assert_fault(&[12, 0, 0, 0, 1, 1, 1], RecordFault::Headers);
    assert_fault(&[16, 0, 0, 0, 1, 1, 2, 1, 1], RecordFault::Headers);
    assert_fault(&[20, 0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f], RecordFault::Length);
    assert_fault(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff], RecordFault::Varint);
    let trailing = validate_payload(&[12, 0, 0, 0, 1, 1, 0, 0], 1);
    assert_eq!(trailing, Err(BatchError::Record { index: 1, fault: RecordFault::Trailing }));
}
