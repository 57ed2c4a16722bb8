//! The topology and the tasks of a streams group (KIP-1071), as StreamsGroupDescribe reports them. This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use klamm_protocol::{Str, streams_group_describe as wire};

use crate::TopicPartition;

/// The topics that a Kafka Streams application reads, and the internal topics that it writes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsTopology {
    /// The topology epoch.
    pub epoch: i32,
    /// The subtopologies by id. A broker may report none while the group is `NotReady`.
    pub subtopologies: BTreeMap<String, Subtopology>,
}

/// A part of a topology, which runs as one task for each partition of its input.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subtopology {
    /// The application's input topics that the subtopology reads.
    pub source_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<String>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The changelog topics of its state stores.
    pub changelog_topics: Vec<String>,
}

/// The unit of assignment in a streams group. It is displayed as in Kafka Streams: `0_3` is partition 3 of subtopology 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamsTask {
    /// The id of the subtopology.
    pub subtopology: String,
    /// The partition that the task reads in each input topic of the subtopology.
    pub partition: i32,
}

/// The process and the tasks of a member of a streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsMember {
    /// The id of the application instance. Each of its stream threads is a member.
    pub process: String,
    /// The instance's `application.server` for interactive queries, as `host:port`.
    pub endpoint: Option<String>,
    /// The epoch of the topology that the member runs.
    pub topology_epoch: i32,
    /// The tasks whose input the member processes.
    pub active_tasks: Vec<StreamsTask>,
    /// The tasks whose state the member replicates.
    pub standby_tasks: Vec<StreamsTask>,
    /// The tasks whose state the member restores before it takes them over.
    pub warmup_tasks: Vec<StreamsTask>,
}

impl StreamsTopology {
    pub(super) fn from_wire(topology: &wire::Topology<'_>) -> Self {
        let described = topology.subtopologies.iter().flatten();
        let subtopologies =
            described.map(|one| (one.subtopology_id.to_string(), Subtopology::from_wire(one)));
        Self { epoch: topology.epoch, subtopologies: subtopologies.collect() }
    }

    /// Returns the names of the source, repartition and changelog topics, sorted and without duplicates.
    pub fn topics(&self) -> Vec<String> {
        let mut topics = BTreeSet::<&String>::new();
        for one in self.subtopologies.values() {
            topics
                .extend(one.input_topics().chain(&one.repartition_sink_topics).chain(&one.changelog_topics));
        }
        topics.into_iter().cloned().collect()
    }

    /// Returns the partitions that `tasks` read, sorted. A subtopology may merge topics of different sizes, so a task can have a partition
    /// in only some of them.
    pub(super) fn input_partitions(
        &self,
        tasks: &[StreamsTask],
        partition_count: impl Fn(&str) -> usize,
    ) -> Vec<TopicPartition> {
        let mut partitions = BTreeSet::new();
        for task in tasks {
            let Some(subtopology) = self.subtopologies.get(&task.subtopology) else { continue };
            for topic in subtopology.input_topics() {
                if usize::try_from(task.partition).is_ok_and(|index| index < partition_count(topic.as_str()))
                {
                    partitions.insert(TopicPartition::new(topic.as_str(), task.partition));
                }
            }
        }
        partitions.into_iter().collect()
    }
}

impl Subtopology {
    fn from_wire(subtopology: &wire::Subtopology<'_>) -> Self {
        Self {
            source_topics: topic_names(&subtopology.source_topics),
            repartition_source_topics: internal_topic_names(&subtopology.repartition_source_topics),
            repartition_sink_topics: topic_names(&subtopology.repartition_sink_topics),
            changelog_topics: internal_topic_names(&subtopology.state_changelog_topics),
        }
    }

    fn input_topics(&self) -> impl Iterator<Item = &String> {
        self.source_topics.iter().chain(&self.repartition_source_topics)
    }
}

impl StreamsMember {
    pub(super) fn from_wire(member: &wire::Member<'_>) -> Self {
        Self {
            process: member.process_id.to_string(),
            endpoint: member
                .user_endpoint
                .as_ref()
                .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
            topology_epoch: member.topology_epoch,
            active_tasks: sorted_tasks(&member.assignment.active_tasks),
            standby_tasks: sorted_tasks(&member.assignment.standby_tasks),
            warmup_tasks: sorted_tasks(&member.assignment.warmup_tasks),
        }
    }
}

impl fmt::Display for StreamsTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

fn topic_names(topics: &[Str<'_>]) -> Vec<String> {
    topics.iter().map(ToString::to_string).collect()
}

fn internal_topic_names(topics: &[wire::TopicInfo<'_>]) -> Vec<String> {
    topics.iter().map(|topic| topic.name.to_string()).collect()
}

fn sorted_tasks(by_subtopology: &[wire::TaskIds<'_>]) -> Vec<StreamsTask> {
    let mut tasks = Vec::new();
    for ids in by_subtopology {
        for &partition in &ids.partitions {
            tasks.push(StreamsTask { subtopology: ids.subtopology_id.to_string(), partition });
        }
    }
    tasks.sort();
    tasks
}
