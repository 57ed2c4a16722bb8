//! Errors of a batch: what is wrong, where, and how the client should react.
//!
//! Contract: a damaged frame (truncated, wrong CRC) is `Corrupt`, and Kafka's clients retry it. An intact
//! batch that breaks a rule is `Invalid`, and they do not retry it. The caller maps [`ErrorClass`] to an
//! error code in one place.

use crate::Codec;

/// The category of a batch error, which determines the response. Each variant's documentation names Kafka's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorClass {
    /// Damaged bytes: CORRUPT_MESSAGE (2), retriable.
    Corrupt,
    /// Intact, but against the rules: INVALID_RECORD (87).
    Invalid,
    /// INVALID_TIMESTAMP (32).
    InvalidTimestamp,
    /// INVALID_PRODUCER_EPOCH (47).
    InvalidProducerEpoch,
    /// MESSAGE_TOO_LARGE (10).
    TooLarge,
    /// UNSUPPORTED_FOR_MESSAGE_FORMAT (43). Kafka itself responds with INVALID_RECORD to an old magic byte in a produce request.
    UnsupportedFormat,
    /// UNSUPPORTED_COMPRESSION_TYPE (76).
    UnsupportedCodec,
}

/// The reason why a single record is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecordFault {
    /// The payload ends within the record.
    Truncated,
    /// A varint is longer than its type, or carries bits beyond it.
    Varint,
    /// The record's length is negative, or differs from the total length of its fields.
    Length,
    /// The length of the key is below -1 or beyond the record.
    Key,
    /// The length of the value is below -1 or beyond the record.
    Value,
    /// The header count, or the length of a header's key or value, is negative or extends beyond the record.
    Headers,
    /// Offset deltas do not increase, or leave `0..=last_offset_delta`.
    OffsetDelta,
    /// Bytes follow the last record.
    Trailing,
}

/// The reason why a batch or a records field is refused. `at` counts bytes from the start of the records field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The input ends before the batch does.
    #[error("batch at byte {at} needs {need_bytes} bytes, {have_bytes} are there")]
    Truncated {
        /// Start of the batch.
        at: usize,
        /// The number of bytes that the batch needs, as far as its header shows.
        need_bytes: usize,
        /// The number of bytes available.
        have_bytes: usize,
    },
    /// The length field is negative, or too small for the header.
    #[error("batch at byte {at} has length {batch_length}, below the header's 49")]
    Length {
        /// Start of the batch.
        at: usize,
        /// The length field.
        batch_length: i32,
    },
    /// The message format is not version 2.
    #[error("batch at byte {at} has magic {magic}; only 2 is supported")]
    Magic {
        /// Start of the batch.
        at: usize,
        /// The magic byte.
        magic: i8,
    },
    /// The stored CRC does not match the batch's bytes.
    #[error("batch says CRC32C {stored:#010x}, its bytes have {computed:#010x}")]
    Crc {
        /// The CRC in the batch's header.
        stored: u32,
        /// The CRC computed from the batch's bytes.
        computed: u32,
    },
    /// A records field without a batch, where one is needed.
    #[error("no record batch where exactly one is needed")]
    NoBatch,
    /// A records field with more than one batch, where one is allowed.
    #[error("more than one record batch; a second begins at byte {at}")]
    SecondBatch {
        /// The position at which the second batch starts.
        at: usize,
    },
    /// The batch is above `max.message.bytes`.
    #[error("batch of {bytes} bytes is above the {bytes_max} allowed")]
    TooLarge {
        /// The batch's size in bytes.
        bytes: usize,
        /// The size limit in bytes.
        bytes_max: usize,
    },
    /// The decompressed payload exceeds its size limit, so decompression was stopped.
    #[error("{codec} payload of {bytes} bytes inflates beyond {bytes_max} bytes")]
    Inflated {
        /// The payload's codec.
        codec: Codec,
        /// Compressed size.
        bytes: usize,
        /// The limit at which decompression stopped.
        bytes_max: usize,
    },
    /// A codec id that no version of Kafka has, or one left out of this build.
    #[error("compression codec {id} is not supported")]
    UnknownCodec {
        /// Bits 0-2 of the attributes.
        id: u8,
    },
    /// The payload is not valid data of its codec.
    #[error("{codec} payload: {what}")]
    Payload {
        /// The codec that the batch's attributes declare.
        codec: Codec,
        /// A description of the defect.
        what: &'static str,
    },
    /// The record count and the last offset delta contradict each other, or break the rules for the batch's origin.
    #[error("batch counts {record_count} records, its last offset delta is {last_offset_delta}")]
    Count {
        /// The header's record count.
        record_count: i32,
        /// The header's last offset delta.
        last_offset_delta: i32,
    },
    /// The base offset is invalid. A client must send 0, and no batch may have a negative base offset or a last offset that overflows.
    #[error("base offset {base_offset} is not allowed here")]
    BaseOffset {
        /// The header's base offset.
        base_offset: i64,
    },
    /// Clients may not write control batches.
    #[error("control batch from a client")]
    Control,
    /// Clients may not set the delete horizon, which only compaction writes.
    #[error("delete horizon set by a client")]
    DeleteHorizon,
    /// Producer id, epoch and sequence contradict each other.
    #[error(
        "producer id {producer_id}, epoch {producer_epoch}, base sequence {base_sequence} are inconsistent"
    )]
    Producer {
        /// The header's producer id.
        producer_id: i64,
        /// The header's producer epoch.
        producer_epoch: i16,
        /// The header's base sequence.
        base_sequence: i32,
    },
    /// The producer epoch is negative. Epochs start at 0, so it is older than that of any producer.
    #[error("batch of producer {producer_id} has epoch {producer_epoch}; epochs begin with 0")]
    ProducerEpoch {
        /// The header's producer id.
        producer_id: i64,
        /// The negative producer epoch.
        producer_epoch: i16,
    },
    /// A transactional batch needs a producer id.
    #[error("transactional batch without a producer id")]
    Transactional,
    /// Clients may not set the timestamp type `LogAppendTime`.
    #[error("timestamps of type LogAppendTime from a client are not allowed")]
    AppendTime,
    /// One record is malformed.
    #[error("record {index} of the batch: {fault:?}")]
    Record {
        /// The record's index in the batch, from 0.
        index: u32,
        /// The defect of the record.
        fault: RecordFault,
    },
    /// A compression level outside the codec's range.
    #[error("{codec} has no compression level {level}")]
    Level {
        /// The codec.
        codec: Codec,
        /// The requested level.
        level: i32,
    },
    /// A message of format 0 or 1 has a wrong length or checksum.
    #[error("the message of format 0 or 1 at offset {offset} has a wrong length or checksum")]
    LegacyDamaged {
        /// The offset field of the message, which may be relative for an inner message.
        offset: i64,
    },
    /// A message of format 0 or 1 is intact, but can't be converted.
    #[error("the message of format 0 or 1 at offset {offset} is invalid: {what}")]
    LegacyInvalid {
        /// The offset field of the message, which may be relative for an inner message.
        offset: i64,
        /// A description of the defect.
        what: &'static str,
    },
}

impl BatchError {
    /// Returns the category of this error, which determines Kafka's error code in the response.
    pub fn class(&self) -> ErrorClass {
        use BatchError::*;
        match self {
            Truncated { .. } | Length { .. } | Crc { .. } | LegacyDamaged { .. } => ErrorClass::Corrupt,
            LegacyInvalid { .. } => ErrorClass::Invalid,
            Magic { magic: 0 | 1, .. } => ErrorClass::UnsupportedFormat,
            Magic { .. } => ErrorClass::Corrupt,
            TooLarge { .. } | Inflated { .. } => ErrorClass::TooLarge,
            UnknownCodec { .. } => ErrorClass::UnsupportedCodec,
            AppendTime => ErrorClass::InvalidTimestamp,
            ProducerEpoch { .. } => ErrorClass::InvalidProducerEpoch,
            NoBatch | SecondBatch { .. } | Payload { .. } | Count { .. } | BaseOffset { .. } | Control => {
                ErrorClass::Invalid
            }
            DeleteHorizon | Producer { .. } | Transactional | Record { .. } | Level { .. } => {
                ErrorClass::Invalid
            }
        }
    }
}
