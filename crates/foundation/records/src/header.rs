//! The 61 fixed bytes of record batch v2 (KIP-98).
//!
//! Contract: `BatchHeader::parse` and `encode` are inverse for every 61 bytes with magic 2. `validate` checks
//! the fields; this file does not. The CRC covers everything from `field::ATTRIBUTES` on. So the base offset,
//! the length and the leader epoch can change without a new CRC.

use crate::{BatchError, Codec};

/// The size of a batch's header, which is everything before the records.
pub const HEAD_BYTES: usize = 61;
/// The size of the two fields that `batch_length` does not count: the base offset and the length itself.
pub const LENGTH_PREFIX_BYTES: usize = 12;
/// The magic byte of the only supported message format.
pub const MAGIC: i8 = 2;
/// The timestamp of a record that has none. Records from before 1970 have lower ones.
pub const NO_TIMESTAMP: i64 = -1;

/// The position of each header field, in bytes from the start of the batch.
pub mod field {
    /// The position of the base offset (`i64`).
    pub const BASE_OFFSET: usize = 0;
    /// The position of the batch length (`i32`), which counts the bytes after this field.
    pub const BATCH_LENGTH: usize = 8;
    /// The position of the partition leader epoch (`i32`).
    pub const PARTITION_LEADER_EPOCH: usize = 12;
    /// The position of the magic byte (`i8`), which is the same in all message formats.
    pub const MAGIC: usize = 16;
    /// The position of the CRC32C (`u32`), which covers all bytes from `ATTRIBUTES` on.
    pub const CRC: usize = 17;
    /// The position of the attributes (`i16`).
    pub const ATTRIBUTES: usize = 21;
    /// The position of the last offset delta (`i32`).
    pub const LAST_OFFSET_DELTA: usize = 23;
    /// The position of the base timestamp (`i64`, in milliseconds).
    pub const BASE_TIMESTAMP: usize = 27;
    /// The position of the maximum timestamp (`i64`, in milliseconds).
    pub const MAX_TIMESTAMP: usize = 35;
    /// The position of the producer id (`i64`).
    pub const PRODUCER_ID: usize = 43;
    /// The position of the producer epoch (`i16`).
    pub const PRODUCER_EPOCH: usize = 51;
    /// The position of the base sequence (`i32`).
    pub const BASE_SEQUENCE: usize = 53;
    /// The position of the record count (`i32`).
    pub const RECORD_COUNT: usize = 57;
}

const _: () = assert!(field::RECORD_COUNT + 4 == HEAD_BYTES);
const _: () = assert!(field::BATCH_LENGTH + 4 == LENGTH_PREFIX_BYTES);

/// The source of a batch's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The producer set the timestamps, and each record has its own.
    CreateTime,
    /// The broker set the timestamp, and all records have the batch's `max_timestamp`.
    LogAppendTime,
}

/// The attribute bits. Bits 7-15 are unused and kept as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Attributes(pub i16);

impl Attributes {
    const CODEC_MASK: i16 = 0x07;
    const LOG_APPEND_TIME: i16 = 0x08;
    const TRANSACTIONAL: i16 = 0x10;
    const CONTROL: i16 = 0x20;
    const DELETE_HORIZON: i16 = 0x40;

    /// Returns the compression codec (bits 0-2). Errors: `UnknownCodec` for ids 5 to 7.
    pub fn codec(self) -> Result<Codec, BatchError> {
        Codec::from_id((self.0 & Self::CODEC_MASK) as u8)
    }

    /// Returns the timestamp type (bit 3).
    pub fn timestamp_type(self) -> TimestampType {
        if self.0 & Self::LOG_APPEND_TIME == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Whether the batch is part of a transaction (bit 4).
    pub fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    /// Whether this is a control batch (bit 5), such as a transaction marker. Consumers do not deliver those to applications.
    pub fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    /// Whether the base timestamp holds the delete horizon (bit 6, KIP-534).
    pub fn has_delete_horizon(self) -> bool {
        self.0 & Self::DELETE_HORIZON != 0
    }

    /// Returns these attributes with the codec replaced.
    pub fn with_codec(self, codec: Codec) -> Attributes {
        Attributes((self.0 & !Self::CODEC_MASK) | i16::from(codec.id()))
    }

    /// Returns these attributes with the timestamp type replaced.
    pub fn with_timestamp_type(self, timestamp_type: TimestampType) -> Attributes {
        self.with_bit(Self::LOG_APPEND_TIME, timestamp_type == TimestampType::LogAppendTime)
    }

    /// Returns these attributes with the transactional flag set or cleared.
    pub fn with_transactional(self, on: bool) -> Attributes {
        self.with_bit(Self::TRANSACTIONAL, on)
    }

    /// Returns these attributes with the control flag set or cleared.
    pub fn with_control(self, on: bool) -> Attributes {
        self.with_bit(Self::CONTROL, on)
    }

    /// Returns these attributes with the delete horizon flag set or cleared.
    pub fn with_delete_horizon(self, on: bool) -> Attributes {
        self.with_bit(Self::DELETE_HORIZON, on)
    }

    fn with_bit(self, bit: i16, on: bool) -> Attributes {
        Attributes(if on { self.0 | bit } else { self.0 & !bit })
    }
}

/// The parsed header of a batch. Timestamps are in milliseconds since the Unix epoch, or [`NO_TIMESTAMP`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the batch's original first record, even if compaction has removed that record.
    pub base_offset: i64,
    /// The number of bytes after the length field, which is the batch's size minus 12.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch. Clients send -1 or an arbitrary value.
    pub partition_leader_epoch: i32,
    /// The CRC32C of everything from the attributes to the end of the batch.
    pub crc: u32,
    /// Codec and flags.
    pub attributes: Attributes,
    /// The last offset minus the base offset. It stays the same if compaction removes the last record.
    pub last_offset_delta: i32,
    /// Timestamp of the first record, or the delete horizon; record deltas count from it.
    pub base_timestamp: i64,
    /// Largest timestamp, or the append time.
    pub max_timestamp: i64,
    /// Producer id, -1 for none.
    pub producer_id: i64,
    /// Producer epoch; meaningless without producer id.
    pub producer_epoch: i16,
    /// Sequence of the first record; meaningless without producer id, -1 in control batches.
    pub base_sequence: i32,
    /// The number of records in the batch.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses a batch's header. Errors: `Magic` (with `at` 0) for any magic but 2.
    pub fn parse(head: &[u8; HEAD_BYTES]) -> Result<BatchHeader, BatchError> {
        let magic = i8::from_be_bytes(read_field(head, field::MAGIC));
        if magic != MAGIC {
            return Err(BatchError::Magic { at: 0, magic });
        }
        Ok(BatchHeader {
            base_offset: i64::from_be_bytes(read_field(head, field::BASE_OFFSET)),
            batch_length: i32::from_be_bytes(read_field(head, field::BATCH_LENGTH)),
            partition_leader_epoch: i32::from_be_bytes(read_field(head, field::PARTITION_LEADER_EPOCH)),
            crc: u32::from_be_bytes(read_field(head, field::CRC)),
            attributes: Attributes(i16::from_be_bytes(read_field(head, field::ATTRIBUTES))),
            last_offset_delta: i32::from_be_bytes(read_field(head, field::LAST_OFFSET_DELTA)),
            base_timestamp: i64::from_be_bytes(read_field(head, field::BASE_TIMESTAMP)),
            max_timestamp: i64::from_be_bytes(read_field(head, field::MAX_TIMESTAMP)),
            producer_id: i64::from_be_bytes(read_field(head, field::PRODUCER_ID)),
            producer_epoch: i16::from_be_bytes(read_field(head, field::PRODUCER_EPOCH)),
            base_sequence: i32::from_be_bytes(read_field(head, field::BASE_SEQUENCE)),
            record_count: i32::from_be_bytes(read_field(head, field::RECORD_COUNT)),
        })
    }

    /// Encodes the header, with magic 2.
    pub fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        write_field(&mut head, field::BASE_OFFSET, self.base_offset.to_be_bytes());
        write_field(&mut head, field::BATCH_LENGTH, self.batch_length.to_be_bytes());
        write_field(&mut head, field::PARTITION_LEADER_EPOCH, self.partition_leader_epoch.to_be_bytes());
        write_field(&mut head, field::MAGIC, MAGIC.to_be_bytes());
        write_field(&mut head, field::CRC, self.crc.to_be_bytes());
        write_field(&mut head, field::ATTRIBUTES, self.attributes.0.to_be_bytes());
        write_field(&mut head, field::LAST_OFFSET_DELTA, self.last_offset_delta.to_be_bytes());
        write_field(&mut head, field::BASE_TIMESTAMP, self.base_timestamp.to_be_bytes());
        write_field(&mut head, field::MAX_TIMESTAMP, self.max_timestamp.to_be_bytes());
        write_field(&mut head, field::PRODUCER_ID, self.producer_id.to_be_bytes());
        write_field(&mut head, field::PRODUCER_EPOCH, self.producer_epoch.to_be_bytes());
        write_field(&mut head, field::BASE_SEQUENCE, self.base_sequence.to_be_bytes());
        write_field(&mut head, field::RECORD_COUNT, self.record_count.to_be_bytes());
        head
    }

    /// Size of the whole batch in bytes; meaningless before the length was checked.
    pub fn batch_bytes(&self) -> usize {
        LENGTH_PREFIX_BYTES + usize::try_from(self.batch_length).unwrap_or(0)
    }

    /// Offset of the last record.
    pub fn last_offset(&self) -> i64 {
        self.base_offset.wrapping_add(i64::from(self.last_offset_delta))
    }

    /// The offset after the batch.
    pub fn next_offset(&self) -> i64 {
        self.last_offset().wrapping_add(1)
    }

    /// Whether an idempotent or transactional producer wrote the batch.
    pub fn has_producer_id(&self) -> bool {
        self.producer_id >= 0
    }

    /// Sequence of the last record; -1 without sequences. Sequences wrap from `i32::MAX` to 0.
    pub fn last_sequence(&self) -> i32 {
        let has_none = self.base_sequence < 0 || self.last_offset_delta < 0;
        if has_none { -1 } else { next_sequence(self.base_sequence, self.last_offset_delta) }
    }

    /// The delete horizon in milliseconds, if set (KIP-534).
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        self.attributes.has_delete_horizon().then_some(self.base_timestamp)
    }
}

/// Returns `sequence + by`, where sequences wrap from `i32::MAX` to 0. Neither argument may be negative.
pub fn next_sequence(sequence: i32, by: i32) -> i32 {
    debug_assert!(sequence >= 0 && by >= 0);
    sequence.wrapping_add(by) & i32::MAX
}

pub(crate) fn read_field<const N: usize>(head: &[u8; HEAD_BYTES], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&head[at..at + N]);
    out
}

pub(crate) fn write_field<const N: usize>(head: &mut [u8; HEAD_BYTES], at: usize, bytes: [u8; N]) {
    head[at..at + N].copy_from_slice(&bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_like_kafka() {
        assert_eq!(next_sequence(5, 3), 8);
        assert_eq!(next_sequence(i32::MAX, 1), 0);
        assert_eq!(next_sequence(i32::MAX - 1, 3), 1);
    }

    #[test]
    fn arbitrary_header_round_trips() {
        let mut head = [0u8; HEAD_BYTES];
        for (i, byte) in head.iter_mut().enumerate() {
            *byte = (i * 37 + 11) as u8;
        }
        head[field::MAGIC] = 2;
        assert_eq!(BatchHeader::parse(&head).unwrap().encode(), head);
        head[field::MAGIC] = 1;
        assert_eq!(BatchHeader::parse(&head), Err(BatchError::Magic { at: 0, magic: 1 }));
    }

    #[test]
    fn attributes_set_the_expected_bits() {
        let all = Attributes(0)
            .with_codec(Codec::Zstd)
            .with_timestamp_type(TimestampType::LogAppendTime)
            .with_transactional(true)
            .with_control(true)
            .with_delete_horizon(true);
        assert_eq!(all.0, 0x7c);
        assert_eq!(all.codec(), Ok(Codec::Zstd));
        assert_eq!(Attributes(6).codec(), Err(BatchError::UnknownCodec { id: 6 }));
        assert_eq!(all.with_control(false).with_codec(Codec::None).0, 0x58);
    }
}
