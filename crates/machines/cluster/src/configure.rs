//! Changes the configurations of a topic. A change is applied to the configurations that the topic has when the
//! machine decides, so concurrent changes by several clients all take effect. A new storage class or replication factor makes the
//! topic's partitions move (see `moving.rs`).

use klamm_machine::Decision;
use klamm_model::{StorageClass, TopicId};

use crate::{
    Cluster, ClusterRecord, ConfigChange, ConfigError, ConfigsChange, ListItems, Reply, Topic,
    topic_config::{self, Configs, InvalidConfigs, REPLICATION_FACTOR, STORAGE_CLASS},
};

impl Cluster {
    /// Returns the configurations and the storage class that a topic would have after a change.
    ///
    /// # Errors
    /// If the topic does not exist, or the configurations would be invalid.
    pub fn topic_configs_after(
        &self,
        id: TopicId,
        change: &ConfigsChange,
    ) -> Result<(Configs, StorageClass), ConfigError> {
        let topic = self.topics.get(&id).ok_or(ConfigError::UnknownTopic)?;
        let (configs, class) = apply_to_topic(topic, change).map_err(ConfigError::Invalid)?;
        if class != topic.class && self.first_unhomed_shard(class).is_none() {
            return Err(ConfigError::Invalid(InvalidConfigs::StorageClassUnavailable(class)));
        }
        Ok((configs, class))
    }

    pub(crate) fn decide_alter_configs(
        &self,
        id: TopicId,
        change: &ConfigsChange,
    ) -> Decision<ClusterRecord, Reply> {
        match self.topic_configs_after(id, change) {
            Ok((configs, class)) => {
                let existing = &self.topics[&id];
                if (&configs, class) == (&existing.configs, existing.class) {
                    return Decision::reply(Reply::Configured(Ok(())));
                }
                let class = Some(class).filter(|class| *class != existing.class);
                let record = ClusterRecord::ConfigsSet { topic: id, class, configs };
                Decision::record(record, Reply::Configured(Ok(())))
            }
            Err(error) => Decision::reply(Reply::Configured(Err(error))),
        }
    }
}

fn apply_to_topic(topic: &Topic, change: &ConfigsChange) -> Result<(Configs, StorageClass), InvalidConfigs> {
    let old_class = topic.configs.get(STORAGE_CLASS);
    let configs = match change {
        ConfigsChange::Replace(configs) => {
            let mut configs = configs.clone();
            // A replacement that omits these keeps their values, so that an omission never moves a topic's data or drops an owner.
            for name in [STORAGE_CLASS, REPLICATION_FACTOR].into_iter().chain(topic_config::INTERNAL_KEYS) {
                if let (false, Some(value)) = (configs.contains_key(name), topic.configs.get(name)) {
                    configs.insert(name.to_owned(), value.clone());
                }
            }
            configs
        }
        ConfigsChange::Incremental(_) => apply_change(&topic.configs, change),
    };
    if old_class.is_some() && !configs.contains_key(STORAGE_CLASS) {
        return Err(InvalidConfigs::StorageClassDeleted(topic.class));
    }
    let mut configs = topic_config::check(&configs)?;
    let class = configs.get(STORAGE_CLASS).and_then(|name| StorageClass::parse(name)).unwrap_or(topic.class);
    if old_class.is_none() && class == topic.class {
        // The topic got its class from the broker's default. Setting the same class explicitly is not a change.
        configs.remove(STORAGE_CLASS);
    }
    Ok((configs, class))
}

/// Returns the configurations after a change, without validating them.
pub(crate) fn apply_change(before: &Configs, change: &ConfigsChange) -> Configs {
    let changes = match change {
        ConfigsChange::Replace(configs) => return configs.clone(),
        ConfigsChange::Incremental(changes) => changes,
    };
    let mut configs = before.clone();
    for (name, change) in changes {
        match value_after(configs.get(name), change) {
            Some(value) => drop(configs.insert(name.clone(), value)),
            None => drop(configs.remove(name)),
        }
    }
    configs
}

/// Returns the value of one configuration after its change, or None if it is reset to the default.
fn value_after(value: Option<&String>, change: &ConfigChange) -> Option<String> {
    match change {
        ConfigChange::Set(value) => Some(value.clone()),
        ConfigChange::Delete => None,
        ConfigChange::Append(ListItems { items, default }) => {
            let mut list = topic_config::list(value.unwrap_or(default));
            for item in topic_config::list(items) {
                if !list.contains(&item) {
                    list.push(item);
                }
            }
            Some(list.join(","))
        }
        ConfigChange::Subtract(ListItems { items, default }) => {
            let removed = topic_config::list(items);
            let mut list = topic_config::list(value.unwrap_or(default));
            list.retain(|item| !removed.contains(item));
            Some(list.join(","))
        }
    }
}
