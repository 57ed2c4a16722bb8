//! The state of one member of a streams group. A member is a stream thread, and a process is an instance of the application.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{InstanceId, MemberState};

/// A task processes one partition of each input topic of a subtopology.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    /// The subtopology's id.
    pub subtopology: Arc<str>,
    /// The partition of the input topics.
    pub partition: i32,
}

/// A set of tasks.
pub type Tasks = BTreeSet<TaskId>;
/// For each task, the sum of the offsets of its changelog partitions.
pub type TaskOffsets = Arc<BTreeMap<TaskId, i64>>;

/// A member's tasks, by role.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskAssignment {
    /// The tasks that the member processes.
    pub active: Tasks,
    /// The tasks whose state the member replicates from their changelogs.
    pub standby: Tasks,
}

/// Tasks that the coordinator has given to a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeldTasks {
    /// The active tasks, each with the epoch in which the member received it.
    pub active: BTreeMap<TaskId, i32>,
    /// The standby tasks.
    pub standby: Tasks,
}

impl HeldTasks {
    /// Returns the tasks without their epochs.
    pub fn to_assignment(&self) -> TaskAssignment {
        TaskAssignment { active: self.active.keys().cloned().collect(), standby: self.standby.clone() }
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.active.keys().chain(&self.standby)
    }
}

/// The address at which a process serves interactive queries (`application.server`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEndpoint {
    /// The host.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
}

/// The identity and settings that a member reports in its heartbeats.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsProfile {
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time that the member may take to revoke tasks.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology with which the member joined.
    pub topology_epoch: i32,
    /// The id of the member's process. The members of a process share one state directory.
    pub process: Arc<str>,
    /// The address for interactive queries.
    pub endpoint: Option<UserEndpoint>,
    /// The application's `client.tag.*` settings.
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
}

/// A member's epoch and current tasks: its progress toward the target assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsProgress {
    /// The member epoch; [`crate::STATIC_LEAVE_EPOCH`] while a static member has left temporarily.
    pub epoch: i32,
    /// The member epoch before the last change. A member that missed the response still sends this one.
    pub previous_epoch: i32,
    /// The state of the member's reconciliation.
    pub state: MemberState,
    /// The tasks that the member may run.
    pub assigned: HeldTasks,
    /// The tasks that the member must revoke, and has not yet reported as revoked.
    pub revoking: HeldTasks,
}

impl StreamsProgress {
    /// Returns the epoch since which the member holds a task as active; None if it does not.
    pub(super) fn active_since(&self, task: &TaskId) -> Option<i32> {
        self.assigned.active.get(task).or_else(|| self.revoking.active.get(task)).copied()
    }

    pub(super) fn held_tasks(&self) -> BTreeSet<&TaskId> {
        self.assigned.tasks().chain(self.revoking.tasks()).collect()
    }
}

/// A member of a streams group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsMember {
    /// The member's identity and settings.
    pub profile: Arc<StreamsProfile>,
    /// The member's epoch and current tasks.
    pub progress: Arc<StreamsProgress>,
    /// The tasks that the assignor chose for the group's assignment epoch.
    pub target: Arc<TaskAssignment>,
    /// The positions of the member's local state in the changelogs.
    pub offsets: TaskOffsets,
    /// The ends of the changelogs, as the member last reported them.
    pub end_offsets: TaskOffsets,
}

/// The parts of a member's state that changed. None means unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamsMemberChange {
    pub(super) profile: Option<Arc<StreamsProfile>>,
    pub(super) progress: Option<Arc<StreamsProgress>>,
    pub(super) target: Option<Arc<TaskAssignment>>,
    pub(super) offsets: Option<TaskOffsets>,
    pub(super) end_offsets: Option<TaskOffsets>,
}

impl StreamsMemberChange {
    /// Returns the change that turns `before` into `after`. A new member starts from the default.
    pub(crate) fn between(before: &StreamsMember, after: &StreamsMember) -> Self {
        fn if_changed<T: Eq>(before: &Arc<T>, after: &Arc<T>) -> Option<Arc<T>> {
            (before != after).then(|| Arc::clone(after))
        }
        Self {
            profile: if_changed(&before.profile, &after.profile),
            progress: if_changed(&before.progress, &after.progress),
            target: if_changed(&before.target, &after.target),
            offsets: if_changed(&before.offsets, &after.offsets),
            end_offsets: if_changed(&before.end_offsets, &after.end_offsets),
        }
    }

    pub(super) fn apply_to(&self, before: StreamsMember) -> StreamsMember {
        StreamsMember {
            profile: self.profile.clone().unwrap_or(before.profile),
            progress: self.progress.clone().unwrap_or(before.progress),
            target: self.target.clone().unwrap_or(before.target),
            offsets: self.offsets.clone().unwrap_or(before.offsets),
            end_offsets: self.end_offsets.clone().unwrap_or(before.end_offsets),
        }
    }
}
