//! The functions of numbers.

use datafusion::{common::exec_err, error::Result};

use super::overload::{
    Function,
    Kind::{Boolean, Float, Integer, Number},
    Overload, Row, Value,
};

pub(super) const FUNCTIONS: &[&Function] = &[
    &Function {
        name: "log",
        overloads: &[
            Overload(&[Number], Number, |row| Ok(Value::Number(row.number(0).log10()))),
            Overload(&[Number, Number], Number, |row| {
                Ok(Value::Number(logarithm(row.number(0), row.number(1))))
            }),
        ],
    },
    &Function { name: "power", overloads: &[Overload(&[Number, Number], Number, power)] },
    &Function {
        name: "sign",
        overloads: &[Overload(&[Number], Number, |row| {
            Ok(Value::Number(if row.number(0) == 0.0 { 0.0 } else { row.number(0).signum() }))
        })],
    },
    &Function {
        name: "round",
        overloads: &[Overload(&[Float, Integer], Number, |row| Ok(to_places(row, f64::round)))],
    },
    &Function {
        name: "trunc",
        overloads: &[Overload(&[Float, Integer], Number, |row| Ok(to_places(row, f64::trunc)))],
    },
    &Function {
        name: "width_bucket",
        overloads: &[Overload(&[Number, Number, Number, Integer], Integer, width_bucket)],
    },
];

pub(in crate::postgres) const ROUND_FLOAT: Function = Function {
    name: "round({})",
    overloads: &[Overload(&[Number], Number, |row| Ok(Value::Number(row.number(0).round_ties_even())))],
};

/// Rounds a float to a number of significant digits.
pub(in crate::postgres) const FLOAT_DIGITS: Function = Function {
    name: "{} with {} digits",
    overloads: &[Overload(&[Number, Integer], Number, |row| {
        let text = format!("{:.*e}", row.integer(1) as usize - 1, row.number(0));
        Ok(text.parse().map_or(Value::OutOfRange, Value::Number))
    })],
};

/// Takes the number of rows of a subquery that is used as a value. It is true, or fails.
pub(in crate::postgres) const SINGLE_ROW: Function = Function {
    name: "{} is one row",
    overloads: &[Overload(&[Integer], Boolean, |row| match row.integer(0) {
        ..=1 => Ok(Value::Boolean(true)),
        _ => exec_err!("a subquery that is used as a value has more than one row"),
    })],
};

/// Rounds a double that stands for a decimal. That of 2.01 / 2 is slightly below 1.005, and must still round to 1.01.
fn to_places(row: &Row<'_>, round: fn(f64) -> f64) -> Value {
    let (value, places) = (row.number(0), row.integer(1).clamp(-300, 300) as i32);
    let power = 10_f64.powi(places.abs());
    let rounded = match if places < 0 { value / power } else { value * power } {
        scaled if scaled.abs() < 1e13 => round(scaled * (1.0 + 2.0 * f64::EPSILON)),
        scaled if scaled.abs() < 1e16 => round(scaled),
        _ => return Value::Number(value),
    };
    Value::Number(if places < 0 { rounded * power } else { rounded / power } + 0.0)
}

/// Returns a whole number where `value` is that power of `base`, although the quotient of their logarithms is slightly off.
fn logarithm(base: f64, value: f64) -> f64 {
    let quotient = value.ln() / base.ln();
    if base.powf(quotient.round()) == value { quotient.round() } else { quotient }
}

fn power(row: &Row<'_>) -> Result<Value> {
    let (base, exponent) = (row.number(0), row.number(1));
    let result = base.powf(exponent);
    Ok(if result.is_finite() || !(base + exponent).is_finite() {
        Value::Number(result)
    } else {
        Value::OutOfRange
    })
}

fn width_bucket(row: &Row<'_>) -> Result<Value> {
    let (value, start, end, count) = (row.number(0), row.number(1), row.number(2), row.integer(3));
    let position = count as f64 * (value - start) / (end - start);
    if !(1..i64::from(i32::MAX)).contains(&count) || start == end || position.is_nan() {
        return exec_err!("width_bucket takes a number, two different bounds, and a positive count");
    }
    // Decimals such as 0.3 lie exactly on the edge of a bucket, and their doubles just beside it.
    let position =
        if (position - position.round()).abs() < 1e-12 { position.round() } else { position.floor() };
    Ok(Value::Integer((position + 1.0).clamp(0.0, count as f64 + 1.0) as i64))
}
