//! The application's topology and its tasks. Subtopology 0 reads the source topic and writes a repartition topic, which
//! subtopology 1 reads. Subtopology 1 always has a changelog, and subtopology 0 has one in some runs.

use std::collections::BTreeSet;

use klamm_checker::Part;
use klamm_protocol::streams_group_heartbeat::{KeyValue, Subtopology, TaskIds, TopicInfo, Topology};

use crate::{Rng, client::Lost};

pub(super) const REPARTITION_TOPIC: &str = "streams-repartition";
const SUBTOPOLOGY_IDS: [&str; 2] = ["0", "1"];
const CHANGELOGS: [&str; 2] = ["streams-0-changelog", "streams-1-changelog"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub(super) subtopology: usize,
    pub(super) partition: i32,
}

impl Task {
    /// Returns the checker's number for the task.
    pub(super) fn part(self) -> Part {
        Part(100 * self.subtopology as u32 + self.partition as u32)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tasks {
    pub(super) active: BTreeSet<Task>,
    pub(super) standby: BTreeSet<Task>,
}

pub(super) struct Application {
    source: String,
    /// The number of tasks of each subtopology.
    task_counts: [i32; 2],
    is_stateful: [bool; 2],
    /// The repartition topic's partition count in the topology. With 0, the broker derives it from the source topic.
    declared_partitions: i32,
}

impl Application {
    pub(super) fn choose(rng: &mut Rng, source: String, source_partitions: i32) -> Self {
        let declared_partitions = *rng.pick(&[0, 5, 9]);
        let repartitioned = if declared_partitions == 0 { source_partitions } else { declared_partitions };
        let is_stateful = [!rng.one_in(3), true];
        Self { source, task_counts: [source_partitions, repartitioned], is_stateful, declared_partitions }
    }

    pub(super) fn topology(&self) -> Topology<'static> {
        let subtopology = |index: usize| Subtopology {
            subtopology_id: SUBTOPOLOGY_IDS[index].into(),
            state_changelog_topics: Vec::from_iter(
                self.changelog(index).map(|name| topic_info(name, 0, "compact")),
            ),
            ..Default::default()
        };
        let first = Subtopology {
            source_topics: vec![self.source.clone().into()],
            repartition_sink_topics: vec![REPARTITION_TOPIC.into()],
            ..subtopology(0)
        };
        let second = Subtopology {
            repartition_source_topics: vec![topic_info(
                REPARTITION_TOPIC,
                self.declared_partitions,
                "delete",
            )],
            ..subtopology(1)
        };
        Topology { subtopologies: vec![first, second], ..Default::default() }
    }

    pub(super) fn changelog(&self, subtopology: usize) -> Option<&'static str> {
        self.is_stateful[subtopology].then_some(CHANGELOGS[subtopology])
    }

    /// Returns the topics that the broker must create, with their partition counts.
    pub(super) fn internal_topics(&self) -> Vec<(&'static str, usize)> {
        let mut topics = vec![(REPARTITION_TOPIC, self.task_counts[1] as usize)];
        for (subtopology, count) in self.task_counts.into_iter().enumerate() {
            topics.extend(self.changelog(subtopology).map(|name| (name, count as usize)));
        }
        topics
    }

    pub(super) fn tasks(&self) -> Vec<Task> {
        let mut tasks = Vec::new();
        for (subtopology, count) in self.task_counts.into_iter().enumerate() {
            tasks.extend((0..count).map(|partition| Task { subtopology, partition }));
        }
        tasks
    }

    /// Fails if a task is not in the topology, or is listed twice.
    pub(super) fn decode_tasks(&self, list: &[TaskIds<'_>]) -> Result<BTreeSet<Task>, Lost> {
        let invalid = || Lost::BadResponse(format!("invalid tasks: {list:?}"));
        let mut tasks = BTreeSet::new();
        for ids in list {
            let subtopology =
                SUBTOPOLOGY_IDS.into_iter().position(|id| ids.subtopology_id == id).ok_or_else(invalid)?;
            for &partition in &ids.partitions {
                let exists = (0..self.task_counts[subtopology]).contains(&partition);
                if !exists || !tasks.insert(Task { subtopology, partition }) {
                    return Err(invalid());
                }
            }
        }
        Ok(tasks)
    }
}

pub(super) fn encode_tasks(tasks: &BTreeSet<Task>) -> Vec<TaskIds<'static>> {
    let all = SUBTOPOLOGY_IDS.into_iter().enumerate().map(|(index, id)| TaskIds {
        subtopology_id: id.into(),
        partitions: tasks
            .iter()
            .filter(|task| task.subtopology == index)
            .map(|task| task.partition)
            .collect(),
    });
    all.filter(|ids| !ids.partitions.is_empty()).collect()
}

/// Returns the tasks that read the source topic.
pub(super) fn source_tasks(tasks: &BTreeSet<Task>) -> Vec<Task> {
    tasks.iter().filter(|task| task.subtopology == 0).copied().collect()
}

fn topic_info(name: &'static str, partitions: i32, cleanup_policy: &'static str) -> TopicInfo<'static> {
    let topic_configs = vec![KeyValue { key: "cleanup.policy".into(), value: cleanup_policy.into() }];
    TopicInfo { name: name.into(), partitions, topic_configs, ..Default::default() }
}
