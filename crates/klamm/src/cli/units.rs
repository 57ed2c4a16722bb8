//! Parses rates and durations in flags, with the same units as the configuration. No I/O.

use std::time::Duration;

use klamm::config::{Kind, Value};

use super::InvalidValue;

/// Parses a size in bytes or a duration in milliseconds, as `kind` specifies.
pub(super) fn number(kind: Kind, text: &str) -> Option<u64> {
    match kind.read(text) {
        Some(Value::Int(number)) => number.try_into().ok(),
        _ => None,
    }
}

/// Parses a rate in bytes per second. kB, MB and GB are powers of 1000; other units are as in the configuration.
pub(super) fn rate(text: &str) -> Result<u64, InvalidValue> {
    let bytes = text.trim().trim_end_matches("/s");
    let decimal = [("kB", 1_000), ("MB", 1_000_000), ("GB", 1_000_000_000)];
    let decimal = decimal.iter().find_map(|(unit, factor)| Some((bytes.strip_suffix(unit)?.trim(), factor)));
    let read = match decimal {
        Some((count, factor)) => count.parse::<u64>().ok().and_then(|count| count.checked_mul(*factor)),
        None => number(Kind::Bytes { min: 1, max: i64::MAX }, bytes),
    };
    read.filter(|rate| *rate > 0).ok_or(InvalidValue::Rate)
}

/// Parses a duration of up to 30 days. A unit is required, because a bare `60` rarely means milliseconds.
pub(super) fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let millis = number(Kind::Millis { min: 0, max: 30 * 86_400_000 }, text);
    let millis = millis.filter(|_| text.trim().ends_with(char::is_alphabetic));
    millis.map(Duration::from_millis).ok_or(InvalidValue::Duration)
}
