//! The configurations of topics: Kafka's names, the types of their values, and the constraints between them.
//!
//! Values are stored in the canonical form that Kafka reports: `' +5 '` becomes `5`, `delete , compact` becomes `delete,compact`.

mod double;
mod form;
mod table;

use std::collections::BTreeMap;

use klamm_model::StorageClass;

pub use form::{InvalidValue, ValueType};
pub use table::{CONFIGS, Config, ICEBERG_MODE, REPLICATION_FACTOR, STORAGE_CLASS};

/// A topic's configuration overrides, by name. All other configurations have the broker's defaults.
pub type Configs = BTreeMap<String, String>;

/// The limit on the total size of a topic's configurations, as [`configs_bytes`] counts it. It is a little more than the longest value that
/// Kafka's own messages carry. The record of a change to one configuration contains all the others too.
pub const CONFIGS_BYTES_MAX: usize = 48 << 10;

/// Returns the encoded size of configurations in a record, excluding their count.
pub fn configs_bytes(configs: &Configs) -> usize {
    configs.iter().map(|(name, value)| name.len() + value.len() + 8).sum()
}

/// Estimates the memory of configurations: the nodes of their map, and their text with its copy in a checkpoint.
pub fn configs_memory_bytes(configs: &Configs) -> usize {
    configs.len().div_ceil(6) * 640 + 2 * configs_bytes(configs)
}

/// The entry that names the owner of a topic's Iceberg export.
pub const EXPORT_OWNER: &str = "klamm.iceberg.owner";
/// The entry of a restored topic whose retention did not run between its backup and its restore: `END_MS:LENGTH_MS` of that pause.
pub const RETENTION_PAUSE: &str = "klamm.retention.pause";
/// The entries that clients can neither see nor set. Those of forks are in topics from release 0.1.4, and have no effect.
pub const INTERNAL_KEYS: [&str; 4] = [EXPORT_OWNER, RETENTION_PAUSE, "klamm.fork.owner", "klamm.fork.root"];

/// Returns the timestamp from which a topic keeps records, if its `retention.ms` alone would keep them from `since_ms`.
pub fn retained_since_ms(configs: &Configs, since_ms: i64) -> i64 {
    let pause = configs.get(RETENTION_PAUSE).and_then(|pause| pause.split_once(':'));
    match pause.and_then(|(end, length)| end.parse::<i64>().ok().zip(length.parse::<i64>().ok())) {
        Some((end_ms, length_ms)) if since_ms < end_ms => since_ms.saturating_sub(length_ms),
        _ => since_ms,
    }
}

/// Returns the definition of the topic configuration with this name.
pub fn find(name: &str) -> Option<&'static Config> {
    CONFIGS.iter().find(|config| config.name == name)
}

/// Returns a topic's value of a configuration that has no broker key.
///
/// # Panics
/// If there is no configuration with this name.
pub fn value_or_default<'a>(configs: &'a Configs, name: &str) -> &'a str {
    configs.get(name).map_or_else(|| find(name).expect("it is a topic configuration").default, String::as_str)
}

/// Splits a list value into its items, and omits empty ones.
pub(crate) fn list(value: &str) -> Vec<&str> {
    form::items(value).into_iter().filter(|item| !item.is_empty()).collect()
}

const MIN_COMPACTION_LAG_CONFIG: &str = "min.compaction.lag.ms";
const MAX_COMPACTION_LAG_CONFIG: &str = "max.compaction.lag.ms";

/// The reason that a set of configurations is rejected. Where Kafka has the same check, the message is Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfigs {
    /// There is no topic configuration with this name.
    #[error("Unknown topic config name: {}", .0.escape_debug())]
    UnknownName(String),
    /// A value is invalid for its configuration's type.
    #[error(transparent)]
    Value(#[from] InvalidValue),
    /// `remote.storage.enable` is true.
    #[error(
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage."
    )]
    TieredStorage,
    /// The minimum compaction lag exceeds the maximum.
    #[error(
        "conflict topic config setting {MIN_COMPACTION_LAG_CONFIG} ({min_ms}) > {MAX_COMPACTION_LAG_CONFIG} ({max_ms})"
    )]
    CompactionLags {
        /// The value of `min.compaction.lag.ms`.
        min_ms: i64,
        /// The value of `max.compaction.lag.ms`.
        max_ms: i64,
    },
    /// A topic's configurations exceed [`CONFIGS_BYTES_MAX`].
    #[error(
        "the names and values of a topic's configurations may take {} KiB in all; shorten the lists",
        CONFIGS_BYTES_MAX / 1024
    )]
    TopicTooLarge,
    /// The configurations of a broker, a group or another owner exceed [`CONFIGS_BYTES_MAX`].
    #[error("the configurations would take more than {CONFIGS_BYTES_MAX} bytes in all")]
    OwnerTooLarge,
    /// The change deletes the storage class, which the topic has set to this value.
    #[error("{STORAGE_CLASS} has no default to go back to; the topic has {}: set another one", .0.name())]
    StorageClassDeleted(StorageClass),
    /// No shard has this storage class.
    #[error("storage class {} is not available: store.log names no such store", .0.name())]
    StorageClassUnavailable(StorageClass),
}

/// Validates configurations, and returns them in their canonical form.
///
/// # Errors
/// If a name is unknown, a value is invalid, values contradict each other, or their total size exceeds the limit.
pub fn check(configs: &Configs) -> Result<Configs, InvalidConfigs> {
    let mut canonical = Configs::new();
    for (name, value) in configs {
        if INTERNAL_KEYS.contains(&name.as_str()) {
            canonical.insert(name.clone(), value.clone());
            continue;
        }
        let config = find(name).ok_or_else(|| InvalidConfigs::UnknownName(name.clone()))?;
        canonical.insert(name.clone(), config.value_type.canonical(name, value)?);
    }
    if canonical.get("remote.storage.enable").is_some_and(|value| value == "true") {
        return Err(InvalidConfigs::TieredStorage);
    }
    let number = |name: &str| canonical.get(name).and_then(|value| value.parse::<i64>().ok());
    if let (Some(min_ms), Some(max_ms)) =
        (number(MIN_COMPACTION_LAG_CONFIG), number(MAX_COMPACTION_LAG_CONFIG))
        && min_ms > max_ms
    {
        return Err(InvalidConfigs::CompactionLags { min_ms, max_ms });
    }
    if configs_bytes(&canonical) > CONFIGS_BYTES_MAX {
        return Err(InvalidConfigs::TopicTooLarge);
    }
    Ok(canonical)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_hold_for_all_configurations_together() {
        let check = |configs: &[(&str, &str)]| {
            check(&configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
        };
        assert!(
            check(&[("retention.msec", "1")]).is_err()
                && check(&[("remote.storage.enable", " True")]).is_err()
        );
        assert!(check(&[("min.compaction.lag.ms", "5"), ("max.compaction.lag.ms", "5")]).is_ok());
        assert!(check(&[("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")]).is_err());
        let throttled = |pairs: usize| vec!["0:1"; pairs].join(",");
        let leaders = "leader.replication.throttled.replicas";
        assert!(check(&[(leaders, &throttled(8000))]).is_ok());
        assert!(check(&[(leaders, &throttled(250_000))]).is_err());
        assert!(
            check(&[
                (leaders, &throttled(8000)),
                ("follower.replication.throttled.replicas", &throttled(8000))
            ])
            .is_err()
        );
    }

    #[test]
    fn errors_have_kafkas_messages() {
        let message = |name: &str, value: &str| {
            check(&Configs::from([(name.to_owned(), value.to_owned())])).unwrap_err().to_string()
        };
        assert_eq!(message("a\nb", "1"), "Unknown topic config name: a\\nb");
        assert_eq!(
            message("retention.ms", " -02"),
            "Invalid value -2 for configuration retention.ms: Value must be at least -1"
        );
        assert_eq!(
            message("cleanup.policy", "delete,"),
            "Configuration 'cleanup.policy' values must not be empty."
        );
    }

    #[test]
    fn the_table_is_sorted_and_its_defaults_are_canonical() {
        assert!(CONFIGS.is_sorted_by_key(|config| config.name));
        for config in CONFIGS.iter().filter(|config| config.name != STORAGE_CLASS) {
            assert_eq!(
                config.value_type.canonical(config.name, config.default).as_deref(),
                Ok(config.default)
            );
        }
    }
}
