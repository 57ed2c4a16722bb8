//! Compares a topology with the cluster's topics. It derives the partition counts of the internal topics, and enforces co-partitioning.
//! The time is O(n log n) in the size of the topology.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{InternalTopic, InvalidTopology, Subtopology, Topology};
use crate::Topics;

/// The maximum number of partitions that the subtopologies of a group read together. It also bounds the number of tasks.
pub const TOPOLOGY_PARTITIONS_MAX: usize = 200_000;
/// The number of topics that a message lists by name.
const LISTED_TOPICS_MAX: usize = 3;

/// The reason that a group is not ready. It ends when topics are created or changed. The messages are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicProblem {
    /// These source topics do not exist.
    #[error("Source topics {} are missing.", list_names(.0.iter()))]
    MissingSources(BTreeSet<Arc<str>>),
    /// These topics are joined, and have different partition counts.
    #[error("Following topics do not have the same number of partitions: [{{{}}}]", list_counts(.0))]
    NotCopartitioned(BTreeMap<Arc<str>, i32>),
    /// The application has fixed the partition count of a repartition topic, and joins it with a source topic of another count.
    #[error(
        "Number of partitions [{fixed}] of repartition topic [{topic}] doesn't match number of partitions [{source_count}] of the source topic."
    )]
    FixedCountMismatch {
        /// The repartition topic.
        topic: Arc<str>,
        /// The repartition topic's partition count.
        fixed: i32,
        /// The source topic's partition count.
        source_count: i32,
    },
    /// An internal topic exists with the wrong partition count.
    #[error("Existing topic {topic} has different number of partitions: expected {expected}, found {found}")]
    WrongPartitionCount {
        /// The internal topic.
        topic: Arc<str>,
        /// The partition count that the topology needs.
        expected: i32,
        /// The topic's partition count.
        found: i32,
    },
    /// These internal topics do not exist. Each has the partition count with which to create it.
    #[error("Internal topics are missing: {}", list_names(.0.keys()))]
    MissingInternalTopics(BTreeMap<Arc<str>, InternalTopic>),
}

fn list_names<'a>(names: impl ExactSizeIterator<Item = &'a Arc<str>>) -> String {
    let unlisted = names.len().saturating_sub(LISTED_TOPICS_MAX);
    let listed = names.take(LISTED_TOPICS_MAX).cloned().collect::<Vec<_>>().join(", ");
    if unlisted == 0 { listed } else { format!("{listed} and {unlisted} additional topics") }
}

fn list_counts(counts: &BTreeMap<Arc<str>, i32>) -> String {
    counts.iter().map(|(name, count)| format!("{name}={count}")).collect::<Vec<_>>().join(", ")
}

impl Topology {
    /// Returns the first problem with the topology's topics, or None if its tasks can be assigned.
    pub(super) fn check_topics(&self, topics: &Topics) -> Result<Option<TopicProblem>, InvalidTopology> {
        let sources = self.subtopologies.values().flat_map(|subtopology| &subtopology.sources);
        let missing: BTreeSet<_> = sources.filter(|name| topics.by_name(name).is_none()).cloned().collect();
        if !missing.is_empty() {
            return Ok(Some(TopicProblem::MissingSources(missing)));
        }
        let mut counts = PartitionCounts::derive(self, topics)?;
        if let Err(problem) = counts.enforce_copartitioning() {
            return Ok(Some(problem));
        }
        if let Some((id, _)) = self.subtopologies.iter().find(|(_, part)| part.inputs().next().is_none()) {
            return Err(InvalidTopology::NoInput(Arc::clone(id)));
        }
        let inputs = self.subtopologies.values().flat_map(Subtopology::inputs);
        let existing = inputs.filter_map(|name| usize::try_from(topics.partition_count(name)?).ok());
        if existing.sum::<usize>() > TOPOLOGY_PARTITIONS_MAX {
            return Err(InvalidTopology::TooManyPartitions(TOPOLOGY_PARTITIONS_MAX));
        }
        Ok(counts.check_internal_topics().err())
    }
}

/// The partition counts that a topology needs for its repartition topics.
struct PartitionCounts<'a> {
    /// The subtopologies in the numeric order of their ids, which is the order in which the application built them.
    subtopologies: Vec<&'a Subtopology>,
    topics: &'a Topics,
    derived: BTreeMap<&'a str, i32>,
}

impl<'a> PartitionCounts<'a> {
    /// Gives each repartition topic the largest count that is known among the inputs of its first writer, unless its count is fixed.
    fn derive(topology: &'a Topology, topics: &'a Topics) -> Result<Self, InvalidTopology> {
        let mut by_id: Vec<_> = topology.subtopologies.iter().collect();
        by_id.sort_by_key(|(id, _)| id.len());
        let subtopologies: Vec<_> = by_id.into_iter().map(|(_, subtopology)| subtopology).collect();
        let (mut derived, mut readers) = (BTreeMap::new(), BTreeMap::<&str, Vec<usize>>::new());
        for (index, subtopology) in subtopologies.iter().enumerate() {
            for (name, topic) in &subtopology.repartition_sources {
                readers.entry(name).or_default().push(index);
                derived.extend((topic.partitions > 0).then_some((&**name, topic.partitions)));
            }
        }
        // The result is that of repeated passes over all subtopologies, but a later pass visits only those with a newly known input.
        let mut queue: BTreeSet<(usize, usize)> = (0..subtopologies.len()).map(|index| (0, index)).collect();
        let mut is_done = vec![false; subtopologies.len()];
        while let Some((pass, index)) = queue.pop_first() {
            if is_done[index] {
                continue;
            }
            let writer = subtopologies[index];
            let sources = writer.sources.iter().filter_map(|name| topics.partition_count(name));
            let known = writer.repartition_sources.keys().filter_map(|name| derived.get(&**name).copied());
            let Some(count) = sources.chain(known).max() else { continue };
            is_done[index] = true;
            for sink in &writer.repartition_sinks {
                derived.entry(sink).or_insert(count);
                let unblocked = readers.remove(&**sink).unwrap_or_default();
                queue
                    .extend(unblocked.into_iter().map(|reader| (pass + usize::from(reader < index), reader)));
            }
        }
        let mut sinks = subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_sinks);
        if sinks.any(|sink| !derived.contains_key(&**sink)) {
            return Err(InvalidTopology::Cycle);
        }
        if readers.keys().any(|name| !derived.contains_key(name)) {
            return Err(InvalidTopology::UnwrittenRepartitionTopic);
        }
        Ok(Self { subtopologies, topics, derived })
    }

    /// Returns a topic's partition count, or the count that it will be created with.
    fn count(&self, name: &str) -> i32 {
        self.topics.partition_count(name).or_else(|| self.derived.get(name).copied()).unwrap_or(0)
    }

    /// Gives the repartition topics of each join the same count as the other topics of that join.
    fn enforce_copartitioning(&mut self) -> Result<(), TopicProblem> {
        for subtopology in self.subtopologies.clone() {
            for group in &subtopology.copartition_groups {
                let count = self.common_count(subtopology, group)?;
                for name in group {
                    let Some(topic) = subtopology.repartition_sources.get(name) else { continue };
                    if topic.partitions > 0 && topic.partitions != count {
                        let (topic, fixed) = (Arc::clone(name), topic.partitions);
                        return Err(TopicProblem::FixedCountMismatch { topic, fixed, source_count: count });
                    }
                    self.derived.insert(name, count);
                }
            }
        }
        Ok(())
    }

    /// Returns the count for the topics of a join: that of its source topics, else that of its fixed topics, else the largest.
    fn common_count(
        &self,
        subtopology: &Subtopology,
        group: &BTreeSet<Arc<str>>,
    ) -> Result<i32, TopicProblem> {
        let counts_where = |is_included: fn(Option<&InternalTopic>) -> bool| -> BTreeMap<Arc<str>, i32> {
            let names = group.iter().filter(|name| is_included(subtopology.repartition_sources.get(*name)));
            names.map(|name| (Arc::clone(name), self.count(name))).collect()
        };
        let mut binding = counts_where(|topic| topic.is_none());
        if binding.is_empty() {
            binding = counts_where(|topic| topic.is_some_and(|topic| topic.partitions > 0));
        }
        match binding.values().next() {
            None => Ok(group.iter().map(|name| self.count(name)).max().unwrap_or(0)),
            Some(first) if binding.values().all(|count| count == first) => Ok(*first),
            Some(_) => Err(TopicProblem::NotCopartitioned(binding)),
        }
    }

    /// Checks that each internal topic exists with the right count. A changelog has one partition for each task.
    fn check_internal_topics(&self) -> Result<(), TopicProblem> {
        let mut needed = BTreeMap::new();
        for subtopology in &self.subtopologies {
            let tasks = subtopology.inputs().map(|name| self.count(name)).max().unwrap_or(0);
            for (name, topic) in &subtopology.repartition_sources {
                needed.insert(name, (topic, self.derived[&**name]));
            }
            for (name, topic) in &subtopology.changelogs {
                let (_, count) = needed.entry(name).or_insert((topic, tasks));
                *count = tasks.max(*count);
            }
        }
        let mut missing = BTreeMap::new();
        for (name, (topic, expected)) in needed {
            match self.topics.partition_count(name) {
                Some(found) if found == expected => {}
                Some(found) => {
                    return Err(TopicProblem::WrongPartitionCount {
                        topic: Arc::clone(name),
                        expected,
                        found,
                    });
                }
                None => {
                    missing.insert(Arc::clone(name), InternalTopic { partitions: expected, ..topic.clone() });
                }
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(TopicProblem::MissingInternalTopics(missing)) }
    }
}
