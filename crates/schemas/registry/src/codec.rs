//! The binary encoding that all of the registry's persisted types share. An enum tag is never reused, and a tag that this release does not
//! know is a decoding error.

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};

/// A value that has a binary encoding: `put` writes it, and `get` reads it.
pub(crate) trait BinaryCodec: Sized {
    fn put(&self, out: &mut PayloadWriter);
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt>;
}

/// Implements `BinaryCodec` for a struct by encoding the listed fields in order.
macro_rules! coded_struct {
    ($name:ident { $($field:ident),* }) => {
        impl $crate::codec::BinaryCodec for $name {
            fn put(&self, out: &mut klamm_machine::PayloadWriter) {
                $($crate::codec::BinaryCodec::put(&self.$field, out);)*
            }
            fn get(input: &mut klamm_machine::PayloadReader) -> Result<Self, klamm_machine::Corrupt> {
                Ok(Self { $($field: $crate::codec::BinaryCodec::get(input)?),* })
            }
        }
    };
}

/// Implements `BinaryCodec` for an enum by encoding a one-byte tag, then the variant's fields in the listed order. `$unknown` is the error
/// message for any other tag.
macro_rules! coded_enum {
    ($name:ident, $unknown:literal, $($tag:literal => $variant:ident $(($only:ident))? $({ $($field:ident),* })?),* $(,)?) => {
        impl $crate::codec::BinaryCodec for $name {
            fn put(&self, out: &mut klamm_machine::PayloadWriter) {
                match self {
                    $(Self::$variant $(($only))? $({ $($field),* })? => {
                        out.u8($tag);
                        $($crate::codec::BinaryCodec::put($only, out);)?
                        $($($crate::codec::BinaryCodec::put($field, out);)*)?
                    })*
                }
            }
            fn get(input: &mut klamm_machine::PayloadReader) -> Result<Self, klamm_machine::Corrupt> {
                match input.u8()? {
                    $($tag => {
                        $(let $only = $crate::codec::BinaryCodec::get(input)?;)?
                        $($(let $field = $crate::codec::BinaryCodec::get(input)?;)*)?
                        Ok(Self::$variant $(($only))? $({ $($field),* })?)
                    })*
                    _ => Err(klamm_machine::Corrupt::Unknown($unknown)),
                }
            }
        }
    };
}

pub(crate) use {coded_enum, coded_struct};

/// Encodes `value` into one contiguous buffer.
pub(crate) fn to_bytes(value: &impl BinaryCodec) -> Vec<u8> {
    let mut out = PayloadWriter::default();
    value.put(&mut out);
    out.finish().concat()
}

/// Decodes one value, and fails if any bytes are left over.
pub(crate) fn from_bytes<T: BinaryCodec>(bytes: bytes::Bytes) -> Result<T, Corrupt> {
    let mut input = PayloadReader::new(bytes);
    let value = T::get(&mut input)?;
    input.finish().map(|()| value)
}

impl BinaryCodec for bool {
    fn put(&self, out: &mut PayloadWriter) {
        out.u8(u8::from(*self));
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Corrupt::Unknown("an unknown flag of the schema registry")),
        }
    }
}

macro_rules! coded_number {
    ($($number:ident),*) => {$(
        impl BinaryCodec for $number {
            fn put(&self, out: &mut PayloadWriter) {
                out.$number(*self);
            }
            fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
                input.$number()
            }
        }
    )*};
}

coded_number!(i32, i64, u64);

impl<const N: usize> BinaryCodec for [u8; N] {
    fn put(&self, out: &mut PayloadWriter) {
        out.raw(self);
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.array()
    }
}

impl BinaryCodec for String {
    fn put(&self, out: &mut PayloadWriter) {
        out.bytes(self.as_bytes());
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.text()
    }
}

impl BinaryCodec for bytes::Bytes {
    fn put(&self, out: &mut PayloadWriter) {
        out.bytes(self);
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.bytes()
    }
}

impl<T: BinaryCodec> BinaryCodec for std::sync::Arc<T> {
    fn put(&self, out: &mut PayloadWriter) {
        T::put(self, out);
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        T::get(input).map(Self::new)
    }
}

impl<A: BinaryCodec, B: BinaryCodec> BinaryCodec for (A, B) {
    fn put(&self, out: &mut PayloadWriter) {
        self.0.put(out);
        self.1.put(out);
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok((A::get(input)?, B::get(input)?))
    }
}

impl<T: BinaryCodec> BinaryCodec for Option<T> {
    fn put(&self, out: &mut PayloadWriter) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        bool::get(input)?.then(|| T::get(input)).transpose()
    }
}

impl<T: BinaryCodec> BinaryCodec for Vec<T> {
    fn put(&self, out: &mut PayloadWriter) {
        out.u32(u32::try_from(self.len()).expect("a list has fewer than 2^32 items"));
        self.iter().for_each(|item| item.put(out));
    }
    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut items = (0..input.count(1)?).map(|_| T::get(input)).collect::<Result<Self, _>>()?;
        items.shrink_to_fit();
        Ok(items)
    }
}
