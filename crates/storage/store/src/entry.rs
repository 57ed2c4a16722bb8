//! A journal entry and its persisted form, version 1.
//!
//! Invariant: the hash of the header covers the payload (through its CRC32C), the writer's nonce and the hash
//! of the previous entry. So entries with equal headers are equal, and a chain of hashes has only one
//! history.

use bytes::{Buf as _, BufMut as _, Bytes};
use klamm_model::{BrokerId, Bug, Epoch, NEWER_RELEASE_PHRASE, ShardId, Slot, planted};

/// The size of an encoded header.
pub const HEADER_BYTES: usize = 96;
/// The largest payload of an entry.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 20;
const MAGIC: u32 = 0x4b4c_4a45; // "KLJE"
const VERSION: u8 = 1;

/// The storage key of an entry: its key-epoch and its slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// The key-epoch: the epoch whose key space holds the entry. For a Takeover, this is the previous owner's epoch.
    pub epoch: Epoch,
    /// The entry's slot.
    pub slot: Slot,
}

/// The hash that chains entries: 128 bits over the encoded header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct EntryHash(pub u128);

/// A random value that makes every takeover unique, even among processes with the same broker id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Nonce(pub [u8; 16]);

/// The type of a journal entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// The first entry of an owner.
    Takeover,
    /// Records of the shard's state machine.
    Records,
    /// A reference to a snapshot that covers all slots below a given slot.
    Checkpoint,
}

/// An entry's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The entry's type, which determines the meaning of the payload.
    pub kind: EntryKind,
    /// The journal's shard.
    pub shard: ShardId,
    /// The key under which the entry is stored.
    pub key: Key,
    /// The writer's epoch. It is greater than `key.epoch` in a Takeover, and equal to it in all other entries.
    pub epoch: Epoch,
    /// The id of the broker that wrote the entry.
    pub writer: BrokerId,
    /// The nonce of the writer's Takeover.
    pub nonce: Nonce,
    /// The hash of the entry in the previous slot; zero for slot 0.
    pub previous: EntryHash,
    /// The writer knew that all slots below this one were durable. So a missing entry below this slot has been lost.
    pub durable: Slot,
    /// The writer's wall clock in milliseconds. State machines use it as the current time during replay.
    pub time_ms: i64,
    /// The payload's length.
    pub payload_bytes: u32,
    /// The payload's CRC32C.
    pub payload_crc: u32,
}

/// A journal entry. Its payload is a list of buffers, to avoid copying them into one.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The header.
    pub header: Header,
    /// The payload.
    pub payload: Vec<Bytes>,
}

/// The reason why bytes can't be decoded as an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The input is shorter than a header, or the payload's length differs from the length in the header.
    #[error("the entry is cut short")]
    Short,
    /// The input does not start with an entry's magic number.
    #[error("no entry's magic number")]
    Magic,
    /// The version is unknown, so a later release wrote the entry.
    #[error("{newer}: an entry has version {0}, and this release reads up to 1; use a newer release", newer = NEWER_RELEASE_PHRASE)]
    Version(u8),
    /// A checksum does not match.
    #[error("the entry's checksum does not match its bytes")]
    Checksum,
    /// The kind is unknown although the checksum is valid, so a later release wrote the entry.
    #[error("{newer}: an entry has the unknown kind {0}; use a newer release", newer = NEWER_RELEASE_PHRASE)]
    Kind(u8),
}

impl EntryError {
    /// True if a later release wrote the entry.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::Version(_) | Self::Kind(_))
    }
}

/// Returns the CRC32C of the concatenated buffers.
pub fn crc32c<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    pieces.into_iter().for_each(|piece| digest.update(piece));
    digest.finalize() as u32
}

impl Header {
    /// Returns the header's persisted form.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        let (fields, crc) = header.split_at_mut(HEADER_BYTES - 4);
        let mut out = &mut *fields;
        out.put_u32(MAGIC);
        out.put_u8(VERSION);
        out.put_u8(match self.kind {
            EntryKind::Takeover => 1,
            EntryKind::Records => 2,
            EntryKind::Checkpoint => 3,
        });
        out.put_u16(0);
        out.put_u32(self.shard.0);
        out.put_i32(self.writer);
        out.put_u64(self.key.slot.0);
        out.put_u32(self.key.epoch.0);
        out.put_u32(self.epoch.0);
        out.put_slice(&self.nonce.0);
        out.put_u128(self.previous.0);
        out.put_u64(self.durable.0);
        out.put_i64(self.time_ms);
        out.put_u32(self.payload_bytes);
        out.put_u32(self.payload_crc);
        out.put_u32(0);
        assert!(out.is_empty(), "the fields add up to the header's size");
        crc.copy_from_slice(&crc32c([&*fields]).to_be_bytes());
        header
    }

    /// Decodes a header. Verifies the header's checksum, but not the payload's.
    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        let mut input = bytes.get(..HEADER_BYTES).ok_or(EntryError::Short)?;
        if input.get_u32() != MAGIC {
            return Err(EntryError::Magic);
        }
        let crc = u32::from_be_bytes(bytes[HEADER_BYTES - 4..HEADER_BYTES].try_into().expect("four bytes"));
        if crc != crc32c([&bytes[..HEADER_BYTES - 4]]) {
            return Err(EntryError::Checksum);
        }
        match input.get_u8() {
            VERSION => {}
            later => return Err(EntryError::Version(later)),
        }
        let kind = match input.get_u8() {
            1 => EntryKind::Takeover,
            2 => EntryKind::Records,
            3 => EntryKind::Checkpoint,
            other => return Err(EntryError::Kind(other)),
        };
        input.advance(2);
        let (shard, writer) = (ShardId(input.get_u32()), input.get_i32());
        let (slot, key_epoch, epoch) =
            (Slot(input.get_u64()), Epoch(input.get_u32()), Epoch(input.get_u32()));
        let mut nonce = [0; 16];
        input.copy_to_slice(&mut nonce);
        Ok(Self {
            kind,
            shard,
            key: Key { epoch: key_epoch, slot },
            epoch,
            writer,
            nonce: Nonce(nonce),
            previous: EntryHash(input.get_u128()),
            durable: Slot(input.get_u64()),
            time_ms: input.get_i64(),
            payload_bytes: input.get_u32(),
            payload_crc: input.get_u32(),
        })
    }

    /// Returns the hash that the next entry stores in `previous`.
    pub fn hash(&self) -> EntryHash {
        EntryHash(twox_hash::XxHash3_128::oneshot(&self.encode()))
    }
}

impl Entry {
    /// Returns the entry's persisted form as a list of buffers: the header, then the payload's buffers.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut pieces = Vec::with_capacity(1 + self.payload.len());
        pieces.push(Bytes::copy_from_slice(&self.header.encode()));
        pieces.extend(self.payload.iter().cloned());
        pieces
    }

    /// Decodes an entry and verifies both checksums. Trailing bytes are rejected.
    pub fn decode(pieces: &[Bytes]) -> Result<Self, EntryError> {
        let first = pieces.first().ok_or(EntryError::Short)?;
        let header = Header::decode(first)?;
        let mut payload = vec![first.slice(HEADER_BYTES..)];
        payload.extend(pieces[1..].iter().cloned());
        payload.retain(|piece| !piece.is_empty());
        let bytes: usize = payload.iter().map(Bytes::len).sum();
        if bytes != header.payload_bytes as usize {
            return Err(EntryError::Short);
        }
        let crc = crc32c(payload.iter().map(|piece| &piece[..]));
        if crc != header.payload_crc && !planted(Bug::IgnoreHashChain) {
            return Err(EntryError::Checksum);
        }
        Ok(Self { header, payload })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> Entry {
        let payload = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
        Entry {
            header: Header {
                kind: EntryKind::Records,
                shard: ShardId(7),
                key: Key { epoch: Epoch(3), slot: Slot(99) },
                epoch: Epoch(3),
                writer: -1,
                nonce: Nonce([9; 16]),
                previous: EntryHash(u128::MAX - 1),
                durable: Slot(90),
                time_ms: -5,
                payload_bytes: 6,
                payload_crc: crc32c([&b"onetwo"[..]]),
            },
            payload,
        }
    }

    #[test]
    fn round_trips_and_detects_every_flipped_bit() {
        let whole = Bytes::from(entry().encode().concat());
        let back = Entry::decode(std::slice::from_ref(&whole)).unwrap();
        assert_eq!(back.header, entry().header);
        assert_eq!(back.payload.concat(), b"onetwo");
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Entry::decode(&[bytes.into()]).is_err(), "bit {bit}");
        }
        for end in 0..whole.len() {
            assert!(Entry::decode(&[whole.slice(..end)]).is_err());
        }
    }

    #[test]
    fn crc32c_matches_the_standard_check_value() {
        assert_eq!(crc32c([&b"1234"[..], b"56789"]), 0xe306_9283);
    }
}
