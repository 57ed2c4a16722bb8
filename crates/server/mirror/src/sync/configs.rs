//! Derives a mirrored topic's configuration from the source topic's. This module does no I/O.

use klamm_cluster::{
    ConfigChange,
    topic_config::{self, Configs, REPLICATION_FACTOR, STORAGE_CLASS, ValueType},
};

/// The keys that decide which records a topic accepts and retains. Their values are copied even if they are only the source brokers'
/// defaults.
const ALWAYS_COPIED_KEYS: [&str; 11] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// One configuration key of a topic at the source, with its value.
#[derive(Debug, Clone)]
pub(super) struct ConfigEntry {
    pub(super) name: String,
    pub(super) value: String,
    /// True if the value is set on the topic, rather than inherited from the brokers' defaults.
    pub(super) is_topic_override: bool,
}

/// Returns true if a key concerns the brokers or the storage of one cluster, and so must not be copied.
fn is_cluster_specific(name: &str) -> bool {
    [STORAGE_CLASS, REPLICATION_FACTOR].contains(&name)
        || topic_config::INTERNAL_KEYS.contains(&name)
        || name.ends_with(".replication.throttled.replicas")
        || name.starts_with("remote.")
        || name.starts_with("local.retention.")
        || matches!(name, "message.format.version" | "message.downconversion.enable")
}

/// Returns this cluster's minimum for a key if the source's value is below it, as older Kafka releases allow for `segment.bytes`. Negative
/// values are never raised, because some brokers use them for "unlimited".
fn raised_value(name: &str, value: &str) -> Option<String> {
    let (ValueType::Int(min) | ValueType::Long(min)) = topic_config::find(name)?.value_type else {
        return None;
    };
    (0..min).contains(&value.trim().parse::<i64>().ok()?).then(|| min.to_string())
}

/// Why a configuration of the source's topic is not copied.
#[derive(Debug, thiserror::Error)]
enum ConfigSkipReason {
    #[error("it is about the source's brokers or stores")]
    Local,
    #[error("Klamm has no such key")]
    UnknownKey,
    #[error(transparent)]
    Invalid(topic_config::InvalidValue),
}

/// Returns the configuration to set on the local topic, and a message with the reason for each key that is not copied as it is.
pub(super) fn configs_for_target(entries: &[ConfigEntry], defaults: &Configs) -> (Configs, Vec<String>) {
    let (mut configs, mut skipped) = (Configs::new(), Vec::new());
    for ConfigEntry { name, value, is_topic_override } in entries {
        if !is_topic_override && !ALWAYS_COPIED_KEYS.contains(&name.as_str()) {
            continue;
        }
        let raised = raised_value(name, value);
        skipped.extend(
            raised.as_ref().map(|min| format!("{name} is raised to this cluster's minimum of {min}")),
        );
        let value = raised.as_ref().unwrap_or(value);
        let canonical = match topic_config::find(name) {
            Some(_) if is_cluster_specific(name) => Err(ConfigSkipReason::Local),
            Some(config) => config.value_type.canonical(name, value).map_err(ConfigSkipReason::Invalid),
            None => Err(ConfigSkipReason::UnknownKey),
        };
        match canonical {
            Ok(value) if *is_topic_override || defaults.get(name) != Some(&value) => {
                drop(configs.insert(name.clone(), value))
            }
            Ok(_) => {}
            Err(reason) => skipped.push(format!("{name} is not copied ({reason})")),
        }
    }
    (configs, skipped)
}

/// Returns the changes that turn `current` into `desired`. Keys that start with `klamm.` may have been set locally, so they are never
/// deleted.
pub(super) fn diff_configs(desired: &Configs, current: &Configs) -> Vec<(String, ConfigChange)> {
    let set = desired.iter().filter(|(name, value)| current.get(*name) != Some(value));
    let set = set.map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())));
    let removed = current.keys().filter(|name| !desired.contains_key(*name) && !name.starts_with("klamm."));
    set.chain(removed.map(|name| (name.clone(), ConfigChange::Delete))).collect()
}

/// Returns the keys that still differ once a topic's `current` configuration is synchronized, each with the reason. The keys that concern
/// only one cluster do not count, nor do the values that the mirror has raised.
pub(super) fn remaining_differences(
    entries: &[ConfigEntry],
    desired: &Configs,
    current: &Configs,
) -> Vec<(String, String)> {
    let is_refused = |entry: &&ConfigEntry| {
        let ConfigEntry { name, value, is_topic_override } = *entry;
        (*is_topic_override || ALWAYS_COPIED_KEYS.contains(&name.as_str()))
            && raised_value(name, value).is_none()
            && topic_config::find(name).is_none_or(|config| config.value_type.canonical(name, value).is_err())
    };
    let refused = entries.iter().filter(is_refused).map(|ConfigEntry { name, value, .. }| {
        (name.clone(), format!("the source's value {value:.100?} can't be set here"))
    });
    let kept = current.keys().filter(|name| name.starts_with("klamm.") && !desired.contains_key(*name));
    let kept = kept.map(|name| (name.clone(), "it is set only here".to_owned()));
    refused.chain(kept).filter(|(name, _)| !is_cluster_specific(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn copies_source_defaults_that_affect_records() {
        let entries = [
            ("retention.ms", "-1", false),
            ("cleanup.policy", "delete", false),
            ("segment.ms", "5", false),
            ("segment.bytes", "2000000", true),
            ("remote.storage.enable", "true", true),
            ("confluent.placement.constraints", "{}", true),
        ];
        let entries = entries.map(|(name, value, is_topic_override)| ConfigEntry {
            name: name.into(),
            value: value.into(),
            is_topic_override,
        });
        let (desired, skipped) = configs_for_target(
            &entries,
            &configs(&[("retention.ms", "604800000"), ("cleanup.policy", "delete")]),
        );
        assert_eq!(desired, configs(&[("retention.ms", "-1"), ("segment.bytes", "2000000")]));
        assert!(
            skipped[0].starts_with("remote.storage.enable")
                && skipped[1].contains("no such key")
                && skipped.len() == 2
        );

        let current = configs(&[("klamm.sql.format", "csv"), (STORAGE_CLASS, "disk")]);
        let remaining = remaining_differences(&entries, &desired, &current);
        let names: Vec<_> = remaining.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["confluent.placement.constraints", "klamm.sql.format"]);

        let current = configs(&[("retention.ms", "-1"), ("flush.ms", "1"), (STORAGE_CLASS, "disk")]);
        let set = ("segment.bytes".to_owned(), ConfigChange::Set("2000000".to_owned()));
        assert_eq!(diff_configs(&desired, &current), [set, ("flush.ms".to_owned(), ConfigChange::Delete)]);
    }
}
