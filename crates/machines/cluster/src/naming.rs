//! The index of topic names. Invariant: no two topics have the same name, or names that differ only in `.` and `_`, because Kafka's metrics
//! could not tell them apart. Such pairs from the journal of an earlier version are kept.

use std::sync::Arc;

use klamm_model::{TopicId, TopicName};

use crate::{Cluster, CreateError};

fn metric_name(name: &TopicName) -> Arc<str> {
    name.as_str().replace('.', "_").into()
}

impl Cluster {
    /// Checks whether a new topic can have this name.
    ///
    /// # Errors
    /// If a topic has this name already, or a name that collides with it.
    pub fn check_name(&self, name: &TopicName) -> Result<(), CreateError> {
        if self.names.contains_key(name) {
            return Err(CreateError::Exists);
        }
        let other = self.metric_names.get(&metric_name(name)).and_then(|id| self.topics.get(id));
        other.map_or(Ok(()), |other| Err(CreateError::Collides(other.name.clone())))
    }

    pub(crate) fn register_topic_name(&mut self, name: &TopicName, id: TopicId) {
        let old = self.names.insert(name.clone(), id);
        assert!(old.is_none(), "topic names are unique");
        self.metric_names.insert(metric_name(name), id);
    }

    pub(crate) fn release_topic_name(&mut self, name: &TopicName) {
        self.names.remove(name);
        self.metric_names.remove(&metric_name(name));
    }
}
