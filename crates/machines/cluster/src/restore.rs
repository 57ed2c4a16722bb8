//! Marks a cluster or a topic while a backup is being restored into it. A mark is stored as a feature that clients can't change, so it
//! needs no record type of its own.

use std::collections::BTreeSet;

use klamm_model::TopicId;

use crate::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange};

/// The feature whose value is the id of the backup that is being restored.
const RESTORING_BACKUP_FEATURE: &str = "klamm.restoring";
/// The feature whose value is the id of the backup that was restored completely.
const RESTORED_BACKUP_FEATURE: &str = "klamm.restored";

/// The prefix of a feature name that ends with a topic's id. The feature's value identifies the unfinished restore of that topic.
const RESTORING_TOPIC_PREFIX: &str = "klamm.restoring.";

fn restoring_topic_feature(topic: TopicId) -> String {
    format!("{RESTORING_TOPIC_PREFIX}{topic}")
}

impl Cluster {
    /// Returns the id of a topic's unfinished single-topic restore, if any. It does not allocate while no such restore exists.
    pub fn restoring_topic(&self, topic: TopicId) -> Option<&str> {
        let features = self.configs.get(&ConfigOwner::Features)?;
        features.keys().find(|key| key.starts_with(RESTORING_TOPIC_PREFIX))?;
        features.get(&restoring_topic_feature(topic)).map(String::as_str)
    }

    /// Returns the command that removes the marks of these topics, and of topics that were deleted before their restore finished.
    pub fn unmark_restoring_topics(&self, topics: &[TopicId]) -> Command {
        let others = self.topics().filter(|topic| !topics.contains(&topic.id));
        let kept: BTreeSet<String> = others.map(|topic| restoring_topic_feature(topic.id)).collect();
        let features = self.configs_of(&ConfigOwner::Features);
        let keys =
            features.keys().filter(|key| key.starts_with(RESTORING_TOPIC_PREFIX) && !kept.contains(*key));
        let change =
            ConfigsChange::Incremental(keys.map(|key| (key.clone(), ConfigChange::Delete)).collect());
        Command::Configure { owner: ConfigOwner::Features, change }
    }

    /// Returns the id of the backup whose restore into this cluster is unfinished.
    pub fn restoring_backup(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORING_BACKUP_FEATURE).map(String::as_str)
    }

    /// Returns the id of the backup that was completely restored into this cluster.
    pub fn restored_backup(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORED_BACKUP_FEATURE).map(String::as_str)
    }
}

impl Command {
    /// Returns the command that marks a topic, which is about to be created, as belonging to this restore.
    pub fn mark_topic_restoring(topic: TopicId, restore: &str) -> Self {
        let change = ConfigsChange::Incremental(vec![(
            restoring_topic_feature(topic),
            ConfigChange::Set(restore.to_owned()),
        )]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }

    /// Returns the command that marks the cluster as restoring this backup. None removes the mark.
    pub fn set_restoring(backup: Option<&str>) -> Self {
        let value = backup.map_or(ConfigChange::Delete, |backup| ConfigChange::Set(backup.to_owned()));
        let change = ConfigsChange::Incremental(vec![(RESTORING_BACKUP_FEATURE.to_owned(), value)]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }

    /// Returns the command that marks the restore of this backup as complete.
    pub fn set_restored(backup: &str) -> Self {
        let change = ConfigsChange::Incremental(vec![
            (RESTORING_BACKUP_FEATURE.to_owned(), ConfigChange::Delete),
            (RESTORED_BACKUP_FEATURE.to_owned(), ConfigChange::Set(backup.to_owned())),
        ]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }
}
