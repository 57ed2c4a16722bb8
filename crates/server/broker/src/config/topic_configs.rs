//! The configurations of topics as DescribeConfigs and CreateTopics report them: each value with its source.

use klamm_cluster::topic_config::{CONFIGS, Config, Configs, STORAGE_CLASS, ValueType};
use klamm_model::StorageClass;

use crate::{
    Tunables,
    config::entries::{ConfigType, Row, SOURCE_DEFAULT, SOURCE_TOPIC, Setting, synonyms},
};

fn kind(form: &ValueType) -> ConfigType {
    match form {
        ValueType::Bool => ConfigType::Boolean,
        ValueType::Int(_) | ValueType::IntRange(..) | ValueType::GzipLevel => ConfigType::Int,
        ValueType::Long(_) => ConfigType::Long,
        ValueType::Ratio => ConfigType::Double,
        ValueType::OneOf(_) | ValueType::Text => ConfigType::String,
        ValueType::ListOf(_) | ValueType::Replicas => ConfigType::List,
    }
}

fn is_klamms(config: &Config) -> bool {
    config.name.starts_with("klamm.")
}

/// All configurations of a topic, by name. Klamm's own mean nothing to Kafka's tools, so all but the storage class are
/// shown only where they are set. They are marked read-only, although they can be changed: MirrorMaker leaves out only those, and
/// Kafka refuses a topic's whole configuration for one key that it does not know.
pub(crate) fn rows(own: &Configs, class: StorageClass, broker: &Tunables) -> impl Iterator<Item = Row> {
    let is_shown = |config: &&Config| {
        !is_klamms(config) || config.name == STORAGE_CLASS || own.contains_key(config.name)
    };
    CONFIGS.iter().filter(is_shown).map(move |config| {
        let own = own.get(config.name).map(|value| (config.name, Some(value.clone()), SOURCE_TOPIC));
        let is_set = |key: &&str| broker.settings.iter().any(|setting| setting.name == *key);
        let below = match config.broker_key {
            Some(key) if is_set(&key) => synonyms(&broker.settings, key),
            Some(key) => vec![(key, Some(config.default.to_owned()), SOURCE_DEFAULT)],
            None => Vec::new(),
        };
        let synonyms: Vec<_> = own.into_iter().chain(below).collect();
        let (value, source) = match synonyms.first() {
            Some((_, value, source)) => (value.clone(), *source),
            None if config.name == "retention.ms" => {
                (Some(broker.log.retention_ms.unwrap_or(-1).to_string()), SOURCE_DEFAULT)
            }
            None => (Some(config.default.to_owned()), SOURCE_DEFAULT),
        };
        let is_class = config.name == STORAGE_CLASS;
        Row {
            name: config.name,
            // The broker's default may have changed since.
            value: if is_class { Some(class.name().to_owned()) } else { value },
            source,
            read_only: is_klamms(config),
            sensitive: false,
            synonyms,
            kind: kind(&config.value_type),
            doc: config.doc.trim_start(),
        }
    })
}

/// The defaults of topics that the broker's settings do not have. Nobody can change them.
pub(crate) fn unset_defaults(settings: &[Setting]) -> impl Iterator<Item = Row> {
    let unset =
        |config: &&Config| config.broker_key.is_some_and(|key| settings.iter().all(|s| s.name != key));
    CONFIGS.iter().filter(unset).filter_map(|config| {
        let (name, value) = (config.broker_key?, Some(config.default.to_owned()));
        Some(Row {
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

/// The storage class of a topic with these configurations.
pub(crate) fn storage_class(own: &Configs, default: StorageClass) -> StorageClass {
    own.get(STORAGE_CLASS).and_then(|name| StorageClass::parse(name)).unwrap_or(default)
}
