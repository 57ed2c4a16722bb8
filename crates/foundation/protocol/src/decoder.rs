//! The decoder. No input causes a panic. No input overflows the stack, because no type contains itself. The
//! running time is in proportion to the frame.
//!
//! Invariants:
//!
//! - `rest` holds the bytes before the position `end` that are still unread. Nothing else is read.
//! - The memory of an array is charged to the budget before it is allocated. A count that the remaining bytes
//!   cannot hold is refused.
//! - With the default budget, a frame of n bytes needs at most 3 n + 1 MiB. Text, bytes and records are
//!   borrowed from the frame and need no memory.
//!
//! The larger methods are never inlined: hundreds of generated functions call them, and each copy takes time to compile.

use crate::{ApiKey, Blob, DecodeError, ErrorCode, Records, Str, Uuid};

type Result<T> = std::result::Result<T, DecodeError>;

/// Kafka's limit for strings, in bytes.
pub(crate) const STRING_BYTES_MAX: usize = 0x7fff;

const MEMORY_BUDGET_BYTES_MIN: usize = 1 << 20;

/// Reads values from a frame.
#[derive(Debug, Clone)]
pub struct Decoder<'a> {
    rest: &'a [u8],
    end: usize,
    budget: usize,
}

impl<'a> Decoder<'a> {
    /// Creates a decoder for an untrusted frame, with a memory budget of three times the frame's size plus 1 MiB.
    pub fn new(frame: &'a [u8]) -> Self {
        Self::with_budget(frame, frame.len().saturating_mul(3).saturating_add(MEMORY_BUDGET_BYTES_MIN))
    }

    /// Creates a decoder for a response from a trusted broker. The memory budget is 32 times the frame's size plus 1 MiB, so that responses
    /// with very many small partitions fit.
    pub fn trusting(frame: &'a [u8]) -> Self {
        Self::with_budget(frame, frame.len().saturating_mul(32).saturating_add(MEMORY_BUDGET_BYTES_MIN))
    }

    /// Creates a decoder that may allocate at most `budget_bytes` bytes.
    pub fn with_budget(frame: &'a [u8], budget_bytes: usize) -> Self {
        Self { rest: frame, end: frame.len(), budget: budget_bytes }
    }

    /// Returns the position of the next byte in the frame.
    pub fn at(&self) -> usize {
        self.end - self.rest.len()
    }

    /// Returns the number of unread bytes.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Returns the number of bytes that the decoder may still allocate.
    pub fn budget(&self) -> usize {
        self.budget
    }

    /// Checks that the whole frame has been read.
    ///
    /// # Errors
    /// `Trailing` if bytes are left over.
    pub fn finish(self) -> Result<()> {
        match self.left() {
            0 => Ok(()),
            left => Err(DecodeError::Trailing { at: self.at(), left }),
        }
    }

    /// Fails unless the codec supports this version of the API.
    pub(crate) fn served(&self, api: ApiKey, version: i16) -> Result<()> {
        if api.serves(version) { Ok(()) } else { Err(DecodeError::Version { api, version }) }
    }

    fn truncated(&self, wanted: usize) -> DecodeError {
        DecodeError::Truncated { at: self.at(), wanted, left: self.left() }
    }

    #[inline]
    fn take(&mut self, wanted: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..wanted).ok_or_else(|| self.truncated(wanted))
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(|| self.truncated(N))?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a flexible struct of `N` bytes, whose last byte counts its tagged fields. Reads nothing if it is truncated or has such fields.
    #[inline]
    pub(crate) fn untagged_struct<const N: usize>(&mut self) -> Option<&'a [u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk().filter(|(bytes, _)| bytes[N - 1] == 0)?;
        self.rest = rest;
        Some(bytes)
    }

    #[inline]
    pub(crate) fn bool(&mut self) -> Result<bool> {
        Ok(self.i8()? != 0)
    }

    #[inline]
    pub(crate) fn i8(&mut self) -> Result<i8> {
        self.fixed().map(i8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i16(&mut self) -> Result<i16> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.fixed().map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i32(&mut self) -> Result<i32> {
        self.fixed().map(i32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i64(&mut self) -> Result<i64> {
        self.fixed().map(i64::from_be_bytes)
    }

    pub(crate) fn f64(&mut self) -> Result<f64> {
        self.fixed().map(f64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn uuid(&mut self) -> Result<Uuid> {
        self.fixed().map(Uuid)
    }

    #[inline]
    pub(crate) fn error(&mut self) -> Result<ErrorCode> {
        self.i16().map(ErrorCode)
    }

    #[inline]
    pub(crate) fn uvarint(&mut self) -> Result<u32> {
        let start = self.at();
        // Fast path: nearly all varints have one byte.
        if let [byte @ ..0x80, ref rest @ ..] = *self.rest {
            self.rest = rest;
            return Ok(byte.into());
        }
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.fixed()?;
            let bits = u64::from(byte & 0x7f);
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| DecodeError::Varint { at: start });
            }
        }
        Err(DecodeError::Varint { at: start })
    }

    /// Reads a length: a varint in flexible versions, otherwise an `i16` if `short` is set, or an `i32`. Returns `None` for null.
    #[inline(never)]
    fn length(&mut self, flex: bool, short: bool) -> Result<Option<usize>> {
        let length = match (flex, short) {
            (true, _) => i64::from(self.uvarint()?) - 1,
            (false, true) => i64::from(self.i16()?),
            (false, false) => i64::from(self.i32()?),
        };
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(DecodeError::NegativeLength { at: self.at(), length }),
        }
    }

    #[inline(never)]
    pub(crate) fn string(&mut self, flex: bool) -> Result<Str<'a>> {
        let at = self.at();
        self.string_opt(flex)?.ok_or(DecodeError::Null { at })
    }

    #[inline(never)]
    pub(crate) fn string_opt(&mut self, flex: bool) -> Result<Option<Str<'a>>> {
        let Some(length) = self.length(flex, true)? else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::StringTooLong { at: self.at(), length });
        }
        let start = self.at();
        let text = std::str::from_utf8(self.take(length)?);
        text.map(|text| Some(Str::Borrowed(text)))
            .map_err(|e| DecodeError::Utf8 { at: start + e.valid_up_to() })
    }

    pub(crate) fn bytes(&mut self, flex: bool) -> Result<Blob<'a>> {
        let at = self.at();
        self.bytes_opt(flex)?.ok_or(DecodeError::Null { at })
    }

    pub(crate) fn bytes_opt(&mut self, flex: bool) -> Result<Option<Blob<'a>>> {
        match self.length(flex, false)? {
            Some(length) => self.take(length).map(|bytes| Some(Blob::Borrowed(bytes))),
            None => Ok(None),
        }
    }

    pub(crate) fn records(&mut self, flex: bool) -> Result<Records<'a>> {
        let at = self.at();
        self.records_opt(flex)?.ok_or(DecodeError::Null { at })
    }

    pub(crate) fn records_opt(&mut self, flex: bool) -> Result<Option<Records<'a>>> {
        match self.length(flex, false)? {
            Some(length) => self.take(length).map(|bytes| Some(Records::Borrowed(bytes))),
            None => Ok(None),
        }
    }

    /// Reads a non-null array. `size_min` is the minimum encoded size of an element, which bounds the count.
    #[inline]
    pub(crate) fn array<T>(
        &mut self,
        flex: bool,
        size_min: usize,
        element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let at = self.at();
        self.array_opt(flex, size_min, element)?.ok_or(DecodeError::Null { at })
    }

    #[inline]
    pub(crate) fn array_opt<T>(
        &mut self,
        flex: bool,
        size_min: usize,
        mut element: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let Some(count) = self.array_length(flex, size_min, size_of::<T>())? else { return Ok(None) };
        let mut all = Vec::with_capacity(count);
        for _ in 0..count {
            all.push(element(self)?);
        }
        Ok(Some(all))
    }

    /// Reads an array's length, checks it against the bytes that are left, and charges the memory of its elements.
    #[inline(never)]
    fn array_length(&mut self, flex: bool, size_min: usize, element_bytes: usize) -> Result<Option<usize>> {
        let Some(count) = self.length(flex, false)? else { return Ok(None) };
        if count.checked_mul(size_min).is_none_or(|bytes| bytes > self.left()) {
            return Err(DecodeError::Count { at: self.at(), count, left: self.left() });
        }
        self.charge_budget(count.saturating_mul(element_bytes))?;
        Ok(Some(count))
    }

    #[inline]
    fn charge_budget(&mut self, wanted: usize) -> Result<()> {
        let left = self.budget;
        self.budget = left.checked_sub(wanted).ok_or(DecodeError::Budget { at: self.at(), wanted, left })?;
        Ok(())
    }

    pub(crate) fn struct_opt<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        if self.i8()? < 0 { Ok(None) } else { read(self).map(Some) }
    }

    /// Reads a struct's tagged fields. `known` either reads a field and returns true, or returns false to have the field skipped.
    #[inline]
    pub(crate) fn tags(&mut self, mut known: impl FnMut(&mut Self, u32) -> Result<bool>) -> Result<()> {
        // Fast path: nearly all structs have no tagged fields.
        if let [0, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(());
        }
        self.tagged_fields(&mut known)
    }

    /// The slow path of `tags`. It is not generic, so that all messages share one compiled copy.
    #[inline(never)]
    fn tagged_fields(&mut self, known: &mut dyn FnMut(&mut Self, u32) -> Result<bool>) -> Result<()> {
        let count = self.uvarint()? as usize;
        if count > self.left() / 2 {
            return Err(DecodeError::Count { at: self.at(), count, left: self.left() });
        }
        for _ in 0..count {
            let tag = self.uvarint()?;
            let size = self.uvarint()? as usize;
            let rest = self.take(size)?;
            let mut field = Self { rest, end: self.at(), budget: self.budget };
            let is_known = known(&mut field, tag);
            self.budget = field.budget;
            if is_known? && field.left() > 0 {
                return Err(DecodeError::TagSize { at: field.at(), tag, left: field.left() });
            }
        }
        Ok(())
    }
}
