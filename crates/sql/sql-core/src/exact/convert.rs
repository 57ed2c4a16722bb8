//! Pure casts between numeric types and from text to numbers, for the cases where Arrow's casts would truncate, round twice or return
//! infinity.
//!
//! Contract: the result is the nearest value of the target type, or NULL if the value is out of that type's range.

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
    overflow::precision_and_scale,
};
use crate::number::Number;

/// The exponent of the largest power of ten that a double represents exactly.
const EXACT_POWER_OF_TEN_MAX: i8 = 22;

/// The rounding mode for a floating-point number that lies halfway between two integers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum TieRounding {
    AwayFromZero,
    ToEven,
}

pub(super) struct CastOutput {
    pub(super) values: ArrayRef,
    /// Whether any value lost digits. This is detected only for casts to decimals, and from exact numbers to doubles.
    pub(super) is_rounded: bool,
}

/// Returns whether a cast must use [`convert`] instead of Arrow's kernel.
pub(super) fn needs_custom_cast(from: &DataType, to: &DataType) -> bool {
    if let (DataType::List(from), DataType::List(to)) = (from, to) {
        return needs_custom_cast(from.data_type(), to.data_type());
    }
    match (Digits::of_type(from).filter(|_| from.is_decimal()), Digits::of_type(to)) {
        // Narrowing casts are also replaced because the optimizer drops them from comparisons, as if they did not round.
        (Some(source), Some(target)) => to.is_integer() || !target.can_hold(source),
        (Some(source), None) => to.is_floating() && source.precision() > DOUBLE_DIGITS,
        (None, Some(_)) => from.is_floating() || from.is_string() && to.is_decimal(),
        (None, None) => {
            from.is_string() && to.is_floating() || (from, to) == (&DataType::Float64, &DataType::Float32)
        }
    }
}

pub(super) fn convert(input: &ArrayRef, to: &DataType, ties: TieRounding) -> Result<CastOutput> {
    let from = input.data_type();
    let (values, is_rounded) = match precision_and_scale(to) {
        Some((_, scale)) if from.is_floating() || from.is_string() => {
            let (values, is_rounded) = parse_decimals(input, scale)?;
            (cast(&values, to)?, is_rounded)
        }
        Some((_, scale)) => {
            let values = cast(input, to)?;
            let may_round = precision_and_scale(from).is_some_and(|(_, source_scale)| source_scale > scale);
            let is_rounded = may_round && distinct(&cast(&values, from)?, input)?.true_count() > 0;
            (values, is_rounded)
        }
        None if to.is_integer() && from.is_floating() => {
            let round = if ties == TieRounding::ToEven { f64::round_ties_even } else { f64::round };
            (cast(&cast_to_doubles(input)?.unary::<_, Float64Type>(round), to)?, false)
        }
        None if to.is_integer() => (cast(&cast(input, &DataType::Decimal128(38, 0))?, to)?, false),
        None if from.is_decimal() || from.is_integer() => {
            let (values, is_rounded) = nearest_doubles(input)?;
            (cast_to_floats(&(Arc::new(values) as ArrayRef), to)?, is_rounded)
        }
        None => (cast_to_floats(input, to)?, false),
    };
    Ok(CastOutput { values, is_rounded })
}

fn cast_to_doubles(input: &ArrayRef) -> Result<Float64Array> {
    Ok(cast(input, &DataType::Float64)?.as_primitive().clone())
}

/// Parses strings, or the shortest text of floating-point numbers, as decimals. Also returns whether any value was rounded.
fn parse_decimals(input: &ArrayRef, scale: i8) -> Result<(Decimal256Array, bool)> {
    let (mut is_rounded, mut buffer) = (false, zmij::Buffer::new());
    let mut parse = |text: &str| {
        let (value, is_exact) = Number::parse(text.trim())?.scaled(scale)?;
        is_rounded |= !is_exact;
        Some(value)
    };
    let values: Decimal256Array = match input.data_type() {
        DataType::Float32 => {
            input.as_primitive::<Float32Type>().iter().map(|value| parse(buffer.format(value?))).collect()
        }
        float if float.is_floating() => {
            cast_to_doubles(input)?.iter().map(|value| parse(buffer.format(value?))).collect()
        }
        _ => cast(input, &DataType::Utf8View)?.as_string_view().iter().map(|text| parse(text?)).collect(),
    };
    Ok((values.with_precision_and_scale(76, scale)?, is_rounded))
}

/// Converts exact numbers to the nearest doubles, and returns whether any may have lost digits. Arrow's cast divides two doubles, which is
/// correct only if both are exact, so longer numbers are converted through their text.
fn nearest_doubles(input: &ArrayRef) -> Result<(Float64Array, bool)> {
    let scale = precision_and_scale(input.data_type()).map_or(0, |(_, scale)| scale);
    let exact_below = if scale > EXACT_POWER_OF_TEN_MAX {
        0.0
    } else {
        10_f64.powi(DOUBLE_DIGITS as i32 - i32::from(scale))
    };
    let approximate = cast_to_doubles(input)?;
    if approximate.values().iter().all(|value| value.abs() < exact_below) {
        return Ok((approximate, false));
    }
    let (texts, mut is_rounded) = (ArrayFormatter::try_new(input, &FormatOptions::new())?, false);
    let nearest = |(row, value): (usize, Option<f64>)| {
        if value?.abs() < exact_below {
            return value;
        }
        let text = texts.value(row).to_string();
        let significant = text.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
        is_rounded |=
            significant > DOUBLE_DIGITS as usize || value?.abs() >= 10_f64.powi(DOUBLE_DIGITS as i32);
        text.parse().ok()
    };
    let values = approximate.iter().enumerate().map(nearest).collect();
    Ok((values, is_rounded))
}

/// Casts strings or doubles to a floating-point type. A value that would overflow to infinity or underflow to zero becomes NULL.
fn cast_to_floats(input: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let values = cast(input, to)?;
    if input.data_type() == to {
        return Ok(values);
    }
    let texts = ArrayFormatter::try_new(input, &FormatOptions::new())?;
    let is_lost = |(row, value): (usize, Option<f64>)| {
        let has_digits = || {
            Digits::of_text(&texts.value(row).to_string())
                .is_some_and(|digits| digits.whole > 0 || digits.scale > 0)
        };
        Some(value.is_some_and(|value| (value.is_infinite() || value == 0.0) && has_digits()))
    };
    let lost: BooleanArray = cast_to_doubles(&values)?.iter().enumerate().map(is_lost).collect();
    Ok(if lost.true_count() == 0 { values } else { nullif(&values, &lost)? })
}
