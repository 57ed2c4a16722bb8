//! The protocol's non-primitive field types: borrowed text and bytes, UUIDs, and record batches.

use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;

/// Text that usually borrows from the frame.
pub type Str<'a> = Cow<'a, str>;

/// Bytes that usually borrow from the frame.
pub type Blob<'a> = Cow<'a, [u8]>;

/// A 128-bit id. Zero means "none".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// The id that means "none".
    pub const ZERO: Self = Self([0; 16]);
}

/// Formats the id as Kafka does: URL-safe base64 without padding.
impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let bits = u128::from_be_bytes(self.0);
        let digit = |six: u128| char::from(DIGITS[(six & 63) as usize]);
        for shift in (2..128).step_by(6).rev() {
            write!(f, "{}", digit(bits >> shift))?;
        }
        write!(f, "{}", digit(bits << 4))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The bytes of record batches, which this crate does not parse. Decoding yields `Borrowed`. Encoding shares large `Segments` without
/// copying.
#[derive(Clone)]
pub enum Records<'a> {
    /// A slice of the decoded frame.
    Borrowed(&'a [u8]),
    /// Consecutive reference-counted buffers.
    Segments(Vec<Bytes>),
}

impl Records<'_> {
    /// Returns the total length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Borrowed(bytes) => bytes.len(),
            Self::Segments(segments) => segments.iter().map(Bytes::len).sum(),
        }
    }

    /// Whether the length is zero.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes as consecutive slices.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let (borrowed, segments) = match self {
            Self::Borrowed(bytes) => (Some(*bytes), &[][..]),
            Self::Segments(segments) => (None, &segments[..]),
        };
        borrowed.into_iter().chain(segments.iter().map(|segment| &segment[..]))
    }

    /// Returns the bytes as a part of `frame`, from which they were decoded. This copies nothing. Several
    /// segments are joined by copying.
    ///
    /// # Panics
    /// If the bytes were borrowed from something else.
    pub fn in_frame(&self, frame: &Bytes) -> Bytes {
        match self {
            Self::Borrowed(bytes) => frame.slice_ref(bytes),
            Self::Segments(segments) => match &segments[..] {
                [one] => one.clone(),
                several => several.concat().into(),
            },
        }
    }
}

impl Default for Records<'_> {
    fn default() -> Self {
        Self::Borrowed(&[])
    }
}

/// Compares the bytes, regardless of how they are split into segments.
impl PartialEq for Records<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.pieces().flatten().eq(other.pieces().flatten())
    }
}

impl Eq for Records<'_> {}

impl From<Bytes> for Records<'_> {
    fn from(bytes: Bytes) -> Self {
        Self::Segments(vec![bytes])
    }
}

/// Shows only the length, because record batches are large and binary.
impl fmt::Debug for Records<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Records({} bytes)", self.len())
    }
}
