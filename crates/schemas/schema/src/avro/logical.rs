//! Logical types: which are valid, and their values as JSON. An unknown or invalid one is its base type, as the specification asks.

use std::mem::discriminant;

use super::{
    decimal::{self, Decimal},
    time,
    tree::Json,
    types::{Kind, Logical},
    wire::{self, Cursor},
};
use crate::{Guid, Mismatch, TimeUnit};

/// The members of a duration.
pub(super) const DURATION_PARTS: [&str; 3] = ["months", "days", "milliseconds"];

/// The logical type that a schema puts on its base type.
pub(super) fn of(base: &Kind, schema: &Json) -> Option<Logical> {
    Some(match (schema.text("logicalType")?, base) {
        ("decimal", Kind::Bytes) => decimal_of(schema, f64::INFINITY)?,
        ("decimal", Kind::Fixed(_, size)) => decimal_of(schema, decimal::digits_of(*size))?,
        ("big-decimal", Kind::Bytes) => Logical::BigDecimal,
        ("uuid", Kind::String | Kind::Fixed(_, 16)) => Logical::Uuid,
        ("date", Kind::Int) => Logical::Date,
        ("time-millis", Kind::Int) => Logical::Time(TimeUnit::Millis),
        ("time-micros", Kind::Long) => Logical::Time(TimeUnit::Micros),
        ("timestamp-millis", Kind::Long) => Logical::Timestamp(TimeUnit::Millis),
        ("timestamp-micros", Kind::Long) => Logical::Timestamp(TimeUnit::Micros),
        ("timestamp-nanos", Kind::Long) => Logical::Timestamp(TimeUnit::Nanos),
        ("local-timestamp-millis", Kind::Long) => Logical::LocalTimestamp(TimeUnit::Millis),
        ("local-timestamp-micros", Kind::Long) => Logical::LocalTimestamp(TimeUnit::Micros),
        ("local-timestamp-nanos", Kind::Long) => Logical::LocalTimestamp(TimeUnit::Nanos),
        ("duration", Kind::Fixed(_, 12)) => Logical::Duration,
        _ => return None,
    })
}

fn decimal_of(schema: &Json, precision_max: f64) -> Option<Logical> {
    let precision = unsigned(schema.get("precision")?)?;
    let scale = schema.get("scale").map_or(Some(0), unsigned)?;
    (precision > 0 && f64::from(precision) <= precision_max && scale <= precision)
        .then_some(Logical::Decimal { precision, scale })
}

fn unsigned(json: &Json) -> Option<u32> {
    if let Json::Number(digits) = json { digits.parse().ok() } else { None }
}

/// The logical type by which to understand a writer's value. Java's check of compatibility ignores logical types, so a reader may have another
/// unit or scale, and must not apply that to the writer's number.
pub(super) fn meaning(writer: Option<Logical>, reader: Logical) -> Result<Logical, Mismatch> {
    use Logical::{BigDecimal, Decimal, LocalTimestamp, Timestamp};
    match (writer.unwrap_or(reader), reader) {
        (writer @ (Decimal { .. } | BigDecimal), Decimal { .. } | BigDecimal)
        | (writer @ (Timestamp(_) | LocalTimestamp(_)), Timestamp(_) | LocalTimestamp(_)) => Ok(writer),
        (writer, reader) if discriminant(&writer) == discriminant(&reader) => Ok(writer),
        _ => Err(Mismatch::new("the reader's logical type means something else than the writer's")),
    }
}

/// The JSON of an `int` or a `long`. `writer` is what [`meaning`] gave.
pub(super) fn number_to_json(number: i64, writer: Logical, reader: Logical) -> Result<String, Mismatch> {
    let (
        Logical::Time(from) | Logical::Timestamp(from) | Logical::LocalTimestamp(from),
        Logical::Time(to) | Logical::Timestamp(to) | Logical::LocalTimestamp(to),
    ) = (writer, reader)
    else {
        return Ok(format!("\"{}\"", time::date(number)));
    };
    let nanos = time::to_nanos(number, from);
    if from != to {
        time::from_nanos(nanos, to)?;
    }
    Ok(match reader {
        Logical::Time(_) => time::check_time(number, from).map(|()| format!("\"{}\"", time::time(nanos)))?,
        Logical::Timestamp(_) => format!("\"{}Z\"", time::timestamp(nanos)),
        _ => format!("\"{}\"", time::timestamp(nanos)),
    })
}

/// The JSON of `bytes` or a `fixed`. `writer` is what [`meaning`] gave.
pub(super) fn bytes_to_json(bytes: &[u8], writer: Logical, reader: Logical) -> Result<String, Mismatch> {
    let mut cursor = Cursor(bytes);
    let number = match writer {
        Logical::Decimal { scale, .. } => Decimal::from_bytes(bytes, scale.into())?,
        Logical::BigDecimal => {
            let (digits, scale) = big_decimal(bytes)?;
            Decimal::from_bytes(digits, scale.into())?
        }
        Logical::Uuid => return Ok(format!("\"{}\"", Guid(cursor.array()?))),
        _ => {
            let mut members = Vec::new();
            for part in DURATION_PARTS {
                members
                    .push((part.to_owned(), Json::Number(u32::from_le_bytes(cursor.array()?).to_string())));
            }
            return Ok(Json::Object(members).to_string());
        }
    };
    Ok(match reader {
        Logical::Decimal { precision, scale } if reader != writer => {
            number.rescaled(scale)?.within(precision)?.to_string()
        }
        _ => number.to_string(),
    })
}

/// The digits and the scale.
fn big_decimal(bytes: &[u8]) -> Result<(&[u8], i32), Mismatch> {
    let mut cursor = Cursor(bytes);
    let parts = (cursor.bytes()?, cursor.int()?);
    cursor.finish().map(|()| parts)
}

/// Checks the content of `bytes`, a `fixed` or a `string`.
pub(super) fn check_bytes(bytes: &[u8], base: &Kind, logical: Logical) -> Result<(), Mismatch> {
    match (logical, base) {
        (Logical::Decimal { precision, .. }, _) => decimal::check(bytes, precision),
        (Logical::BigDecimal, _) => decimal::check(big_decimal(bytes)?.0, u32::MAX),
        (Logical::Uuid, Kind::String) if !is_uuid(bytes) => Err(Mismatch::new("the string is no UUID")),
        _ => Ok(()),
    }
}

fn is_uuid(text: &[u8]) -> bool {
    let fits = |(index, byte): (usize, &u8)| match index {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    text.len() == 36 && text.iter().enumerate().all(fits)
}

/// The `int` or `long` for a date, a time or a timestamp.
pub(super) fn number_from_text(text: &str, logical: Logical) -> Result<i64, Mismatch> {
    let (nanos, unit, form) = match logical {
        Logical::Time(unit) => (time::parse_time(text), unit, "a time such as 23:59:59.5"),
        Logical::Timestamp(unit) => {
            (time::parse_timestamp(text, false), unit, "a timestamp such as 2026-01-31T23:59:59Z")
        }
        Logical::LocalTimestamp(unit) => {
            (time::parse_timestamp(text, true), unit, "a timestamp such as 2026-01-31T23:59:59")
        }
        _ => {
            return time::parse_date(text).ok_or_else(|| expected("a date such as 2026-01-31", &text.into()));
        }
    };
    time::from_nanos(nanos.ok_or_else(|| expected(form, &text.into()))?, unit)
}

/// The content of `bytes`, a `fixed` or a `string`.
pub(super) fn bytes_from_json(json: &Json, base: &Kind, logical: Logical) -> Result<Vec<u8>, Mismatch> {
    match (logical, json) {
        (Logical::Decimal { precision, scale }, Json::Number(digits)) => {
            let mut bytes = Decimal::parse(digits)?.rescaled(scale)?.within(precision)?.to_bytes();
            if let Kind::Fixed(_, size) = base {
                let sign = if matches!(bytes[..], [0x80..=0xff, ..]) { 0xff } else { 0 };
                bytes.splice(..0, std::iter::repeat_n(sign, size.saturating_sub(bytes.len())));
            }
            Ok(bytes)
        }
        (Logical::BigDecimal, Json::Number(digits)) => {
            let (number, mut bytes) = (Decimal::parse(digits)?, Vec::new());
            let scale =
                i32::try_from(number.scale).map_err(|_| Mismatch::new("the exponent is out of range"))?;
            wire::put_bytes(&mut bytes, &number.to_bytes());
            wire::put_long(&mut bytes, scale.into());
            Ok(bytes)
        }
        (Logical::Uuid, Json::String(text)) if is_uuid(text.as_bytes()) => match base {
            Kind::String => Ok(text.as_bytes().to_vec()),
            _ => Ok(text.parse::<Guid>().map_err(|error| Mismatch::new(error.to_string()))?.0.to_vec()),
        },
        (Logical::Uuid, _) => Err(expected("a UUID", json)),
        (Logical::Duration, _) => {
            let parts: Vec<_> = DURATION_PARTS.iter().filter_map(|part| unsigned(json.get(part)?)).collect();
            if parts.len() != DURATION_PARTS.len() || json.members().len() != parts.len() {
                return Err(Mismatch::new(
                    "a duration is an object of months, days and milliseconds, each from 0 to 4294967295",
                ));
            }
            Ok(parts.into_iter().flat_map(u32::to_le_bytes).collect())
        }
        _ => Err(expected("a decimal number", json)),
    }
}

pub(super) fn expected(what: impl std::fmt::Display, found: &Json) -> Mismatch {
    Mismatch::new(format!("expected {what}, found {}", found.brief()))
}
