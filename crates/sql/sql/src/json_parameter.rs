//! Converts JSON values to statement parameters.
//!
//! Contract: a number keeps its exact value. It becomes a `BIGINT` or a `DOUBLE` if that type holds it, and otherwise a decimal.

use datafusion::{arrow::datatypes::DataType, common::ScalarValue};
use klamm_sql_core::{
    excerpt,
    number::{Number, decimal_type},
};
use serde_json::{Value, value::RawValue};

/// Why a JSON value cannot be a parameter.
#[derive(Debug, thiserror::Error)]
pub enum ParameterError {
    /// No SQL type holds the number exactly.
    #[error("no type holds the number {excerpt}; pass it as a string")]
    NumberOutOfRange {
        /// The start of the number's text.
        excerpt: String,
    },
    /// The JSON cannot be decoded, such as a string with an unpaired surrogate.
    #[error(transparent)]
    Json(serde_json::Error),
}

/// Converts a JSON value to a parameter. Arrays and objects become their JSON text.
pub fn parameter(value: &Value) -> ScalarValue {
    match value {
        Value::Null => ScalarValue::Null,
        Value::Bool(value) => (*value).into(),
        Value::Number(value) => parse_number(&value.to_string()).unwrap_or_else(|| value.as_f64().into()),
        Value::String(text) => text.as_str().into(),
        nested => nested.to_string().into(),
    }
}

/// Converts unparsed JSON to a parameter. Unlike `parameter`, this preserves numbers with more digits than a [`Value`] can hold.
///
/// # Errors
/// If no SQL type holds the number, or the string is not valid Unicode.
pub fn raw_parameter(value: &RawValue) -> Result<ScalarValue, ParameterError> {
    let json = value.get();
    match json.as_bytes() {
        [b'[' | b'{', ..] => Ok(strip_whitespace(json).into()),
        [b'-' | b'0'..=b'9', ..] => parse_number(json)
            .ok_or_else(|| ParameterError::NumberOutOfRange { excerpt: excerpt(json.as_bytes()) }),
        _ => serde_json::from_str(json).map(|value| parameter(&value)).map_err(ParameterError::Json),
    }
}

fn parse_number(text: &str) -> Option<ScalarValue> {
    let number = Number::parse(text)?;
    let decimal = || {
        let scale = i8::try_from(number.scale()).ok()?;
        let (value, _) = number.scaled(scale)?;
        // Use the smallest precision that fits, so that arithmetic on the parameter has digits to spare.
        let precision = u8::try_from(number.whole_digits() + number.scale()).ok()?;
        Some(match decimal_type(number.whole_digits(), number.scale())? {
            DataType::Decimal128(..) => ScalarValue::Decimal128(value.to_i128(), precision, scale),
            _ => ScalarValue::Decimal256(Some(value), precision, scale),
        })
    };
    let double = || number.to_exact_f64().map(Into::into);
    match number.is_integer_literal() {
        true => number.to_i64().map(Into::into).or_else(decimal).or_else(double),
        false => double().or_else(decimal),
    }
}

/// Removes the whitespace between JSON tokens.
fn strip_whitespace(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}
