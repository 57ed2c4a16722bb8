//! The arithmetic and the text forms of intervals. No I/O.
//!
//! Contract: an interval has months, days and a time, each with its own sign. Where they must be converted, a month has 30 days and a day
//! 24 hours. A function returns `None` if its result is out of range.

use chrono::{DateTime, Datelike as _, Months, NaiveDateTime, NaiveTime, TimeDelta};
pub(super) use datafusion::arrow::datatypes::IntervalMonthDayNano as Interval;

use crate::{number::Number, time::DAY_NANOS};

pub(super) const SECOND_NANOS: i128 = 1_000_000_000;
const MONTH_DAYS: i128 = 30;

pub(super) fn new(months: i128, days: i128, nanos: i128) -> Option<Interval> {
    Some(Interval::new(months.try_into().ok()?, days.try_into().ok()?, nanos.try_into().ok()?))
}

/// Returns the length by which intervals are compared.
pub(super) fn length_nanos(interval: Interval) -> i128 {
    (i128::from(interval.months) * MONTH_DAYS + i128::from(interval.days)) * DAY_NANOS
        + i128::from(interval.nanoseconds)
}

/// Returns a length as days and a time of the same sign.
pub(super) fn of_length(nanos: i128) -> Option<Interval> {
    new(0, nanos / DAY_NANOS, nanos % DAY_NANOS)
}

/// Turns each 24 hours into a day.
pub(super) fn justify_hours(interval: Interval) -> Option<Interval> {
    Some(Interval { months: interval.months, ..of_length(length_nanos(Interval { months: 0, ..interval }))? })
}

/// Turns each 30 days into a month.
pub(super) fn justify_days(interval: Interval) -> Option<Interval> {
    let days = i128::from(interval.months) * MONTH_DAYS + i128::from(interval.days);
    new(days / MONTH_DAYS, days % MONTH_DAYS, interval.nanoseconds.into())
}

/// Multiplies or divides by `apply`. The fraction of a month goes to the days, and that of a day to the time, in whole microseconds.
pub(super) fn scale(interval: Interval, apply: impl Fn(f64) -> f64) -> Option<Interval> {
    let to_micros = |number: f64| (number * 1e6).round_ties_even() / 1e6;
    let (months, days) = (apply(interval.months.into()), apply(interval.days.into()));
    let spilled_days = to_micros(months.fract() * 30.0);
    let spilled_seconds = to_micros((days.fract() + spilled_days - spilled_days.trunc()) * 86_400.0);
    let micros = apply(interval.nanoseconds as f64 / 1000.0) + spilled_seconds % 86_400.0 * 1e6;
    let days = days.trunc() + spilled_days.trunc() + (spilled_seconds / 86_400.0).trunc();
    (months + days + micros).is_finite().then_some(())?;
    new(months as i128, days as i128, (micros.round_ties_even() as i128).checked_mul(1000)?)
}

pub(super) fn to_date_time(nanos: i128) -> Option<NaiveDateTime> {
    let seconds = nanos.div_euclid(SECOND_NANOS).try_into().ok()?;
    Some(DateTime::from_timestamp(seconds, nanos.rem_euclid(SECOND_NANOS) as u32)?.naive_utc())
}

pub(super) fn to_nanos(time: NaiveDateTime) -> i128 {
    i128::from(time.and_utc().timestamp()) * SECOND_NANOS
        + i128::from(time.and_utc().timestamp_subsec_nanos())
}

/// Adds an interval to a time since 1970. A day that the new month lacks becomes its last.
pub(super) fn add_to(nanos: i128, interval: Interval) -> Option<i128> {
    let (time, months) = (to_date_time(nanos)?, Months::new(interval.months.unsigned_abs()));
    let time =
        if interval.months < 0 { time.checked_sub_months(months) } else { time.checked_add_months(months) };
    Some(to_nanos(time?) + length_nanos(Interval { months: 0, ..interval }))
}

/// Returns the calendar months, days and time from `start` to `end`.
pub(super) fn age(end: i128, start: i128) -> Option<Interval> {
    let (late, early) = (to_date_time(end.max(start))?, to_date_time(end.min(start))?);
    let mut months =
        (late.year() - early.year()) * 12 + late.month().cast_signed() - early.month().cast_signed();
    let (mut days, mut time) =
        (late.day().cast_signed() - early.day().cast_signed(), late.time() - early.time());
    if time < TimeDelta::zero() {
        (days, time) = (days - 1, time + TimeDelta::days(1));
    }
    if days < 0 {
        (months, days) = (months - 1, days + i32::from(early.date().num_days_in_month()));
    }
    let age = Interval::new(months, days, time.num_nanoseconds()?);
    if end < start { age.checked_neg() } else { Some(age) }
}

/// The size of a unit.
#[derive(Clone, Copy)]
enum Unit {
    Months(i128),
    Nanos(i128),
}

const DAY: Unit = Unit::Nanos(DAY_NANOS);
const SECOND: Unit = Unit::Nanos(SECOND_NANOS);

fn unit(name: &str) -> Option<Unit> {
    Some(match name {
        "millennium" | "millennia" | "millenniums" | "mil" | "mils" => Unit::Months(12_000),
        "century" | "centuries" | "cent" | "c" => Unit::Months(1200),
        "decade" | "decades" | "dec" | "decs" => Unit::Months(120),
        "year" | "years" | "yr" | "yrs" | "y" => Unit::Months(12),
        "month" | "months" | "mon" | "mons" => Unit::Months(1),
        "week" | "weeks" | "w" => Unit::Nanos(7 * DAY_NANOS),
        "day" | "days" | "d" => DAY,
        "hour" | "hours" | "hr" | "hrs" | "h" => Unit::Nanos(3600 * SECOND_NANOS),
        "minute" | "minutes" | "min" | "mins" | "m" => Unit::Nanos(60 * SECOND_NANOS),
        "second" | "seconds" | "sec" | "secs" | "s" => SECOND,
        "millisecond" | "milliseconds" | "msec" | "msecs" | "ms" => Unit::Nanos(1_000_000),
        "microsecond" | "microseconds" | "usec" | "usecs" | "us" => Unit::Nanos(1000),
        "nanosecond" | "nanoseconds" | "ns" => Unit::Nanos(1),
        _ => return None,
    })
}

/// The months, days and nanoseconds that have been read.
#[derive(Default)]
struct Sum([i128; 3]);

impl Sum {
    fn add(&mut self, count: &str, unit: Unit) -> Option<()> {
        const ONE: i128 = 1_000_000_000_000;
        let (sign, digits) = split_sign(count);
        let count = Number::parse(&format!("0{digits}"))?.scaled(12)?.0.to_i128()?.checked_mul(sign)?;
        let rounded = |scaled: i128| (scaled + scaled.signum() * ONE / 2) / ONE;
        let [months, days, nanos] = &mut self.0;
        let mut add_days = |count: i128| {
            *days += count / ONE;
            *nanos += rounded(count % ONE * DAY_NANOS);
        };
        match unit {
            Unit::Months(1) => {
                *months += count / ONE;
                add_days(count % ONE * MONTH_DAYS);
            }
            Unit::Months(size) => *months += rounded(count.checked_mul(size)?),
            Unit::Nanos(size @ DAY_NANOS..) => add_days(count.checked_mul(size / DAY_NANOS)?),
            Unit::Nanos(size) => *nanos += rounded(count.checked_mul(size)?),
        }
        Some(())
    }

    /// Adds `h:mm`, `h:mm:ss` or `mm:ss.f`.
    fn add_clock(&mut self, text: &str) -> Option<()> {
        let (sign, clock) = split_sign(text);
        let (hours, minutes, seconds) = match clock.split(':').collect::<Vec<_>>()[..] {
            [minutes, seconds] if seconds.contains('.') => ("0", minutes, seconds),
            [hours, minutes] => (hours, minutes, "0"),
            [hours, minutes, seconds] => (hours, minutes, seconds),
            _ => return None,
        };
        let minutes = i128::from(hours.parse::<u32>().ok()?) * 60
            + i128::from(minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?);
        let mut sum = Self([0, 0, minutes * 60 * SECOND_NANOS]);
        sum.add(seconds, SECOND)?;
        self.0[2] += sign * sum.0[2];
        Some(())
    }
}

fn split_sign(text: &str) -> (i128, &str) {
    text.strip_prefix('-').map_or((1, text.strip_prefix('+').unwrap_or(text)), |rest| (-1, rest))
}

/// Splits a text where a number ends or begins, and at white space.
fn words(text: &str) -> Vec<&str> {
    let chunks = text.as_bytes().chunk_by(|a, b| a.is_ascii_alphabetic() == b.is_ascii_alphabetic());
    chunks
        .flat_map(|chunk| str::from_utf8(chunk).unwrap_or("?").split([' ', '\t', '\n', ',', '@']))
        .filter(|word| !word.is_empty())
        .collect()
}

/// Parses forms such as `1 day 2 hours ago`, `1-2 3 04:05:06` and `P1Y2M3DT4H`. A number alone counts `bare_unit`.
pub(super) fn parse(text: &str, bare_unit: &str) -> Option<Interval> {
    let (text, mut sum) = (text.trim().to_ascii_lowercase(), Sum::default());
    if let Some(iso) = text.strip_prefix('p') {
        let (date, time) = iso.split_once('t').unwrap_or((iso, ""));
        for (part, meaning_of_m) in [(date, "month"), (time, "minute")] {
            for pair in words(part).chunks(2) {
                let [count, name] = pair else { return None };
                sum.add(count, unit(if *name == "m" { meaning_of_m } else { name })?)?;
            }
        }
        return new(sum.0[0], sum.0[1], sum.0[2]).filter(|_| !iso.is_empty());
    }
    let words = words(&text);
    let (sign, mut rest) = words.strip_suffix(&["ago"]).map_or((1, &words[..]), |rest| (-1, rest));
    rest.first()?;
    while let Some(&word) = rest.split_off_first() {
        let (word_sign, unsigned) = split_sign(word);
        if word.contains(':') {
            sum.add_clock(word)?;
        } else if let Some((years, months)) = unsigned.split_once('-') {
            sum.0[0] += word_sign
                * (i128::from(years.parse::<u32>().ok()?) * 12
                    + i128::from(months.parse::<u8>().ok().filter(|months| *months < 12)?));
        } else if !unsigned.contains(|digit: char| digit.is_ascii_digit()) {
            return None;
        } else {
            let unit = match rest.first() {
                None => unit(bare_unit)?,
                Some(next) if next.contains(':') => DAY,
                Some(_) => unit(rest.split_off_first()?)?,
            };
            sum.add(word, unit)?;
        }
    }
    new(sign * sum.0[0], sign * sum.0[1], sign * sum.0[2])
}

/// Formats a time as `hh:mm:ss`, with the fraction that it has.
pub fn format_clock(nanos: i128) -> String {
    let (sign, seconds) = (if nanos < 0 { "-" } else { "" }, nanos.abs() / SECOND_NANOS);
    let text = format!(
        "{sign}{:02}:{:02}:{:02}.{:09}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        nanos.abs() % SECOND_NANOS
    );
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Returns the time of day of a timestamp.
pub(super) fn nanos_of_day(time: NaiveTime) -> i128 {
    (time - NaiveTime::MIN).num_nanoseconds().unwrap_or(0).into()
}

pub(super) fn format(interval: Interval) -> String {
    format_interval(interval.months, interval.days, interval.nanoseconds.into())
}

/// Formats an interval in the style `postgres`, in which a positive part after a negative one has a `+`.
pub fn format_interval(months: i32, days: i32, nanos: i128) -> String {
    let counted = [(months / 12, "year"), (months % 12, "mon"), (days, "day")];
    let counted = counted.into_iter().filter(|(count, _)| *count != 0);
    let mut parts: Vec<_> =
        counted.map(|(count, unit)| format!("{count} {unit}{}", if count == 1 { "" } else { "s" })).collect();
    if nanos != 0 || parts.is_empty() {
        parts.push(format_clock(nanos));
    }
    for at in (1..parts.len()).rev() {
        if parts[at - 1].starts_with('-') && !parts[at].starts_with('-') {
            parts[at].insert(0, '+');
        }
    }
    parts.join(" ")
}

#[cfg(test)]
#[test]
fn parses_the_forms_of_postgres() {
    for (text, expected) in [
        ("1.5 years", Some("1 year 6 mons")),
        ("1.5 months 1.5 weeks", Some("1 mon 25 days 12:00:00")),
        ("@ 1 day, 90min ago", Some("-1 days -01:30:00")),
        ("-1-2 3 -04:05:06.5", Some("-1 years -2 mons +3 days -04:05:06.5")),
        ("P1Y2M3DT4H5M.5S", Some("1 year 2 mons 3 days 04:05:00.5")),
        ("36:00", Some("36:00:00")),
        ("90", Some("00:01:30")),
        ("", None),
        ("day", None),
        ("1 fortnight", None),
        ("9999999999 days", None),
    ] {
        assert_eq!(parse(text, "second").map(format).as_deref(), expected, "{text}");
    }
}
