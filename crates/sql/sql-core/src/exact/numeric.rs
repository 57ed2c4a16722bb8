//! Pure division of exact numbers, to the places that PostgreSQL gives.
//!
//! Contract: a quotient is rounded as in PostgreSQL, whose places depend on the values, and is then padded to the fixed places of its type.

use std::{cell::Cell, sync::Arc};

use datafusion::arrow::{
    array::{ArrayRef, ArrowNativeTypeOp, AsArray as _, PrimitiveArray},
    compute::{cast, try_binary},
    datatypes::{DataType, Decimal128Type, Decimal256Type, DecimalType, i256},
    error::ArrowError,
};

use super::digits::Digits;

/// The least places of a quotient's type. PostgreSQL has no more for quotients from 0.0001 on.
const SCALE_MIN: u32 = 20;
/// With more places, 38 digits would leave too few whole ones.
pub(super) const NARROW_SCALE_MAX: u32 = 24;
const WIDE_SCALE_MIN: u32 = 32;
/// PostgreSQL counts digits in groups of four, and gives a quotient at least four groups.
const GROUP_DIGITS: i32 = 4;
const SIGNIFICANT_DIGITS: i32 = 16;
/// A quotient whose unscaled value is below this has lost significant digits.
const UNSCALED_MIN: i128 = 10_i128.pow(12);

/// Returns the type of a quotient of these types, or `None` if one is not exact.
pub(super) fn quotient_type(dividend: &DataType, divisor: &DataType, is_wide: bool) -> Option<DataType> {
    let is_long = [dividend, divisor].iter().any(|operand| matches!(operand, DataType::Decimal256(..)));
    let (dividend, divisor) = (Digits::of_type(dividend)?, Digits::of_type(divisor)?);
    let scale = dividend.scale.max(divisor.scale);
    Some(match is_wide || is_long || scale > NARROW_SCALE_MAX {
        true => Digits { whole: dividend.whole + divisor.scale + 1, scale: scale.max(WIDE_SCALE_MIN) }
            .decimal256_type(),
        false => DataType::Decimal128(38, scale.max(SCALE_MIN) as i8),
    })
}

/// Returns whether a type is that of a quotient, or of arithmetic with one. Its trailing zeros say nothing, and its last digits little.
pub fn is_quotient_type(data_type: &DataType) -> bool {
    match *data_type {
        DataType::Decimal128(38, scale @ 0..) => (SCALE_MIN..=NARROW_SCALE_MAX).contains(&(scale as u32)),
        DataType::Decimal256(_, scale @ 0..) => scale as u32 >= WIDE_SCALE_MIN,
        _ => false,
    }
}

/// Drops the trailing zeros from the text of a value if [`is_quotient_type`], except for one after the point.
pub fn trim_quotient<'a>(text: &'a str, data_type: &DataType) -> &'a str {
    if !is_quotient_type(data_type) {
        return text;
    }
    let trimmed = text.trim_end_matches('0');
    &text[..trimmed.len() + usize::from(trimmed.ends_with('.'))]
}

/// Divides two columns of integers or decimals. Also returns whether a quotient is too small to keep twelve digits.
pub(super) fn divide(
    dividends: &ArrayRef,
    divisors: &ArrayRef,
    to: &DataType,
) -> Result<(ArrayRef, bool), ArrowError> {
    match *to {
        DataType::Decimal128(_, scale) => {
            divide_as::<Decimal128Type>(dividends, divisors, to, scale, i256::from_i128, i256::to_i128)
        }
        DataType::Decimal256(_, scale) => {
            divide_as::<Decimal256Type>(dividends, divisors, to, scale, |wide| wide, Some)
        }
        _ => unreachable!("a quotient is a decimal"),
    }
}

fn divide_as<T: DecimalType>(
    dividends: &ArrayRef,
    divisors: &ArrayRef,
    to: &DataType,
    scale: i8,
    widen: impl Fn(T::Native) -> i256,
    narrow: impl Fn(i256) -> Option<T::Native>,
) -> Result<(ArrayRef, bool), ArrowError> {
    let scale_of =
        |values: &ArrayRef| Digits::of_type(values.data_type()).map_or(0, |digits| digits.scale as i8);
    let unscaled = |values: &ArrayRef| cast(values, &T::TYPE_CONSTRUCTOR(T::MAX_PRECISION, scale_of(values)));
    let scales = Scales {
        dividend: scale_of(dividends).into(),
        divisor: scale_of(divisors).into(),
        result: scale.into(),
    };
    let has_lost_digits = Cell::new(false);
    let each = |dividend: T::Native, divisor: T::Native| {
        if divisor.is_zero() {
            return Err(ArrowError::DivideByZero);
        }
        let overflow = || ArrowError::ArithmeticOverflow(String::new());
        let (quotient, is_exact) = scales.divide(widen(dividend), widen(divisor)).ok_or_else(overflow)?;
        has_lost_digits
            .update(|lost| lost || !is_exact && quotient.wrapping_abs() < i256::from_i128(UNSCALED_MIN));
        narrow(quotient).ok_or_else(overflow)
    };
    let quotients: PrimitiveArray<T> =
        try_binary(unscaled(dividends)?.as_primitive::<T>(), unscaled(divisors)?.as_primitive::<T>(), each)?;
    Ok((Arc::new(quotients.with_data_type(to.clone())), has_lost_digits.get()))
}

/// The places of the operands' types, and of the result's, which has at least as many.
#[derive(Clone, Copy)]
struct Scales {
    dividend: i32,
    divisor: i32,
    result: i32,
}

impl Scales {
    /// Returns the unscaled quotient and whether it is exact, or `None` on overflow.
    fn divide(self, dividend: i256, divisor: i256) -> Option<(i256, bool)> {
        let (upper, lower) = (leading_group(dividend, self.dividend)?, leading_group(divisor, self.divisor)?);
        let weight = upper.0 - lower.0 - i32::from(upper.1 <= lower.1);
        let places =
            (SIGNIFICANT_DIGITS - weight * GROUP_DIGITS).clamp(self.dividend.max(self.divisor), self.result);
        let (quotient, is_exact) =
            rounded_quotient(dividend, divisor, (places + self.divisor - self.dividend) as u32)?;
        Some((quotient.checked_mul(power_of_ten(self.result - places)?)?, is_exact))
    }
}

/// Returns the position and the value of a number's first digit in base 10,000.
fn leading_group(unscaled: i256, scale: i32) -> Option<(i32, i256)> {
    if unscaled == i256::ZERO {
        return Some((0, i256::ZERO));
    }
    let size = unscaled.checked_abs()?;
    let digits = Decimal256Type::MAX_FOR_EACH_PRECISION.partition_point(|max| *max < size) as i32;
    let weight = (digits - 1 - scale).div_euclid(GROUP_DIGITS);
    let shift = weight * GROUP_DIGITS + scale;
    let power = power_of_ten(shift.abs())?;
    Some((weight, if shift < 0 { size * power } else { size / power }))
}

/// Returns `dividend * 10^places / divisor`, with halves rounded away from zero, and whether it is exact. Returns `None` on overflow.
pub(super) fn rounded_quotient(dividend: i256, divisor: i256, places: u32) -> Option<(i256, bool)> {
    let (ten, is_negative) = (i256::from_i128(10), dividend.is_negative() != divisor.is_negative());
    let (dividend, divisor) = (dividend.checked_abs()?, divisor.checked_abs()?);
    // If the scaled dividend does not fit, long division finds the places one at a time.
    let scaled = power_of_ten(places.cast_signed()).and_then(|power| dividend.checked_mul(power));
    let (dividend, places_left) = scaled.map_or((dividend, places), |scaled| (scaled, 0));
    let mut quotient = dividend / divisor;
    let mut rest = dividend - quotient * divisor;
    for _ in 0..places_left {
        rest = rest.checked_mul(ten)?;
        (quotient, rest) = (quotient.checked_mul(ten)?.checked_add(rest / divisor)?, rest % divisor);
    }
    if rest >= divisor - rest {
        quotient = quotient.checked_add(i256::ONE)?;
    }
    Some((if is_negative { -quotient } else { quotient }, rest == i256::ZERO))
}

fn power_of_ten(exponent: i32) -> Option<i256> {
    Some(*Decimal256Type::MAX_FOR_EACH_PRECISION.get(usize::try_from(exponent).ok()?)? + i256::ONE)
}

#[cfg(test)]
#[test]
fn quotients_have_the_places_of_postgres() {
    let text = |dividend: i128, divisor: i128| {
        let scales = Scales { dividend: 1, divisor: 0, result: 20 };
        let (quotient, _) = scales.divide(i256::from_i128(dividend), i256::from_i128(divisor)).unwrap();
        let padded = Decimal256Type::format_decimal(quotient, 38, 20);
        trim_quotient(&padded, &DataType::Decimal128(38, 20)).to_owned()
    };
    assert_eq!(text(10, 3), "0.33333333333333333333");
    assert_eq!(text(-200, 3), "-6.6666666666666667");
    assert_eq!(text(1_000_000, 3), "33333.333333333333");
    assert_eq!([text(290, 100), text(300, 10), text(0, 7)], ["0.29", "3.0", "0.0"]);
}
