//! Casts between numbers, and from texts to numbers, where Arrow's would cut off, round twice or give infinity. Pure.
//!
//! Contract: the result is the nearest value of its type, or NULL if the type has none that is near.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, BooleanArray, Decimal256Array, Float64Array},
        compute::{cast, kernels::cmp::distinct, nullif},
        datatypes::{DataType, Float32Type, Float64Type},
        util::display::{ArrayFormatter, FormatOptions},
    },
    error::Result,
};

use super::{
    digits::{DOUBLE_DIGITS, Digits},
    overflow::decimal,
};
use crate::number::Number;

/// The largest power of ten that is a double.
const EXACT_POWER_MAX: i8 = 22;

/// Where a floating-point number goes that lies halfway between two integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Ties {
    AwayFromZero,
    ToEven,
}

pub(super) struct Converted {
    pub(super) values: ArrayRef,
    /// Whether a value has lost digits. It is known for casts to decimals, and from exact numbers to doubles.
    pub(super) is_rounded: bool,
}

/// Whether a cast needs [`convert`].
pub(super) fn differs_from_arrow(from: &DataType, to: &DataType) -> bool {
    if let (DataType::List(from), DataType::List(to)) = (from, to) {
        return differs_from_arrow(from.data_type(), to.data_type());
    }
    match (Digits::of_type(from).filter(|_| from.is_decimal()), Digits::of_type(to)) {
        // The optimizer also drops a narrowing cast from a comparison, as if it did not round.
        (Some(given), Some(held)) => to.is_integer() || !held.hold(given),
        (Some(given), None) => to.is_floating() && given.precision() > DOUBLE_DIGITS,
        (None, Some(_)) => from.is_floating() || from.is_string() && to.is_decimal(),
        (None, None) => {
            from.is_string() && to.is_floating() || (from, to) == (&DataType::Float64, &DataType::Float32)
        }
    }
}

pub(super) fn convert(given: &ArrayRef, to: &DataType, ties: Ties) -> Result<Converted> {
    let from = given.data_type();
    let (values, is_rounded) = match decimal(to) {
        Some((_, scale)) if from.is_floating() || from.is_string() => {
            let (values, is_rounded) = parse_decimals(given, scale)?;
            (cast(&values, to)?, is_rounded)
        }
        Some((_, scale)) => {
            let values = cast(given, to)?;
            let may_round = decimal(from).is_some_and(|(_, given)| given > scale);
            let is_rounded = may_round && distinct(&cast(&values, from)?, given)?.true_count() > 0;
            (values, is_rounded)
        }
        None if to.is_integer() && from.is_floating() => {
            let round = if ties == Ties::ToEven { f64::round_ties_even } else { f64::round };
            (cast(&doubles(given)?.unary::<_, Float64Type>(round), to)?, false)
        }
        None if to.is_integer() => (cast(&cast(given, &DataType::Decimal128(38, 0))?, to)?, false),
        None if from.is_decimal() || from.is_integer() => {
            let (values, is_rounded) = nearest_doubles(given)?;
            (floats(&(Arc::new(values) as ArrayRef), to)?, is_rounded)
        }
        None => (floats(given, to)?, false),
    };
    Ok(Converted { values, is_rounded })
}

fn doubles(given: &ArrayRef) -> Result<Float64Array> {
    Ok(cast(given, &DataType::Float64)?.as_primitive().clone())
}

/// Texts, or the shortest texts of floating-point numbers, as decimals.
fn parse_decimals(given: &ArrayRef, scale: i8) -> Result<(Decimal256Array, bool)> {
    let (mut is_rounded, mut buffer) = (false, zmij::Buffer::new());
    let mut parse = |text: &str| {
        let (value, is_exact) = Number::parse(text.trim())?.scaled(scale)?;
        is_rounded |= !is_exact;
        Some(value)
    };
    let values: Decimal256Array = match given.data_type() {
        DataType::Float32 => {
            given.as_primitive::<Float32Type>().iter().map(|value| parse(buffer.format(value?))).collect()
        }
        float if float.is_floating() => {
            doubles(given)?.iter().map(|value| parse(buffer.format(value?))).collect()
        }
        _ => cast(given, &DataType::Utf8View)?.as_string_view().iter().map(|text| parse(text?)).collect(),
    };
    Ok((values.with_precision_and_scale(76, scale)?, is_rounded))
}

/// Arrow divides two doubles, which is right as long as both are exact. Longer numbers go by their text.
fn nearest_doubles(given: &ArrayRef) -> Result<(Float64Array, bool)> {
    let scale = decimal(given.data_type()).map_or(0, |(_, scale)| scale);
    let short =
        if scale > EXACT_POWER_MAX { 0.0 } else { 10_f64.powi(DOUBLE_DIGITS as i32 - i32::from(scale)) };
    let rough = doubles(given)?;
    if rough.values().iter().all(|value| value.abs() < short) {
        return Ok((rough, false));
    }
    let (texts, mut is_rounded) = (ArrayFormatter::try_new(given, &FormatOptions::new())?, false);
    let nearest = |(row, value): (usize, Option<f64>)| {
        if value?.abs() < short {
            return value;
        }
        let text = texts.value(row).to_string();
        let significant = text.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
        is_rounded |=
            significant > DOUBLE_DIGITS as usize || value?.abs() >= 10_f64.powi(DOUBLE_DIGITS as i32);
        text.parse().ok()
    };
    let values = rough.iter().enumerate().map(nearest).collect();
    Ok((values, is_rounded))
}

/// Texts or doubles as floating-point numbers. None becomes infinite or zero.
fn floats(given: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let values = cast(given, to)?;
    if given.data_type() == to {
        return Ok(values);
    }
    let texts = ArrayFormatter::try_new(given, &FormatOptions::new())?;
    let is_lost = |(row, value): (usize, Option<f64>)| {
        let has_digits = || {
            Digits::of_text(&texts.value(row).to_string())
                .is_some_and(|digits| digits.whole > 0 || digits.scale > 0)
        };
        Some(value.is_some_and(|value| (value.is_infinite() || value == 0.0) && has_digits()))
    };
    let lost: BooleanArray = doubles(&values)?.iter().enumerate().map(is_lost).collect();
    Ok(if lost.true_count() == 0 { values } else { nullif(&values, &lost)? })
}
