//! Compares the streaming parser with `walk`, and checks that each codec's stream rejects corrupt input.

use std::io::Write as _;

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};

use super::*;
use crate::{BatchBuilder, Codec, Compression, Limits, builder::assemble_batch, single, validate, walk};

fn validated_batch(bytes: &Bytes) -> ValidBatch {
    validate(single(bytes).unwrap(), &Limits::client(usize::MAX)).unwrap()
}

fn sample_batch(codec: Codec, value_bytes: usize) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::of(codec));
    builder.push(1_000, Some(b"key"), Some(&vec![7; value_bytes]), &[]);
    builder.push(i64::MAX, Some(b""), None, &[(b"null", None), (b"", Some(b"value"))]);
    builder.push(-5, None, Some(b""), &[(b"last", Some(b"bytes"))]);
    validated_batch(&builder.build().unwrap())
}

fn scan_payload(batch: &ValidBatch, payload: &[u8]) -> Result<RecordsInfo, BatchError> {
    scan(&validated_batch(&assemble_batch(*batch.header(), payload).unwrap()), &mut (1 << 20))
}

#[test]
fn agrees_with_walk_for_every_changed_byte_and_cut() {
    let batch = sample_batch(Codec::None, 70);
    let check = |payload: &[u8]| {
        let expected = walk(batch.header(), &Bytes::copy_from_slice(payload)).ok();
        for chunk_bytes in [1, 7, 90] {
            let mut parser = StreamingRecordParser::new(batch.header(), usize::MAX);
            let fed = payload.chunks(chunk_bytes).try_for_each(|chunk| parser.feed(chunk));
            assert_eq!(fed.and_then(|()| parser.finish()).ok(), expected, "{chunk_bytes}: {payload:?}");
        }
    };
    let good = batch.payload();
    check(&good.repeat(2));
    for at in 0..good.len() {
        check(&good[..at]);
        let mut changed = good.to_vec();
        for byte in 0..=u8::MAX {
            changed[at] = byte;
            check(&changed);
        }
    }
}

#[test]
fn the_budget_is_exact() {
    for value_bytes in [0, 65_530, 300_000] {
        let plain = sample_batch(Codec::None, value_bytes);
        let expected = walk(plain.header(), &plain.payload()).unwrap();
        for codec in Codec::ALL {
            let (batch, mut budget_bytes) = (sample_batch(codec, value_bytes), expected.bytes);
            let over = scan(&batch, &mut (budget_bytes - 1));
            assert!(matches!(over, Err(BatchError::Inflated { .. })), "{codec}: {over:?}");
            assert_eq!(scan(&batch, &mut budget_bytes), Ok(expected), "{codec}");
            assert_eq!(budget_bytes, 0);
        }
    }
}

#[test]
fn an_oversized_record_is_refused_by_its_length() {
    for codec in Codec::ALL.into_iter().skip(1) {
        let mut budget_bytes = 1_000_000;
        let over = scan(&sample_batch(codec, 1 << 20), &mut budget_bytes);
        assert!(matches!(over, Err(BatchError::Inflated { .. })), "{codec}: {over:?}");
        assert!(budget_bytes > 800_000, "{codec} left {budget_bytes}");
    }
}

#[test]
fn truncated_and_padded_streams_are_refused() {
    for codec in Codec::ALL {
        let batch = sample_batch(codec, 500);
        let payload = batch.payload();
        for cut in 0..payload.len() {
            assert!(scan_payload(&batch, &payload[..cut]).is_err(), "{codec} cut at {cut}");
            assert!(scan_payload(&batch, &payload).is_ok(), "{codec} after an error");
        }
        assert!(scan_payload(&batch, &[&payload[..], b"x"].concat()).is_err(), "{codec}");
    }
}

#[test]
fn lz4_needs_correct_checksums_and_independent_blocks() {
    let batch = sample_batch(Codec::Lz4, 500);
    let frame = |mode| {
        let info = FrameInfo::new().block_mode(mode).block_checksums(true).content_checksum(true);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&sample_batch(Codec::None, 500).payload()).unwrap();
        encoder.finish().unwrap()
    };
    assert!(scan_payload(&batch, &frame(BlockMode::Linked)).is_err());
    let good = frame(BlockMode::Independent);
    assert!(scan_payload(&batch, &good).is_ok());
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert!(scan_payload(&batch, &bad).is_err(), "byte {at}");
    }
}
