//! JSON values as the parameters of a statement.
//!
//! Contract: a number keeps its value. It is a `BIGINT` or a `DOUBLE` if that holds it, and else a decimal.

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

/// A JSON value as a parameter. Lists and objects become their text.
pub fn parameter(value: &Value) -> ScalarValue {
    match value {
        Value::Null => ScalarValue::Null,
        Value::Bool(value) => (*value).into(),
        Value::Number(value) => number(&value.to_string()).unwrap_or_else(|| value.as_f64().into()),
        Value::String(text) => text.as_str().into(),
        nested => nested.to_string().into(),
    }
}

/// The same for JSON that is still text, whose numbers may have more digits than a [`Value`] keeps.
///
/// # Errors
/// If no type holds the number, or the string is not Unicode.
pub fn raw_parameter(value: &RawValue) -> Result<ScalarValue, ParameterError> {
    let json = value.get();
    match json.as_bytes() {
        [b'[' | b'{', ..] => Ok(compact(json).into()),
        [b'-' | b'0'..=b'9', ..] => {
            number(json).ok_or_else(|| ParameterError::NumberOutOfRange { excerpt: excerpt(json.as_bytes()) })
        }
        _ => serde_json::from_str(json).map(|value| parameter(&value)).map_err(ParameterError::Json),
    }
}

fn number(text: &str) -> Option<ScalarValue> {
    let number = Number::parse(text)?;
    let decimal = || {
        let scale = i8::try_from(number.scale()).ok()?;
        let (value, _) = number.scaled(scale)?;
        // The precision is no larger than it has to be, which leaves room for arithmetic.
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

/// Without the whitespace between tokens.
fn compact(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |sign: &char| {
        is_in_string ^= *sign == '"' && !is_escaped;
        is_escaped = *sign == '\\' && !is_escaped;
        is_in_string || !sign.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}
