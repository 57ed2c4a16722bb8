//! The configurations of topics: Kafka's names, the forms of their values, and the rules between them.
//!
//! Values are kept as Kafka reports them: `' +5 '` becomes `5`, `delete , compact` becomes `delete,compact`.

mod double;
mod form;
mod table;

use std::collections::BTreeMap;

pub use form::Form;
pub use table::{CONFIGS, Config, REPLICATION_FACTOR, STORAGE_CLASS};

/// The configurations that a topic sets itself, by name. All others have the broker's defaults.
pub type Configs = BTreeMap<String, String>;

/// The most bytes that the configurations of a topic may take, as [`configs_bytes`] counts them. This is a little more than
/// the longest value that Kafka's own messages carry. A change of one configuration is recorded with all the others.
pub const CONFIGS_BYTES_MAX: usize = 48 << 10;

/// The bytes that configurations take in a record, without their count.
pub fn configs_bytes(configs: &Configs) -> usize {
    configs.iter().map(|(name, value)| name.len() + value.len() + 8).sum()
}

/// A topic configuration by its name.
pub fn find(name: &str) -> Option<&'static Config> {
    CONFIGS.iter().find(|known| known.name == name)
}

/// The items of a list, without empty ones.
pub(crate) fn list(value: &str) -> Vec<&str> {
    form::items(value).into_iter().filter(|item| !item.is_empty()).collect()
}

/// Brings configurations into their canonical form.
///
/// # Errors
/// If a name is unknown, a value has the wrong form, values contradict each other, or there are too many bytes. The
/// text is Kafka's.
pub fn check(configs: &Configs) -> Result<Configs, String> {
    let mut canonical = Configs::new();
    for (name, value) in configs {
        let config =
            find(name).ok_or_else(|| format!("Unknown topic config name: {}", name.escape_debug()))?;
        canonical.insert(name.clone(), config.form.canonical(name, value)?);
    }
    if canonical.get("remote.storage.enable").is_some_and(|value| value == "true") {
        let why = "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
                   storage.";
        return Err(why.to_owned());
    }
    let (least, most) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
    let number = |name: &str| canonical.get(name).and_then(|value| value.parse::<i64>().ok());
    if let (Some(min), Some(max)) = (number(least), number(most))
        && min > max
    {
        return Err(format!("conflict topic config setting {least} ({min}) > {most} ({max})"));
    }
    if configs_bytes(&canonical) > CONFIGS_BYTES_MAX {
        return Err(format!(
            "the names and values of a topic's configurations may take {} KiB in all; shorten the lists",
            CONFIGS_BYTES_MAX >> 10
        ));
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
    fn the_table_is_in_order_and_its_defaults_are_canonical() {
        assert!(CONFIGS.is_sorted_by_key(|config| config.name));
        for config in CONFIGS.iter().filter(|config| config.name != STORAGE_CLASS) {
            assert_eq!(config.form.canonical(config.name, config.default).as_deref(), Ok(config.default));
        }
    }
}
