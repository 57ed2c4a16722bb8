//! Marks a cluster or a topic into which a backup is being restored. A mark is a feature that clients can't change, so it needs no
//! record of its own.

use std::collections::BTreeSet;

use klamm_model::TopicId;

use crate::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange};

/// Its value is the id of the backup whose restore is unfinished.
const RESTORING: &str = "klamm.restoring";
/// Its value is the id of the backup that was restored completely.
const RESTORED: &str = "klamm.restored";

/// A topic's id follows this prefix. The value names the unfinished restore of that topic.
const RESTORING_TOPIC: &str = "klamm.restoring.";

fn topic_key(topic: TopicId) -> String {
    format!("{RESTORING_TOPIC}{topic}")
}

impl Cluster {
    /// The unfinished restore of a single topic. Without any, this allocates nothing.
    pub fn restoring_topic(&self, topic: TopicId) -> Option<&str> {
        let features = self.configs.get(&ConfigOwner::Features)?;
        features.keys().find(|key| key.starts_with(RESTORING_TOPIC))?;
        features.get(&topic_key(topic)).map(String::as_str)
    }

    /// Removes the marks of these topics, and those of topics that were deleted before their restore ended.
    pub fn unmark_topics(&self, topics: &[TopicId]) -> Command {
        let others = self.topics().filter(|topic| !topics.contains(&topic.id));
        let kept: BTreeSet<String> = others.map(|topic| topic_key(topic.id)).collect();
        let features = self.configs_of(&ConfigOwner::Features);
        let keys = features.keys().filter(|key| key.starts_with(RESTORING_TOPIC) && !kept.contains(*key));
        let change = ConfigsChange::Incremental(keys.map(|key| (key.clone(), ConfigChange::Delete)).collect());
        Command::Configure { owner: ConfigOwner::Features, change }
    }

    /// The backup whose restore is unfinished.
    pub fn restoring(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORING).map(String::as_str)
    }

    /// The backup that was restored completely.
    pub fn restored(&self) -> Option<&str> {
        self.configs.get(&ConfigOwner::Features)?.get(RESTORED).map(String::as_str)
    }
}

impl Command {
    /// Marks a topic that is about to be created for this restore.
    pub fn mark_topic(topic: TopicId, restore: &str) -> Self {
        let change = ConfigsChange::Incremental(vec![(topic_key(topic), ConfigChange::Set(restore.to_owned()))]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }

    /// Marks the cluster as restoring this backup, or none.
    pub fn set_restoring(backup: Option<&str>) -> Self {
        let value = backup.map_or(ConfigChange::Delete, |backup| ConfigChange::Set(backup.to_owned()));
        let change = ConfigsChange::Incremental(vec![(RESTORING.to_owned(), value)]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }

    /// Marks the restore of this backup as complete.
    pub fn set_restored(backup: &str) -> Self {
        let change = ConfigsChange::Incremental(vec![
            (RESTORING.to_owned(), ConfigChange::Delete),
            (RESTORED.to_owned(), ConfigChange::Set(backup.to_owned())),
        ]);
        Self::Configure { owner: ConfigOwner::Features, change }
    }
}
