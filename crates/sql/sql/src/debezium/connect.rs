//! The types of Kafka Connect and Debezium, and the conversion of their values to plain JSON.
//!
//! Contract: a plain JSON value can be interpreted without its schema. Times are ISO 8601, decimals are digits, and bytes are in their text
//! form.

use std::{collections::BTreeMap, fmt::Write as _};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use datafusion::arrow::{
    datatypes::{DataType, Field, TimeUnit},
    temporal_conversions::{
        date32_to_datetime, timestamp_ms_to_datetime, timestamp_ns_to_datetime, timestamp_us_to_datetime,
    },
};
use klamm_sql_core::{
    bytes::to_text,
    number::{Number, decimal_type},
};
use serde_json::{Value, value::RawValue};

/// The maximum size of an encoded decimal. Longer ones would be slow to format.
const DECIMAL_BYTES_MAX: usize = 1024;
/// The maximum scale of a decimal, as in PostgreSQL.
const SCALE_MAX: u32 = 16_383;
/// The values with which PostgreSQL's driver represents infinite timestamps.
const INFINITE_TIMESTAMPS: [(i64, &str); 2] =
    [(9_223_372_036_825_200_000, "infinity"), (-9_223_372_036_832_400_000, "-infinity")];

/// The encoding of a column's values in change events.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectType {
    /// Values that are already plain JSON.
    Plain(DataType),
    /// Bytes in base64.
    Bytes,
    /// A decimal with this scale, whose unscaled value is in base64.
    Decimal(i32),
    /// A decimal that is encoded as an object with `scale` and `value`.
    VariableDecimal,
    /// Days since 1970.
    Date,
    /// A time of day, in this unit since midnight.
    Time(TimeUnit),
    /// A timestamp without a time zone, in this unit since 1970.
    Timestamp(TimeUnit),
    List(Box<ConnectType>),
    Struct(Vec<(String, ConnectType)>),
    /// A numeric column without a schema, in which a string might be either the number itself or its base64 encoding.
    AmbiguousNumber,
    /// A time column without a schema, in which the unit of a number is unknown.
    AmbiguousTime,
}

/// The maximum number of digits before and after the point in a column's decimals.
pub(super) type Digits = (u32, u32);

/// The fields of a JSON object, with their values still unparsed.
pub(super) type RawObject<'a> = BTreeMap<String, &'a RawValue>;

impl ConnectType {
    /// Returns the type for a field schema in `JsonConverter`'s format. Values of unknown types remain JSON text.
    pub(super) fn from_schema(schema: &Value) -> Self {
        use TimeUnit::{Microsecond, Millisecond, Nanosecond};
        let name = schema["name"].as_str().unwrap_or_default();
        let namespaces = ["io.debezium.time.", "io.debezium.data.", "org.apache.kafka.connect.data."];
        let name = namespaces.iter().find_map(|namespace| name.strip_prefix(namespace)).unwrap_or_default();
        let scale = schema["parameters"]["scale"].as_str().and_then(|scale| scale.parse().ok());
        match (schema["type"].as_str().unwrap_or_default(), name) {
            ("bytes", "Decimal") => scale.map_or(Self::AmbiguousNumber, Self::Decimal),
            ("struct", "VariableScaleDecimal") => Self::VariableDecimal,
            (_, "Date") => Self::Date,
            (_, "Time") => Self::Time(Millisecond),
            (_, "MicroTime") => Self::Time(Microsecond),
            (_, "NanoTime") => Self::Time(Nanosecond),
            (_, "Timestamp") => Self::Timestamp(Millisecond),
            (_, "MicroTimestamp") => Self::Timestamp(Microsecond),
            (_, "NanoTimestamp") => Self::Timestamp(Nanosecond),
            (_, "ZonedTimestamp") => Self::Plain(DataType::Timestamp(Microsecond, Some("UTC".into()))),
            ("boolean", _) => Self::Plain(DataType::Boolean),
            ("int8" | "int16", _) => Self::Plain(DataType::Int16),
            ("int32", _) => Self::Plain(DataType::Int32),
            ("int64", _) => Self::Plain(DataType::Int64),
            ("float" | "float32", _) => Self::Plain(DataType::Float32),
            ("double" | "float64", _) => Self::Plain(DataType::Float64),
            ("bytes", _) => Self::Bytes,
            ("array", _) => Self::List(Box::new(Self::from_schema(&schema["items"]))),
            ("struct", _) if fields(schema).next().is_some() => Self::Struct(
                fields(schema).map(|(name, field)| (name.to_owned(), Self::from_schema(field))).collect(),
            ),
            _ => Self::Plain(DataType::Utf8),
        }
    }

    /// Returns the type for a declared column, which is used for events without a schema.
    pub(super) fn from_declared(data_type: &DataType, has_base64_decimals: Option<bool>) -> Self {
        match (data_type, has_base64_decimals) {
            (DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale), Some(true)) => {
                Self::Decimal((*scale).into())
            }
            (number, None | Some(true)) if number.is_numeric() => Self::AmbiguousNumber,
            (DataType::Binary, _) => Self::Bytes,
            (DataType::Date32, _) => Self::Date,
            // A TIMESTAMP without a precision also has nanoseconds, so this unit says nothing about the source.
            (DataType::Timestamp(TimeUnit::Nanosecond, _) | DataType::Time32(_) | DataType::Time64(_), _) => {
                Self::AmbiguousTime
            }
            (DataType::Timestamp(unit, _), _) => Self::Timestamp((*unit).max(TimeUnit::Millisecond)),
            (DataType::List(item), _) => {
                Self::List(Box::new(Self::from_declared(item.data_type(), has_base64_decimals)))
            }
            (DataType::Struct(fields), _) => {
                let field = |field: &Field| {
                    (field.name().clone(), Self::from_declared(field.data_type(), has_base64_decimals))
                };
                Self::Struct(fields.iter().map(|one| field(one)).collect())
            }
            (other, _) => Self::Plain(other.clone()),
        }
    }

    /// Returns the Arrow type that holds the values of this type.
    pub(super) fn data_type(&self, digits: Digits) -> DataType {
        let decimal = |scale: i32| decimal_type(digits.0.max(1), digits.1.max(scale.max(0).cast_unsigned()));
        match self {
            Self::Plain(data_type) => data_type.clone(),
            Self::Bytes => DataType::Binary,
            Self::Decimal(scale) => decimal(*scale).unwrap_or(DataType::Utf8),
            Self::VariableDecimal => decimal(0).unwrap_or(DataType::Utf8),
            Self::Date => DataType::Date32,
            Self::Time(unit) => DataType::Time64((*unit).max(TimeUnit::Microsecond)),
            Self::Timestamp(unit) => DataType::Timestamp((*unit).max(TimeUnit::Microsecond), None),
            Self::List(item) => DataType::new_list(item.data_type(digits), true),
            Self::Struct(fields) => DataType::Struct(
                fields.iter().map(|(name, field)| Field::new(name, field.data_type(digits), true)).collect(),
            ),
            Self::AmbiguousNumber | Self::AmbiguousTime => DataType::Utf8,
        }
    }

    /// Converts a value to plain JSON, and increases `digits` to cover any decimals in it.
    pub(super) fn to_plain_json(&self, json: &str, digits: &mut Digits) -> Result<String, ValueError> {
        if let Some((scale, unscaled)) = variable_decimal(json).filter(|_| !matches!(self, Self::Struct(_))) {
            return Self::Decimal(scale).to_plain_json(unscaled, digits);
        }
        let (ticks, is_text) = (json.parse::<i64>().ok(), json.starts_with('"'));
        Ok(match (self, ticks) {
            (Self::Bytes, _) if is_text => {
                Value::from(to_text(&decode_base64(json).ok_or(ValueError::NotBase64)?)).to_string()
            }
            (Self::Decimal(scale), _) => {
                let plain = match is_text {
                    true => format_decimal(&decode_base64(json).ok_or(ValueError::NotBase64)?, *scale)
                        .ok_or(ValueError::UnreadableDecimal)?,
                    false => json.to_owned(),
                };
                if let Some(number) = Number::parse(&plain) {
                    *digits = (digits.0.max(number.whole_digits()), digits.1.max(number.scale()));
                }
                plain
            }
            (Self::Date, Some(days)) => {
                format!(
                    "\"{}\"",
                    i32::try_from(days)
                        .ok()
                        .and_then(date32_to_datetime)
                        .ok_or(ValueError::DateOutOfRange)?
                        .date()
                )
            }
            (Self::Time(unit), Some(ticks)) => format_time(ticks, *unit),
            (Self::Timestamp(_), Some(ticks))
                if let Some((_, name)) = INFINITE_TIMESTAMPS.iter().find(|(at, _)| *at == ticks) =>
            {
                format!("\"{name}\"")
            }
            (Self::Timestamp(unit), Some(ticks)) => {
                let time = match unit {
                    TimeUnit::Nanosecond => timestamp_ns_to_datetime(ticks),
                    TimeUnit::Microsecond => timestamp_us_to_datetime(ticks),
                    _ => timestamp_ms_to_datetime(ticks),
                };
                format!("\"{:?}\"", time.ok_or(ValueError::DateOutOfRange)?)
            }
            (Self::List(item), _) if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) => {
                let items = items.iter().map(|one| item.to_plain_json(one.get(), digits));
                format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(","))
            }
            (Self::Struct(fields), _) if let Ok(object) = serde_json::from_str::<RawObject<'_>>(json) => {
                let given =
                    fields.iter().filter_map(|(name, field)| Some((name, field, find_field(&object, name)?)));
                let given = given.map(|(name, field, value)| {
                    Ok(format!("{}:{}", Value::from(&**name), field.to_plain_json(value.get(), digits)?))
                });
                format!("{{{}}}", given.collect::<Result<Vec<_>, ValueError>>()?.join(","))
            }
            (Self::AmbiguousNumber, _) if decode_base64(json).is_some() => {
                return Err(ValueError::AmbiguousDecimal);
            }
            (Self::AmbiguousTime, Some(_)) => {
                return Err(ValueError::UnknownTimeUnit);
            }
            _ => json.to_owned(),
        })
    }
}

/// The reason why a value cannot be interpreted with certainty. The message continues a sentence that quotes the value.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("is not valid base64")]
    NotBase64,
    #[error("is not a readable decimal")]
    UnreadableDecimal,
    #[error("is outside the supported range of dates")]
    DateOutOfRange,
    #[error(
        "may be a decimal in base64; declare a DECIMAL with the source's scale, and give the connector's decimal_handling_mode = 'precise' or 'string'"
    )]
    AmbiguousDecimal,
    #[error(
        "has no unit; declare TIMESTAMP(3) for milliseconds, TIMESTAMP(6) for microseconds, or else BIGINT"
    )]
    UnknownTimeUnit,
}

/// Returns the names and schemas of the fields in a struct's schema.
pub(super) fn fields(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    schema["fields"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|field| Some((field["field"].as_str()?, field)))
}

/// Looks up a field by name. It falls back to a case-insensitive match, because SQL folds declared names to lower case.
pub(super) fn find_field<'a>(object: &RawObject<'a>, name: &str) -> Option<&'a RawValue> {
    let ignoring_case =
        || object.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value);
    object.get(name).or_else(ignoring_case).copied()
}

/// Returns the scale and the unscaled value of a `VariableScaleDecimal`, which can be recognized without a schema.
pub(super) fn variable_decimal(json: &str) -> Option<(i32, &str)> {
    let object: RawObject<'_> = json.starts_with('{').then(|| serde_json::from_str(json).ok())??;
    let (scale, value) = (object.get("scale")?.get().parse().ok()?, object.get("value").copied()?.get());
    (object.len() == 2 && decode_base64(value).is_some()).then_some((scale, value))
}

/// Decodes a JSON string as base64.
pub(super) fn decode_base64(json: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(json.starts_with('"').then(|| serde_json::from_str::<String>(json).ok())??).ok()
}

/// Formats a big-endian two's complement integer, divided by 10 to the power of `scale`, as a decimal number.
fn format_decimal(unscaled: &[u8], scale: i32) -> Option<String> {
    if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > SCALE_MAX {
        return None;
    }
    let is_negative = *unscaled.first()? >= 0x80;
    // The decimal digits, least significant first.
    let mut digits: Vec<u8> = Vec::new();
    let mut multiply_and_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            (*digit, carry) = ((carry % 10) as u8, carry / 10);
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    };
    unscaled
        .iter()
        .for_each(|byte| multiply_and_add(256, u32::from(if is_negative { !byte } else { *byte })));
    multiply_and_add(1, is_negative.into());
    (scale..0).for_each(|_| multiply_and_add(10, 0));
    let scale = scale.max(0) as usize;
    digits.resize(digits.len().max(scale + 1), 0);
    let mut text = String::from(if is_negative { "-" } else { "" });
    for (position, digit) in digits.iter().enumerate().rev() {
        let _ = write!(text, "{}{digit}", if position + 1 == scale { "." } else { "" });
    }
    Some(text)
}

/// Formats a time of day as a JSON string. MySQL's times may be negative, or longer than a day.
fn format_time(ticks: i64, unit: TimeUnit) -> String {
    let places = match unit {
        TimeUnit::Nanosecond => 9,
        TimeUnit::Microsecond => 6,
        _ => 3,
    };
    let (sign, second) = (if ticks < 0 { "-" } else { "" }, 10_u64.pow(places as u32));
    let (seconds, fraction) = (ticks.unsigned_abs() / second, ticks.unsigned_abs() % second);
    format!(
        "\"{sign}{:02}:{:02}:{:02}.{fraction:0places$}\"",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}
