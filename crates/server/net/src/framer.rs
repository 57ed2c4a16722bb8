//! Splits a byte stream into frames. A frame is a four-byte length prefix (big-endian, positive) followed by that many bytes. This file has
//! no I/O.
//!
//! Contract: the frames do not depend on how the stream is divided into pieces (the bytes of one read). If at least [`DIRECT_READ_BYTES_MIN`]
//! bytes of a frame are missing, they are read from the socket directly into the frame's own buffer ([`Framer::direct_read_buffer`]). This buffer grows
//! with the received bytes, not with the claimed length. Each such read requests four bytes beyond the frame, so that a stream of large
//! frames needs one read per frame. If a frame may not start yet ([`FrameBudget`]), at most one piece of it is buffered.

use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes, buf::Limit};

/// The size of one read when no large frame is being received. It also bounds the unparsed bytes that are buffered.
pub(crate) const READ_CHUNK_BYTES: usize = 8192;
/// A frame is read directly into its own buffer while at least this many of its bytes are missing.
const DIRECT_READ_BYTES_MIN: usize = 4096;
/// The bytes of a frame that must have arrived before its buffer may grow beyond [`EAGER_BUFFER_BYTES_MAX`].
const RECEIVED_BYTES_BEFORE_GROWTH: usize = 4096;
/// The largest frame whose buffer is allocated on the strength of its length prefix alone.
const EAGER_BUFFER_BYTES_MAX: usize = 16 << 10;
/// The initial size of a large frame's buffer. It fits the usual largest request of 1 MiB, and doubles from there.
const LARGE_BUFFER_BYTES: usize = (1 << 20) + EAGER_BUFFER_BYTES_MAX;
const LENGTH_PREFIX_BYTES: usize = 4;

/// The limits that decide whether a connection may start its next frame now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameBudget {
    /// Whether any frame may start.
    pub(crate) open: bool,
    /// The longest frame that may start now, in bytes. A longer one waits.
    pub(crate) bytes: usize,
    /// The longest valid frame, in bytes. A longer one is an error.
    pub(crate) frame_bytes_max: usize,
    /// Whether a frame of length 0 is valid.
    pub(crate) allows_empty: bool,
}

/// A frame length that is not positive, or above the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BadLength {
    pub(crate) length: i32,
    pub(crate) frame_bytes_max: usize,
}

impl fmt::Display for BadLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "frame length {} is not within 1 and {}", self.length, self.frame_bytes_max)?;
        match self.length.to_be_bytes() {
            [0x16, 0x03, ..] => f.write_str("; the client seems to speak TLS"),
            text if text.iter().all(|byte| matches!(byte, b' '..=b'~')) => {
                f.write_str("; the client seems to speak another protocol, such as HTTP")
            }
            _ => Ok(()),
        }
    }
}

/// The frame parser of a connection: the partially received frame, and buffered bytes that are not parsed yet.
#[derive(Debug, Default)]
pub(crate) struct Framer {
    body: Option<PartialFrame>,
    buffered: Bytes,
}

#[derive(Debug)]
struct PartialFrame {
    length: usize,
    /// Whether the length prefix arrived with the end of the previous large frame. The buffer may then be large from the start.
    pipelined: bool,
    bytes: Vec<u8>,
}

impl Framer {
    /// Whether a frame is partially received, or unparsed bytes are buffered.
    pub(crate) fn has_partial_frame(&self) -> bool {
        self.body.is_some() || !self.buffered.is_empty()
    }

    /// Returns the number of bytes received so far for the partial frame.
    pub(crate) fn received_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.bytes.len())
    }

    /// Returns the capacity of the partial frame's buffer.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.bytes.capacity())
    }

    /// Whether the buffered bytes contain a complete frame.
    pub(crate) fn has_buffered_frame(&self) -> bool {
        let length = self.buffered.first_chunk().map(|prefix| i32::from_be_bytes(*prefix));
        length.is_some_and(|length| {
            self.buffered.len() >= LENGTH_PREFIX_BYTES + usize::try_from(length).unwrap_or(0)
        })
    }

    /// Whether the next frame is blocked because it is longer than `budget` currently allows.
    pub(crate) fn exceeds_budget(&self, budget: FrameBudget) -> bool {
        let length = self.buffered.first_chunk().map(|prefix| i32::from_be_bytes(*prefix));
        let length = length.and_then(|length| usize::try_from(length).ok());
        self.body.is_none() && length.is_some_and(|length| length > budget.bytes)
    }

    /// Returns the maximum size of the next piece, so that the buffered bytes stay within `READ_CHUNK_BYTES`.
    pub(crate) fn read_chunk_bytes_max(&self) -> usize {
        READ_CHUNK_BYTES - self.buffered.len()
    }

    /// Removes the buffered bytes and returns them followed by `piece`. The caller passes the bytes that [`Framer::next_frame`] does not consume
    /// to [`Framer::buffer_remainder`].
    pub(crate) fn take_buffered_with(&mut self, piece: &[u8]) -> Bytes {
        let waiting = std::mem::take(&mut self.buffered);
        if piece.is_empty() { waiting } else { [&waiting[..], piece].concat().into() }
    }

    /// Whether unparsed bytes are buffered: an incomplete length prefix, or a frame that could not start yet.
    pub(crate) fn has_unparsed_bytes(&self) -> bool {
        !self.buffered.is_empty()
    }

    /// Buffers the bytes of frames that may not start yet.
    pub(crate) fn buffer_remainder(&mut self, rest: Bytes) {
        assert!(self.buffered.is_empty() && rest.len() <= READ_CHUNK_BYTES, "at most one piece is buffered");
        self.buffered = rest;
    }

    /// Consumes bytes from the front of `piece`, and returns the next frame if it is complete. After `None`, the caller must buffer the
    /// rest of `piece`.
    pub(crate) fn next_frame(
        &mut self,
        piece: &mut &[u8],
        budget: FrameBudget,
    ) -> Result<Option<Bytes>, BadLength> {
        self.parse_frame(piece, budget, false)
    }

    fn parse_frame(
        &mut self,
        piece: &mut &[u8],
        budget: FrameBudget,
        pipelined: bool,
    ) -> Result<Option<Bytes>, BadLength> {
        let body = match &mut self.body {
            Some(body) => body,
            None => {
                let Some(prefix) = piece.first_chunk().filter(|_| budget.open) else { return Ok(None) };
                let length = i32::from_be_bytes(*prefix);
                let bad = BadLength { length, frame_bytes_max: budget.frame_bytes_max };
                let length = usize::try_from(length).map_err(|_| bad)?;
                if (length == 0 && !budget.allows_empty) || length > budget.frame_bytes_max {
                    return Err(bad);
                }
                // The caller of a pipelined start can't take a complete frame, so an empty one stays buffered.
                if length > budget.bytes || (length == 0 && pipelined) {
                    return Ok(None);
                }
                piece.advance(LENGTH_PREFIX_BYTES);
                self.body.insert(PartialFrame { length, pipelined, bytes: Vec::new() })
            }
        };
        let missing = body.length - body.bytes.len();
        let (taken, rest) = piece.split_at(missing.min(piece.len()));
        *piece = rest;
        if taken.len() == missing {
            return Ok(Some(self.finish(taken)));
        }
        body.reserve(taken.len());
        body.bytes.extend_from_slice(taken);
        Ok(None)
    }

    fn finish(&mut self, last: &[u8]) -> Bytes {
        let mut body = self.body.take().expect("a partial frame exists");
        if body.bytes.is_empty() {
            return Bytes::copy_from_slice(last);
        }
        body.bytes.reserve_exact(last.len());
        body.bytes.extend_from_slice(last);
        body.bytes.into()
    }

    /// Returns the partial frame's own buffer for the next read, if enough of the frame is missing to justify a direct read.
    pub(crate) fn direct_read_buffer(&mut self) -> Option<Limit<&mut Vec<u8>>> {
        let body = self.body.as_mut()?;
        let missing = body.length - body.bytes.len();
        if missing < DIRECT_READ_BYTES_MIN || !body.may_grow(body.bytes.len()) {
            return None;
        }
        body.reserve(1);
        let spare = body.bytes.capacity() - body.bytes.len();
        Some((&mut body.bytes).limit(spare.min(missing + LENGTH_PREFIX_BYTES)))
    }

    /// Returns the frame if a read into [`Framer::direct_read_buffer`] completed it. Any bytes of the next frame's length prefix stay buffered.
    pub(crate) fn finish_direct_read(&mut self) -> Option<Bytes> {
        let body = self.body.take_if(|body| body.bytes.len() >= body.length)?;
        let mut bytes = body.bytes;
        let mut prefix = [0; LENGTH_PREFIX_BYTES];
        let extra = bytes.len() - body.length;
        prefix[..extra].copy_from_slice(&bytes[body.length..]);
        bytes.truncate(body.length);
        self.buffered = Bytes::copy_from_slice(&prefix[..extra]);
        Some(bytes.into())
    }

    /// Starts the frame whose length prefix [`Framer::finish_direct_read`] buffered, if `budget` allows it.
    pub(crate) fn start_next_frame(&mut self, budget: FrameBudget) -> Result<(), BadLength> {
        if self.body.is_none() && self.buffered.len() == LENGTH_PREFIX_BYTES {
            let waiting = std::mem::take(&mut self.buffered);
            let mut piece = &waiting[..];
            let frame = self.parse_frame(&mut piece, budget, true)?;
            assert!(frame.is_none(), "a length prefix alone is not a frame");
            if !piece.is_empty() {
                self.buffered = waiting;
            }
        }
        Ok(())
    }
}

impl PartialFrame {
    /// Whether a large buffer may be allocated once `bytes` of the frame have arrived.
    fn may_grow(&self, bytes: usize) -> bool {
        self.pipelined || self.length <= EAGER_BUFFER_BYTES_MAX || bytes >= RECEIVED_BYTES_BEFORE_GROWTH
    }

    /// Reserves capacity for at least `more` bytes, and for the whole frame if it is not too large.
    fn reserve(&mut self, more: usize) {
        let needed = self.bytes.len() + more;
        if needed <= self.bytes.capacity() {
            return;
        }
        let step = if self.may_grow(needed) { LARGE_BUFFER_BYTES.max(2 * self.bytes.len()) } else { 0 };
        let capacity = (self.length + LENGTH_PREFIX_BYTES).min(step).max(needed);
        self.bytes.reserve_exact(capacity - self.bytes.len());
    }
}

#[cfg(any(test, feature = "pieces"))]
pub(crate) mod pieces;
#[cfg(test)]
mod tests;
