//! Checks a batch by its header and CRC, without decompressing it.
//!
//! Contract: the length and the CRC of a `ValidBatch` match its header. Its codec is known. Its record count agrees with its offset range,
//! and its producer fields agree with each other. A log appends only such batches. The cost is one CRC over the bytes.
//! [`crate::validate_records`] checks the records in a separate step, because that costs more and needs to decompress a compressed batch.
//!
//! The rules follow Kafka's `LogValidator` and `UnifiedLog`, but are more lenient where real clients deviate. Without a producer id, the
//! epoch and the sequence may have any value (kafkajs and sarama send 0). A `max_timestamp` below `base_timestamp` is accepted (old sarama
//! sends -1), but must not be trusted: see [`ValidBatch::max_timestamp_is_plausible`]. Two rules are stricter: a producer id without an
//! epoch (-1) and a delete horizon from a client are rejected.

use bytes::Bytes;

use crate::{
    BatchError, BatchHeader, Codec, HEAD_BYTES, NO_TIMESTAMP, RawBatch, TimestampType, crc32c, header::field,
};

/// The writer of a batch, which determines the validation rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client's produce request. The base offset must be 0, the offsets must have no gaps, and control batches are rejected.
    Client,
    /// A broker of this cluster. Any base offset is allowed, as are control batches, and the offset gaps and empty batches that compaction
    /// leaves.
    Broker,
}

/// The size limit and the rules that a batch is validated against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a batch, including its header (`max.message.bytes`).
    pub batch_bytes_max: usize,
    /// Selects the rules for clients' batches or for brokers' batches.
    pub origin: Origin,
}

impl Limits {
    /// Returns the limits for batches in produce requests.
    pub const fn client(batch_bytes_max: usize) -> Limits {
        Limits { batch_bytes_max, origin: Origin::Client }
    }

    /// Returns the limits for batches that a broker built or stored. Their size is unlimited.
    pub const fn broker() -> Limits {
        Limits { batch_bytes_max: usize::MAX, origin: Origin::Broker }
    }
}

/// A batch that may be appended to a log. Only [`validate`] creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidBatch {
    header: BatchHeader,
    codec: Codec,
    bytes: Bytes,
}

impl ValidBatch {
    /// Returns the batch's header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the payload's compression codec.
    pub fn codec(&self) -> Codec {
        self.codec
    }

    /// Returns the encoded batch, including its header.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the encoded records, which may be compressed. Header patches never change them.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(HEAD_BYTES..)
    }

    /// Returns false if the header's `max_timestamp` is below its `base_timestamp`, or below -1, which Kafka never writes. The caller must
    /// then compute it from the records, and correct the header with [`crate::PatchedHead::with_max_timestamp`].
    pub fn max_timestamp_is_plausible(&self) -> bool {
        self.header.max_timestamp >= self.header.base_timestamp.max(NO_TIMESTAMP)
    }
}

/// Validates the header and the CRC of a batch, without parsing its records.
///
/// Errors, in this order: `TooLarge`, `Crc`, `UnknownCodec`, `Count`, `BaseOffset`, `Control`, `DeleteHorizon`, `AppendTime`, `Producer`,
/// `ProducerEpoch`, `Transactional`.
pub fn validate(batch: RawBatch, limits: &Limits) -> Result<ValidBatch, BatchError> {
    let RawBatch { header, bytes } = batch;
    assert_eq!(bytes.len(), header.batch_bytes(), "a RawBatch is framed");
    if bytes.len() > limits.batch_bytes_max {
        return Err(BatchError::TooLarge { bytes: bytes.len(), bytes_max: limits.batch_bytes_max });
    }
    let computed = crc32c(&bytes[field::ATTRIBUTES..]);
    if computed != header.crc {
        return Err(BatchError::Crc { stored: header.crc, computed });
    }
    let codec = header.attributes.codec()?;
    check_offsets(&header, limits.origin)?;
    check_attributes(&header, limits.origin)?;
    check_producer(&header)?;
    Ok(ValidBatch { header, codec, bytes })
}

fn check_offsets(header: &BatchHeader, origin: Origin) -> Result<(), BatchError> {
    let BatchHeader { base_offset, last_offset_delta, record_count, .. } = *header;
    let offset_count = i64::from(last_offset_delta) + 1;
    let count_is_valid = match origin {
        Origin::Client => record_count > 0 && i64::from(record_count) == offset_count,
        Origin::Broker => record_count >= 0 && i64::from(record_count) <= offset_count,
    };
    if last_offset_delta < 0 || !count_is_valid {
        return Err(BatchError::Count { record_count, last_offset_delta });
    }
    let base_is_valid = match origin {
        Origin::Client => base_offset == 0,
        Origin::Broker => base_offset >= 0 && base_offset.checked_add(offset_count).is_some(),
    };
    if base_is_valid { Ok(()) } else { Err(BatchError::BaseOffset { base_offset }) }
}

fn check_attributes(header: &BatchHeader, origin: Origin) -> Result<(), BatchError> {
    match origin {
        Origin::Client if header.attributes.is_control() => Err(BatchError::Control),
        Origin::Client if header.attributes.has_delete_horizon() => Err(BatchError::DeleteHorizon),
        Origin::Client if header.attributes.timestamp_type() == TimestampType::LogAppendTime => {
            Err(BatchError::AppendTime)
        }
        _ => Ok(()),
    }
}

fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    let BatchHeader { producer_id, producer_epoch, base_sequence, attributes, .. } = *header;
    // Transaction markers have a producer id but no sequence number.
    let sequence_is_valid = base_sequence >= 0 || attributes.is_control();
    if producer_id < -1 || (producer_id >= 0 && !sequence_is_valid) {
        return Err(BatchError::Producer { producer_id, producer_epoch, base_sequence });
    }
    if producer_id >= 0 && producer_epoch < 0 {
        return Err(BatchError::ProducerEpoch { producer_id, producer_epoch });
    }
    if attributes.is_transactional() && producer_id < 0 {
        return Err(BatchError::Transactional);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
