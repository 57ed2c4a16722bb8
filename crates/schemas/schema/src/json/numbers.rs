//! Compares the numbers in schemas as the decimals that were written, so that `1.0` equals `1`, and `0.3` is a multiple of `0.1`.

use std::cmp::Ordering;

use num_bigint::BigInt;
use serde_json::{Number, Value};

/// Splits a number into integer digits and a base-10 exponent. A float uses its shortest decimal representation.
fn digits_and_exponent(number: &Number) -> (i128, i32) {
    if let Some(integer) = number.as_i128() {
        return (integer, 0);
    }
    let text = format!("{:e}", number.as_f64().unwrap_or_default());
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}").parse().unwrap_or_default();
    (digits, exponent.parse::<i32>().unwrap_or_default() - fraction.len() as i32)
}

/// Multiplies both numbers by the same power of ten, so that both become integers.
fn to_common_scale(a: &Number, b: &Number) -> (BigInt, BigInt) {
    let (a, b) = (digits_and_exponent(a), digits_and_exponent(b));
    let scale =
        |(digits, exponent): (i128, i32)| digits * BigInt::from(10).pow(exponent.abs_diff(a.1.min(b.1)));
    (scale(a), scale(b))
}

pub(super) fn compare(a: &Number, b: &Number) -> Ordering {
    let (a, b) = to_common_scale(a, b);
    a.cmp(&b)
}

pub(super) fn is_multiple(number: &Number, divisor: &Number) -> bool {
    let (number, divisor) = to_common_scale(number, divisor);
    divisor != BigInt::ZERO && number % divisor == BigInt::ZERO
}

/// Returns a canonical JSON text of `value`, in which equal values such as `1.0` and `1` are spelled the same.
pub(super) fn canonical_text(value: &Value) -> String {
    fn canonicalize_numbers(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(canonicalize_numbers),
            Value::Object(members) => members.values_mut().for_each(canonicalize_numbers),
            Value::Number(number) if number.is_f64() => {
                let whole = number.as_f64().filter(|float| float.fract() == 0.0);
                if let Some(integer) = whole.and_then(|float| Number::from_i128(float as i128)) {
                    *number = integer;
                }
            }
            _ => {}
        }
    }
    let mut value = value.clone();
    canonicalize_numbers(&mut value);
    value.to_string()
}
