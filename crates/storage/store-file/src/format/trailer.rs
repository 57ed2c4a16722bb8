//! The last bytes of a segment, version 2. The trailer is the same as in version 1, but the directory before it is
//! different (`klamm_store::index`). Version 3 marks a multipart segment, whose file has a table of parts in place of entries.
//!
//! A journal file is sealed if and only if its trailer is valid: everything before the trailer was durable when the
//! trailer was written. A merged segment always has a valid trailer, because it gets its name only when all of it is
//! durable.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use klamm_model::{ShardId, Slot};

use super::{FormatError, append_frame_checksum, begin_frame, validated_frame_body};

/// The size of a trailer.
pub(crate) const TRAILER_BYTES: usize = 64;
/// The newest version.
pub(crate) const VERSION: u8 = 3;
const SINGLE_FILE_VERSION: u8 = 2;
const MAGIC: u32 = 0x4b4c_5452; // "KLTR"

/// The trailer of a segment file. It locates the file's sections, which are in this order: entries, index blocks, directory, trailer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trailer {
    /// The journal's shard.
    pub(crate) shard: ShardId,
    /// The slot range that the file covers.
    pub(crate) slots: Range<Slot>,
    /// 0 for a sealed journal file, or the generation of a merged segment.
    pub(crate) generation: u32,
    /// True if the bytes before the directory are a [`super::parts::PartTable`].
    pub(crate) has_parts: bool,
    /// The position where the entries end and the index blocks start. In a merged segment, the index blocks lie between the batches
    /// instead.
    pub(crate) entries_end: u64,
    /// The position of the segment's directory of extents, which ends where the trailer starts.
    pub(crate) directory_at: u64,
    /// The directory's size.
    pub(crate) directory_bytes: u64,
}

/// Returns true if `bytes` start with the trailer's magic number, even if the rest is invalid.
pub(crate) fn has_magic(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC.to_be_bytes())
}

impl Trailer {
    /// Returns the size of the file that ends with this trailer.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.directory_at + self.directory_bytes + TRAILER_BYTES as u64
    }

    pub(crate) fn encode(&self) -> [u8; TRAILER_BYTES] {
        let version = if self.has_parts { VERSION } else { SINGLE_FILE_VERSION };
        let mut out = begin_frame(MAGIC, version, TRAILER_BYTES);
        out.put_bytes(0, 3);
        out.put_u32(self.shard.0);
        out.put_u64(self.slots.start.0);
        out.put_u64(self.slots.end.0);
        out.put_u64(self.entries_end);
        out.put_u64(self.directory_at);
        out.put_u64(self.directory_bytes);
        out.put_u32(self.generation);
        out.put_bytes(0, 4);
        append_frame_checksum(&mut out);
        out.try_into().expect("the fields add up to the trailer's size")
    }

    /// Decodes the last bytes of a file, and checks the positions in them against the file's size, `file_bytes`.
    pub(crate) fn decode(bytes: &[u8], file_bytes: u64) -> Result<Self, FormatError> {
        let mut body = validated_frame_body(bytes, MAGIC, VERSION)?;
        body.advance(3);
        let trailer = Self {
            shard: ShardId(body.get_u32()),
            slots: Slot(body.get_u64())..Slot(body.get_u64()),
            entries_end: body.get_u64(),
            directory_at: body.get_u64(),
            directory_bytes: body.get_u64(),
            generation: body.get_u32(),
            has_parts: bytes[4] > SINGLE_FILE_VERSION,
        };
        let end = trailer.directory_at.checked_add(trailer.directory_bytes);
        if end.and_then(|end| end.checked_add(TRAILER_BYTES as u64)) != Some(file_bytes)
            || trailer.entries_end > trailer.directory_at
            || (trailer.has_parts && trailer.generation == 0)
            || trailer.slots.start >= trailer.slots.end
        {
            return Err(FormatError::Damaged("its positions do not fit the file"));
        }
        Ok(trailer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_and_flipped_bits() {
        let trailer = Trailer {
            shard: ShardId(1),
            slots: Slot(5)..Slot(9),
            generation: 3,
            has_parts: false,
            entries_end: 1000,
            directory_at: 1500,
            directory_bytes: 300,
        };
        let bytes = trailer.encode();
        assert_eq!(trailer.file_bytes(), 1864);
        assert_eq!(Trailer::decode(&bytes, 1864), Ok(trailer));
        assert!(Trailer::decode(&bytes, 1865).is_err(), "a trailer that was left in the middle of a file");
        let empty = Trailer { slots: Slot(5)..Slot(5), ..Trailer::decode(&bytes, 1864).expect("a trailer") };
        assert!(Trailer::decode(&empty.encode(), 1864).is_err(), "the next file would have its name");
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Trailer::decode(&bad, 1864).is_err(), "bit {bit}");
        }
    }
}
