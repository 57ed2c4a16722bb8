//! Values that Kafka and Klamm write differently, with the same meaning.

use crate::config::{Key, Kind};

/// Keys whose values are clamped to Klamm's range. Its bounds mean the same as Kafka's values beyond them: immediately, never, or no limit.
const CLAMPED_KEYS: &[&str] = &[
    "connections.max.reauth.ms",
    "group.min.session.timeout.ms",
    "log.cleaner.backoff.ms",
    "log.cleaner.dedupe.buffer.size",
    "log.retention.bytes",
    "log.retention.check.interval.ms",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.check.interval.ms",
];

/// Converts the value of a Kafka key to Klamm's notation.
pub(super) fn convert_value(key: &str, value: &str) -> String {
    match (key, value.parse::<i64>(), range(key)) {
        ("listener.security.protocol.map", ..) => value.to_ascii_uppercase().replace(char::is_whitespace, ""),
        ("group.consumer.migration.policy" | "group.coordinator.rebalance.protocols", ..) => {
            value.to_ascii_lowercase()
        }
        _ if key.ends_with("store.type") => value.to_ascii_uppercase(),
        _ if key.ends_with("ssl.client.auth") => value.to_ascii_lowercase(),
        // In Kafka, -1 means that an id is generated.
        ("broker.id" | "node.id", Ok(-1), _) => String::new(),
        ("log4j.root.loglevel", ..) => value.to_ascii_lowercase().replace("fatal", "error"),
        ("connections.max.idle.ms", Ok(number), Some((_, max))) if number < 0 || number > max => {
            max.to_string()
        }
        (_, Ok(number), Some((min, max))) if CLAMPED_KEYS.contains(&key) => {
            number.clamp(min, max).to_string()
        }
        _ => value.to_owned(),
    }
}

fn range(key: &str) -> Option<(i64, i64)> {
    match Key::named(key)?.kind {
        Kind::Int { min, max }
        | Kind::Bytes { min, max }
        | Kind::Millis { min, max }
        | Kind::Optional(&(Kind::Int { min, max } | Kind::Millis { min, max })) => Some((min, max)),
        _ => None,
    }
}
