//! The layouts that all formats share. A 16-bit integer has none, because most released layouts widen it to 32 bits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use klamm_model::{Epoch, PartitionId, Replica, ShardId, Slot, TopicId, TopicName};

use super::{Codec, Format};
use crate::{Corrupt, PayloadReader, PayloadWriter};

crate::codec! {
    in any F;
    convert bool => u8 { put: |flag| u8::from(*flag), get: F::flag }
    convert PartitionId => [u8; PartitionId::BYTES] { put: |id| id.to_bytes(), get: |bytes| Ok(Self::from_bytes(bytes)) }
    struct Epoch { 0 }
    struct ShardId { 0 }
    struct Slot { 0 }
    struct TopicId { 0 }
    struct Replica { broker, is_in_sync }
}

/// Implements [`Codec`] for types that [`PayloadWriter`] and [`PayloadReader`] have methods for.
macro_rules! primitives {
    ($($type:ty, $bytes_min:literal: |$value:ident, $out:ident| $put:expr, |$input:ident| $get:expr;)+) => {$(
        impl<F: Format> Codec<F> for $type {
            const BYTES_MIN: usize = $bytes_min;

            fn put(&self, $out: &mut PayloadWriter) {
                let $value = self;
                $put;
            }

            fn get($input: &mut PayloadReader) -> Result<Self, Corrupt> {
                $get
            }
        }
    )+};
}

primitives! {
    u8, 1: |value, out| out.u8(*value), |input| input.u8();
    u32, 4: |value, out| out.u32(*value), |input| input.u32();
    i32, 4: |value, out| out.i32(*value), |input| input.i32();
    u64, 8: |value, out| out.u64(*value), |input| input.u64();
    i64, 8: |value, out| out.i64(*value), |input| input.i64();
    Bytes, 4: |value, out| out.bytes(value), |input| input.bytes();
    String, 4: |value, out| out.bytes(value.as_bytes()), |input| input.text();
    Arc<str>, 4: |value, out| out.bytes(value.as_bytes()), |input| input.text().map(Self::from);
    TopicName, 4: |value, out| out.bytes(value.as_str().as_bytes()),
        |input| Self::parse(&input.text()?).map_err(|_| Corrupt::Malformed("a topic's name"));
}

macro_rules! tuples {
    ($(($($index:tt: $type:ident),+))+) => {$(
        impl<F: Format, $($type: Codec<F>),+> Codec<F> for ($($type,)+) {
            const BYTES_MIN: usize = 0 $(+ $type::BYTES_MIN)+;

            fn put(&self, out: &mut PayloadWriter) {
                $(self.$index.put(out);)+
            }

            fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
                Ok(($($type::get(input)?,)+))
            }
        }
    )+};
}

tuples! { (0: A, 1: B) (0: A, 1: B, 2: C) }

impl<F: Format> Codec<F> for () {
    const BYTES_MIN: usize = 0;

    fn put(&self, _: &mut PayloadWriter) {}

    fn get(_: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(())
    }
}

impl<F: Format, const N: usize> Codec<F> for [u8; N] {
    const BYTES_MIN: usize = N;

    fn put(&self, out: &mut PayloadWriter) {
        out.raw(self);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.array()
    }
}

impl<F, T: Codec<F>> Codec<F> for Arc<T> {
    const BYTES_MIN: usize = T::BYTES_MIN;

    fn put(&self, out: &mut PayloadWriter) {
        T::put(self, out);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        T::get(input).map(Self::new)
    }
}

impl<F: Format, T: Codec<F>> Codec<F> for Option<T> {
    fn put(&self, out: &mut PayloadWriter) {
        out.u8(self.is_some().into());
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        F::flag(input.u8()?)?.then(|| T::get(input)).transpose()
    }
}

impl<F: Format, T: Codec<F>> Codec<F> for Vec<T> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        F::put_list(out, self.iter());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut items: Self = F::get_list::<T, _>(input)?;
        // Decoded lists become lasting state, whose memory is accounted by their lengths.
        items.shrink_to_fit();
        Ok(items)
    }
}

impl<F: Format, T: Codec<F> + Ord> Codec<F> for BTreeSet<T> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        F::put_list(out, self.iter());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        F::get_list::<T, _>(input)
    }
}

impl<F: Format, K: Codec<F> + Ord, V: Codec<F>> Codec<F> for BTreeMap<K, V> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        out.count(self.len());
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        F::get_list::<(K, V), _>(input)
    }
}

/// The adapter of a `bool` that is true only if its byte is 1.
pub enum TrueIfOne {}

impl Codec<TrueIfOne> for bool {
    fn put(&self, out: &mut PayloadWriter) {
        out.u8(u8::from(*self));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(input.u8()? == 1)
    }
}
