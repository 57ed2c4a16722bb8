//! Tests of header validation, with valid batches and batches that have a single fault.

use super::*;
use crate::{BatchBuilder, Compression, ErrorClass, single};

const LIMITS: Limits = Limits::client(1 << 20);

fn batch() -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::default()).producer(3, 1, 0);
    for i in 0..3 {
        builder.push(100 + i, Some(b"k"), Some(b"v"), &[(b"h", None)]);
    }
    builder.build().unwrap().to_vec()
}

/// Builds a batch with a modified header and a correct CRC.
fn batch_with(change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let bytes = batch();
    let mut header = BatchHeader::parse(bytes.first_chunk().unwrap()).unwrap();
    change(&mut header);
    crate::builder::assemble_batch(header, &bytes[HEAD_BYTES..]).unwrap()
}

fn check(bytes: Bytes, limits: &Limits) -> Result<ValidBatch, BatchError> {
    validate(single(&bytes).unwrap(), limits)
}

#[track_caller]
fn assert_rejected(change: impl FnOnce(&mut BatchHeader), class: ErrorClass) {
    let error = check(batch_with(change), &LIMITS).unwrap_err();
    assert_eq!(error.class(), class, "{error}");
}

#[test]
fn rejects_invalid_client_batches() {
    use ErrorClass::*;
    assert!(check(batch().into(), &LIMITS).is_ok());
    assert_rejected(|h| h.record_count = 0, Invalid);
    assert_rejected(|h| h.record_count = 2, Invalid);
    assert_rejected(|h| (h.record_count, h.last_offset_delta) = (0, -1), Invalid);
    assert_rejected(|h| (h.record_count, h.last_offset_delta) = (i32::MIN, i32::MAX), Invalid);
    assert_rejected(|h| h.base_offset = 1, Invalid);
    assert_rejected(|h| h.base_offset = -1, Invalid);
    assert_rejected(|h| h.attributes = h.attributes.with_control(true), Invalid);
    assert_rejected(|h| h.attributes = h.attributes.with_delete_horizon(true), Invalid);
    assert_rejected(|h| h.attributes = Attributes(5), UnsupportedCodec);
    assert_rejected(
        |h| h.attributes = h.attributes.with_timestamp_type(TimestampType::LogAppendTime),
        InvalidTimestamp,
    );
    assert_rejected(|h| h.producer_id = -2, Invalid);
    assert_rejected(|h| h.producer_epoch = -1, InvalidProducerEpoch);
    assert_rejected(|h| h.producer_epoch = i16::MIN, InvalidProducerEpoch);
    assert_rejected(|h| h.base_sequence = -1, Invalid);
    assert_rejected(|h| (h.producer_epoch, h.base_sequence) = (-1, -1), Invalid);
    assert_rejected(|h| (h.producer_id, h.attributes) = (-1, h.attributes.with_transactional(true)), Invalid);
}

#[test]
fn accepts_quirks_of_real_clients() {
    // Without idempotence, kafkajs and sarama send producer id -1, but epoch and sequence 0.
    assert!(
        check(batch_with(|h| (h.producer_id, h.producer_epoch, h.base_sequence) = (-1, 0, 0)), &LIMITS)
            .is_ok()
    );
    // A batch may have no timestamps at all, and old sarama omits only the largest timestamp.
    assert!(check(batch_with(|h| (h.base_timestamp, h.max_timestamp) = (-1, -1)), &LIMITS).is_ok());
    let implausible = check(batch_with(|h| h.max_timestamp = -1), &LIMITS).unwrap();
    assert!(!implausible.max_timestamp_is_plausible());
    // Timestamps may be before 1970, but Kafka never writes a largest timestamp below -1.
    let early = check(batch_with(|h| (h.base_timestamp, h.max_timestamp) = (i64::MIN, -1)), &LIMITS).unwrap();
    assert!(early.max_timestamp_is_plausible());
    let implausible = check(batch_with(|h| (h.base_timestamp, h.max_timestamp) = (-5, -5)), &LIMITS).unwrap();
    assert!(!implausible.max_timestamp_is_plausible());
    // Any leader epoch is accepted, and so are unused attribute bits.
    assert!(
        check(
            batch_with(|h| (h.partition_leader_epoch, h.attributes) = (i32::MIN, Attributes(0x180))),
            &LIMITS
        )
        .is_ok()
    );
}

#[test]
fn broker_batches_have_looser_rules() {
    let limits = Limits::broker();
    assert!(check(batch_with(|h| h.base_offset = 1 << 40), &limits).is_ok());
    assert!(check(batch_with(|h| h.last_offset_delta = 9), &limits).is_ok());
    assert!(check(batch_with(|h| h.record_count = 0), &limits).is_ok());
    assert!(check(batch_with(|h| (h.attributes, h.base_sequence) = (Attributes(0x30), -1)), &limits).is_ok());
    assert!(check(batch_with(|h| h.record_count = 4), &limits).is_err());
    assert!(check(batch_with(|h| h.base_offset = i64::MAX - 1), &limits).is_err());
}

#[test]
fn size_limit_includes_the_header() {
    let bytes = Bytes::from(batch());
    assert!(check(bytes.clone(), &Limits::client(bytes.len())).is_ok());
    let error = check(bytes.clone(), &Limits::client(bytes.len() - 1)).unwrap_err();
    assert_eq!(error, BatchError::TooLarge { bytes: bytes.len(), bytes_max: bytes.len() - 1 });
    assert_eq!(error.class(), ErrorClass::TooLarge);
}

#[test]
fn detects_every_bit_flip_outside_the_leader_epoch() {
    let good = batch();
    for at in 0..good.len() {
        for bit in 0..8 {
            let mut bytes = good.clone();
            bytes[at] ^= 1 << bit;
            let result = single(&bytes.into()).and_then(|batch| validate(batch, &LIMITS));
            // The leader epoch is the only field that is neither covered by the CRC nor validated.
            let is_unchecked = (field::PARTITION_LEADER_EPOCH..field::MAGIC).contains(&at);
            assert_eq!(result.is_ok(), is_unchecked, "byte {at} bit {bit}");
            if at >= field::CRC {
                assert!(matches!(result, Err(BatchError::Crc { .. })), "byte {at} bit {bit}");
            }
        }
    }
}

use crate::Attributes;
