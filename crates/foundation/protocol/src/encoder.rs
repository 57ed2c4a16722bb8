//! The encoder. Small fields are copied into one buffer. For large record batches, that buffer is split, and the batches are shared without
//! a copy.
//!
//! Invariant: the output is the concatenation of `parts` and `buffer`, and a frame's length is in the first part.
//!
//! The larger methods are never inlined: hundreds of generated functions call them, and each copy takes time to compile.

use crate::decoder::STRING_BYTES_MAX;
use crate::{ApiKey, EncodeError, ErrorCode, Records, Uuid};
use bytes::{BufMut, Bytes, BytesMut};

type Result<T> = std::result::Result<T, EncodeError>;

/// Record data up to this size is copied, which costs less than another segment in the vectored write.
const COPIED_RECORDS_BYTES_MAX: usize = 512;

const LENGTH_PREFIX_BYTES: usize = 4;

enum OutputSegment {
    Own(BytesMut),
    Shared(Bytes),
}

/// Encodes a message into a list of buffers (segments) for a vectored write.
#[derive(Default)]
pub struct Encoder {
    parts: Vec<OutputSegment>,
    buffer: BytesMut,
    framed: bool,
    first_error: ErrorCode,
}

impl Encoder {
    /// Creates an empty encoder for a message body without a frame.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an encoder that reserves the first four bytes for the frame's length.
    pub fn framed() -> Self {
        let mut buffer = BytesMut::with_capacity(256);
        buffer.put_i32(0);
        Self { buffer, framed: true, ..Self::default() }
    }

    /// Returns the first error code other than `NONE` that was written, or `NONE` if there was none.
    pub fn first_error(&self) -> ErrorCode {
        self.first_error
    }

    /// Returns the number of bytes written, including a frame's length prefix.
    pub fn len(&self) -> usize {
        let parts = self.parts.iter().map(|part| match part {
            OutputSegment::Own(bytes) => bytes.len(),
            OutputSegment::Shared(bytes) => bytes.len(),
        });
        parts.sum::<usize>() + self.buffer.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the encoded bytes as non-empty segments.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.seal_buffer();
        let freeze = |part| match part {
            OutputSegment::Own(bytes) => bytes.freeze(),
            OutputSegment::Shared(bytes) => bytes,
        };
        self.parts.into_iter().map(freeze).collect()
    }

    /// Fills in the frame's length prefix, and returns the frame's segments.
    ///
    /// # Errors
    /// `FrameTooLong` if the length does not fit into an `i32`.
    ///
    /// # Panics
    /// If the encoder was not created by `framed`.
    pub fn finish_frame(mut self) -> Result<Vec<Bytes>> {
        assert!(self.framed, "a frame begins with Encoder::framed");
        self.seal_buffer();
        let length = self.len() - LENGTH_PREFIX_BYTES;
        let prefix = i32::try_from(length).map_err(|_| EncodeError::FrameTooLong { length })?;
        if let Some(OutputSegment::Own(first)) = self.parts.first_mut() {
            first[..LENGTH_PREFIX_BYTES].copy_from_slice(&prefix.to_be_bytes());
        }
        Ok(self.finish())
    }

    /// Reserves capacity for this many more bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve(bytes);
    }

    fn seal_buffer(&mut self) {
        if !self.buffer.is_empty() {
            self.parts.push(OutputSegment::Own(self.buffer.split()));
        }
    }

    /// Fails unless the codec supports this version of the API.
    pub(crate) fn served(&self, api: ApiKey, version: i16) -> Result<()> {
        if api.serves(version) { Ok(()) } else { Err(EncodeError::Version { api, version }) }
    }

    /// Appends a value of a fixed size. Unlike the methods of `BufMut`, this compiles to a store without a call of `memcpy`.
    #[inline(never)]
    pub(crate) fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        self.buffer.extend_from_slice(&bytes);
    }

    /// Appends bytes that are already encoded.
    pub(crate) fn put_slice(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    pub(crate) fn bool(&mut self, value: bool) {
        self.put([u8::from(value)]);
    }

    pub(crate) fn i8(&mut self, value: i8) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn i16(&mut self, value: i16) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn u16(&mut self, value: u16) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn i32(&mut self, value: i32) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn i64(&mut self, value: i64) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn f64(&mut self, value: f64) {
        self.put(value.to_be_bytes());
    }

    pub(crate) fn uuid(&mut self, value: Uuid) {
        self.put(value.0);
    }

    pub(crate) fn error(&mut self, value: ErrorCode) {
        self.put(value.0.to_be_bytes());
        if self.first_error.is_ok() {
            self.first_error = value;
        }
    }

    /// Writes the marker that precedes a nullable struct: 1 if the struct follows, and -1 if it is null.
    pub(crate) fn present(&mut self, value: bool) {
        self.buffer.put_i8(if value { 1 } else { -1 });
    }

    #[inline(never)]
    pub(crate) fn uvarint(&mut self, value: u32) {
        if value < 0x80 {
            return self.put([value as u8]);
        }
        let (bytes, length) = uvarint(value);
        self.buffer.put_slice(&bytes[..length]);
    }

    #[inline(never)]
    pub(crate) fn string(&mut self, flex: bool, value: &str, field: &'static str) -> Result<()> {
        let length = value.len();
        let short = i16::try_from(length).map_err(|_| EncodeError::TooLong { field, length })?;
        const _: () = assert!(STRING_BYTES_MAX == i16::MAX as usize);
        if flex {
            self.uvarint(short as u32 + 1)
        } else {
            self.i16(short)
        }
        self.buffer.put_slice(value.as_bytes());
        Ok(())
    }

    /// Writes a nullable string. `null` is true if this version allows null.
    #[inline(never)]
    pub(crate) fn string_opt(
        &mut self,
        flex: bool,
        null: bool,
        value: Option<&str>,
        field: &'static str,
    ) -> Result<()> {
        match value {
            Some(value) => self.string(flex, value, field),
            None if !null => Err(EncodeError::Null { field }),
            None => {
                if flex {
                    self.uvarint(0)
                } else {
                    self.i16(-1)
                }
                Ok(())
            }
        }
    }

    /// Writes the length prefix of an array or a byte string.
    #[inline(never)]
    pub(crate) fn count(&mut self, flex: bool, length: usize, field: &'static str) -> Result<()> {
        let prefix = i32::try_from(length).map_err(|_| EncodeError::TooLong { field, length })?;
        if flex {
            self.uvarint(prefix as u32 + 1)
        } else {
            self.i32(prefix)
        }
        Ok(())
    }

    /// Writes the length prefix of a nullable array or byte string. `null` is true if this version allows null.
    pub(crate) fn count_opt(
        &mut self,
        flex: bool,
        null: bool,
        length: Option<usize>,
        field: &'static str,
    ) -> Result<()> {
        match length {
            Some(length) => self.count(flex, length, field),
            None if !null => Err(EncodeError::Null { field }),
            None => {
                if flex {
                    self.uvarint(0)
                } else {
                    self.i32(-1)
                }
                Ok(())
            }
        }
    }

    #[inline(never)]
    pub(crate) fn bytes(&mut self, flex: bool, value: &[u8], field: &'static str) -> Result<()> {
        self.count(flex, value.len(), field)?;
        self.buffer.put_slice(value);
        Ok(())
    }

    pub(crate) fn bytes_opt(
        &mut self,
        flex: bool,
        null: bool,
        value: Option<&[u8]>,
        field: &'static str,
    ) -> Result<()> {
        self.count_opt(flex, null, value.map(<[u8]>::len), field)?;
        self.buffer.put_slice(value.unwrap_or_default());
        Ok(())
    }

    pub(crate) fn records(&mut self, flex: bool, value: &Records<'_>, field: &'static str) -> Result<()> {
        self.count(flex, value.len(), field)?;
        match value {
            Records::Borrowed(bytes) => self.buffer.put_slice(bytes),
            Records::Segments(segments) => segments.iter().for_each(|segment| self.append_shared(segment)),
        }
        Ok(())
    }

    pub(crate) fn records_opt(
        &mut self,
        flex: bool,
        null: bool,
        value: Option<&Records<'_>>,
        field: &'static str,
    ) -> Result<()> {
        match value {
            Some(value) => self.records(flex, value, field),
            None => self.count_opt(flex, null, None, field),
        }
    }

    fn append_shared(&mut self, segment: &Bytes) {
        if segment.len() <= COPIED_RECORDS_BYTES_MAX {
            self.buffer.put_slice(segment);
        } else {
            self.seal_buffer();
            self.parts.push(OutputSegment::Shared(segment.clone()));
        }
    }

    /// Writes a tagged field. Its size is known only after the value is written, so the value is then shifted to insert the size before it.
    pub(crate) fn tagged(&mut self, tag: u32, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.uvarint(tag);
        let (start, parts) = (self.buffer.len(), self.parts.len());
        write(self)?;
        assert_eq!(parts, self.parts.len(), "no tagged field holds records");
        let size = self.buffer.len() - start;
        let prefix = u32::try_from(size).map_err(|_| EncodeError::FrameTooLong { length: size })?;
        let (bytes, length) = uvarint(prefix);
        self.buffer.put_bytes(0, length);
        self.buffer.copy_within(start..start + size, start + length);
        self.buffer[start..start + length].copy_from_slice(&bytes[..length]);
        Ok(())
    }
}

fn uvarint(mut value: u32) -> ([u8; 5], usize) {
    let (mut bytes, mut length) = ([0; 5], 0);
    while value > 0x7f {
        bytes[length] = (value & 0x7f) as u8 | 0x80;
        (value, length) = (value >> 7, length + 1);
    }
    bytes[length] = value as u8;
    (bytes, length + 1)
}
