//! A working copy of a streams group that one heartbeat changes, and the group-level steps: topology, epoch and target assignments.

use std::sync::Arc;

use super::{
    StreamsGroup, StreamsHeartbeat, StreamsMember, StreamsStatus, TaskId, TopicProblem, Topology,
    assignor::{self, Task},
};
use crate::{GroupError, Refusal, Topics};

pub(super) struct StreamsGroupDraft<'a> {
    pub(super) group: &'a mut StreamsGroup,
    pub(super) request: &'a StreamsHeartbeat,
    pub(super) topics: &'a Topics,
    pub(super) wall_ms: i64,
    pub(super) is_in_initial_delay: bool,
}

impl StreamsGroupDraft<'_> {
    /// Returns the group's topology, which the first member sets. Later members must have the same one, or an earlier epoch.
    pub(super) fn accept_topology(&mut self) -> Result<Arc<Topology>, Refusal> {
        match (self.group.topology(), &self.request.topology) {
            (Some(stored), Some(sent)) if sent.epoch >= stored.epoch && sent != stored => Err(Refusal::new(
                GroupError::InvalidRequest,
                "Topology updates are not supported yet.".to_owned(),
            )),
            (Some(stored), _) => Ok(Arc::clone(stored)),
            (None, Some(sent)) => {
                self.group.set_topology(Arc::clone(sent));
                Ok(Arc::clone(sent))
            }
            // The member rejoins, and so sends its topology again.
            (None, None) => Err(GroupError::FencedMemberEpoch.into()),
        }
    }

    /// Starts a new group epoch if the member, the topics or the settings have changed. Returns the reason that the group is not ready.
    pub(super) fn update_epoch(
        &mut self,
        topology: &Topology,
        has_member_changed: bool,
    ) -> Result<Option<TopicProblem>, Refusal> {
        let (header, config) = (&mut self.group.header, &self.request.config);
        let topics_hash = self.topics.hash(topology.required_topics());
        let problem = match header.is_ready && topics_hash == header.topics_hash {
            true => None,
            false => topology
                .check_topics(self.topics)
                .map_err(|error| Refusal::new(GroupError::StreamsInvalidTopology, error.to_string()))?,
        };
        let inputs =
            (topics_hash, problem.is_none(), u32::try_from(config.standby_replicas).unwrap_or(u32::MAX));
        if has_member_changed || inputs != (header.topics_hash, header.is_ready, header.standby_replicas) {
            header.epoch = header.epoch.saturating_add(1);
            (header.topics_hash, header.is_ready, header.standby_replicas) = inputs;
        }
        header.session_timeout_ms = config.session_timeout_ms;
        Ok(problem)
    }

    /// Recomputes the target assignments if they are from an earlier epoch. Returns the reason if that is delayed.
    pub(super) fn update_target_assignments(&mut self, topology: &Topology) -> Option<StreamsStatus> {
        let (header, config) = (&mut self.group.header, &self.request.config);
        if header.assignment_epoch == header.epoch {
            return None;
        }
        if self.is_in_initial_delay {
            return Some(StreamsStatus::InitialDelay);
        }
        let interval = 0..i64::from(config.assignment_interval_ms);
        if header.assigned_ms.is_some_and(|ms| interval.contains(&self.wall_ms.saturating_sub(ms))) {
            return Some(StreamsStatus::AssignmentInterval);
        }
        (header.assignment_epoch, header.assigned_ms) = (header.epoch, Some(self.wall_ms));
        let tasks = if header.is_ready { self.tasks(topology) } else { Vec::new() };
        let before = self.group.clone();
        let members: Vec<_> = before.members().map(|(_, member)| member).collect();
        let targets = assignor::assign(&tasks, &members, config.standby_replicas);
        for ((id, member), target) in before.members().zip(targets) {
            self.group.set_member(id, Some(StreamsMember { target: Arc::new(target), ..member.clone() }));
        }
        None
    }

    /// Returns all tasks of the topology, sorted by id.
    fn tasks(&self, topology: &Topology) -> Vec<Task> {
        let tasks = topology.subtopologies.iter().flat_map(|(id, subtopology)| {
            (0..subtopology.task_count(self.topics)).map(|partition| Task {
                id: TaskId { subtopology: Arc::clone(id), partition },
                is_stateful: !subtopology.changelogs.is_empty(),
            })
        });
        tasks.collect()
    }
}
