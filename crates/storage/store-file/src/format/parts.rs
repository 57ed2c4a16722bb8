//! The table of a multipart segment's parts, version 1 (`docs/adr/0092`). It starts the segment's own file, which has no batches.
//!
//! A part is a file with the batches of some partitions, each followed by its index block. The positions in a block count from the start
//! of its part. The positions in the segment's directory run through all parts, in the order of this table.

use bytes::{Buf as _, BufMut as _};
use klamm_model::Slot;

use super::{FormatError, append_frame_checksum, begin_frame, name::PartId, validated_frame_body};

/// The version that this release writes.
pub(crate) const VERSION: u8 = 1;
const MAGIC: u32 = 0x4b4c_5054; // "KLPT"
const ENTRY_BYTES: usize = 16;

/// A part, and its place in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) id: PartId,
    /// The position of the part's first byte in the segment.
    pub(crate) start: u64,
    pub(crate) bytes: u64,
}

/// The parts of a segment, without gaps between them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PartTable(Vec<Part>);

impl PartTable {
    /// Appends a part, and returns its position.
    pub(crate) fn push(&mut self, id: PartId, bytes: u64) -> u64 {
        let start = self.bytes();
        self.0.push(Part { id, start, bytes });
        start
    }

    pub(crate) fn parts(&self) -> &[Part] {
        &self.0
    }

    /// Returns the total size of the parts.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.last().map_or(0, |last| last.start + last.bytes)
    }

    /// Returns the part that has this position of the segment, or the last part for a position beyond all.
    pub(crate) fn at(&self, position: u64) -> Option<Part> {
        self.0.iter().rfind(|part| part.start <= position).copied()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = begin_frame(MAGIC, VERSION, 9 + self.0.len() * ENTRY_BYTES);
        for Part { id, bytes, .. } in &self.0 {
            out.put_u32(id.generation);
            out.put_u32(id.number);
            out.put_u64(*bytes);
        }
        append_frame_checksum(&mut out);
        out
    }

    /// Decodes the table of the segment whose first slot is `first`.
    pub(crate) fn decode(bytes: &[u8], first: Slot) -> Result<Self, FormatError> {
        let body = validated_frame_body(bytes, MAGIC, VERSION)?;
        if body.is_empty() || !body.len().is_multiple_of(ENTRY_BYTES) {
            return Err(FormatError::Damaged("its length does not fit its parts"));
        }
        let mut table = Self::default();
        for entry in body.as_chunks::<ENTRY_BYTES>().0 {
            let mut entry = entry.as_slice();
            let id = PartId { first, generation: entry.get_u32(), number: entry.get_u32() };
            let bytes = entry.get_u64();
            if bytes == 0 || table.bytes().checked_add(bytes).is_none_or(|end| end > u64::MAX / 2) {
                return Err(FormatError::Damaged("a part has an invalid size"));
            }
            table.push(id, bytes);
        }
        Ok(table)
    }
}

#[test]
fn round_trip_and_flipped_bits() {
    let mut table = PartTable::default();
    for (generation, number, bytes) in [(1, 0, 100), (4, 2, 7)] {
        table.push(PartId { first: Slot(9), generation, number }, bytes);
    }
    assert_eq!([0, 99, 100, 500].map(|at| table.at(at).map(|part| part.start)), [0, 0, 100, 100].map(Some));
    let bytes = table.encode();
    assert_eq!(PartTable::decode(&bytes, Slot(9)), Ok(table));
    for bit in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(PartTable::decode(&bad, Slot(9)).is_err(), "bit {bit}");
    }
}
