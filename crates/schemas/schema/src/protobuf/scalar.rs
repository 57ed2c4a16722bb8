//! Protobuf's scalar types, between the wire, their values and JSON. A value that a type can't hold is refused, never cut.

use std::{fmt::Display, ops::RangeInclusive, str::FromStr};

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD},
};
use num_bigint::BigInt;
use prost_reflect::Kind;

use super::wire::{Raw, WireType, unzigzag, zigzag};
use crate::Mismatch;

/// The digits of a decimal number, and how far its point may be from them.
pub(super) const DIGITS_MAX: usize = 1000;

/// Holds an integer of any type.
pub(super) type Numeric = i128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
}

/// The value of a scalar.
#[derive(Clone, Copy)]
pub(super) enum Datum<'a> {
    Integer(Numeric),
    Float(f32),
    Double(f64),
    Bytes(&'a [u8]),
}

impl Scalar {
    /// An enum is its number here, and a message its bytes.
    pub(super) fn of(kind: &Kind) -> Self {
        match kind {
            Kind::Double => Self::Double,
            Kind::Float => Self::Float,
            Kind::Int32 | Kind::Enum(_) => Self::Int32,
            Kind::Int64 => Self::Int64,
            Kind::Uint32 => Self::Uint32,
            Kind::Uint64 => Self::Uint64,
            Kind::Sint32 => Self::Sint32,
            Kind::Sint64 => Self::Sint64,
            Kind::Fixed32 => Self::Fixed32,
            Kind::Fixed64 => Self::Fixed64,
            Kind::Sfixed32 => Self::Sfixed32,
            Kind::Sfixed64 => Self::Sfixed64,
            Kind::Bool => Self::Bool,
            Kind::String => Self::String,
            Kind::Bytes | Kind::Message(_) => Self::Bytes,
        }
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn wire(self) -> WireType {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => WireType::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => WireType::Fixed32,
            Self::String | Self::Bytes => WireType::Delimited,
            _ => WireType::Varint,
        }
    }

    /// The integers that it holds.
    fn range(self) -> Option<RangeInclusive<Numeric>> {
        match self {
            Self::Int32 | Self::Sint32 | Self::Sfixed32 => Some(i32::MIN.into()..=i32::MAX.into()),
            Self::Int64 | Self::Sint64 | Self::Sfixed64 => Some(i64::MIN.into()..=i64::MAX.into()),
            Self::Uint32 | Self::Fixed32 => Some(0..=u32::MAX.into()),
            Self::Uint64 | Self::Fixed64 => Some(0..=u64::MAX.into()),
            Self::Bool => Some(0..=1),
            Self::Double | Self::Float | Self::String | Self::Bytes => None,
        }
    }

    fn fit(self, integer: Numeric) -> Result<Numeric, Mismatch> {
        let fits = self.range().is_some_and(|range| range.contains(&integer));
        if fits { Ok(integer) } else { Err(self.misfit(integer)) }
    }

    fn misfit(self, value: impl Display) -> Mismatch {
        Mismatch::new(format!("{:.100} does not fit the type {}", value.to_string(), self.name()))
    }

    pub(super) fn zero(self) -> Raw<'static> {
        Raw { wire: self.wire(), bits: 0, bytes: &[] }
    }

    /// The value of `raw`, which has this type's wire type.
    pub(super) fn read(self, Raw { bits, bytes, .. }: Raw) -> Result<Datum, Mismatch> {
        let integer = match self {
            Self::Double => return Ok(Datum::Double(f64::from_bits(bits))),
            Self::Float => return Ok(Datum::Float(f32::from_bits(bits as u32))),
            Self::String | Self::Bytes => return Ok(Datum::Bytes(bytes)),
            // Some encoders do not extend the sign of an int32 to 64 bits.
            Self::Int32 | Self::Sfixed32 if bits >> 32 == 0 => (bits as i32).into(),
            Self::Int32 | Self::Sfixed32 | Self::Int64 | Self::Sfixed64 => bits.cast_signed().into(),
            Self::Sint32 | Self::Sint64 => unzigzag(bits).into(),
            Self::Uint32 | Self::Uint64 | Self::Fixed32 | Self::Fixed64 | Self::Bool => bits.into(),
        };
        self.fit(integer).map(Datum::Integer)
    }

    /// Writes a value as JSON of this type.
    pub(super) fn print(self, datum: Datum, out: &mut String) -> Result<(), Mismatch> {
        match (self, datum) {
            (Self::Bool, Datum::Integer(integer)) => {
                out.push_str(if self.fit(integer)? == 0 { "false" } else { "true" })
            }
            (_, Datum::Integer(integer)) => out.push_str(&self.fit(integer)?.to_string()),
            (Self::Float, Datum::Float(float)) if float.is_finite() => out.push_str(&format!("{float:?}")),
            (Self::Float | Self::Double, Datum::Float(float)) => print_double(float.into(), out),
            (Self::Double, Datum::Double(double)) => print_double(double, out),
            (Self::String, Datum::Bytes(bytes)) => print_string(utf8(bytes)?, out),
            (Self::Bytes, Datum::Bytes(bytes)) => out.extend(["\"", &BASE64_STANDARD.encode(bytes), "\""]),
            _ => return Err(self.misfit("the writer's value")),
        }
        Ok(())
    }

    /// The bits on the wire of a number or bool of this type, from its text in JSON without any quotes.
    pub(super) fn parse(self, text: &str) -> Result<u64, Mismatch> {
        let bits = match self {
            Self::Double => float::<f64>(text).map(f64::to_bits),
            Self::Float => float::<f32>(text).map(|float| float.to_bits().into()),
            Self::Bool => text.parse::<bool>().ok().map(u64::from),
            _ => {
                let integer =
                    text.parse().ok().or_else(|| Numeric::try_from(rescale(decimal(text)?, 0)?).ok());
                let integer = self.fit(integer.ok_or_else(|| self.misfit(text))?)?;
                Some(if matches!(self, Self::Sint32 | Self::Sint64) {
                    zigzag(integer as i64)
                } else {
                    integer as u64
                })
            }
        };
        bits.ok_or_else(|| self.misfit(text))
    }
}

/// The nearest float, unless the number is out of range, or a whole number that would change.
fn float<F: FromStr + Display + Copy + Into<f64>>(text: &str) -> Option<F> {
    let float: F = text.parse().ok()?;
    if matches!(text, "NaN" | "Infinity" | "-Infinity") {
        return Some(float);
    }
    let is_whole = text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    let changes = is_whole && format!("{float:.0}") != text && float.to_string() != text;
    let mantissa = text.split(['e', 'E']).next().unwrap_or(text);
    let vanishes = float.into() == 0.0 && mantissa.contains(|digit| matches!(digit, '1'..='9'));
    (float.into().is_finite() && !changes && !vanishes).then_some(float)
}

/// A number in JSON, as its digits and how many of them are behind the point.
pub(super) fn decimal(text: &str) -> Option<(BigInt, i32)> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut digits = whole.strip_prefix('-').unwrap_or(whole).bytes().chain(fraction.bytes());
    if mantissa.len() > 2 * DIGITS_MAX + 3 || !digits.all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let scale = (fraction.len() as i32).checked_sub(exponent.parse().ok()?)?;
    (scale.unsigned_abs() as usize <= DIGITS_MAX).then_some(([whole, fraction].concat().parse().ok()?, scale))
}

/// The digits of the same number with `to` of them behind the point.
pub(super) fn rescale((digits, scale): (BigInt, i32), to: i32) -> Option<BigInt> {
    let factor = BigInt::from(10).pow(scale.abs_diff(to));
    if scale <= to {
        Some(digits * factor)
    } else {
        (&digits % &factor == BigInt::ZERO).then(|| digits / factor)
    }
}

/// Reads Base64 in either alphabet, with or without padding.
pub(super) fn base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, Mismatch> {
    str::from_utf8(bytes)
        .map_err(|why| Mismatch::new(format!("the string is not UTF-8 from byte {} on", why.valid_up_to())))
}

pub(super) fn print_string(text: &str, out: &mut String) {
    if text.bytes().any(|byte| matches!(byte, ..0x20 | b'"' | b'\\')) {
        out.push_str(&serde_json::Value::from(text).to_string());
    } else {
        out.extend(["\"", text, "\""]);
    }
}

fn print_double(double: f64, out: &mut String) {
    match double {
        f64::INFINITY => out.push_str("\"Infinity\""),
        f64::NEG_INFINITY => out.push_str("\"-Infinity\""),
        _ if double.is_nan() => out.push_str("\"NaN\""),
        _ => out.push_str(&format!("{double:?}")),
    }
}
