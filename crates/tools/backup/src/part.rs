//! A part: an immutable file with a range of a partition's batches, a range of a table's file, or a piece of the schema registry.
//! This is a persisted format. Pure.
//!
//! ```text
//! name       FROM-END-PARENT-LAST_BATCH-BYTES-CHECKSUM.part, or .open if it is provisional
//! contents   the body, a Trailer, the trailer's length in four bytes
//! ```
//!
//! Invariant: the name has all that a later backup needs to use the part again, and never stands for other contents.

use bytes::Bytes;
use klamm_api::backup::AbortedTransaction;
use prost::Message;
use twox_hash::XxHash3_64;

use crate::EncryptionKey;

/// The description of a part, an immutable data file in the archive. All fields are encoded in the file's name.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Part {
    /// The first offset that the part covers. For a chunk of a table's file, the first byte position.
    #[prost(int64, tag = "1")]
    pub(crate) from: i64,
    /// The exclusive end of the part's range of offsets or byte positions.
    #[prost(int64, tag = "2")]
    pub(crate) end: i64,
    /// The checksum of the previous part in the chain, or 0. For a chunk of a table's file, a hash of the file's identity.
    #[prost(fixed64, tag = "3")]
    pub(crate) parent: u64,
    /// A hash of the header of the part's last batch. The header contains the batch's offset, leader epoch and CRC.
    #[prost(fixed64, tag = "4")]
    pub(crate) last_batch: u64,
    /// The part's size before encryption.
    #[prost(uint64, tag = "5")]
    pub(crate) bytes: u64,
    /// The XXH3 hash of the part's contents, range and parent.
    #[prost(fixed64, tag = "6")]
    pub(crate) checksum: u64,
    /// True if the part has records whose transaction was still open when they were read. No later backup builds on such a part.
    #[prost(bool, tag = "7")]
    pub(crate) is_provisional: bool,
}

#[derive(Message)]
struct PartTrailer {
    /// The aborted transactions among the part's records. They are stored with the records, because the cluster drops them once it has
    /// compacted those records.
    #[prost(message, repeated, tag = "1")]
    aborted: Vec<AbortedTransaction>,
}

/// Returns the XXH3 hash that is used for checksums and file identities.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// Returns the form of `hash` that appears in a part's name. In an encrypted archive it is keyed, so that names do not help to guess the
/// contents.
pub(crate) fn blind(key: Option<&EncryptionKey>, hash: u64) -> u64 {
    key.map_or(hash, |key| key.blind(hash))
}

impl Part {
    /// Computes the part's size and checksum. Returns the completed part, and the contents of its file.
    pub(crate) fn seal(
        mut self,
        body: Bytes,
        aborted: Vec<AbortedTransaction>,
        key: Option<&EncryptionKey>,
    ) -> (Self, Vec<Bytes>) {
        let mut trailer = PartTrailer { aborted }.encode_to_vec();
        self.checksum = blind(key, self.checksum_of(&body, &trailer));
        let length = trailer.len() as u32;
        trailer.extend(length.to_be_bytes());
        self.bytes = (body.len() + trailer.len()) as u64;
        (self, vec![body, Bytes::from(trailer)])
    }

    /// Verifies `contents` against the part's size and checksum, and returns the body and the aborted transactions. Returns None on a
    /// mismatch.
    pub(crate) fn open(
        &self,
        contents: &Bytes,
        key: Option<&EncryptionKey>,
    ) -> Option<(Bytes, Vec<AbortedTransaction>)> {
        let (rest, length) = contents.split_last_chunk::<4>()?;
        let (body, trailer) = rest.split_at(rest.len().checked_sub(u32::from_be_bytes(*length) as usize)?);
        if contents.len() as u64 != self.bytes || blind(key, self.checksum_of(body, trailer)) != self.checksum
        {
            return None;
        }
        Some((contents.slice(..body.len()), PartTrailer::decode(trailer).ok()?.aborted))
    }

    fn checksum_of(&self, body: &[u8], trailer: &[u8]) -> u64 {
        let mut rest = trailer.to_vec();
        for number in [self.from.cast_unsigned(), self.end.cast_unsigned(), self.parent, hash(body)] {
            rest.extend(number.to_be_bytes());
        }
        hash(&rest)
    }

    pub(crate) fn name(&self) -> String {
        let Self { from, end, parent, last_batch, bytes, checksum, is_provisional } = *self;
        let suffix = if is_provisional { "open" } else { "part" };
        format!("{from:020}-{end:020}-{parent:016x}-{last_batch:016x}-{bytes}-{checksum:016x}.{suffix}")
    }

    /// Parses a file name that [`Self::name`] produced.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        let (numbers, suffix) = name.split_once('.')?;
        let numbers: Vec<&str> = numbers.split('-').collect();
        let [from, end, parent, last_batch, bytes, checksum] = numbers[..] else { return None };
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let part = Self {
            from: from.parse().ok()?,
            end: end.parse().ok()?,
            parent: hex(parent)?,
            last_batch: hex(last_batch)?,
            bytes: bytes.parse().ok()?,
            checksum: hex(checksum)?,
            is_provisional: suffix == "open",
        };
        (part.name() == name).then_some(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_a_part_is_detected() {
        let aborted = vec![AbortedTransaction { producer_id: 7, first_offset: 10, last_offset: 12 }];
        let (part, pieces) = Part { from: 10, end: 13, parent: 99, ..Part::default() }.seal(
            Bytes::from_static(b"batches"),
            aborted.clone(),
            None,
        );
        let contents = Bytes::from(pieces.concat());
        assert_eq!(part.open(&contents, None), Some((Bytes::from_static(b"batches"), aborted)));
        assert_eq!(Part::from_name(&part.name()), Some(part));
        assert_eq!(Part::from_name(&format!("{}#1", part.name())), None);
        assert_eq!(Part { parent: 98, ..part }.open(&contents, None), None);
        for at in 0..contents.len() {
            let mut changed = contents.to_vec();
            changed[at] ^= 1;
            assert_eq!(part.open(&Bytes::from(changed), None), None, "byte {at}");
            assert_eq!(part.open(&contents.slice(..at), None), None, "cut at {at}");
        }
    }
}
