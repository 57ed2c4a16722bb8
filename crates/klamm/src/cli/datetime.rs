//! Parses dates and times into milliseconds since 1970. A time without a zone is UTC. No I/O.

use chrono::{NaiveDate, NaiveTime, TimeDelta, Timelike as _};

/// Parses `2026-11-21`, `2026-11-21T10:15` or `2026-11-21 10:15:30.250`. A time may end with a zone such as `Z` or `+02:00`.
pub(super) fn parse(text: &str) -> Option<i64> {
    let (date, time) = text.trim().split_once(['T', ' ']).unwrap_or((text.trim(), "00:00"));
    let date = NaiveDate::parse_from_str(date, "%Y-%m-%d").ok()?;
    let (time, utc_offset) = split_zone(time)?;
    let time = ["%H:%M:%S%.f", "%H:%M"].iter().find_map(|form| NaiveTime::parse_from_str(time, form).ok())?;
    // A timestamp can represent neither leap seconds nor fractions of a millisecond.
    let is_exact = time.nanosecond() < 1_000_000_000 && time.nanosecond() % 1_000_000 == 0;
    let utc = date.and_time(time).checked_sub_signed(utc_offset).filter(|_| is_exact)?;
    Some(utc.and_utc().timestamp_millis())
}

/// Splits a time from its zone, which is returned as an offset from UTC. chrono's own parser lacks the form `+2`.
fn split_zone(time: &str) -> Option<(&str, TimeDelta)> {
    let Some(at) = time.rfind(['+', '-']) else {
        return Some((time.strip_suffix(['Z', 'z']).unwrap_or(time), TimeDelta::zero()));
    };
    let padded = format!("{}:0", &time[at + 1..]);
    let utc_offset = ["%H:%M:%S", "%H:%M", "%H%M:%S"]
        .iter()
        .find_map(|form| NaiveTime::parse_from_str(&padded, form).ok())?;
    let utc_offset = utc_offset - NaiveTime::MIN;
    Some((&time[..at], if time[at..].starts_with('-') { -utc_offset } else { utc_offset }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_dates_and_times() {
        let check = |text: &str, expected: Option<i64>| assert_eq!(parse(text), expected, "{text}");
        check("1970-01-01", Some(0));
        check("2000-02-29T12:00", Some(951_825_600_000));
        check("2026-11-21T10:15:30.25Z", Some(1_795_256_130_250));
        check("2026-11-21 12:15:30.250+02:00", Some(1_795_256_130_250));
        check("2026-11-21T04:45:30.250-05:30", Some(1_795_256_130_250));
        for zone in ["+2", "+02", "+2:0", "+0200"] {
            check(&format!("1970-1-1 2:0{zone}"), Some(0));
        }
        check("1970-01-01T23:59:60", None);
        check("1970-01-01T00:00:00.0001", None);
        check("1969-12-31T23:59:59", Some(-1000));
        for bad in
            ["", "now", "2026-13-01", "2025-02-29", "2026-11-21T25:00", "2026-11-21T1", "2026-11-21T10:00:61"]
        {
            check(bad, None);
        }
    }
}
