//! Pure division of decimals in the views of releases up to 0.1.4. Arrow's kernel cuts a quotient off four places after the scale of its dividend.
//!
//! Contract: a quotient is a double, as in DuckDB, or a decimal of at least [`QUOTIENT_SCALE`] places. Both are rounded from the exact
//! value.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, Decimal256Array, Float64Array},
        compute::{cast, try_binary},
        datatypes::{DataType, Decimal128Type, Decimal256Type, Float64Type, i256},
        error::ArrowError,
    },
    error::Result,
};

use super::{
    digits::{DOUBLE_DIGITS, Digits},
    numeric::rounded_quotient,
};

/// The least number of decimal places of a quotient or an average that is a decimal.
pub(super) const QUOTIENT_SCALE: u32 = 24;
/// A decimal quotient whose unscaled value is below this has lost significant digits.
const UNSCALED_QUOTIENT_MIN: i128 = 1_000_000_000;

/// Returns the type of a decimal quotient.
pub(super) fn decimal_quotient_type(dividend: Digits, divisor: Digits) -> DataType {
    let scale = dividend.scale.max(QUOTIENT_SCALE);
    DataType::Decimal256((dividend.whole + divisor.scale + scale + 1).min(76) as u8, scale as i8)
}

/// Divides two columns of integers or decimals. Also returns whether `to` lacks digits that matter: those of a dividend that is too long
/// for a double, or those of a quotient that is too small for a decimal.
pub(super) fn divide(
    dividends: &ArrayRef,
    divisors: &ArrayRef,
    to: &DataType,
) -> Result<(ArrayRef, bool), ArrowError> {
    let scale =
        |values: &ArrayRef| Digits::of_type(values.data_type()).map_or(0, |digits| digits.scale as i8);
    let exponent = i32::from(scale(divisors)) - i32::from(scale(dividends));
    let has_lost_digits = std::cell::Cell::new(false);
    let quotients: ArrayRef = if let DataType::Decimal256(_, to_scale) = to {
        let unscaled = |values: &ArrayRef| cast(values, &DataType::Decimal256(76, scale(values)));
        let (dividends, divisors) = (unscaled(dividends)?, unscaled(divisors)?);
        let each = |dividend: i256, divisor: i256| {
            if divisor == i256::ZERO {
                return Err(ArrowError::DivideByZero);
            }
            let (quotient, is_exact) =
                rounded_quotient(dividend, divisor, (exponent + i32::from(*to_scale)) as u32)
                    .ok_or_else(|| ArrowError::ArithmeticOverflow(String::new()))?;
            has_lost_digits.update(|lost| {
                lost || !is_exact && quotient.wrapping_abs() < i256::from_i128(UNSCALED_QUOTIENT_MIN)
            });
            Ok(quotient)
        };
        let quotients: Decimal256Array = try_binary(
            dividends.as_primitive::<Decimal256Type>(),
            divisors.as_primitive::<Decimal256Type>(),
            each,
        )?;
        Arc::new(quotients.with_data_type(to.clone()))
    } else {
        let unscaled = |values: &ArrayRef| cast(values, &DataType::Decimal128(38, scale(values)));
        let (dividends, divisors) = (unscaled(dividends)?, unscaled(divisors)?);
        let each = |dividend: i128, divisor: i128| {
            if divisor == 0 {
                return Err(ArrowError::DivideByZero);
            }
            let (quotient, is_long) = double_quotient(dividend, divisor, exponent);
            has_lost_digits.update(|lost| lost || is_long);
            Ok(quotient)
        };
        let quotients: Float64Array = try_binary(
            dividends.as_primitive::<Decimal128Type>(),
            divisors.as_primitive::<Decimal128Type>(),
            each,
        )?;
        Arc::new(quotients)
    };
    Ok((quotients, has_lost_digits.get()))
}

/// Returns `dividend / divisor * 10^exponent`, and whether the dividend has more significant digits than a double preserves.
///
/// It divides whole numbers, which doubles hold exactly, so 0.3 / 0.1 is 3.
pub(super) fn double_quotient(dividend: i128, divisor: i128, exponent: i32) -> (f64, bool) {
    const SHORT_MAX: u128 = 10_u128.pow(DOUBLE_DIGITS) - 1;
    let shorten = |mut number: i128| {
        let mut zeros = 0;
        while number.unsigned_abs() > SHORT_MAX && number % 10 == 0 {
            (number, zeros) = (number / 10, zeros + 1);
        }
        (number, zeros)
    };
    let ((dividend, dividend_zeros), (divisor, divisor_zeros)) = (shorten(dividend), shorten(divisor));
    let exponent = exponent + dividend_zeros - divisor_zeros;
    let scaled = |number: i128, exponent: i32| {
        let power = 10_i128.checked_pow(exponent.max(0) as u32);
        power
            .and_then(|power| number.checked_mul(power))
            .map_or_else(|| number as f64 * 10_f64.powi(exponent), |number| number as f64)
    };
    let (mut left, mut right) = (scaled(dividend, exponent), scaled(divisor, -exponent));
    if left.abs().max(right.abs()) > SHORT_MAX as f64 {
        // A common power of ten may be all that makes the operands inexact.
        let common = (1..DOUBLE_DIGITS).map(|zeros| 10_i128.pow(zeros));
        let short = if exponent > 0 { divisor } else { dividend };
        let zeros =
            common.take_while(|power| short % power == 0).count().min(exponent.unsigned_abs() as usize)
                as u32;
        (left, right) = match exponent > 0 {
            true => (scaled(dividend, exponent - zeros.cast_signed()), (divisor / 10_i128.pow(zeros)) as f64),
            false => {
                ((dividend / 10_i128.pow(zeros)) as f64, scaled(divisor, -exponent - zeros.cast_signed()))
            }
        };
    }
    // Adding zero turns -0.0 into 0.0.
    (left / right + 0.0, dividend.unsigned_abs() > SHORT_MAX)
}

/// Rounds doubles that stand for quotients of decimals. The double of 2.01 / 2 is slightly below 1.005, and must still round to 1.01.
pub(super) fn round_quotients(quotients: &ArrayRef, places: u8) -> ArrayRef {
    let power = 10_f64.powi(places.into());
    Arc::new(quotients.as_primitive::<Float64Type>().unary::<_, Float64Type>(|quotient| {
        match quotient * power {
            // The few roundings that a quotient has been through are far below the last place.
            scaled if scaled.abs() < 1e12 => (scaled * (1.0 + 2.0 * f64::EPSILON)).round() / power + 0.0,
            scaled if scaled.abs() < 1e16 => scaled.round() / power,
            _ => quotient,
        }
    }))
}
