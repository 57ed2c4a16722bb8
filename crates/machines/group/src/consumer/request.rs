//! Requests to the state machine about a consumer group, and their replies.

use std::{fmt, sync::Arc};

use klamm_model::{TopicId, TopicName};

use super::{Assignor, ConsumerMember, Partitions, Pattern, TopicNames};
use crate::{
    Group, GroupConfig, GroupError, GroupId, GroupResponse, Heartbeat, InstanceId, Join, JoinErrorResponse,
    LeavingMember, MemberId, RemovalReason, Sync,
};

/// The member epoch that a heartbeat carries to leave the group.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch that a static member sends to leave temporarily. Its partitions stay reserved until its session times out.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A lookup in an immutable snapshot of the cluster's topics.
pub trait TopicLookup: Send + std::marker::Sync {
    /// Returns a topic's id and partition count.
    fn by_name(&self, name: &str) -> Option<(TopicId, i32)>;
    /// Returns the name of the topic with this id.
    fn name_of(&self, id: TopicId) -> Option<TopicName>;
}

/// A shared [`TopicLookup`] that can be passed in commands. The default has no topics.
#[derive(Clone, Default)]
pub struct Topics(Option<Arc<dyn TopicLookup>>);

impl Topics {
    /// Wraps a lookup. The lookup's results must never change.
    pub fn new(lookup: impl TopicLookup + 'static) -> Self {
        Self(Some(Arc::new(lookup)))
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.as_ref()?.by_name(name)
    }

    pub(crate) fn partition_count(&self, name: &str) -> Option<i32> {
        self.by_name(name).map(|(_, count)| count)
    }

    /// Hashes the ids and partition counts of the named topics that exist, with FNV-1a. Records store the hash, so it must be the same in
    /// every build.
    pub(crate) fn hash<'a>(&self, names: impl Iterator<Item = &'a Arc<str>>) -> u64 {
        let topics = names.filter_map(|name| self.by_name(name));
        let bytes = topics.flat_map(|(id, count)| id.0.into_iter().chain(count.to_be_bytes()));
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
    }

    pub(crate) fn name_of(&self, id: TopicId) -> Option<TopicName> {
        self.0.as_ref()?.name_of(id)
    }
}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Topics")
    }
}

impl PartialEq for Topics {
    fn eq(&self, other: &Self) -> bool {
        let address = |topics: &Self| topics.0.as_ref().map(|lookup| Arc::as_ptr(lookup).addr());
        address(self) == address(other)
    }
}

impl Eq for Topics {}

/// A ConsumerGroupHeartbeat request that the handler has validated. A field that is None is unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    /// The group id.
    pub group: GroupId,
    /// The member id, which is never empty.
    pub member: MemberId,
    /// The member epoch: 0 to join, [`LEAVE_EPOCH`] or [`STATIC_LEAVE_EPOCH`] to leave.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time that the member may take to revoke partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that the member subscribes to by name.
    pub topics: Option<TopicNames>,
    /// The member's regex subscription; `Some(None)` removes it.
    pub pattern: Option<Option<Pattern>>,
    /// The member's regex subscription, with the topics that currently match it.
    pub matches: Option<(Pattern, TopicNames)>,
    /// The server-side assignor that the member prefers.
    pub assignor: Option<Assignor>,
    /// The partitions that the member currently owns.
    pub owned: Option<Partitions>,
    /// The group's session timeout: a member that sends no heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// The minimum time between two computations of the target assignment. It applies only to large groups.
    pub assignment_interval_ms: i32,
}

/// The successful response to a consumer group or share group heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatResponse {
    /// The member's epoch.
    pub epoch: i32,
    /// The partitions that the member may consume; None if the member already has its current assignment.
    pub assigned: Option<Partitions>,
}

/// An operation on a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Heartbeat(ConsumerHeartbeat),
    ClassicJoin(Join),
    ClassicSync(Sync),
    ClassicHeartbeat(Heartbeat),
    /// A LeaveGroup request, from classic members or from an administrator.
    Leave(Vec<LeavingMember>),
    /// Removes a member whose session timeout or rebalance timeout has expired.
    Evict(MemberId, RemovalReason),
}

impl Operation {
    /// Returns the error response that matches this operation's request type.
    pub(crate) fn error_response(&self, error: GroupError) -> GroupResponse {
        match self {
            Self::Heartbeat(_) => GroupResponse::ConsumerHeartbeat(Err(error.into())),
            Self::ClassicJoin(join) => {
                GroupResponse::Join(Err(JoinErrorResponse { error, member: join.member.clone() }))
            }
            Self::ClassicSync(_) => GroupResponse::Sync(Err(error)),
            Self::ClassicHeartbeat(_) => GroupResponse::Heartbeat(Err(error)),
            Self::Leave(_) | Self::Evict(..) => GroupResponse::Leave(Err(error)),
        }
    }

    pub(crate) fn only_removes(&self) -> bool {
        match self {
            Self::Heartbeat(heartbeat) => heartbeat.epoch < 0,
            Self::Leave(_) | Self::Evict(..) => true,
            Self::ClassicJoin(_) | Self::ClassicSync(_) | Self::ClassicHeartbeat(_) => false,
        }
    }
}

/// The initial state of a new consumer group: the generation and the members of the classic group that it replaces, if any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Upgrade {
    pub(crate) generation: i32,
    pub(crate) members: Vec<(MemberId, ConsumerMember)>,
}

/// A request about a consumer group, with all inputs that the state machine needs to decide it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRequest {
    pub(crate) group: GroupId,
    pub(crate) operation: Arc<Operation>,
    /// Set if the request may create the consumer group. The coordinator has then already dropped its state of the classic group.
    pub(crate) upgrade: Option<Upgrade>,
    pub(crate) topics: Topics,
    pub(crate) config: Arc<GroupConfig>,
}

/// The outcome of a `ConsumerRequest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Responded(GroupResponse),
    /// The group is a classic group, or does not exist.
    NotConsumerGroup,
    /// The shard refused to write the record: the disk is full, or the record is too large.
    Failed(GroupError),
}

/// The reply to a [`ConsumerRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerReply {
    pub(crate) outcome: Outcome,
    pub(crate) before: Option<Arc<Group>>,
    pub(crate) after: Option<Arc<Group>>,
}

impl ConsumerReply {
    /// Converts the reply for the case that the record was not written, which leaves the group unchanged.
    pub(crate) fn failed(self, error: GroupError) -> Self {
        Self { outcome: Outcome::Failed(error), after: self.before.clone(), before: self.before }
    }
}
