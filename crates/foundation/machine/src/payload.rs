//! Encoding and decoding of persisted records. The writer shares large byte strings and copies small ones, so that a small batch never pins
//! the large frame that it arrived in. The reader returns slices of the entry's bytes.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::NEWER_RELEASE_PHRASE;

/// Byte strings of at least this size are shared, smaller ones are copied.
pub const SHARED_BYTES_MIN: usize = 2048;

/// Persisted bytes that this release can't read. Each variant holds a description for the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Corrupt {
    /// The bytes do not follow the format.
    #[error("corrupt record: {0}")]
    Malformed(&'static str),
    /// A tag, key or version is unknown. Bytes are decoded after their checksum was verified, so a later release wrote them.
    #[error("{newer}: {0}; use a newer release", newer = NEWER_RELEASE_PHRASE)]
    Unknown(&'static str),
    /// A key-value pair of a snapshot refers to something that no earlier pair defined.
    #[error("corrupt record: {0}")]
    MissingReferent(&'static str),
    /// A key-value pair of a snapshot defines something that an earlier pair already defined.
    #[error("corrupt record: {0}")]
    Duplicate(&'static str),
}

impl Corrupt {
    /// True if a later release wrote the bytes. They are intact, and must not be repaired or deleted.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// The description, without the rest of the message.
    pub fn detail(&self) -> &'static str {
        match *self {
            Self::Malformed(detail)
            | Self::Unknown(detail)
            | Self::MissingReferent(detail)
            | Self::Duplicate(detail) => detail,
        }
    }
}

/// Builds the payload of a journal entry as a list of buffers. Integers are big-endian.
#[derive(Debug, Default)]
pub struct PayloadWriter {
    arena: BytesMut,
    pieces: Vec<Bytes>,
    /// The total length of `pieces`.
    pieces_bytes: usize,
}

impl PayloadWriter {
    /// Creates an empty payload with capacity for `bytes` bytes of copied data.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { arena: BytesMut::with_capacity(bytes), ..Self::default() }
    }

    /// Returns the number of bytes written so far.
    pub fn len(&self) -> usize {
        self.pieces_bytes + self.arena.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes one byte.
    pub fn u8(&mut self, value: u8) {
        self.arena.extend_from_slice(&[value]);
    }

    /// Writes a big-endian `u32`.
    pub fn u32(&mut self, value: u32) {
        self.arena.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a big-endian `i32`.
    pub fn i32(&mut self, value: i32) {
        self.arena.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a big-endian `u64`.
    pub fn u64(&mut self, value: u64) {
        self.arena.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a big-endian `i64`.
    pub fn i64(&mut self, value: i64) {
        self.arena.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes the count of a list, for [`PayloadReader::count`].
    pub fn count(&mut self, count: usize) {
        self.u32(u32::try_from(count).expect("a list has fewer than 2^32 items"));
    }

    /// Copies `bytes` into the payload, without a length prefix.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.arena.put_slice(bytes);
    }

    /// Copies `bytes` into the payload, after a `u32` length prefix.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.u32(u32::try_from(bytes.len()).expect("persisted strings are below 4 GiB"));
        self.raw(bytes);
    }

    /// Appends `bytes` without a length prefix. They are shared instead of copied if they have at least `SHARED_BYTES_MIN` bytes.
    pub fn shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.raw(bytes);
        }
        self.seal_arena();
        self.pieces_bytes += bytes.len();
        self.pieces.push(bytes.clone());
    }

    /// Returns the current write position, for [`Self::rewind`] and [`Self::unshare_since`].
    pub fn mark(&self) -> WritePosition {
        WritePosition { pieces: self.pieces.len(), pieces_bytes: self.pieces_bytes, arena: self.arena.len() }
    }

    /// Discards everything that was written after `mark`.
    pub fn rewind(&mut self, mark: WritePosition) {
        if let Some(piece) = self.pieces.get(mark.pieces) {
            // The arena's contents at the time of the mark are now the start of the first piece that was split off after it.
            self.arena = BytesMut::from(&piece[..mark.arena]);
            self.pieces.truncate(mark.pieces);
        } else {
            self.arena.truncate(mark.arena);
        }
        self.pieces_bytes = mark.pieces_bytes;
    }

    /// Replaces the shared pieces after `mark` with copies, so that they no longer pin their source buffers.
    pub fn unshare_since(&mut self, mark: WritePosition) {
        for piece in self.pieces[mark.pieces..].iter_mut().filter(|piece| piece.len() >= SHARED_BYTES_MIN) {
            *piece = Bytes::copy_from_slice(piece);
        }
    }

    /// Returns the finished payload as a list of buffers.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.seal_arena();
        self.pieces
    }

    fn seal_arena(&mut self) {
        if !self.arena.is_empty() {
            self.pieces_bytes += self.arena.len();
            self.pieces.push(self.arena.split().freeze());
        }
    }
}

/// A saved write position of a `PayloadWriter`.
#[derive(Debug, Clone, Copy, Default)]
pub struct WritePosition {
    pieces: usize,
    pieces_bytes: usize,
    arena: usize,
}

/// A cursor that decodes the values of a payload in order.
#[derive(Debug, Clone)]
pub struct PayloadReader(Bytes);

impl PayloadReader {
    /// Creates a reader at the start of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.0.len()
    }

    /// Returns the next byte without consuming it, or `None` at the end.
    pub fn peek(&self) -> Option<u8> {
        self.0.first().copied()
    }

    /// Like [`Self::peek`], but the end is an error.
    pub fn peek_tag(&self) -> Result<u8, Corrupt> {
        self.peek().ok_or(Corrupt::Malformed("cut short"))
    }

    /// Reads the next `bytes` bytes without copying them.
    pub fn take(&mut self, bytes: usize) -> Result<Bytes, Corrupt> {
        if self.0.len() < bytes {
            return Err(Corrupt::Malformed("cut short"));
        }
        Ok(self.0.split_to(bytes))
    }

    /// Reads the next `N` bytes into an array.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Corrupt> {
        let mut out = [0; N];
        if self.0.len() < N {
            return Err(Corrupt::Malformed("cut short"));
        }
        self.0.copy_to_slice(&mut out);
        Ok(out)
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, Corrupt> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a big-endian `u32`.
    pub fn u32(&mut self) -> Result<u32, Corrupt> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    pub fn i32(&mut self) -> Result<i32, Corrupt> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a big-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, Corrupt> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a big-endian `i64`.
    pub fn i64(&mut self) -> Result<i64, Corrupt> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a byte string with a `u32` length prefix.
    pub fn bytes(&mut self) -> Result<Bytes, Corrupt> {
        let bytes = self.u32()? as usize;
        self.take(bytes)
    }

    /// Reads a UTF-8 string with a `u32` length prefix.
    pub fn text(&mut self) -> Result<String, Corrupt> {
        String::from_utf8(self.bytes()?.to_vec()).map_err(|_| Corrupt::Malformed("text that is not UTF-8"))
    }

    /// Reads the count of a list whose elements take at least `bytes_min` bytes each. Fails if the remaining bytes can't hold that many.
    pub fn count(&mut self, bytes_min: usize) -> Result<usize, Corrupt> {
        let count = self.u32()? as usize;
        if count.checked_mul(bytes_min).is_none_or(|bytes| bytes > self.remaining()) {
            return Err(Corrupt::Malformed("a count beyond the bytes"));
        }
        Ok(count)
    }

    /// Checks that the whole payload has been read.
    pub fn finish(&self) -> Result<(), Corrupt> {
        if self.0.is_empty() { Ok(()) } else { Err(Corrupt::Malformed("bytes left over")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_tags_are_not_damage() {
        let newer = "written by a newer Klamm: an unknown kind of record; use a newer release";
        assert_eq!(Corrupt::Unknown("an unknown kind of record").to_string(), newer);
        assert_eq!(Corrupt::Malformed("cut short").to_string(), "corrupt record: cut short");
        assert!(Corrupt::Unknown("a tag").is_newer());
        assert!(!Corrupt::Malformed("an unknown tag").is_newer(), "the description decides nothing");
    }

    #[test]
    fn large_strings_are_shared_and_small_ones_copied() {
        let (small, large) = (Bytes::from(vec![1; 10]), Bytes::from(vec![2; SHARED_BYTES_MIN]));
        let mut out = PayloadWriter::default();
        out.u64(7);
        out.shared(&small);
        out.shared(&large);
        out.bytes(b"end");
        assert_eq!(out.len(), 8 + 10 + SHARED_BYTES_MIN + 4 + 3);
        let pieces = out.finish();
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), large.as_ptr());
        let mut input = PayloadReader::new(pieces.concat().into());
        assert_eq!(input.u64(), Ok(7));
        assert_eq!(input.take(10).unwrap(), small);
        assert_eq!(input.take(SHARED_BYTES_MIN).unwrap(), large);
        assert_eq!(input.text().as_deref(), Ok("end"));
        assert_eq!(input.finish(), Ok(()));
        assert!(input.u8().is_err());
    }

    #[test]
    fn rewinds_or_unshares_bytes_after_a_mark() {
        let large = Bytes::from(vec![2; SHARED_BYTES_MIN]);
        let mut out = PayloadWriter::default();
        out.u8(1);
        out.shared(&large);
        out.u8(3);
        let mark = out.mark();
        for shared in [false, true] {
            out.u8(4);
            (0..2).filter(|_| shared).for_each(|_| out.shared(&large));
            out.u8(5);
            out.rewind(mark);
            assert_eq!(out.len(), SHARED_BYTES_MIN + 2);
        }
        out.u8(6);
        out.shared(&large);
        out.unshare_since(mark);
        out.shared(&large);
        let pieces = out.finish();
        assert_eq!(pieces.concat(), [&[1][..], &large, &[3, 6], &large, &large].concat());
        let is_shared: Vec<_> = pieces.iter().map(|piece| piece.as_ptr() == large.as_ptr()).collect();
        assert_eq!(is_shared, [false, true, false, false, true]);
    }
}
