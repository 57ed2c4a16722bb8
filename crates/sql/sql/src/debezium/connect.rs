//! The types of Kafka Connect and Debezium, and the conversion of their values to plain JSON.
//!
//! Contract: a plain JSON value can be interpreted without its schema. Times are ISO 8601, decimals are digits, and bytes are in their text
//! form.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use datafusion::arrow::{
    datatypes::{DataType, Field, TimeUnit},
    temporal_conversions::{
        date32_to_datetime, timestamp_ms_to_datetime, timestamp_ns_to_datetime, timestamp_us_to_datetime,
    },
};
use klamm_debezium::{
    RawObject, Type, Unit,
    values::{Infinity, format_decimal, format_time},
};
use klamm_sql_core::{
    bytes::to_text,
    number::{Number, decimal_type},
};
use serde_json::{Value, value::RawValue};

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

impl ConnectType {
    /// Returns the type for a field of an event's schema. Values of unknown types remain JSON text.
    pub(super) fn from_schema(kind: &Type) -> Self {
        match kind {
            Type::Decimal { scale, .. } => scale.map_or(Self::AmbiguousNumber, Self::Decimal),
            Type::VariableDecimal => Self::VariableDecimal,
            Type::Date => Self::Date,
            Type::Time(unit) => Self::Time(arrow_unit(*unit)),
            Type::Timestamp(unit) => Self::Timestamp(arrow_unit(*unit)),
            Type::ConnectTimestamp => Self::Timestamp(TimeUnit::Millisecond),
            Type::ZonedTimestamp => {
                Self::Plain(DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())))
            }
            Type::Boolean => Self::Plain(DataType::Boolean),
            Type::Int16 => Self::Plain(DataType::Int16),
            Type::Int32 => Self::Plain(DataType::Int32),
            Type::Int64 | Type::Duration(_) => Self::Plain(DataType::Int64),
            Type::Float32 => Self::Plain(DataType::Float32),
            Type::Float64 => Self::Plain(DataType::Float64),
            Type::Bytes => Self::Bytes,
            Type::List(item) => Self::List(Box::new(Self::from_schema(item))),
            Type::Struct(fields) => Self::Struct(
                fields.iter().map(|field| (field.name.clone(), Self::from_schema(&field.kind))).collect(),
            ),
            Type::String | Type::Map(_) | Type::Other => Self::Plain(DataType::Utf8),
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
            (Self::Date, Some(days)) if let Some(infinity) = Infinity::of_date(days) => {
                format!("\"{}\"", infinity.name())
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
            (Self::Time(unit), Some(ticks)) => format!("\"{}\"", format_time(ticks, connect_unit(*unit))),
            (Self::Timestamp(_), Some(ticks)) if let Some(infinity) = Infinity::of_timestamp(ticks) => {
                format!("\"{}\"", infinity.name())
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

fn arrow_unit(unit: Unit) -> TimeUnit {
    match unit {
        Unit::Millis => TimeUnit::Millisecond,
        Unit::Micros => TimeUnit::Microsecond,
        Unit::Nanos => TimeUnit::Nanosecond,
    }
}

fn connect_unit(unit: TimeUnit) -> Unit {
    match unit {
        TimeUnit::Nanosecond => Unit::Nanos,
        TimeUnit::Microsecond => Unit::Micros,
        _ => Unit::Millis,
    }
}
