//! Converts messages of the formats 0 and 1, which Kafka wrote before 0.11, to record batches. Mirrors read them from old logs.
//!
//! Contract: each top-level message becomes one batch, so the result does not depend on where a fetch starts or ends. The records keep
//! their offsets, keys, values, timestamps, timestamp type and codec. Records of format 0 get [`NO_TIMESTAMP`].
//!
//! A message is `offset: i64, length: i32, crc: u32, magic: i8, attributes: i8, timestamp: i64, key: bytes, value: bytes`, without the
//! timestamp in format 0. A compressed message is a wrapper: its value holds the inner messages, and its offset is that of the last one.
//! Inner offsets are absolute in format 0 and relative in format 1 (KIP-31). Compaction leaves gaps between them.

use bytes::Bytes;

use crate::{
    Attributes, BatchBuilder, BatchError, Codec, Compression, DecompressCap, LENGTH_PREFIX_BYTES,
    NO_TIMESTAMP, RawBatch, TimestampType, decompress, field, single,
};

/// Returns true if `bytes` starts with a message of format 0 or 1.
pub fn starts_with_legacy_message(bytes: &[u8]) -> bool {
    matches!(bytes.get(field::MAGIC), Some(0 | 1))
}

/// Converts the first message in `bytes`, which has format 0 or 1. Returns the batch and the size of the message, or `None` if the message
/// is incomplete, as the last one of a fetch response may be. A wrapper may decompress to the default size of [`DecompressCap`].
///
/// Errors: `LegacyDamaged`, `LegacyInvalid`, `UnknownCodec`, and the errors of [`decompress`].
pub fn convert_legacy_message(bytes: &Bytes) -> Result<Option<(RawBatch, usize)>, BatchError> {
    let mut rest = &bytes[..];
    let Some(outer) = Message::read(&mut rest)? else { return Ok(None) };
    let invalid = |what| BatchError::LegacyInvalid { offset: outer.offset, what };
    let codec = outer.attributes.codec()?;
    let messages = match (codec, outer.value) {
        (Codec::None, _) => bytes.slice(..bytes.len() - rest.len()),
        (_, None) => return Err(invalid("it is compressed, but has no value")),
        (_, Some(value)) => {
            let cap = DecompressCap { ratio_max: usize::MAX, ..DecompressCap::default() };
            decompress(codec, &bytes.slice_ref(value), cap)?
        }
    };
    let is_append_time =
        outer.magic == 1 && outer.attributes.timestamp_type() == TimestampType::LogAppendTime;
    let mut builder = BatchBuilder::new(Compression::of(codec));
    let (mut unread, mut first_offset, mut last_delta) = (&messages[..], None, -1);
    while !unread.is_empty() {
        let inner = Message::read(&mut unread)?.ok_or_else(|| invalid("an inner message is incomplete"))?;
        if inner.attributes.codec()? != Codec::None {
            return Err(invalid("an inner message is compressed"));
        }
        let delta = inner.offset.checked_sub(*first_offset.get_or_insert(inner.offset));
        last_delta = delta
            .and_then(|delta| i32::try_from(delta).ok())
            .filter(|delta| *delta > last_delta)
            .ok_or_else(|| invalid("its inner offsets are out of order, or too far apart"))?;
        // The broker writes its append time only into the wrapper (KIP-32).
        let timestamp_ms = if is_append_time { outer.timestamp_ms } else { inner.timestamp_ms };
        builder.push_at(last_delta, timestamp_ms, inner.key, inner.value, &[]);
    }
    let first_offset = first_offset.ok_or_else(|| invalid("it has no inner messages"))?;
    let base_offset =
        if outer.magic == 0 { first_offset } else { outer.offset.saturating_sub(last_delta.into()) };
    if is_append_time {
        builder = builder.append_time(outer.timestamp_ms);
    }
    let batch = single(&builder.base_offset(base_offset).build()?)?;
    Ok(Some((batch, bytes.len() - rest.len())))
}

/// One message, whose key and value point into the input.
struct Message<'a> {
    offset: i64,
    magic: u8,
    /// The codec and the timestamp type have the same bits as in a batch.
    attributes: Attributes,
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    /// Reads the first message of `rest`, verifies its checksum, and advances `rest`. Returns `None` if the message is incomplete.
    fn read(rest: &mut &'a [u8]) -> Result<Option<Self>, BatchError> {
        let all: &'a [u8] = rest;
        let mut prefix = all;
        let (Some(offset), Some(length)) = (take::<8>(&mut prefix), take::<4>(&mut prefix)) else {
            return Ok(None);
        };
        let offset = i64::from_be_bytes(offset);
        let damaged = || BatchError::LegacyDamaged { offset };
        let length = usize::try_from(i32::from_be_bytes(length)).map_err(|_| damaged())?;
        let Some((mut body, after)) = all[LENGTH_PREFIX_BYTES..].split_at_checked(length) else {
            return Ok(None);
        };
        let stored_crc = take(&mut body).map(u32::from_be_bytes);
        if stored_crc != Some(crc_fast::crc32_iso_hdlc(body)) {
            return Err(damaged());
        }
        *rest = after;
        let malformed = BatchError::LegacyInvalid { offset, what: "its fields are malformed" };
        Self::parse_body(offset, body).map(Some).ok_or(malformed)
    }

    /// Parses the fields that follow the checksum.
    fn parse_body(offset: i64, mut body: &'a [u8]) -> Option<Self> {
        let [magic, attributes] = take::<2>(&mut body)?;
        let timestamp_ms = match magic {
            0 => NO_TIMESTAMP,
            1 => i64::from_be_bytes(take(&mut body)?),
            _ => return None,
        };
        let (key, value) = (take_nullable_bytes(&mut body)?, take_nullable_bytes(&mut body)?);
        let attributes = Attributes(attributes.into());
        body.is_empty().then_some(Self { offset, magic, attributes, timestamp_ms, key, value })
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (front, after) = rest.split_first_chunk::<N>()?;
    *rest = after;
    Some(*front)
}

/// Reads a field with a length prefix, which is negative for null. Returns `None` if the field is incomplete.
fn take_nullable_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(rest)?)) else { return Some(None) };
    let (front, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(Some(front))
}
