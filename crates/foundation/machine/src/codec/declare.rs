//! The macro that turns the declaration of a layout into its encoder and decoder.

/// Implements [`Codec`](crate::Codec) in one [`Format`](crate::Format) for each declared type. Fields are encoded in the listed order.
///
/// ```
/// use klamm_machine::{Corrupt, Format, codec};
///
/// struct Lock { owner: String, port: u16 }
/// enum Change { Locked(Lock), Released { at_ms: i64 } }
///
/// enum Locks {}
/// impl Format for Locks {}
///
/// codec! {
///     in Locks;
///     struct Lock { owner, port }
///     enum Change {
///         1 => Locked(lock),
///         2 => Released { at_ms },
///     } else Corrupt::Unknown("an unknown change of a lock");
///     convert u16 => u32 {
///         put: |port| u32::from(*port),
///         get: |port| port.try_into().map_err(|_| Corrupt::Malformed("a port")),
///     }
/// }
///
/// assert_eq!(Locks::to_bytes(&Change::Released { at_ms: 7 }), [2, 0, 0, 0, 0, 0, 0, 0, 7]);
/// ```
///
/// | syntax | meaning |
/// |---|---|
/// | `convert T => U { put: …, get: … }` | `T` is encoded as a `U` |
/// | `use T as OtherFormat;` | `T` has the layout that another format declares |
/// | `struct T as Adapter`, `convert T as Adapter` | a second layout of `T`, which a field selects with `field as Adapter` |
/// | `{ a, b; c = value }` | the field `c` is not encoded, and is decoded as `value` |
/// | `3 => Variant { a } if condition` | the tag is written only if the condition holds; a later row has the variant's other tag |
/// | `3 \| 4.. => Variant` | the first tag is written, and all are read |
/// | `_ => Variant(field)` | all other tags belong to the field's own layout |
/// | `#[level(…)]` on a type or a row | the format level that the encoder reports to the simulator |
/// | `#[bytes_min(…)]` on a type | replaces `BYTES_MIN`, which is the sum of a struct's fields, and 1 for an enum |
/// | `#[check(function)]` on a struct | validates the decoded value |
#[macro_export]
macro_rules! codec {
    (in any $format:ident; $($items:tt)*) => {
        $crate::codec!(@items [$format: $crate::Format] $format; $($items)*);
    };
    (in $format:ty; $($items:tt)*) => {
        $crate::codec!(@items [] $format; $($items)*);
    };

    (@items $generics:tt $format:ty;) => {};
    (
        @items [$($generics:tt)*] $format:ty;
        $(#[level($level:expr)])? $(#[bytes_min($bytes_min:expr)])? $(#[check($check:expr)])?
        struct $type:ty $(as $adapter:ty)? {
            $($field:tt $(as $field_adapter:ty)?),+ $(,)? $(; $($absent:ident = $value:expr),+)?
        }
        $($rest:tt)*
    ) => {
        impl<$($generics)*> $crate::Codec<$crate::codec!(@first $($adapter,)? $format)> for $type {
            const BYTES_MIN: usize = $crate::codec!(@first_value $($bytes_min,)? 0 $(
                + $crate::field_bytes_min::<$crate::codec!(@first $($field_adapter,)? $format), Self, _>(|value| &value.$field)
            )+);

            fn put(&self, out: &mut $crate::PayloadWriter) {
                $($crate::record_format_level_use($level);)?
                $($crate::codec!(@put &self.$field, out, $($field_adapter,)? $format);)+
            }

            fn get(input: &mut $crate::PayloadReader) -> Result<Self, $crate::Corrupt> {
                let value = Self {
                    $($field: $crate::codec!(@get input, $($field_adapter,)? $format)?,)+
                    $($($absent: $value,)+)?
                };
                $($check(&value)?;)?
                Ok(value)
            }
        }
        $crate::codec!(@items [$($generics)*] $format; $($rest)*);
    };
    (
        @items [$($generics:tt)*] $format:ty;
        $(#[level($level:expr)])? $(#[bytes_min($bytes_min:expr)])?
        enum $type:ty {
            $(
                $(#[level($row_level:expr)])?
                $tag:literal $(| $other_tags:pat)? => $variant:ident
                $(($($item:ident $(as $item_adapter:ty)?),+))?
                $({ $($field:ident $(as $field_adapter:ty)?),+ $(; $($absent:ident = $value:expr),+)? })?
                $(if $condition:expr)?,
            )+
            $(_ => $untagged:ident($inner:ident),)?
        } $(else $unknown:expr)?;
        $($rest:tt)*
    ) => {
        impl<$($generics)*> $crate::Codec<$format> for $type {
            $(const BYTES_MIN: usize = $bytes_min;)?

            fn put(&self, out: &mut $crate::PayloadWriter) {
                $($crate::record_format_level_use($level);)?
                match self {
                    $(Self::$variant $(($($item),+))? $({ $($field,)+ $($($absent,)+)? })? $(if $condition)? => {
                        $($crate::record_format_level_use($row_level);)?
                        out.u8($tag);
                        $($($crate::codec!(@put $item, out, $($item_adapter,)? $format);)+)?
                        $(
                            $($crate::codec!(@put $field, out, $($field_adapter,)? $format);)+
                            $($(let _ = $absent;)+)?
                        )?
                    })+
                    $(Self::$untagged($inner) => $crate::codec!(@put $inner, out, $format),)?
                }
            }

            fn get(input: &mut $crate::PayloadReader) -> Result<Self, $crate::Corrupt> {
                match input.peek_tag()? {
                    $($tag $(| $other_tags)? => {
                        input.u8()?;
                        Ok(Self::$variant
                            $(($($crate::codec!(@get input, $($item_adapter,)? $format)?),+))?
                            $({
                                $($field: $crate::codec!(@get input, $($field_adapter,)? $format)?,)+
                                $($($absent: $value,)+)?
                            })?
                        )
                    })+
                    $(_ => $crate::codec!(@get input, $format).map(Self::$untagged),)?
                    $(_ => Err($unknown),)?
                }
            }
        }
        $crate::codec!(@items [$($generics)*] $format; $($rest)*);
    };
    (
        @items [$($generics:tt)*] $format:ty;
        convert $type:ty $(as $adapter:ty)? => $encoded:ty { put: $put:expr, get: $get:expr $(,)? }
        $($rest:tt)*
    ) => {
        impl<$($generics)*> $crate::Codec<$crate::codec!(@first $($adapter,)? $format)> for $type {
            const BYTES_MIN: usize = <$encoded as $crate::Codec<$format>>::BYTES_MIN;

            fn put(&self, out: &mut $crate::PayloadWriter) {
                let convert: fn(&Self) -> $encoded = $put;
                $crate::codec!(@put &convert(self), out, $format);
            }

            fn get(input: &mut $crate::PayloadReader) -> Result<Self, $crate::Corrupt> {
                let convert: fn($encoded) -> Result<Self, $crate::Corrupt> = $get;
                convert($crate::codec!(@get input, $format)?)
            }
        }
        $crate::codec!(@items [$($generics)*] $format; $($rest)*);
    };
    (@items [$($generics:tt)*] $format:ty; use $type:ty as $other:ty; $($rest:tt)*) => {
        impl<$($generics)*> $crate::Codec<$format> for $type {
            const BYTES_MIN: usize = <Self as $crate::Codec<$other>>::BYTES_MIN;

            fn put(&self, out: &mut $crate::PayloadWriter) {
                $crate::codec!(@put self, out, $other);
            }

            fn get(input: &mut $crate::PayloadReader) -> Result<Self, $crate::Corrupt> {
                $crate::codec!(@get input, $other)
            }
        }
        $crate::codec!(@items [$($generics)*] $format; $($rest)*);
    };

    // In these rules, an optional argument precedes its default, and the first one counts.
    (@first $first:ty $(, $default:ty)?) => { $first };
    (@first_value $first:expr $(, $default:expr)?) => { $first };
    (@put $value:expr, $out:ident, $first:ty $(, $default:ty)?) => { $crate::Codec::<$first>::put($value, $out) };
    (@get $input:ident, $first:ty $(, $default:ty)?) => { $crate::Codec::<$first>::get($input) };
}
