//! Avro's binary encoding of single values. Reading never allocates, and never trusts a length.

use crate::Mismatch;

/// The bytes that are still to be read.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

/// The head of a block of an array or a map.
pub(super) struct Block {
    pub(super) count: u64,
    /// If the block states its size, the bytes that are left behind it.
    pub(super) rest_bytes: Option<usize>,
}

impl<'a> Cursor<'a> {
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], Mismatch> {
        let Some((taken, rest)) = self.0.split_at_checked(count) else {
            return Err(Mismatch::new(format!(
                "it needs {count} bytes, and the record has {} left",
                self.0.len()
            )));
        };
        self.0 = rest;
        Ok(taken)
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
            [other] => Err(Mismatch::new(format!("the byte {other} is no boolean"))),
        }
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, Mismatch> {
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

    fn length(&mut self) -> Result<usize, Mismatch> {
        let length = self.long()?;
        length.try_into().map_err(|_| Mismatch::new(format!("{length} is no length")))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn string(&mut self) -> Result<&'a str, Mismatch> {
        utf8(self.bytes()?)
    }

    /// The branch of a union, or the symbol of an enum.
    pub(super) fn choice<'b, T>(&mut self, choices: &'b [T], what: &str) -> Result<&'b T, Mismatch> {
        let index = self.long()?;
        usize::try_from(index).ok().and_then(|index| choices.get(index)).ok_or_else(|| {
            Mismatch::new(format!(
                "there is no {what} with the index {index}: the schema has {}",
                choices.len()
            ))
        })
    }

    /// `None` behind the last block.
    pub(super) fn block(&mut self) -> Result<Option<Block>, Mismatch> {
        let count = self.long()?;
        let mut rest_bytes = None;
        if count < 0 {
            let mut behind = *self;
            behind.bytes()?;
            self.length()?;
            rest_bytes = Some(behind.0.len());
        }
        Ok((count != 0).then_some(Block { count: count.unsigned_abs(), rest_bytes }))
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
        .map_err(|why| Mismatch::new(format!("a string is not UTF-8 at byte {}", why.valid_up_to())))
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
