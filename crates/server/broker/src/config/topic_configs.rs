//! The configurations of topics as DescribeConfigs and CreateTopics report them: each value with its source.

use klamm_cluster::topic_config::{
    CONFIGS, Config, Configs, INTERNAL_KEYS, InvalidConfigs, REPLICATION_FACTOR, STORAGE_CLASS, ValueType,
};
use klamm_model::StorageClass;
use klamm_protocol::ErrorCode;

use crate::{
    Tunables,
    config::entries::{ConfigRow, ConfigType, Refusal, SOURCE_DEFAULT, SOURCE_TOPIC, Setting, synonyms},
};

fn kind(value_type: &ValueType) -> ConfigType {
    match value_type {
        ValueType::Bool => ConfigType::Boolean,
        ValueType::Int(_) | ValueType::IntRange(..) | ValueType::GzipLevel => ConfigType::Int,
        ValueType::Long(_) => ConfigType::Long,
        ValueType::Ratio => ConfigType::Double,
        ValueType::OneOf(_) | ValueType::Text => ConfigType::String,
        ValueType::ListOf(_) | ValueType::Replicas => ConfigType::List,
    }
}

fn is_klamm_key(config: &Config) -> bool {
    config.name.starts_with("klamm.")
}

/// Returns all configurations of a topic, sorted by name.
///
/// Klamm's own keys mean nothing to Kafka's tools, so except for the storage class they are listed only if the topic sets them. They are
/// marked read-only although they can be changed: MirrorMaker skips only read-only keys, and Kafka rejects a topic's whole configuration if
/// it has one unknown key.
///
/// The replication factor is reported as a default. In Kafka it is no configuration, so tools would take an override for drift.
pub(crate) fn rows(
    overrides: &Configs,
    class: StorageClass,
    broker: &Tunables,
) -> impl Iterator<Item = ConfigRow> {
    let is_shown = |config: &&Config| {
        !is_klamm_key(config) || config.name == STORAGE_CLASS || overrides.contains_key(config.name)
    };
    CONFIGS.iter().filter(is_shown).map(move |config| {
        let own_source = if config.name == REPLICATION_FACTOR { SOURCE_DEFAULT } else { SOURCE_TOPIC };
        let overrides =
            overrides.get(config.name).map(|value| (config.name, Some(value.clone()), own_source));
        let is_set = |key: &&str| broker.settings.iter().any(|setting| setting.name == *key);
        let inherited = match config.broker_key {
            Some(key) if is_set(&key) => synonyms(&broker.settings, key),
            Some(key) => vec![(key, Some(config.default.to_owned()), SOURCE_DEFAULT)],
            None => Vec::new(),
        };
        let synonyms: Vec<_> = overrides.into_iter().chain(inherited).collect();
        let (value, source) = match synonyms.first() {
            Some((_, value, source)) => (value.clone(), *source),
            None if config.name == "retention.ms" => {
                (Some(broker.log.retention_ms.unwrap_or(-1).to_string()), SOURCE_DEFAULT)
            }
            None => (Some(config.default.to_owned()), SOURCE_DEFAULT),
        };
        let is_class = config.name == STORAGE_CLASS;
        ConfigRow {
            name: config.name,
            // Report the topic's actual class, because the broker's default may have changed since the topic was created.
            value: if is_class { Some(class.name().to_owned()) } else { value },
            source,
            read_only: is_klamm_key(config),
            sensitive: false,
            synonyms,
            kind: kind(&config.value_type),
            doc: config.doc.trim_start(),
        }
    })
}

/// Returns the topic defaults that have no key in the broker's settings. They are read-only.
pub(crate) fn defaults_without_broker_key(settings: &[Setting]) -> impl Iterator<Item = ConfigRow> {
    let unset =
        |config: &&Config| config.broker_key.is_some_and(|key| settings.iter().all(|s| s.name != key));
    CONFIGS.iter().filter(unset).filter_map(|config| {
        let (name, value) = (config.broker_key?, Some(config.default.to_owned()));
        Some(ConfigRow {
            name,
            value: value.clone(),
            source: SOURCE_DEFAULT,
            read_only: true,
            sensitive: false,
            synonyms: vec![(name, value, SOURCE_DEFAULT)],
            kind: kind(&config.value_type),
            doc: config.doc.trim_start(),
        })
    })
}

/// Returns the storage class that a topic's configurations set, or else `default`.
pub(crate) fn storage_class(overrides: &Configs, default: StorageClass) -> StorageClass {
    overrides.get(STORAGE_CLASS).and_then(|name| StorageClass::parse(name)).unwrap_or(default)
}

/// Fails if a client names an entry that only brokers may set.
pub(crate) fn reject_internal_keys<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Refusal> {
    match names.find(|name| INTERNAL_KEYS.contains(&name.as_str())) {
        Some(name) => Err((ErrorCode::INVALID_CONFIG, InvalidConfigs::UnknownName(name.clone()).to_string())),
        None => Ok(()),
    }
}
