//! Times as records have them: texts in RFC 3339, and numbers since 1970.
//!
//! Contract: a number counts milliseconds, unless it is a time between September 2001 and 2199 in seconds, microseconds or nanoseconds.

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
const RECENT_S: Range<i64> = 1_000_000_000..YEAR_2200_S;

/// A point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Time {
    /// Since 1970 in UTC. A text without a zone is taken for UTC.
    pub(crate) nanos: i128,
    /// False if digits after the nanoseconds were lost, and for a leap second.
    pub(crate) is_exact: bool,
    pub(crate) has_zone: bool,
}

impl Time {
    /// A date and a time of day to the second or finer, with or without an offset.
    pub(crate) fn rfc3339(text: &str) -> Option<Self> {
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
        let in_utc = if zone.len() <= 1 { in_utc(text.as_bytes(), digits) } else { None };
        Some(Self { nanos: in_utc.or_else(|| parsed(text))?, is_exact, has_zone: !zone.is_empty() })
    }

    /// Any spelling of a time: also a date alone, the name of a zone, or a number of at least ten digits.
    pub(crate) fn any(text: &str) -> Option<Self> {
        Self::rfc3339(text)
            .or_else(|| any_date(text))
            .or_else(|| Self::since_1970(&Number::parse(text).filter(|number| number.whole_digits() >= 10)?))
            .or_else(|| Some(Self { nanos: parsed(text)?, is_exact: true, has_zone: false }))
    }

    pub(crate) fn since_1970(number: &Number<'_>) -> Option<Self> {
        let whole = number.scaled(0)?.0.to_i128()?.try_into().ok()?;
        let (nanos, is_exact) = number.scaled(unit_digits(whole) as i8)?;
        Some(Self { nanos: nanos.to_i128()?, is_exact, has_zone: true })
    }

    /// The count of a unit, and whether nothing is lost by it.
    pub(crate) fn in_units_of(self, unit_nanos: i128) -> Option<(i64, bool)> {
        // Dividing 128 bits is slow.
        let (count, rest) = match i64::try_from(self.nanos) {
            Ok(nanos) => (nanos.div_euclid(unit_nanos as i64), (nanos % unit_nanos as i64).into()),
            Err(_) => (self.nanos.div_euclid(unit_nanos).try_into().ok()?, self.nanos % unit_nanos),
        };
        Some((count, self.is_exact && rest == 0))
    }
}

/// The midnight of a text such as `2026-01-31`.
pub(crate) fn date(text: &str) -> Option<Time> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text.as_bytes() else { return None };
    Some(Time { nanos: parsed(text)?, is_exact: true, has_zone: false })
}

/// The same of `20260131` and `2026-1-31`.
pub(crate) fn any_date(text: &str) -> Option<Time> {
    let days = Date32Type::parse(text).filter(|_| text.len() <= 10)?;
    Some(Time { nanos: i128::from(days) * DAY_NANOS, is_exact: true, has_zone: false })
}

pub(crate) fn unit_nanos(unit: TimeUnit) -> i128 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    }
}

/// The most common form, several times faster than [`parsed`]. The text's separators are checked.
fn in_utc(text: &[u8], fraction: &[u8]) -> Option<i128> {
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

fn parsed(text: &str) -> Option<i128> {
    let time = string_to_datetime(&Utc, text).ok()?;
    Some(i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos()))
}

/// The unit of a number since 1970 is 10 to this power nanoseconds.
fn unit_digits(number: i64) -> u32 {
    [9, 3, 0].into_iter().find(|digits| RECENT_S.contains(&(number / 10_i64.pow(9 - digits)))).unwrap_or(6)
}

/// Timestamps, texts (RFC 3339) or numbers since 1970, in whole milliseconds. Other values, and times outside the years 1970 to 2199, are NULL.
///
/// # Errors
/// If the column's type can't be a time.
pub fn event_times(column: &dyn Array) -> Result<TimestampNanosecondArray> {
    let valid = |ms: i64| (0..YEAR_2200_S * 1000).contains(&ms).then(|| ms * 1_000_000);
    let nanos: TimestampNanosecondArray = match column.data_type() {
        whole if whole.is_integer() || matches!(whole, DataType::Decimal128(_, 0)) => {
            let of = |number: i64| match unit_digits(number) {
                9 => number * 1000,
                digits => number / 10_i64.pow(6 - digits),
            };
            cast(column, &DataType::Int64)?.as_primitive::<Int64Type>().unary_opt(|number| valid(of(number)))
        }
        other if other.is_numeric() => {
            let of = |number: f64| match unit_digits(number as i64) {
                // A double of seconds is not exact below a microsecond.
                9 => (number * 1e6).round() as i64 / 1000,
                digits => number.floor() as i64 / 10_i64.pow(6 - digits),
            };
            let numbers = cast(column, &DataType::Float64)?;
            numbers
                .as_primitive::<Float64Type>()
                .unary_opt(|number| valid(of(number)).filter(|_| number >= 0.0))
        }
        text if text.is_string() => {
            let of = |text: &str| valid(Time::any(text.trim())?.in_units_of(1_000_000)?.0);
            cast(column, &DataType::Utf8)?.as_string::<i32>().iter().map(|text| of(text?)).collect()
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
fn units_are_recognised() {
    use datafusion::arrow::array::{Float64Array, Int64Array, StringArray};
    let ms = |column: &dyn Array| {
        event_times(column).unwrap().iter().map(|nanos| Some(nanos? / 1_000_000)).collect::<Vec<_>>()
    };
    let now = 1_767_225_600_i64;
    let units = Int64Array::from([1, 1000, 1_000_000, 1_000_000_000].map(|unit| now * unit).to_vec());
    assert_eq!(ms(&units), [Some(now * 1000); 4]);
    assert_eq!(ms(&Int64Array::from(vec![61_000, -1, 253_402_300_799_000])), [Some(61_000), None, None]);
    assert_eq!(ms(&Float64Array::from(vec![1_767_225_600.001, f64::NAN])), [Some(now * 1000 + 1), None]);
    let texts = StringArray::from(vec!["2026-01-01T01:00:00+01:00", "1767225600", "soon"]);
    assert_eq!(ms(&texts), [Some(now * 1000), Some(now * 1000), None]);
}
