//! Parses the timestamps in records: RFC 3339 strings, and numbers since the Unix epoch.
//!
//! Contract: a number counts milliseconds, unless reading it as seconds, microseconds or nanoseconds gives a time between September 2001
//! and 2199.

use std::ops::Range;

use chrono::{NaiveDate, Utc};
use datafusion::{
    arrow::{
        array::{Array, AsArray as _, TimestampNanosecondArray},
        compute::{
            cast,
            kernels::cast_utils::{Parser as _, string_to_datetime},
        },
        datatypes::{DataType, Date32Type, Float64Type, Int64Type, TimeUnit},
    },
    error::Result,
};

use crate::number::Number;

pub(crate) const DAY_NANOS: i128 = 86_400_000_000_000;
const YEAR_2200_S: i64 = 7_258_118_400;
const PLAUSIBLE_EPOCH_S: Range<i64> = 1_000_000_000..YEAR_2200_S;

/// A parsed timestamp, with a range beyond that of 64-bit nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ParsedTime {
    /// Nanoseconds since the Unix epoch. A text without a time zone is assumed to be in UTC.
    pub(crate) nanos: i128,
    /// False if digits beyond nanosecond precision were dropped, or if the time is a leap second.
    pub(crate) is_exact: bool,
    pub(crate) has_zone: bool,
}

impl ParsedTime {
    /// Parses a date and a time of day with at least seconds, with or without a UTC offset.
    pub(crate) fn parse_rfc3339(text: &str) -> Option<Self> {
        let [_, _, _, _, b'-', _, _, b'-', _, _, b'T' | b't' | b' ', _, _, b':', _, _, b':', _, _, rest @ ..] =
            text.as_bytes()
        else {
            return None;
        };
        let fraction = rest.strip_prefix(b".").unwrap_or_default();
        let (digits, zone) = match fraction.iter().take_while(|byte| byte.is_ascii_digit()).count() {
            0 => (&[][..], rest),
            count => fraction.split_at(count),
        };
        if !matches!(zone, [] | [b'Z' | b'z'] | [b'+' | b'-', ..]) {
            return None;
        }
        let is_exact = digits.iter().skip(9).all(|digit| *digit == b'0') && text.as_bytes()[17] != b'6';
        let in_utc = if zone.len() <= 1 { parse_utc_fast(text.as_bytes(), digits) } else { None };
        Some(Self { nanos: in_utc.or_else(|| parse_with_arrow(text))?, is_exact, has_zone: !zone.is_empty() })
    }

    /// Parses any supported form of a timestamp: also a date alone, a named time zone, or a number of at least ten digits.
    pub(crate) fn any(text: &str) -> Option<Self> {
        Self::parse_rfc3339(text)
            .or_else(|| parse_date_leniently(text))
            .or_else(|| {
                Self::from_epoch_number(&Number::parse(text).filter(|number| number.whole_digits() >= 10)?)
            })
            .or_else(|| Some(Self { nanos: parse_with_arrow(text)?, is_exact: true, has_zone: false }))
    }

    pub(crate) fn from_epoch_number(number: &Number<'_>) -> Option<Self> {
        let whole = number.scaled(0)?.0.to_i128()?.try_into().ok()?;
        let (nanos, is_exact) = number.scaled(guess_unit_exponent(whole) as i8)?;
        Some(Self { nanos: nanos.to_i128()?, is_exact, has_zone: true })
    }

    /// Returns the time as a count of units since the epoch, and whether that count is exact.
    pub(crate) fn in_units_of(self, unit_nanos: i128) -> Option<(i64, bool)> {
        // Use 64-bit division if possible, because 128-bit division is slow.
        let (count, rest) = match i64::try_from(self.nanos) {
            Ok(nanos) => (nanos.div_euclid(unit_nanos as i64), (nanos % unit_nanos as i64).into()),
            Err(_) => (self.nanos.div_euclid(unit_nanos).try_into().ok()?, self.nanos % unit_nanos),
        };
        Some((count, self.is_exact && rest == 0))
    }
}

/// Parses a date such as `2026-01-31`, and returns its midnight in UTC.
pub(crate) fn parse_date(text: &str) -> Option<ParsedTime> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text.as_bytes() else { return None };
    Some(ParsedTime { nanos: parse_with_arrow(text)?, is_exact: true, has_zone: false })
}

/// Like `parse_date`, but also accepts forms such as `20260131` and `2026-1-31`.
pub(crate) fn parse_date_leniently(text: &str) -> Option<ParsedTime> {
    let days = Date32Type::parse(text).filter(|_| text.len() <= 10)?;
    Some(ParsedTime { nanos: i128::from(days) * DAY_NANOS, is_exact: true, has_zone: false })
}

pub(crate) fn unit_nanos(unit: TimeUnit) -> i128 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

/// Fast path for the most common form, a time in UTC. It is several times faster than [`parse_with_arrow`]. The caller must have checked the
/// separators.
fn parse_utc_fast(text: &[u8], fraction: &[u8]) -> Option<i128> {
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0, |number: u32, digit| Some(number * 10 + char::from(*digit).to_digit(10)?))
    };
    let date = NaiveDate::from_ymd_opt(
        number(&text[..4])?.cast_signed(),
        number(&text[5..7])?,
        number(&text[8..10])?,
    )?;
    let time = date.and_hms_opt(number(&text[11..13])?, number(&text[14..16])?, number(&text[17..19])?)?;
    let fraction = &fraction[..fraction.len().min(9)];
    let nanos = number(fraction)? * 10_u32.pow(9 - fraction.len() as u32);
    Some(i128::from(time.and_utc().timestamp()) * 1_000_000_000 + i128::from(nanos))
}

fn parse_with_arrow(text: &str) -> Option<i128> {
    let time = string_to_datetime(&Utc, text).ok()?;
    Some(i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos()))
}

/// Guesses the unit of a number since the epoch. Returns the exponent for which the unit is 10 to that power nanoseconds.
fn guess_unit_exponent(number: i64) -> u32 {
    [9, 3, 0]
        .into_iter()
        .find(|digits| PLAUSIBLE_EPOCH_S.contains(&(number / 10_i64.pow(9 - digits))))
        .unwrap_or(6)
}

/// Converts timestamps, RFC 3339 strings or numbers since the epoch to event times, truncated to milliseconds. Other values, and times
/// outside the years 1970 to 2199, become NULL.
///
/// # Errors
/// If the column's type can't be converted to a timestamp.
pub fn to_event_times(column: &dyn Array) -> Result<TimestampNanosecondArray> {
    let valid = |ms: i64| (0..YEAR_2200_S * 1000).contains(&ms).then(|| ms * 1_000_000);
    let nanos: TimestampNanosecondArray = match column.data_type() {
        integer if integer.is_integer() || matches!(integer, DataType::Decimal128(_, 0)) => {
            let convert = |number: i64| match guess_unit_exponent(number) {
                9 => number * 1000,
                digits => number / 10_i64.pow(6 - digits),
            };
            cast(column, &DataType::Int64)?
                .as_primitive::<Int64Type>()
                .unary_opt(|number| valid(convert(number)))
        }
        other if other.is_numeric() => {
            let convert = |number: f64| match guess_unit_exponent(number as i64) {
                // Round to microseconds first, because a double that counts seconds is not exact below that.
                9 => (number * 1e6).round() as i64 / 1000,
                digits => number.floor() as i64 / 10_i64.pow(6 - digits),
            };
            let numbers = cast(column, &DataType::Float64)?;
            numbers
                .as_primitive::<Float64Type>()
                .unary_opt(|number| valid(convert(number)).filter(|_| number >= 0.0))
        }
        text if text.is_string() => {
            let convert = |text: &str| valid(ParsedTime::any(text.trim())?.in_units_of(1_000_000)?.0);
            cast(column, &DataType::Utf8)?.as_string::<i32>().iter().map(|text| convert(text?)).collect()
        }
        _ => {
            let ms = cast(column, &DataType::Timestamp(TimeUnit::Millisecond, Some("+00:00".into())))?;
            cast(&ms, &DataType::Int64)?.as_primitive::<Int64Type>().unary_opt(valid)
        }
    };
    Ok(nanos.with_timezone_utc())
}

#[cfg(test)]
#[test]
fn detects_unit_of_epoch_numbers() {
    use datafusion::arrow::array::{Float64Array, Int64Array, StringArray};
    let ms = |column: &dyn Array| {
        to_event_times(column).unwrap().iter().map(|nanos| Some(nanos? / 1_000_000)).collect::<Vec<_>>()
    };
    let now = 1_767_225_600_i64;
    let units = Int64Array::from([1, 1000, 1_000_000, 1_000_000_000].map(|unit| now * unit).to_vec());
    assert_eq!(ms(&units), [Some(now * 1000); 4]);
    assert_eq!(ms(&Int64Array::from(vec![61_000, -1, 253_402_300_799_000])), [Some(61_000), None, None]);
    assert_eq!(ms(&Float64Array::from(vec![1_767_225_600.001, f64::NAN])), [Some(now * 1000 + 1), None]);
    let texts = StringArray::from(vec!["2026-01-01T01:00:00+01:00", "1767225600", "soon"]);
    assert_eq!(ms(&texts), [Some(now * 1000), Some(now * 1000), None]);
}
