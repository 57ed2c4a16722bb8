//! Patches the header of a stored batch. The header is held separately from the payload, so that the payload is never copied.
//!
//! Contract: if the original batch had a correct CRC, the patched header followed by the payload has one too. The CRC does not cover the
//! offset and the leader epoch. For a change to the fields that it covers, the CRC is adjusted, not recomputed. No patch reads the payload.

use bytes::Bytes;

use crate::{
    BatchHeader, HEAD_BYTES, LENGTH_PREFIX_BYTES, TimestampType, ValidBatch,
    crc::crc32c_of_changed_prefix,
    header::{Attributes, field, read_field, write_field},
};

/// The 61-byte header of a batch, which is stored and sent in front of the batch's unchanged payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PatchedHead([u8; HEAD_BYTES]);

impl PatchedHead {
    /// Splits a batch into its unmodified header and its payload. Only the header is copied.
    pub fn split(batch: &ValidBatch) -> (PatchedHead, Bytes) {
        let mut head = [0; HEAD_BYTES];
        head.copy_from_slice(&batch.bytes()[..HEAD_BYTES]);
        (PatchedHead(head), batch.payload())
    }

    /// Splits a batch into header and payload, and sets the header's base offset and leader epoch.
    pub fn assign_offset(
        batch: &ValidBatch,
        base_offset: i64,
        partition_leader_epoch: i32,
    ) -> (PatchedHead, Bytes) {
        let (head, payload) = PatchedHead::split(batch);
        (head.with_offset_and_epoch(base_offset, partition_leader_epoch), payload)
    }

    /// Wraps a header that was read from storage. Returns `None` unless its magic is 2 and its length field covers at least the header.
    pub fn from_stored(head: [u8; HEAD_BYTES]) -> Option<PatchedHead> {
        let header = BatchHeader::parse(&head).ok()?;
        (header.batch_bytes() >= HEAD_BYTES).then_some(PatchedHead(head))
    }

    /// Sets the base offset and the leader epoch. The CRC does not cover them.
    pub fn with_offset_and_epoch(mut self, base_offset: i64, partition_leader_epoch: i32) -> PatchedHead {
        write_field(&mut self.0, field::BASE_OFFSET, base_offset.to_be_bytes());
        write_field(&mut self.0, field::PARTITION_LEADER_EPOCH, partition_leader_epoch.to_be_bytes());
        self
    }

    /// Sets the broker's time as the timestamp of all records (`message.timestamp.type=LogAppendTime`).
    pub fn with_append_time(self, now_ms: i64) -> PatchedHead {
        self.with_timestamp_fields(TimestampType::LogAppendTime, now_ms)
    }

    /// Corrects the header's largest timestamp, for a batch whose producer wrote a wrong one.
    pub fn with_max_timestamp(self, max_timestamp_ms: i64) -> PatchedHead {
        self.with_timestamp_fields(TimestampType::CreateTime, max_timestamp_ms)
    }

    fn with_timestamp_fields(mut self, timestamp_type: TimestampType, max_timestamp_ms: i64) -> PatchedHead {
        let old = self.0;
        let attributes = Attributes(i16::from_be_bytes(read_field(&old, field::ATTRIBUTES)));
        write_field(
            &mut self.0,
            field::ATTRIBUTES,
            attributes.with_timestamp_type(timestamp_type).0.to_be_bytes(),
        );
        write_field(&mut self.0, field::MAX_TIMESTAMP, max_timestamp_ms.to_be_bytes());
        let crc = u32::from_be_bytes(read_field(&old, field::CRC));
        let batch_length = i32::from_be_bytes(read_field(&old, field::BATCH_LENGTH)) as usize;
        let payload_bytes = (LENGTH_PREFIX_BYTES + batch_length - HEAD_BYTES) as u32;
        let covered = field::ATTRIBUTES..HEAD_BYTES;
        let crc = crc32c_of_changed_prefix(crc, &old[covered.clone()], &self.0[covered], payload_bytes);
        write_field(&mut self.0, field::CRC, crc.to_be_bytes());
        self
    }

    /// Parses the header's fields.
    pub fn header(&self) -> BatchHeader {
        BatchHeader::parse(&self.0).expect("a PatchedHead has magic 2")
    }

    /// Returns the encoded header.
    pub fn as_bytes(&self) -> &[u8; HEAD_BYTES] {
        &self.0
    }

    /// Copies the header and the payload into one contiguous buffer.
    pub fn join(&self, payload: &[u8]) -> Bytes {
        Bytes::from([&self.0[..], payload].concat())
    }
}

impl AsRef<[u8]> for PatchedHead {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Codec, Compression, Limits, single, validate};

    fn batch() -> ValidBatch {
        let mut builder = BatchBuilder::new(Compression::of(Codec::Lz4)).producer(7, 1, 0);
        for i in 0..100 {
            builder.push(1000 + i, Some(b"key"), Some(b"value"), &[]);
        }
        validate(single(&builder.build().unwrap()).unwrap(), &Limits::client(1 << 20)).unwrap()
    }

    fn check(head: PatchedHead, payload: &Bytes) -> BatchHeader {
        let joined = head.join(payload);
        let valid = validate(single(&joined).unwrap(), &Limits::broker()).unwrap();
        assert_eq!(*valid.header(), head.header());
        *valid.header()
    }

    #[test]
    fn assigning_an_offset_keeps_the_crc_and_copies_no_payload() {
        let batch = batch();
        let (head, payload) = PatchedHead::assign_offset(&batch, 1 << 40, 9);
        assert_eq!(payload.as_ptr(), batch.bytes()[HEAD_BYTES..].as_ptr());
        let header = check(head, &payload);
        assert_eq!((header.base_offset, header.partition_leader_epoch), (1 << 40, 9));
        assert_eq!(header.crc, batch.header().crc);
        assert_eq!(PatchedHead::from_stored(*head.as_bytes()), Some(head));
    }

    #[test]
    fn timestamp_patches_keep_the_crc_valid() {
        let (head, payload) = PatchedHead::assign_offset(&batch(), 5, 1);
        let header = check(head.with_append_time(1_700_000_000_000), &payload);
        assert_eq!(header.max_timestamp, 1_700_000_000_000);
        assert_eq!(header.attributes.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(header.base_timestamp, 1000);
        let header = check(head.with_max_timestamp(1234), &payload);
        assert_eq!(
            (header.max_timestamp, header.attributes.timestamp_type()),
            (1234, TimestampType::CreateTime)
        );
    }

    #[test]
    fn from_stored_rejects_invalid_headers() {
        assert_eq!(PatchedHead::from_stored([0; HEAD_BYTES]), None);
        let mut short = *PatchedHead::split(&batch()).0.as_bytes();
        short[8..12].copy_from_slice(&48i32.to_be_bytes());
        assert_eq!(PatchedHead::from_stored(short), None);
    }
}
