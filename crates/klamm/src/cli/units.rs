//! Parses sizes, rates and durations in flags, with the same units as the configuration. No I/O.

use std::time::Duration;

use klamm_node::config::{Kind, Value};

use super::InvalidValue;

/// Parses a size in bytes or a duration in milliseconds, as `kind` specifies.
pub(super) fn number(kind: Kind, text: &str) -> Option<u64> {
    match kind.read(text) {
        Some(Value::Int(number)) => number.try_into().ok(),
        _ => None,
    }
}

/// Parses a size in bytes. kB, MB, GB and TB are powers of 1000; other units are as in the configuration.
pub(super) fn size(text: &str) -> Option<u64> {
    let units = [
        ("kB", 1_000),
        ("KB", 1_000),
        ("MB", 1_000_000),
        ("GB", 1_000_000_000),
        ("TB", 1_000_000_000_000),
        ("TiB", 1 << 40),
    ];
    match units.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?.trim(), factor))) {
        Some((count, factor)) => count.parse::<u64>().ok()?.checked_mul(*factor),
        None => number(Kind::Bytes { min: 0, max: i64::MAX }, text),
    }
}

/// Parses a rate in bytes per second.
pub(super) fn rate(text: &str) -> Result<u64, InvalidValue> {
    size(text.trim().trim_end_matches("/s")).filter(|rate| *rate > 0).ok_or(InvalidValue::Rate)
}

/// Converts a configuration's value with a unit, such as the `7d` of `retention.ms`, to the number that any broker takes.
pub(super) fn config_value(key: &str, value: String) -> Result<String, InvalidValue> {
    let has_unit =
        value.starts_with(|first: char| first.is_ascii_digit()) && value.ends_with(char::is_alphabetic);
    let number = match key.rsplit('.').next() {
        Some("ms") if has_unit => number(Kind::Millis { min: 0, max: i64::MAX }, &value)
            .ok_or_else(|| InvalidValue::ConfigDuration { key: key.to_owned() }),
        Some("bytes") if has_unit => {
            size(&value).ok_or_else(|| InvalidValue::ConfigSize { key: key.to_owned() })
        }
        _ => return Ok(value),
    };
    number.map(|number| number.to_string())
}

/// Parses a duration of up to 30 days. A unit is required, because a bare `60` rarely means milliseconds.
pub(super) fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let millis = number(Kind::Millis { min: 0, max: 30 * 86_400_000 }, text);
    let millis = millis.filter(|_| text.trim().ends_with(char::is_alphabetic));
    millis.map(Duration::from_millis).ok_or(InvalidValue::Duration)
}
