//! The parts of a group's description that only a streams group has: its topology, and its members' processes and tasks.
//!
//! No topic is filtered out here, because StreamsGroupDescribe fails unless the caller may describe all topics of the topology.

use klamm_client::StreamsTask;
use serde::Serialize;
use utoipa::ToSchema;

/// The topology of a streams group.
#[derive(Serialize, ToSchema)]
pub(super) struct StreamsTopology {
    /// The topology epoch.
    epoch: i32,
    /// The subtopologies. The list may be empty while the group is `NotReady`.
    subtopologies: Vec<Subtopology>,
}

/// A part of a topology, which runs as one task for each partition of its input.
#[derive(Serialize, ToSchema)]
struct Subtopology {
    /// The subtopology's id, with which the names of its tasks start.
    id: String,
    /// The application's input topics that the subtopology reads.
    sources: Vec<String>,
    /// The repartition topics that it reads.
    repartition_sources: Vec<String>,
    /// The repartition topics that it writes.
    repartition_sinks: Vec<String>,
    /// The changelog topics of its state stores.
    changelogs: Vec<String>,
}

/// The process and the tasks of a member of a streams group. The task `0_3` is partition 3 of subtopology 0.
#[derive(Serialize, ToSchema)]
pub(super) struct StreamsMember {
    /// The id of the application instance. Each of its stream threads is a member.
    process: String,
    /// The instance's `application.server` for interactive queries, as `host:port`.
    endpoint: Option<String>,
    /// The epoch of the topology that the member runs.
    topology_epoch: i32,
    /// The tasks whose input the member processes.
    active: Vec<String>,
    /// The tasks whose state the member replicates.
    standby: Vec<String>,
    /// The tasks whose state the member restores before it takes them over.
    warmup: Vec<String>,
}

impl From<klamm_client::StreamsTopology> for StreamsTopology {
    fn from(topology: klamm_client::StreamsTopology) -> Self {
        let subtopologies = topology.subtopologies.into_iter().map(|(id, subtopology)| Subtopology {
            id,
            sources: subtopology.source_topics,
            repartition_sources: subtopology.repartition_source_topics,
            repartition_sinks: subtopology.repartition_sink_topics,
            changelogs: subtopology.changelog_topics,
        });
        Self { epoch: topology.epoch, subtopologies: subtopologies.collect() }
    }
}

impl From<klamm_client::StreamsMember> for StreamsMember {
    fn from(member: klamm_client::StreamsMember) -> Self {
        Self {
            process: member.process,
            endpoint: member.endpoint,
            topology_epoch: member.topology_epoch,
            active: task_names(&member.active_tasks),
            standby: task_names(&member.standby_tasks),
            warmup: task_names(&member.warmup_tasks),
        }
    }
}

fn task_names(tasks: &[StreamsTask]) -> Vec<String> {
    tasks.iter().map(ToString::to_string).collect()
}
