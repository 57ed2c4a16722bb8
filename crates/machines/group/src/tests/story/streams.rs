//! The script action of streams groups.
//!
//! `a streams [epoch=0 topology=t#u process=p owns=0_0+0_1/0_2 delay=3s interval=1s static=i stop]` sends a StreamsGroupHeartbeat.
//! `owns` has the active tasks, and after a slash the standby tasks. The response is `a at EPOCH`, followed by the assignment if it has one,
//! and by the statuses. Each stateful task has one standby replica.
//!
//! In a topology, `,` separates the subtopologies, and each letter is a topic: `t` is a source, `<r` a repartition source, `>r` a
//! repartition sink, and `#c` a changelog. A digit after a repartition source fixes its partition count, and `*` joins all inputs.

use std::sync::Arc;

use super::{MemberAction, time_ms};
use crate::{
    ConsumerHeartbeat, InternalTopic, StreamsConfig, StreamsHeartbeat, StreamsResponse, StreamsStatus,
    Subtopology, TaskAssignment, TaskId, Tasks, TopicProblem, Topology,
};

fn subtopology(text: &str) -> Subtopology {
    let (mut subtopology, mut chars) = (Subtopology::default(), text.chars().peekable());
    while let Some(first) = chars.next() {
        let name: Arc<str> =
            if "<>#".contains(first) { chars.next().unwrap() } else { first }.to_string().into();
        let partitions = chars.next_if(char::is_ascii_digit).map_or(0, |digit| digit as i32 - '0' as i32);
        let topic =
            InternalTopic { partitions, replication_factor: 3, configs: [("k".into(), "v".into())].into() };
        match first {
            '<' => subtopology.repartition_sources.extend([(name, topic)]),
            '>' => subtopology.repartition_sinks.extend([name]),
            '#' => subtopology.changelogs.extend([(name, topic)]),
            '*' => subtopology.copartition_groups = [subtopology.inputs().cloned().collect()].into(),
            _ => subtopology.sources.extend([name]),
        }
    }
    subtopology
}

fn topology(text: &str) -> Arc<Topology> {
    let parts = text.split(',').enumerate().map(|(id, text)| (id.to_string().into(), subtopology(text)));
    Arc::new(Topology { epoch: 0, subtopologies: parts.collect() })
}

pub(crate) fn assignment(text: &str) -> TaskAssignment {
    let tasks = |text: &str| {
        let ids = text.split('+').filter_map(|id| id.split_once('_'));
        ids.map(|(id, partition)| TaskId { subtopology: id.into(), partition: partition.parse().unwrap() })
            .collect()
    };
    let (active, standby) = text.split_once('/').unwrap_or((text, ""));
    TaskAssignment { active: tasks(active), standby: tasks(standby) }
}

pub(super) fn show_response(response: &StreamsResponse) -> String {
    let show = |tasks: &Tasks| {
        tasks
            .iter()
            .map(|task| format!("{}_{}", task.subtopology, task.partition))
            .collect::<Vec<_>>()
            .join("+")
    };
    let mut words = vec![format!("at {}", response.epoch)];
    words.extend(
        response.assigned.iter().map(|tasks| format!("[{}/{}]", show(&tasks.active), show(&tasks.standby))),
    );
    for status in &response.statuses {
        match status {
            StreamsStatus::NotReady(TopicProblem::MissingInternalTopics(topics)) => {
                words.extend(topics.iter().map(|(name, topic)| format!("needs {name}={}", topic.partitions)));
            }
            StreamsStatus::NotReady(problem) => words.push(problem.to_string()),
            StreamsStatus::Shutdown(member) => words.push(format!("stopped by {member}")),
            other => words.push(format!("{other:?}")),
        }
    }
    words.join(" ")
}

impl MemberAction<'_> {
    pub(super) fn streams_heartbeat(&self) -> StreamsHeartbeat {
        let options: Vec<_> =
            self.options.iter().copied().filter(|option| !option.starts_with("owns=")).collect();
        let ConsumerHeartbeat {
            group,
            member,
            epoch,
            instance,
            rack,
            client_id,
            client_host,
            rebalance_timeout_ms,
            ..
        } = MemberAction::new(self.who, self.name, self.group, &options, self.actor.clone())
            .consumer_heartbeat();
        let ms = |name| self.option(name).map_or(0, |time| time_ms(time).unwrap() as i32);
        let at_join = |name, default| self.option(name).or((epoch == 0).then_some(default));
        StreamsHeartbeat {
            group,
            member,
            epoch,
            instance,
            rack,
            client_id,
            client_host,
            rebalance_timeout_ms,
            topology: at_join("topology", "u").map(topology),
            owned: at_join("owns", "").map(assignment),
            process: at_join("process", self.name).map(Into::into),
            endpoint: None,
            tags: None,
            offsets: None,
            end_offsets: None,
            requests_shutdown: self.has("stop"),
            config: StreamsConfig {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                members_max: 5,
                standby_replicas: 1,
                initial_rebalance_delay_ms: ms("delay"),
                assignment_interval_ms: ms("interval"),
                task_offset_interval_ms: 60_000,
                acceptable_recovery_lag: 10_000,
                rack_aware_tags: Vec::new(),
            },
        }
    }
}
