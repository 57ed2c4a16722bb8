//! The configuration that a mirrored topic gets. Pure.

use klamm_cluster::{
    ConfigChange,
    topic_config::{self, Configs, REPLICATION_FACTOR, STORAGE_CLASS},
};

/// They decide which records a topic takes and keeps. So the source's value counts also where it is its brokers' default.
const DECISIVE: [&str; 11] = [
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

/// A key of a topic at the source.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) value: String,
    /// Whether the topic sets it itself.
    pub(super) is_own: bool,
}

/// Whether a key is about the brokers and stores of its cluster.
fn is_local(name: &str) -> bool {
    [STORAGE_CLASS, REPLICATION_FACTOR].contains(&name)
        || name.ends_with(".replication.throttled.replicas")
        || name.starts_with("remote.")
        || name.starts_with("local.retention.")
}

/// Why a configuration of the source's topic is not copied.
#[derive(Debug, thiserror::Error)]
enum NotCopied {
    #[error("it is about the source's brokers or stores")]
    Local,
    #[error("Klamm has no such key")]
    UnknownKey,
    #[error(transparent)]
    Invalid(topic_config::InvalidValue),
}

/// What a topic sets here, and the keys that it loses, each with the reason.
pub(super) fn translate(entries: &[Entry], defaults: &Configs) -> (Configs, Vec<String>) {
    let (mut configs, mut lost) = (Configs::new(), Vec::new());
    for Entry { name, value, is_own } in entries {
        if !is_own && !DECISIVE.contains(&name.as_str()) {
            continue;
        }
        let canonical = match topic_config::find(name) {
            Some(_) if is_local(name) => Err(NotCopied::Local),
            Some(config) => config.value_type.canonical(name, value).map_err(NotCopied::Invalid),
            None => Err(NotCopied::UnknownKey),
        };
        match canonical {
            Ok(value) if *is_own || defaults.get(name) != Some(&value) => {
                drop(configs.insert(name.clone(), value))
            }
            Ok(_) => {}
            Err(why) => lost.push(format!("{name} is not copied ({why})")),
        }
    }
    (configs, lost)
}

/// What makes a topic's configuration the wanted one. Klamm's own keys may be set here, and so are never deleted.
pub(super) fn changes(wanted: &Configs, current: &Configs) -> Vec<(String, ConfigChange)> {
    let set = wanted.iter().filter(|(name, value)| current.get(*name) != Some(value));
    let set = set.map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())));
    let gone = current.keys().filter(|name| !wanted.contains_key(*name) && !name.starts_with("klamm."));
    set.chain(gone.map(|name| (name.clone(), ConfigChange::Delete))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn keeps_the_sources_defaults_that_decide_on_records() {
        let entries = [
            ("retention.ms", "-1", false),
            ("cleanup.policy", "delete", false),
            ("segment.ms", "5", false),
            ("segment.bytes", "2000000", true),
            ("remote.storage.enable", "true", true),
            ("confluent.placement.constraints", "{}", true),
        ];
        let entries =
            entries.map(|(name, value, is_own)| Entry { name: name.into(), value: value.into(), is_own });
        let (wanted, lost) =
            translate(&entries, &configs(&[("retention.ms", "604800000"), ("cleanup.policy", "delete")]));
        assert_eq!(wanted, configs(&[("retention.ms", "-1"), ("segment.bytes", "2000000")]));
        assert!(
            lost[0].starts_with("remote.storage.enable")
                && lost[1].contains("no such key")
                && lost.len() == 2
        );

        let current = configs(&[("retention.ms", "-1"), ("flush.ms", "1"), (STORAGE_CLASS, "disk")]);
        let set = ("segment.bytes".to_owned(), ConfigChange::Set("2000000".to_owned()));
        assert_eq!(changes(&wanted, &current), [set, ("flush.ms".to_owned(), ConfigChange::Delete)]);
    }
}
