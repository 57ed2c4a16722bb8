//! The numbers of producers that a shard has state for, by which the broker admits more.

use imbl::OrdMap;
use klamm_model::TopicId;

/// The numbers of a shard's producers. A producer counts once for each partition. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProducerCounts {
    total: usize,
    /// It has no zeros.
    by_topic: OrdMap<TopicId, usize>,
}

impl ProducerCounts {
    /// Returns the number in all topics.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Returns the number in one topic.
    pub fn of(&self, topic: TopicId) -> usize {
        self.by_topic.get(&topic).copied().unwrap_or_default()
    }

    /// Returns true only if this is a clone of `other`, and neither has changed since. It takes constant time.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.by_topic.ptr_eq(&other.by_topic)
    }

    /// Records that the number in one of the topic's partitions has changed.
    pub(crate) fn update(&mut self, topic: TopicId, before: usize, after: usize) {
        if before == after {
            return;
        }
        self.total = self.total + after - before;
        match self.of(topic) + after - before {
            0 => self.by_topic.remove(&topic),
            count => self.by_topic.insert(topic, count),
        };
    }
}
