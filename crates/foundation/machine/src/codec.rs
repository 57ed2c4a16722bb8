//! The binary encoding of records, snapshots and calls between brokers. [`codec!`](crate::codec!) declares the layout of a type once, for
//! both directions.
//!
//! | type | bytes |
//! |---|---|
//! | integer | big-endian |
//! | `bool` | 0 or 1 |
//! | string, `Bytes` | a `u32` length, then the bytes |
//! | `Option` | a `bool`, then the value if there is one |
//! | list, set, map | a `u32` count, then the items |
//! | tuple, struct | the fields in order |
//! | enum | a one-byte tag, then the variant's fields |
//!
//! Invariants: a released layout never changes, and a tag is never reused. A decoder allocates only for items that it has read.

mod declare;
mod standard;
#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use self::standard::TrueIfOne;
use crate::{Corrupt, PayloadReader, PayloadWriter};

/// The encoding of a type in `F`, which is either a [`Format`] or an adapter: a marker type for the special layout of some fields.
///
/// Only an irregular layout implements this trait by hand.
pub trait Codec<F>: Sized {
    /// A lower bound of the encoded size. A list's count is refused if the remaining bytes can't hold that many items.
    const BYTES_MIN: usize = 1;

    /// Appends the value.
    fn put(&self, out: &mut PayloadWriter);

    /// Reads the value. Any bytes after it stay in `input`.
    ///
    /// # Errors
    /// If the bytes are truncated or invalid.
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt>;
}

/// A marker type for the layouts of one state machine or service. Its crate can declare layouts for the types of other crates too.
pub trait Format: Sized {
    /// Interprets the byte of a `bool`, or of an `Option`'s presence. By default, all bytes but 0 are true.
    ///
    /// # Errors
    /// If the format refuses the byte.
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        Ok(byte != 0)
    }

    /// Appends a value.
    fn put<T: Codec<Self>>(out: &mut PayloadWriter, value: &T) {
        value.put(out);
    }

    /// Reads a value. Any bytes after it stay in `input`.
    ///
    /// # Errors
    /// If the bytes are truncated or invalid.
    fn get<T: Codec<Self>>(input: &mut PayloadReader) -> Result<T, Corrupt> {
        T::get(input)
    }

    /// Appends items in the layout of a `Vec`.
    fn put_list<'a, T: Codec<Self> + 'a>(
        out: &mut PayloadWriter,
        items: impl ExactSizeIterator<Item = &'a T>,
    ) {
        out.count(items.len());
        items.for_each(|item| item.put(out));
    }

    /// Reads the layout of a `Vec` into any collection.
    ///
    /// # Errors
    /// If the bytes are truncated or invalid.
    fn get_list<T: Codec<Self>, C: FromIterator<T>>(input: &mut PayloadReader) -> Result<C, Corrupt> {
        (0..input.count(T::BYTES_MIN)?).map(|_| T::get(input)).collect()
    }

    /// Encodes a value into one contiguous buffer.
    fn to_bytes<T: Codec<Self>>(value: &T) -> Vec<u8> {
        let mut out = PayloadWriter::default();
        value.put(&mut out);
        out.finish().concat()
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are truncated or invalid, or if any are left over.
    fn from_bytes<T: Codec<Self>>(bytes: Bytes) -> Result<T, Corrupt> {
        let mut input = PayloadReader::new(bytes);
        let value = T::get(&mut input)?;
        input.finish().map(|()| value)
    }
}

/// Returns [`Codec::BYTES_MIN`] of the field that the closure selects, because `codec!` knows a field's name but not its type.
pub const fn field_bytes_min<F, S, T: Codec<F>>(_: fn(&S) -> &T) -> usize {
    T::BYTES_MIN
}
