//! Requests to the state machine about a streams group, and their replies.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{StreamsGroup, TaskAssignment, TaskOffsets, TopicProblem, Topology, UserEndpoint};
use crate::{
    Group, GroupError, GroupId, GroupResponse, InstanceId, Join, JoinErrorResponse, MemberId, Refusal,
    RemovalReason, Topics,
};

/// The effective settings of one streams group: its own `streams.*` configurations, or else the broker's `group.streams.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsConfig {
    /// A member that sends no heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// The interval at which members send heartbeats.
    pub heartbeat_interval_ms: i32,
    /// The maximum number of members.
    pub members_max: usize,
    /// The number of standby replicas of each stateful task.
    pub standby_replicas: usize,
    /// The time that an empty group waits for more members before its first assignment.
    pub initial_rebalance_delay_ms: i32,
    /// The minimum time between two computations of the target assignments.
    pub assignment_interval_ms: i32,
    /// The interval at which members report the offsets of their tasks.
    pub task_offset_interval_ms: i32,
    /// The lag up to which members consider the state of a task to be caught up.
    pub acceptable_recovery_lag: i64,
    /// The client tags that each member is expected to have.
    pub rack_aware_tags: Vec<String>,
}

/// A StreamsGroupHeartbeat request that the handler has validated. A field that is None is unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsHeartbeat {
    /// The group id.
    pub group: GroupId,
    /// The member id, which is never empty.
    pub member: MemberId,
    /// The member epoch: 0 to join, [`crate::LEAVE_EPOCH`] or [`crate::STATIC_LEAVE_EPOCH`] to leave.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time that the member may take to revoke tasks.
    pub rebalance_timeout_ms: Option<i32>,
    /// The member's topology. Only a join has it.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member runs.
    pub owned: Option<TaskAssignment>,
    /// The id of the member's process.
    pub process: Option<Arc<str>>,
    /// The address for interactive queries.
    pub endpoint: Option<UserEndpoint>,
    /// The application's client tags.
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// The positions of the member's local state in the changelogs.
    pub offsets: Option<TaskOffsets>,
    /// The ends of the changelogs.
    pub end_offsets: Option<TaskOffsets>,
    /// Whether all members should shut down.
    pub requests_shutdown: bool,
    /// The group's settings.
    pub config: StreamsConfig,
}

/// A condition of a group or member, which each heartbeat's response reports while it holds. The messages are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamsStatus {
    /// The member joined with an older topology than the group's.
    StaleTopology {
        /// The member's topology epoch.
        member: i32,
        /// The group's topology epoch.
        group: i32,
    },
    /// The group waits for more members before its first assignment.
    InitialDelay,
    /// The group waits for the end of its assignment interval.
    AssignmentInterval,
    /// No tasks are assigned, because topics are missing or have wrong partition counts.
    NotReady(TopicProblem),
    /// This member requested the shutdown of the application.
    Shutdown(MemberId),
    /// The member lacks these client tags.
    MissingTags(Vec<String>),
}

impl fmt::Display for StreamsStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StaleTopology { member, group } => {
                write!(
                    f,
                    "The member's topology epoch {member} is behind the group's topology epoch {group}."
                )
            }
            Self::InitialDelay => {
                f.write_str("Assignment delayed due to the configured initial rebalance delay.")
            }
            Self::AssignmentInterval => {
                f.write_str("Assignment delayed due to the configured assignment interval.")
            }
            Self::NotReady(problem) => problem.fmt(f),
            Self::Shutdown(member) => write!(
                f,
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire application."
            ),
            Self::MissingTags(tags) => write!(
                f,
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                tags.join(", ")
            ),
        }
    }
}

/// The successful response to a streams group heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsResponse {
    /// The member's epoch.
    pub epoch: i32,
    /// The tasks that the member may run; None if the member already has its current assignment.
    pub assigned: Option<TaskAssignment>,
    /// The conditions that hold for the member.
    pub statuses: Vec<StreamsStatus>,
    /// The group after the heartbeat, from which the handler lists the endpoints for interactive queries.
    pub group: Arc<StreamsGroup>,
}

/// An operation on a streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StreamsOperation {
    Heartbeat(Box<StreamsHeartbeat>),
    /// A JoinGroup request, which turns an empty streams group into a classic group.
    ClassicJoin(Join),
    /// Removes a member whose session timeout or rebalance timeout has expired.
    Evict(MemberId, RemovalReason),
}

impl StreamsOperation {
    /// Returns the error response that matches this operation's request type.
    pub(crate) fn error_response(&self, refusal: Refusal) -> GroupResponse {
        match self {
            Self::ClassicJoin(join) => GroupResponse::Join(Err(JoinErrorResponse {
                error: refusal.error,
                member: join.member.clone(),
            })),
            Self::Heartbeat(_) | Self::Evict(..) => GroupResponse::StreamsHeartbeat(Err(refusal)),
        }
    }

    /// Returns whether the operation creates the group if it does not exist.
    pub(crate) fn creates_group(&self) -> bool {
        matches!(self, Self::Heartbeat(heartbeat) if heartbeat.epoch == 0)
    }

    pub(crate) fn only_removes(&self) -> bool {
        match self {
            Self::Heartbeat(heartbeat) => heartbeat.epoch < 0,
            Self::ClassicJoin(_) => false,
            Self::Evict(..) => true,
        }
    }
}

/// A request about a streams group, with all inputs that the state machine needs to decide it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsRequest {
    pub(crate) group: GroupId,
    pub(crate) operation: Arc<StreamsOperation>,
    pub(crate) topics: Topics,
    /// Whether the group's initial rebalance delay is running.
    pub(crate) is_in_initial_delay: bool,
}

/// The outcome of a successful `StreamsRequest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StreamsOutcome {
    Responded(StreamsResponse),
    Evicted,
    /// The group is a classic group now, or does not exist.
    NotStreamsGroup,
}

/// The reply to a [`StreamsRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsReply {
    pub(crate) result: Result<StreamsOutcome, Refusal>,
    pub(crate) before: Option<Arc<Group>>,
    pub(crate) after: Option<Arc<Group>>,
}

impl StreamsReply {
    /// Converts the reply for the case that the record was not written, which leaves the group unchanged.
    pub(crate) fn failed(self, error: GroupError) -> Self {
        Self { result: Err(error.into()), after: self.before.clone(), before: self.before }
    }
}
