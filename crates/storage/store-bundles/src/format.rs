//! The names and persisted forms of bundles, seals and links, version 1. Numbers are big-endian.
//!
//! ```text
//! bundle   "KLBB" version count (shard key-epoch slot size)* crc32c, then the entries, then staged bytes
//! seal     "KLBS" version
//! link     "KLBL" version writer log crc32c, then an entry or a head marker
//! ```

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::{Epoch, NEWER_RELEASE_PHRASE, ShardId, Slot};
use klamm_store::{Key, Value, entry::crc32c, slice, value_bytes};

/// The folder of all bundle logs among a store's blobs.
pub const FOLDER: &str = "bundles";
pub(crate) const SEAL: &[u8] = b"KLBS\x01";
/// The size of a bundle's start, which a scan reads. It contains the directory.
pub(crate) const PREFIX_BYTES: usize = 64 << 10;
pub(crate) const ENTRIES_MAX: usize = (PREFIX_BYTES - HEADER_BYTES - CRC_BYTES) / ROW_BYTES;

const BUNDLE_MAGIC: &[u8] = b"KLBB";
const LINK_START: &[u8] = b"KLBL\x01";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 9;
const ROW_BYTES: usize = 20;
const CRC_BYTES: usize = 4;
const LINK_BYTES: usize = 33;

/// Identifies one run of a broker's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriterId(pub u128);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogId {
    pub(crate) writer: WriterId,
    pub(crate) serial: u64,
}

impl LogId {
    pub(crate) fn folder(self) -> String {
        format!("{FOLDER}/{:032x}-{:08x}", self.writer.0, self.serial)
    }

    pub(crate) fn bundle_name(self, number: u32) -> String {
        format!("{}/{number:08x}", self.folder())
    }

    pub(crate) fn staged_name(self) -> String {
        format!("{}/staged", self.folder())
    }

    /// Parses a blob's name. The number is None for a staged blob.
    pub(crate) fn parse(name: &str) -> Option<(Self, Option<u32>)> {
        let (log, last) = name.strip_prefix(FOLDER)?.strip_prefix('/')?.split_once('/')?;
        let (writer, serial) = log.split_once('-')?;
        let writer = WriterId(u128::from_str_radix(writer, 16).ok()?);
        let id = Self { writer, serial: u64::from_str_radix(serial, 16).ok()? };
        let number = u32::from_str_radix(last, 16).ok();
        let canonical = number.map_or_else(|| id.staged_name(), |number| id.bundle_name(number));
        (canonical == name).then_some((id, number))
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the bundle's directory is damaged; restore the object")]
    Damaged,
    #[error("{NEWER_RELEASE_PHRASE}: the bundle has version {0}; use a newer release")]
    Newer(u8),
}

/// The position of an entry in a bundle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) shard: ShardId,
    pub(crate) key: Key,
    pub(crate) range: Range<u64>,
}

/// Encodes the directory of a bundle with these entries and their sizes.
pub(crate) fn encode_directory(entries: &[(ShardId, Key, usize)]) -> Bytes {
    assert!(entries.len() <= ENTRIES_MAX, "the directory fits into the prefix");
    let mut out = BytesMut::with_capacity(HEADER_BYTES + entries.len() * ROW_BYTES + CRC_BYTES);
    out.put_slice(BUNDLE_MAGIC);
    out.put_u8(VERSION);
    out.put_u32(entries.len() as u32);
    for (shard, key, bytes) in entries {
        out.put_u32(shard.0);
        out.put_u32(key.epoch.0);
        out.put_u64(key.slot.0);
        out.put_u32(u32::try_from(*bytes).expect("bundled entries are small"));
    }
    with_checksum(out)
}

/// Decodes the directory at the start of a bundle. A seal has no rows.
pub(crate) fn decode_directory(prefix: &[u8]) -> Result<Vec<Row>, DecodeError> {
    if prefix == SEAL {
        return Ok(Vec::new());
    }
    let header = prefix.get(..HEADER_BYTES).and_then(|header| header.strip_prefix(BUNDLE_MAGIC));
    let mut header = header.ok_or(DecodeError::Damaged)?;
    let (version, count) = (header.get_u8(), header.get_u32() as usize);
    let bytes = HEADER_BYTES + count.min(ENTRIES_MAX) * ROW_BYTES + CRC_BYTES;
    let directory = prefix.get(..bytes).and_then(verify_checksum).ok_or(DecodeError::Damaged)?;
    if version != VERSION {
        return Err(DecodeError::Newer(version));
    }
    let mut end = bytes as u64;
    let decode_row = |row: &[u8; ROW_BYTES]| {
        let mut row = row.as_slice();
        let (shard, epoch, slot) = (ShardId(row.get_u32()), Epoch(row.get_u32()), Slot(row.get_u64()));
        let start = end;
        end += u64::from(row.get_u32());
        Row { shard, key: Key { epoch, slot }, range: start..end }
    };
    Ok(directory[HEADER_BYTES..].as_chunks::<ROW_BYTES>().0.iter().map(decode_row).collect())
}

pub(crate) fn add_link(log: Option<LogId>, mut value: Value) -> Value {
    let Some(log) = log else { return value };
    let mut link = BytesMut::with_capacity(LINK_BYTES);
    link.put_slice(LINK_START);
    link.put_u128(log.writer.0);
    link.put_u64(log.serial);
    value.insert(0, with_checksum(link));
    value
}

/// Splits off a value's link, if it has one. A damaged link stays in place, so the journal reports the value as damaged.
pub(crate) fn split_link(value: Value) -> (Option<LogId>, Value) {
    let start = value.first().and_then(|first| first.get(..LINK_BYTES));
    let Some(mut link) = start.and_then(verify_checksum).and_then(|link| link.strip_prefix(LINK_START))
    else {
        return (None, value);
    };
    let log = LogId { writer: WriterId(link.get_u128()), serial: link.get_u64() };
    (Some(log), slice(&value, LINK_BYTES, value_bytes(&value) - LINK_BYTES).unwrap_or_default())
}

fn with_checksum(mut out: BytesMut) -> Bytes {
    let crc = crc32c([&out[..]]);
    out.put_u32(crc);
    out.freeze()
}

fn verify_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (body, crc) = bytes.split_last_chunk::<CRC_BYTES>()?;
    (*crc == crc32c([body]).to_be_bytes()).then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogId = LogId { writer: WriterId(7 << 100), serial: 3 };

    #[test]
    fn damage_to_a_directory_or_link_is_detected() {
        let (shard, key) = (ShardId(2), Key { epoch: Epoch(3), slot: Slot(4) });
        let directory = encode_directory(&[(shard, key, 100)]);
        assert_eq!(decode_directory(&directory), Ok(vec![Row { shard, key, range: 33..133 }]));
        let linked = add_link(Some(LOG), vec!["entry".into()]).concat();
        assert_eq!(split_link(vec![linked.clone().into()]), (Some(LOG), vec!["entry".into()]));
        for bit in 0..33 * 8 {
            let [directory, linked] = [directory.to_vec(), linked.clone()].map(|mut bytes| {
                bytes[bit / 8] ^= 1 << (bit % 8);
                bytes
            });
            assert_eq!(decode_directory(&directory), Err(DecodeError::Damaged));
            assert_eq!(decode_directory(&directory[..bit / 8]), Err(DecodeError::Damaged));
            assert_eq!(split_link(vec![linked.into()]).0, None);
        }
    }

    #[test]
    fn only_canonical_names_are_parsed() {
        assert_eq!(LogId::parse(&LOG.bundle_name(17)), Some((LOG, Some(17))));
        assert_eq!(LogId::parse(&LOG.staged_name()), Some((LOG, None)));
        assert_eq!(LogId::parse(&format!("{}/notes.txt", LOG.folder())), None);
        assert_eq!(LogId::parse("bundles/1-2/3"), None);
    }
}
