//! The topology of a Kafka Streams application, as far as the broker needs it: the topics that each subtopology reads and writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::Topics;

/// A repartition topic or changelog topic, which the broker creates if it is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InternalTopic {
    /// The partition count; 0 if the broker derives it from the source topics.
    pub partitions: i32,
    /// The replication factor; 0 for the broker's default.
    pub replication_factor: i16,
    /// The topic's configuration.
    pub configs: BTreeMap<Arc<str>, Arc<str>>,
}

/// A connected part of a topology. It has one task for each partition of its largest input topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// The user's topics that it reads.
    pub sources: BTreeSet<Arc<str>>,
    /// The repartition topics that it reads.
    pub repartition_sources: BTreeMap<Arc<str>, InternalTopic>,
    /// The repartition topics that it writes.
    pub repartition_sinks: BTreeSet<Arc<str>>,
    /// The changelog topics of its state stores.
    pub changelogs: BTreeMap<Arc<str>, InternalTopic>,
    /// The sets of input topics that are joined, and so must have equal partition counts.
    pub copartition_groups: BTreeSet<BTreeSet<Arc<str>>>,
}

impl Subtopology {
    /// Returns the names of the source topics and repartition topics that the subtopology reads.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }

    /// Returns the number of tasks. It is meaningful only if all input topics exist.
    pub(super) fn task_count(&self, topics: &Topics) -> i32 {
        self.inputs().filter_map(|name| topics.partition_count(name)).max().unwrap_or(0)
    }
}

/// The topology of a streams group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// The version of the topology, which the application sets.
    pub epoch: i32,
    /// The subtopologies, by id.
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

impl Topology {
    /// Returns the names of all topics that the topology reads, and of its changelogs. A name may appear more than once.
    pub fn required_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subtopologies.values().flat_map(|part| part.inputs().chain(part.changelogs.keys()))
    }
}

/// The reason that no tasks can be derived from a topology. Where Kafka has the same rule, the message is Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopology {
    /// The partition count of a repartition topic depends only on itself.
    #[error(
        "Failed to compute number of partitions for all repartition topics. There may be loops in the topology that cannot be resolved."
    )]
    Cycle,
    /// No subtopology writes a repartition topic that another one reads.
    #[error(
        "Failed to compute number of partitions for all repartition topics, because a repartition source topic is never used as a sink topic."
    )]
    UnwrittenRepartitionTopic,
    /// The subtopology with this id reads no topic.
    #[error("No source topics found for subtopology {0}")]
    NoInput(Arc<str>),
    /// The input topics of all subtopologies together have more partitions than this limit.
    #[error("A topology can read {0} partitions at most.")]
    TooManyPartitions(usize),
}
