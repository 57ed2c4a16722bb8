//! Formats and parses dates and times with PostgreSQL's template patterns, as pure functions. Month and day names are in English.

use chrono::{DateTime, Datelike as _, FixedOffset, NaiveDate, Timelike as _};
use datafusion::{
    common::{exec_datafusion_err, exec_err},
    error::Result,
};

use super::PatternToken;
use crate::excerpt;

#[rustfmt::skip]
pub(super) const PATTERN_FIELDS: &[&str] = &[
    "FM", "HH24", "HH12", "HH", "MI", "SSSSS", "SSSS", "SS", "MS", "US", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6", "AM", "PM",
    "YYYY", "YYY", "YY", "Y", "IYYY", "IYY", "IY", "IW", "IDDD", "ID", "MONTH", "MON", "MM", "DAY", "DY", "DDD", "DD", "D", "WW", "W",
    "CC", "J", "Q", "TZH", "TZM", "TZ", "OF",
];
const MONTH_NAMES: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAY_NAMES: [&str; 7] =
    ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// The Julian day number of the day before 0001-01-01.
const JULIAN_DAY_OFFSET: u32 = 1_721_425;

/// Returns the number of fractional-second digits of a field such as `MS` or `FF3`, or `None` for any other field.
fn fraction_digits(field: &str) -> Option<u32> {
    match field {
        "MS" => Some(3),
        "US" => Some(6),
        _ => field.strip_prefix("FF")?.parse().ok(),
    }
}

pub(super) fn format(time: DateTime<FixedOffset>, parts: &[PatternToken<'_>]) -> Result<String> {
    if time.year() < 1 {
        return exec_err!("to_char takes no time before the year 1, such as {time}");
    }
    let (year, week, weekday) = (time.year().unsigned_abs(), time.iso_week(), time.weekday());
    let (month, day) =
        (MONTH_NAMES[time.month0() as usize], WEEKDAY_NAMES[weekday.num_days_from_monday() as usize]);
    let offset_minutes = time.offset().local_minus_utc() / 60;
    let (sign, hours, minutes) = (
        if offset_minutes < 0 { '-' } else { '+' },
        offset_minutes.abs() / 60,
        offset_minutes.unsigned_abs() % 60,
    );
    let (mut text, mut is_padded) = (String::new(), true);
    for part in parts {
        let (field, written) = match *part {
            PatternToken::Field(field, written) => (field, written),
            PatternToken::Literal(literal) => {
                text.push(literal);
                continue;
            }
        };
        let number = |value: u32, width: usize| format!("{value:00$}", if is_padded { width } else { 0 });
        let name = |name: &str, width: usize| {
            let cased = match written.as_bytes() {
                [b'a'..=b'z', ..] => name.to_lowercase(),
                [_, b'a'..=b'z', ..] => name.to_owned(),
                _ => name.to_uppercase(),
            };
            format!("{cased:0$}", if is_padded { width } else { 0 })
        };
        let last_digits = |year: u32| number(year % 10_u32.pow(field.len() as u32), field.len());
        text += &match field {
            "FM" => String::new(),
            "HH24" => number(time.hour(), 2),
            "HH12" | "HH" => number(time.hour12().1, 2),
            "MI" => number(time.minute(), 2),
            "SS" => number(time.second(), 2),
            "SSSS" | "SSSSS" => number(time.num_seconds_from_midnight(), 0),
            "AM" | "PM" => name(if time.hour12().0 { "PM" } else { "AM" }, 0),
            "YYYY" => number(year, 4),
            "YYY" | "YY" | "Y" => last_digits(year),
            "IYYY" => number(week.year().unsigned_abs(), 4),
            "IYY" | "IY" => last_digits(week.year().unsigned_abs()),
            "IW" => number(week.week(), 2),
            "IDDD" => number(week.week0() * 7 + weekday.number_from_monday(), 3),
            "ID" => number(weekday.number_from_monday(), 1),
            "MONTH" => name(month, 9),
            "MON" => name(&month[..3], 0),
            "MM" => number(time.month(), 2),
            "DAY" => name(day, 9),
            "DY" => name(&day[..3], 0),
            "DDD" => number(time.ordinal(), 3),
            "DD" => number(time.day(), 2),
            "D" => number(weekday.number_from_sunday(), 1),
            "WW" => number(time.ordinal0() / 7 + 1, 2),
            "W" => number(time.day0() / 7 + 1, 1),
            "CC" => number(year.div_ceil(100), 2),
            "J" => number(time.num_days_from_ce().unsigned_abs() + JULIAN_DAY_OFFSET, 0),
            "Q" => number(time.month0() / 3 + 1, 1),
            "TZM" => format!("{minutes:02}"),
            "TZ" if offset_minutes == 0 => name("UTC", 0),
            "TZ" | "OF" if minutes > 0 => format!("{sign}{hours:02}:{minutes:02}"),
            "TZ" | "OF" | "TZH" => format!("{sign}{hours:02}"),
            fraction => {
                let digits = fraction_digits(fraction).expect("no other field is left");
                format!("{:01$}", time.nanosecond() / 10_u32.pow(9 - digits), digits as usize)
            }
        };
        is_padded = field != "FM";
    }
    Ok(text)
}

/// Parses `text` with a pattern, and returns the timestamp in RFC 3339, or only its date. As in PostgreSQL, any separator matches any
/// other, and trailing fields may be missing.
pub(super) fn parse(text: &str, parts: &[PatternToken<'_>], is_date: bool) -> Result<String> {
    let mismatch = |reason: &str| {
        exec_datafusion_err!("{} does not fit its pattern: {reason}", excerpt(text.as_bytes()))
    };
    let (mut year, mut month, mut day, mut ordinal) = (1, 1, 1, None);
    let (mut hour, mut minute, mut second, mut nanos) = (0, 0, 0, 0);
    let (mut is_12_hour_clock, mut is_afternoon, mut zone, mut zone_minutes) = (false, false, None, 0);
    let mut rest = text.trim();
    for (at, part) in parts.iter().enumerate() {
        let field = match *part {
            _ if rest.is_empty() => break,
            PatternToken::Field(field, _) => field,
            PatternToken::Literal(literal) => {
                let is_sign = |first| {
                    matches!(first, '+' | '-')
                        && matches!(parts.get(at + 1), Some(PatternToken::Field("TZH" | "OF", _)))
                };
                let fits = |first: char| first == literal || !first.is_alphanumeric() && !is_sign(first);
                rest = rest.strip_prefix(fits).unwrap_or(rest);
                continue;
            }
        };
        rest = rest.trim_start();
        let expected = || mismatch(&format!("expected {field}"));
        let number =
            |rest: &mut &str, width| take_digits(rest, width).map(|(value, _)| value).ok_or_else(expected);
        let name = |rest: &mut &str, names: &[&str], length: usize| {
            let names = names.iter().map(|name| &name[..length.min(name.len())]);
            let (index, name) = (0_u32..)
                .zip(names)
                .find(|(_, name)| {
                    rest.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
                })
                .ok_or_else(expected)?;
            *rest = &rest[name.len()..];
            Result::<u32>::Ok(index)
        };
        match field {
            "FM" => {}
            "YYYY" => year = number(&mut rest, 4)?,
            "YY" => year = number(&mut rest, 2).map(|year| year + if year < 70 { 2000 } else { 1900 })?,
            "MM" => month = number(&mut rest, 2)?,
            "MONTH" => month = name(&mut rest, &MONTH_NAMES, usize::MAX)? + 1,
            "MON" => month = name(&mut rest, &MONTH_NAMES, 3)? + 1,
            "DAY" => _ = name(&mut rest, &WEEKDAY_NAMES, usize::MAX)?,
            "DY" => _ = name(&mut rest, &WEEKDAY_NAMES, 3)?,
            "DD" => day = number(&mut rest, 2)?,
            "DDD" => ordinal = Some(number(&mut rest, 3)?),
            "HH24" | "HH12" | "HH" => (hour, is_12_hour_clock) = (number(&mut rest, 2)?, field != "HH24"),
            "MI" => minute = number(&mut rest, 2)?,
            "SS" => second = number(&mut rest, 2)?,
            "AM" | "PM" => is_afternoon = name(&mut rest, &["AM", "PM"], 2)? == 1,
            "TZM" => zone_minutes = number(&mut rest, 2)?,
            "TZH" | "OF" => {
                zone = Some((["+", "-"][name(&mut rest, &["+", "-"], 1)? as usize], number(&mut rest, 2)?));
                if let Some(after) = rest.strip_prefix(':').filter(|_| field == "OF") {
                    rest = after;
                    zone_minutes = number(&mut rest, 2)?;
                }
            }
            _ => {
                let Some(width) = fraction_digits(field) else {
                    return exec_err!("to_date and to_timestamp do not support the field {field}");
                };
                let (value, count) = take_digits(&mut rest, width as usize).ok_or_else(expected)?;
                nanos = value * 10_u32.pow(9 - count);
            }
        }
    }
    if !rest.is_empty() {
        return Err(mismatch(&format!("{} is left over", excerpt(rest.as_bytes()))));
    }
    if is_12_hour_clock && !(1..=12).contains(&hour) {
        return Err(mismatch("HH and HH12 are hours from 1 to 12; use HH24"));
    }
    if is_12_hour_clock || is_afternoon {
        hour = hour % 12 + if is_afternoon { 12 } else { 0 };
    }
    let date = match ordinal {
        Some(ordinal) => NaiveDate::from_yo_opt(year as i32, ordinal),
        None => NaiveDate::from_ymd_opt(year as i32, month, day),
    };
    let time = date.and_then(|date| date.and_hms_nano_opt(hour, minute, second, nanos));
    let time = time.ok_or_else(|| mismatch("there is no such day or time"))?;
    let zone = zone.map_or(String::new(), |(sign, hours)| format!("{sign}{hours:02}:{zone_minutes:02}"));
    Ok(if is_date { time.date().to_string() } else { format!("{time:?}{zone}") })
}

/// Consumes up to `width` digits, and returns their value and their count.
fn take_digits(rest: &mut &str, width: usize) -> Option<(u32, u32)> {
    let (taken, after) = rest.split_at(rest.bytes().take(width).take_while(u8::is_ascii_digit).count());
    *rest = after;
    Some((taken.parse().ok()?, taken.len() as u32))
}
