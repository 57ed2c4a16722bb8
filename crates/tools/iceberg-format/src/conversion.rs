//! Converts a value to the form that its column holds, mostly from a logical type of Kafka Connect.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use chrono::{DateTime, FixedOffset};
use klamm_debezium::{
    Unit,
    values::{Infinity, format_decimal, format_time},
};
use klamm_schema::{Datum, Mismatch};
use serde_json::Value;

use crate::{json, schema::Primitive, system_columns::TIMESTAMP_RANGE_MS};

const DAY_MICROS: i64 = 86_400_000_000;

#[derive(Clone, Copy)]
pub(crate) enum Conversion {
    Date,
    Time(Unit),
    Timestamp(Unit),
    ZonedTimestamp,
    Decimal {
        scale: i32,
        form: DecimalForm,
    },
    /// The record's two fields follow it.
    VariableDecimal,
    /// Turns a text into a JSON string.
    Quote,
}

/// How a decimal's unscaled value is encoded.
#[derive(Clone, Copy)]
pub(crate) enum DecimalForm {
    Bytes,
    /// A JSON string in Base64, or the decimal itself as a number.
    Json,
}

impl Conversion {
    /// Returns the value of an infinite date or timestamp: the first or the last one that all readers can show.
    pub(crate) fn clamp_infinity(self, datum: &Datum<'_>) -> Option<Datum<'static>> {
        let infinity = match (self, datum) {
            (Self::Date, Datum::Integer(days)) => Infinity::of_date(*days),
            (Self::Timestamp(_), Datum::Integer(ticks)) => Infinity::of_timestamp(*ticks),
            (Self::ZonedTimestamp, Datum::Bytes(text)) => Infinity::of_text(text),
            _ => None,
        };
        let micros = match infinity? {
            Infinity::Past => TIMESTAMP_RANGE_MS.start * 1000,
            Infinity::Future => TIMESTAMP_RANGE_MS.end * 1000 - 1,
        };
        Some(match self {
            Self::Date => Datum::Integer(micros.div_euclid(DAY_MICROS)),
            _ => Datum::Timestamp { micros, nanos: 0 },
        })
    }

    /// Converts a value that is not null for a column of this type. `next` yields the values after it.
    pub(crate) fn apply<'a>(
        self,
        datum: &Datum<'_>,
        next: &mut impl Iterator<Item = &'a Datum<'a>>,
        column: Primitive,
    ) -> Result<Datum<'static>, Mismatch> {
        let (converted, name) = match (self, datum) {
            (Self::Date, &Datum::Integer(days)) => {
                (i32::try_from(days).ok().map(|_| Datum::Integer(days)), "date")
            }
            (Self::Time(unit), &Datum::Integer(ticks)) => (
                Some(format_time(ticks, unit).trim_end_matches('0').trim_end_matches('.').to_owned().into()),
                "time",
            ),
            (Self::Timestamp(unit), &Datum::Integer(ticks)) => (timestamp(ticks, unit), "timestamp"),
            (Self::ZonedTimestamp, Datum::Bytes(text)) => (zoned_timestamp(text), "timestamp"),
            (Self::Decimal { scale, form }, Datum::Bytes(bytes)) => {
                (decimal_digits(bytes, scale, form).and_then(|digits| decimal(digits, column)), "decimal")
            }
            (Self::VariableDecimal, _) => match (next.next(), next.next()) {
                (Some(&Datum::Integer(scale)), Some(Datum::Bytes(bytes))) => {
                    (format_decimal(bytes, scale as i32).map(Datum::from), "decimal")
                }
                _ => (None, "decimal"),
            },
            (Self::Quote, Datum::Bytes(text)) => {
                (Some(Value::from(String::from_utf8_lossy(text)).to_string().into()), "string")
            }
            _ => unreachable!("the values follow the schema"),
        };
        converted.ok_or_else(|| Mismatch::new(format!("it is no valid {name}")))
    }
}

fn timestamp(ticks: i64, unit: Unit) -> Option<Datum<'static>> {
    Some(match unit {
        Unit::Millis => Datum::Timestamp { micros: ticks.checked_mul(1000)?, nanos: 0 },
        Unit::Micros => Datum::Timestamp { micros: ticks, nanos: 0 },
        Unit::Nanos => {
            Datum::Timestamp { micros: ticks.div_euclid(1000), nanos: ticks.rem_euclid(1000) as u16 }
        }
    })
}

fn zoned_timestamp(text: &[u8]) -> Option<Datum<'static>> {
    let time: DateTime<FixedOffset> = str::from_utf8(text).ok()?.parse().ok()?;
    Some(Datum::Timestamp {
        micros: time.timestamp_micros(),
        nanos: (time.timestamp_subsec_nanos() % 1000) as u16,
    })
}

fn decimal_digits(bytes: &[u8], scale: i32, form: DecimalForm) -> Option<String> {
    match (form, bytes) {
        (DecimalForm::Bytes, _) => format_decimal(bytes, scale),
        (DecimalForm::Json, [b'"', ..]) => format_decimal(
            &BASE64_STANDARD.decode(serde_json::from_slice::<String>(bytes).ok()?).ok()?,
            scale,
        ),
        (DecimalForm::Json, [b'-' | b'0'..=b'9', ..]) => String::from_utf8(bytes.to_vec()).ok(),
        (DecimalForm::Json, _) => None,
    }
}

fn decimal(digits: String, column: Primitive) -> Option<Datum<'static>> {
    match column {
        Primitive::Decimal { scale, .. } => json::unscaled(&digits, scale).map(Datum::Decimal),
        _ => Some(digits.into()),
    }
}
