//! The bytes of the queue's records, and how batches of them are read. No batch is compressed.

use bytes::Bytes;
use klamm_checker::{Part, Value};
use klamm_records::{Limits, Record, RecordIter, batches, crc32c, validate};

use crate::client::Lost;

/// A record's value: the checker's, and a filler that follows from that and the partition.
pub(super) fn encode(part: Part, value: Value) -> Vec<u8> {
    let mut bytes = value.to_bytes().to_vec();
    let mark = crc32c(&bytes) ^ part.0;
    bytes.extend(mark.to_be_bytes().repeat(1 + mark as usize % 16));
    bytes
}

/// The checker's value in the bytes of a partition's record.
pub(super) fn decode(part: Part, offset: i64, bytes: &[u8]) -> Result<Value, Lost> {
    let value = bytes.first_chunk::<8>().map(|first| Value::from_bytes(*first));
    value.filter(|value| encode(part, *value) == bytes).ok_or_else(|| {
        Lost::BadResponse(format!("offset {offset} of {part:?} has bytes that were not sent there"))
    })
}

/// Visits the records of all batches but markers, each with its offset. Returns the offset behind the last batch.
pub(super) fn visit(
    bytes: &Bytes,
    mut each: impl FnMut(i64, Record<'_>) -> Result<(), Lost>,
) -> Result<Option<i64>, Lost> {
    let mut end = None;
    for batch in batches(bytes) {
        let batch = batch.and_then(|raw| validate(raw, &Limits::broker()));
        let batch = batch.map_err(|error| Lost::BadResponse(error.to_string()))?;
        let (header, payload) = (batch.header(), batch.payload());
        end = Some(header.next_offset());
        if header.attributes.is_control() {
            continue;
        }
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record.map_err(|error| Lost::BadResponse(error.to_string()))?;
            each(record.offset(header), record)?;
        }
    }
    Ok(end)
}
