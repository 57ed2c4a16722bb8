//! Reads and writes single values in Avro's binary encoding. Reading checks every length against the remaining input, and allocates
//! nothing for valid values.

use std::borrow::Cow;

use crate::Mismatch;

/// A reader of Avro values. It holds the unread input.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

/// The header of one block of an array or map.
pub(super) struct BlockHeader {
    pub(super) count: u64,
    /// The number of input bytes that must remain after the block, if the block declares its size.
    pub(super) remaining_bytes: Option<usize>,
}

impl<'a> Cursor<'a> {
    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], Mismatch> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| self.truncated(count))?;
        self.0 = rest;
        Ok(taken)
    }

    #[cold]
    fn truncated(&self, count: usize) -> Mismatch {
        Mismatch::new(format!("it needs {count} bytes, and the record has {} left", self.0.len()))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Mismatch> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(super) fn boolean(&mut self) -> Result<bool, Mismatch> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [other] => Err(Mismatch::new(format!("the byte {other} is not a boolean"))),
        }
    }

    /// Reads a map's key. A key that is not UTF-8 gets escapes such as `\xe9`, because a name in JSON can only be a string.
    pub(super) fn map_key(&mut self) -> Result<Cow<'a, str>, Mismatch> {
        let bytes = self.bytes()?;
        Ok(str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string().into(), Cow::Borrowed))
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, Mismatch> {
        // Most lengths and indexes have one byte.
        if let [byte @ ..0x80, ref rest @ ..] = *self.0 {
            self.0 = rest;
            return Ok(i64::from(byte >> 1) ^ -i64::from(byte & 1));
        }
        self.long_of_any_size()
    }

    fn long_of_any_size(&mut self) -> Result<i64, Mismatch> {
        let mut zigzag = 0;
        for (index, &byte) in self.0.iter().enumerate() {
            if index == 9 && byte > 1 {
                return Err(Mismatch::new("a number has more than 64 bits"));
            }
            zigzag |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(Mismatch::new("the record ends too early"))
    }

    pub(super) fn int(&mut self) -> Result<i32, Mismatch> {
        let number = self.long()?;
        number.try_into().map_err(|_| Mismatch::new(format!("{number} is out of range for an int")))
    }

    #[inline]
    fn length(&mut self) -> Result<usize, Mismatch> {
        let length = self.long()?;
        length.try_into().map_err(|_| Mismatch::new(format!("{length} is not a valid length")))
    }

    #[inline]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn string(&mut self) -> Result<&'a str, Mismatch> {
        utf8(self.bytes()?)
    }

    /// Like [`Self::string`], and faster for a caller that needs only the bytes.
    #[inline]
    pub(super) fn string_bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let bytes = self.bytes()?;
        if bytes.is_ascii() { Ok(bytes) } else { utf8(bytes).map(str::as_bytes) }
    }

    /// Reads the index of a union branch or enum symbol, and returns that element of `choices`. `noun` names the element in an error.
    pub(super) fn select_by_index<'b, T>(&mut self, choices: &'b [T], noun: &str) -> Result<&'b T, Mismatch> {
        let index = self.long()?;
        usize::try_from(index).ok().and_then(|index| choices.get(index)).ok_or_else(|| {
            Mismatch::new(format!(
                "there is no {noun} with the index {index}: the schema has {}",
                choices.len()
            ))
        })
    }

    /// Reads the next block header of an array or map. Returns `None` after the last block.
    pub(super) fn block_header(&mut self) -> Result<Option<BlockHeader>, Mismatch> {
        let count = self.long()?;
        let mut remaining_bytes = None;
        if count < 0 {
            let mut after_block = *self;
            after_block.bytes()?;
            self.length()?;
            remaining_bytes = Some(after_block.0.len());
        }
        Ok((count != 0).then_some(BlockHeader { count: count.unsigned_abs(), remaining_bytes }))
    }

    pub(super) fn finish(self) -> Result<(), Mismatch> {
        match self.0.len() {
            0 => Ok(()),
            count => Err(Mismatch::new(format!("{count} bytes follow the end of the value"))),
        }
    }
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, Mismatch> {
    str::from_utf8(bytes)
        .map_err(|error| Mismatch::new(format!("a string is not UTF-8 at byte {}", error.valid_up_to())))
}

pub(super) fn put_long(out: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_long(out, count as i64);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}
