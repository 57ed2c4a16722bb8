//! The locations of a value's bytes on this disk, and their encoding in snapshots. Pure.
//!
//! Invariant: no piece is empty, and adjacent pieces are merged, so no piece starts where the previous one ends.

use std::{ops::Range, sync::Arc};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::Slot;

/// The size of an encoded piece. A piece that points into a piece table is followed by its page number.
pub(crate) const ENCODED_PIECE_BYTES: usize = 25;

const LOG_PIECE_TAG: u8 = 0;
const VALUE_FILE_PIECE_TAG: u8 = 1;
const KEPT_FILE_PIECE_TAG: u8 = 2;
/// The tag of a piece that points into a piece table.
const TABLE_PIECE_TAG: u8 = 3;
const INDIRECT_VALUE_FILE_PIECE_TAG: u8 = 4;
const INDIRECT_KEPT_FILE_PIECE_TAG: u8 = 5;

/// The location of some bytes on this disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Location {
    /// In the payload of the shared log's entry at `slot`.
    Log { slot: Slot, offset: u64 },
    /// In a kept file, which is a log file that was retained after a trim. `file` is its first slot.
    Kept { file: Slot, offset: u64 },
    /// In the value file `number`.
    File { number: u64, offset: u64 },
    /// In the pieces listed by a page of the piece table in the value file `number`. `offset` counts the bytes of those pieces.
    Table { number: u64, page: u32, offset: u64 },
}

/// A contiguous run of a value's bytes on this disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) location: Location,
    pub(crate) bytes: u64,
}

/// The layout of a value on this disk: its pieces, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredValue(Arc<PieceLayout>);

#[derive(Debug, PartialEq, Eq)]
struct PieceLayout {
    pieces: Box<[Piece]>,
    /// The end offset of each piece within the value.
    ends: Box<[u64]>,
    /// The kept files and value files that the value's piece tables point into. Each is listed as one piece, with the total of the value's
    /// bytes in that file.
    indirect: Box<[Piece]>,
}

impl Location {
    fn advanced_by(self, bytes: u64) -> Self {
        match self {
            Self::Log { slot, offset } => Self::Log { slot, offset: offset + bytes },
            Self::Kept { file, offset } => Self::Kept { file, offset: offset + bytes },
            Self::File { number, offset } => Self::File { number, offset: offset + bytes },
            Self::Table { number, page, offset } => Self::Table { number, page, offset: offset + bytes },
        }
    }
}

impl StoredValue {
    /// Creates a value from pieces, and merges adjacent ones.
    pub(crate) fn new(pieces: impl IntoIterator<Item = Piece>) -> Self {
        Self::with_indirect_pieces(pieces, Vec::new())
    }

    /// Like `new`, for a value with piece tables, which point into the files listed in `indirect`.
    pub(crate) fn with_indirect_pieces(
        pieces: impl IntoIterator<Item = Piece>,
        indirect: Vec<Piece>,
    ) -> Self {
        let mut joined = Vec::<Piece>::new();
        for piece in pieces.into_iter().filter(|piece| piece.bytes > 0) {
            match joined.last_mut() {
                Some(last) if last.location.advanced_by(last.bytes) == piece.location => {
                    last.bytes += piece.bytes
                }
                _ => joined.push(piece),
            }
        }
        let ends = joined.iter().scan(0_u64, |end, piece| {
            *end += piece.bytes;
            Some(*end)
        });
        let ends = ends.collect();
        Self(Arc::new(PieceLayout { pieces: joined.into(), ends, indirect: indirect.into() }))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.ends.last().copied().unwrap_or(0)
    }

    pub(crate) fn pieces(&self) -> &[Piece] {
        &self.0.pieces
    }

    pub(crate) fn indirect(&self) -> &[Piece] {
        &self.0.indirect
    }

    /// Iterates over all direct and indirect pieces, which must stay on the disk for this value.
    pub(crate) fn referenced_pieces(&self) -> impl Iterator<Item = &Piece> {
        self.pieces().iter().chain(self.indirect())
    }

    /// Iterates over the pieces that hold a byte range of the value. The range is cut off at the end of the value.
    pub(crate) fn pieces_in(&self, range: Range<u64>) -> impl Iterator<Item = Piece> {
        let first = self.0.ends.partition_point(|end| *end <= range.start);
        self.0.pieces[first..].iter().zip(&self.0.ends[first..]).map_while(move |(piece, end)| {
            let start = *end - piece.bytes;
            let (from, to) = (range.start.max(start), range.end.min(*end));
            (from < to)
                .then(|| Piece { location: piece.location.advanced_by(from - start), bytes: to - from })
        })
    }

    /// Returns a byte range as a value of its own. It still refers to all files that this value's piece tables point into.
    pub(crate) fn slice(&self, range: Range<u64>) -> Self {
        Self::with_indirect_pieces(self.pieces_in(range), self.indirect().to_vec())
    }

    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        out.u32((self.pieces().len() + self.indirect().len()) as u32);
        for (index, piece) in self.referenced_pieces().enumerate() {
            let is_indirect = index >= self.pieces().len();
            let (kind, id, offset) = match piece.location {
                Location::Log { slot, offset } => (LOG_PIECE_TAG, slot.0, offset),
                Location::File { number, offset } => (
                    if is_indirect { INDIRECT_VALUE_FILE_PIECE_TAG } else { VALUE_FILE_PIECE_TAG },
                    number,
                    offset,
                ),
                Location::Kept { file, offset } => (
                    if is_indirect { INDIRECT_KEPT_FILE_PIECE_TAG } else { KEPT_FILE_PIECE_TAG },
                    file.0,
                    offset,
                ),
                Location::Table { number, offset, .. } => (TABLE_PIECE_TAG, number, offset),
            };
            out.u8(kind);
            out.u64(id);
            out.u64(offset);
            out.u64(piece.bytes);
            if let Location::Table { page, .. } = piece.location {
                out.u32(page);
            }
        }
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (mut pieces, mut indirect) = (Vec::new(), Vec::new());
        for _ in 0..input.count(ENCODED_PIECE_BYTES)? {
            let (kind, id, offset, bytes) = (input.u8()?, input.u64()?, input.u64()?, input.u64()?);
            let location = match kind {
                LOG_PIECE_TAG => Location::Log { slot: Slot(id), offset },
                VALUE_FILE_PIECE_TAG | INDIRECT_VALUE_FILE_PIECE_TAG => Location::File { number: id, offset },
                KEPT_FILE_PIECE_TAG | INDIRECT_KEPT_FILE_PIECE_TAG => {
                    Location::Kept { file: Slot(id), offset }
                }
                TABLE_PIECE_TAG => Location::Table { number: id, page: input.u32()?, offset },
                _ => return Err(Corrupt::Unknown("an unknown kind of place")),
            };
            let list = if matches!(kind, INDIRECT_VALUE_FILE_PIECE_TAG | INDIRECT_KEPT_FILE_PIECE_TAG) {
                &mut indirect
            } else {
                &mut pieces
            };
            list.push(Piece { location, bytes });
        }
        Ok(Self::with_indirect_pieces(pieces, indirect))
    }
}

#[test]
fn all_kinds_of_pieces_survive_a_round_trip() {
    let piece = |location| Piece { location, bytes: 10 };
    let (kept, file) =
        (piece(Location::Kept { file: Slot(2), offset: 3 }), piece(Location::File { number: 4, offset: 5 }));
    let table = piece(Location::Table { number: 6, page: 7, offset: 8 });
    let direct = StoredValue::new([piece(Location::Log { slot: Slot(1), offset: 0 }), kept, file]);
    for stored in [direct, StoredValue::with_indirect_pieces([kept, table], vec![kept, file])] {
        let mut out = PayloadWriter::default();
        stored.encode(&mut out);
        let mut input = PayloadReader::new(out.finish().concat().into());
        assert_eq!(StoredValue::decode(&mut input), Ok(stored));
        assert_eq!(input.remaining(), 0);
    }
}
