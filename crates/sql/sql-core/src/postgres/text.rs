//! The text forms of values, as PostgreSQL writes and reads them. No I/O.

use std::fmt::{Display, LowerExp};

use chrono::{Datelike as _, NaiveDate, NaiveTime};
use datafusion::{
    arrow::{
        array::{Array, AsArray as _},
        datatypes::{DataType, Float32Type, Float64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit},
        util::display::array_value_to_string,
    },
    common::exec_datafusion_err,
    error::Result,
};

use super::interval::{self, SECOND_NANOS};
use crate::{
    exact::trim_quotient,
    time::{DAY_NANOS, ParsedTime, unit_nanos},
};

/// Returns a date or a timestamp as nanoseconds since 1970, and a time of day as those since midnight.
pub(super) fn nanos_at(column: &dyn Array, row: usize) -> i128 {
    use datafusion::arrow::datatypes as types;
    macro_rules! count {
        ($type:ident) => {
            i128::from(column.as_primitive::<types::$type>().value(row))
        };
    }
    match *column.data_type() {
        DataType::Date32 => count!(Date32Type) * DAY_NANOS,
        DataType::Time64(TimeUnit::Nanosecond) => count!(Time64NanosecondType),
        DataType::Timestamp(unit, _) => {
            let count = match unit {
                TimeUnit::Second => count!(TimestampSecondType),
                TimeUnit::Millisecond => count!(TimestampMillisecondType),
                TimeUnit::Microsecond => count!(TimestampMicrosecondType),
                TimeUnit::Nanosecond => count!(TimestampNanosecondType),
            };
            count * unit_nanos(unit)
        }
        ref other => unreachable!("overloads coerce their times, and got {other}"),
    }
}

/// Returns the text in which PostgreSQL sends a value that is not NULL. Types that it lacks have Arrow's text.
pub(super) fn format(column: &dyn Array, row: usize) -> Result<String> {
    Ok(match column.data_type() {
        DataType::Boolean => if column.as_boolean().value(row) { "t" } else { "f" }.to_owned(),
        DataType::Float32 => format_float(column.as_primitive::<Float32Type>().value(row), 6),
        DataType::Float64 => format_float(column.as_primitive::<Float64Type>().value(row), 15),
        DataType::Time64(TimeUnit::Nanosecond) => interval::format_clock(nanos_at(column, row)),
        DataType::Interval(IntervalUnit::MonthDayNano) => {
            interval::format(column.as_primitive::<IntervalMonthDayNanoType>().value(row))
        }
        kind @ (DataType::Date32 | DataType::Timestamp(..)) => {
            let time = interval::to_date_time(nanos_at(column, row))
                .ok_or_else(|| exec_datafusion_err!("a time is out of range"))?;
            let ((is_common_era, year), clock) =
                (time.year_ce(), interval::format_clock(interval::nanos_of_day(time.time())));
            let clock = match kind {
                DataType::Timestamp(_, zone) => {
                    format!(" {clock}{}", if zone.is_some() { "+00" } else { "" })
                }
                _ => String::new(),
            };
            format!(
                "{year:04}-{:02}-{:02}{clock}{}",
                time.month(),
                time.day(),
                if is_common_era { "" } else { " BC" }
            )
        }
        DataType::Binary | DataType::BinaryView | DataType::LargeBinary => {
            format!("\\x{}", array_value_to_string(column, row)?)
        }
        DataType::List(_) => {
            let items = column.as_list::<i32>().value(row);
            let item = |at| match items.logical_nulls().is_some_and(|nulls| nulls.is_null(at)) {
                true => Ok("NULL".to_owned()),
                false if matches!(items.data_type(), DataType::List(_)) => format(&items, at),
                false => format(&items, at).map(quote_item),
            };
            format!("{{{}}}", (0..items.len()).map(item).collect::<Result<Vec<_>>>()?.join(","))
        }
        other => trim_quotient(&array_value_to_string(column, row)?, other).to_owned(),
    })
}

/// Writes the shortest digits, with an exponent for numbers below 0.0001 and from `10^exponent_min` on.
fn format_float<T: Display + LowerExp>(value: T, exponent_min: i32) -> String {
    let scientific = format!("{value:e}");
    match scientific
        .split_once('e')
        .and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)))
    {
        Some((_, exponent)) if (-4..exponent_min).contains(&exponent) => value.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None => scientific.replace("inf", "Infinity"),
    }
}

fn quote_item(item: String) -> String {
    let is_special = |character: char| character.is_ascii_whitespace() || "{},\"\\".contains(character);
    match item.is_empty() || item.eq_ignore_ascii_case("null") || item.contains(is_special) {
        true => format!("\"{}\"", item.replace('\\', "\\\\").replace('"', "\\\"")),
        false => item,
    }
}

/// Parses the items of a one-dimensional array such as `{1,"a b",NULL}`.
pub(super) fn parse_list(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        let end = if let Some(quoted) = rest.strip_prefix('"') {
            let (mut item, mut characters) = (String::new(), quoted.chars());
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    other => item.push(other),
                }
            }
            items.push(Some(item));
            characters.as_str().trim_start()
        } else {
            let (item, end) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let item =
                Some(item.trim()).filter(|item| !item.is_empty() && !item.contains(['{', '}', '"', '\\']))?;
            items.push((!item.eq_ignore_ascii_case("null")).then(|| item.to_owned()));
            end
        };
        rest = if end.is_empty() {
            end
        } else {
            Some(end.strip_prefix(',')?.trim_start()).filter(|rest| !rest.is_empty())?
        };
    }
    Some(items)
}

/// Parses bytes in hex after `\x`, or as text in which `\\` is a backslash and `\101` a byte in octal.
pub(super) fn parse_bytes(text: &str) -> Option<Vec<u8>> {
    let byte = |digits: &[u8], radix| {
        u8::from_str_radix(str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?, radix).ok()
    };
    if let Some(hex) = text.strip_prefix("\\x") {
        return hex.as_bytes().chunks(2).map(|pair| byte(pair, 16).filter(|_| pair.len() == 2)).collect();
    }
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(&next) = rest.split_off_first() {
        bytes.push(match (next, rest.first()) {
            (b'\\', Some(b'\\')) => *rest.split_off_first()?,
            (b'\\', _) => byte(rest.split_off(..3)?, 8)?,
            _ => next,
        });
    }
    Some(bytes)
}

/// The parts of the text of a timestamp.
pub(super) struct Reading<'a> {
    /// The reading of the clock, in nanoseconds since 1970.
    pub(super) local_nanos: i128,
    /// The offset or the name of the zone, or an empty text.
    pub(super) zone: &'a str,
}

/// Parses a date, with or without a time of day and a zone.
pub(super) fn parse_timestamp(text: &str) -> Option<Reading<'_>> {
    const DATE_FORMS: [&str; 9] = [
        "%Y-%m-%d",
        "%Y/%m/%d",
        "%m/%d/%Y",
        "%Y%m%d",
        "%B %d, %Y",
        "%B %d %Y",
        "%d %B %Y",
        "%d-%B-%Y",
        "%Y-%B-%d",
    ];
    let text = text.trim();
    if text.eq_ignore_ascii_case("epoch") {
        return Some(Reading { local_nanos: 0, zone: "" });
    }
    if let Some(time) = ParsedTime::parse_rfc3339(text).filter(|time| !time.has_zone) {
        return Some(Reading { local_nanos: time.nanos, zone: "" });
    }
    // A year of fewer than four digits would be a guess.
    let has_year = |date: &NaiveDate| date.year() > 0 && text.contains(&format!("{:04}", date.year()));
    let (date, rest) = DATE_FORMS.iter().find_map(|form| {
        NaiveDate::parse_and_remainder(text, form).ok().filter(|(date, _)| has_year(date))
    })?;
    let clock = rest.strip_prefix(['T', 't', ' ']).unwrap_or(rest).trim_start();
    let (nanos, zone) = if clock.starts_with(|first: char| first.is_ascii_digit()) && clock != rest {
        parse_clock(clock)?
    } else {
        (0, clock)
    };
    Some(Reading { local_nanos: interval::to_nanos(date.and_time(NaiveTime::MIN)) + nanos, zone })
}

/// Parses a time of day such as `7:30`, `07:30:15.5` or `7:30 pm`, and returns it with the text after it.
pub(super) fn parse_clock(text: &str) -> Option<(i128, &str)> {
    let (clock, rest) = text.split_at(
        text.find(|next: char| !next.is_ascii_digit() && !":.".contains(next)).unwrap_or(text.len()),
    );
    let nanos = i128::from(interval::parse(clock, "")?.nanoseconds);
    let (rest, half_day) = (rest.trim_start(), 12 * 3600 * SECOND_NANOS);
    match rest.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some(half @ ("am" | "pm")) if !rest[2..].starts_with(char::is_alphabetic) => (nanos
            < half_day + 3600 * SECOND_NANOS)
            .then(|| (nanos % half_day + if half == "pm" { half_day } else { 0 }, rest[2..].trim_start())),
        _ => (nanos <= DAY_NANOS).then_some((nanos, rest)),
    }
}

#[cfg(test)]
#[test]
fn reads_and_writes_the_forms_of_postgres() {
    assert_eq!(
        [1.0, 1e15, 0.000_015, f64::NEG_INFINITY].map(|value| format_float(value, 15)),
        ["1", "1e+15", "1.5e-05", "-Infinity"]
    );
    assert_eq!(parse_list(r#"{ a , "b\"," ,null}"#), Some(vec![Some("a".into()), Some("b\",".into()), None]));
    assert_eq!([parse_list("{a,}"), parse_list("{{a}}")], [None, None]);
    let read = |text| parse_timestamp(text).map(|time| (time.local_nanos / SECOND_NANOS, time.zone));
    assert_eq!(read("1970-01-02 1:00 pm +02"), Some((133_200, "+02")));
    assert_eq!(read("Jan 1, 1970 00:01 America/Lima"), Some((60, "America/Lima")));
    assert_eq!([read("1/2/03"), read("1970-01-01 25:00")], [None, None]);
}
