//! Where this disk has the bytes of a value, and how snapshots record that. Pure.
//!
//! Invariant: no piece is empty, and no piece begins where the one before it ends.

use std::{ops::Range, sync::Arc};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::Slot;

/// The size of an encoded piece.
const PIECE_BYTES: usize = 25;

/// Where bytes are on this disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// In the payload of an entry of the log that all groups share.
    Log { slot: Slot, at: u64 },
    /// In a file of that log that stays although the log begins later: the file's first slot, and the position there.
    Kept { file: Slot, at: u64 },
    /// In a file of their own.
    File { number: u64, at: u64 },
}

/// Bytes that lie together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) place: Place,
    pub(crate) bytes: u64,
}

/// A value: its pieces, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored(Arc<Layout>);

#[derive(Debug, PartialEq, Eq)]
struct Layout {
    pieces: Box<[Piece]>,
    /// Where each piece ends in the value.
    ends: Box<[u64]>,
}

impl Place {
    fn later(self, bytes: u64) -> Self {
        match self {
            Self::Log { slot, at } => Self::Log { slot, at: at + bytes },
            Self::Kept { file, at } => Self::Kept { file, at: at + bytes },
            Self::File { number, at } => Self::File { number, at: at + bytes },
        }
    }
}

impl Stored {
    /// A value of these pieces; those that lie side by side become one.
    pub(crate) fn new(pieces: impl IntoIterator<Item = Piece>) -> Self {
        let mut joined = Vec::<Piece>::new();
        for piece in pieces.into_iter().filter(|piece| piece.bytes > 0) {
            match joined.last_mut() {
                Some(last) if last.place.later(last.bytes) == piece.place => last.bytes += piece.bytes,
                _ => joined.push(piece),
            }
        }
        let ends = joined.iter().scan(0_u64, |end, piece| {
            *end += piece.bytes;
            Some(*end)
        });
        let ends = ends.collect();
        Self(Arc::new(Layout { pieces: joined.into(), ends }))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.ends.last().copied().unwrap_or(0)
    }

    pub(crate) fn pieces(&self) -> &[Piece] {
        &self.0.pieces
    }

    /// The pieces that have these bytes of the value; fewer bytes if it ends before.
    pub(crate) fn pieces_in(&self, range: Range<u64>) -> impl Iterator<Item = Piece> {
        let first = self.0.ends.partition_point(|end| *end <= range.start);
        self.0.pieces[first..].iter().zip(&self.0.ends[first..]).map_while(move |(piece, end)| {
            let start = *end - piece.bytes;
            let (from, to) = (range.start.max(start), range.end.min(*end));
            (from < to).then(|| Piece { place: piece.place.later(from - start), bytes: to - from })
        })
    }

    /// The same as a value.
    pub(crate) fn slice(&self, range: Range<u64>) -> Self {
        Self::new(self.pieces_in(range))
    }

    pub(crate) fn encode(&self, out: &mut PayloadWriter) {
        out.u32(self.pieces().len() as u32);
        for piece in self.pieces() {
            let (kind, of, at) = match piece.place {
                Place::Log { slot, at } => (0, slot.0, at),
                Place::File { number, at } => (1, number, at),
                Place::Kept { file, at } => (2, file.0, at),
            };
            out.u8(kind);
            out.u64(of);
            out.u64(at);
            out.u64(piece.bytes);
        }
    }

    pub(crate) fn decode(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut pieces = Vec::new();
        for _ in 0..input.count(PIECE_BYTES)? {
            let (kind, of, at, bytes) = (input.u8()?, input.u64()?, input.u64()?, input.u64()?);
            let place = match kind {
                0 => Place::Log { slot: Slot(of), at },
                1 => Place::File { number: of, at },
                2 => Place::Kept { file: Slot(of), at },
                _ => return Err(Corrupt("an unknown kind of place")),
            };
            pieces.push(Piece { place, bytes });
        }
        Ok(Self::new(pieces))
    }
}
