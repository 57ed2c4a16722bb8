//! The coordinator's inputs: requests from members and administrators, replies from the state machine, and timer ticks.

use std::sync::Arc;

use bytes::Bytes;
use klamm_model::TopicName;

use crate::{
    ConsumerHeartbeat, GroupId, InstanceId, MemberId, NewOffset, Reply, ShareOperation, StreamsHeartbeat,
    Transaction,
};

/// Identifies a client request until it receives its one response. The task that drives the coordinator chooses the tokens, and never
/// reuses one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// Identifies a command that the coordinator submitted, to match it with its reply. Tickets increase in submission order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CommandId(pub u64);

/// An assignment protocol that a member supports, with the member's metadata for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol's name (`range`, `cooperative-sticky`, …).
    pub name: Arc<str>,
    /// The member's metadata for this protocol. For a consumer, this is its encoded subscription.
    pub metadata: Bytes,
}

/// A JoinGroup request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// The group id.
    pub group: GroupId,
    /// The member id; empty if the member has none yet.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// The time that the member may take to rejoin in a rebalance. For v0 requests, it is the session timeout.
    pub rebalance_timeout_ms: i32,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: Arc<str>,
    /// The assignment protocols that the member supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// A random suffix that makes a new member's id unique.
    pub suffix: String,
    /// Whether a new dynamic member must retry its join with the member id that it is given (v4, KIP-394).
    pub needs_member_id: bool,
    /// Whether the response can tell the leader to skip the assignment (v9, KIP-814).
    pub can_skip_assignment: bool,
}

impl Join {
    /// Returns the id for a member that joins without one: its instance id or client id, followed by the suffix.
    pub(crate) fn new_member_id(&self) -> MemberId {
        let name = self.instance.as_ref().map_or(&*self.client_id, |instance| instance.as_str());
        format!("{name}-{}", self.suffix).into()
    }
}

/// A SyncGroup request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sync {
    /// The group id.
    pub group: GroupId,
    /// The member id.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type that the member expects the group to have (v5, KIP-559).
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that the member expects the group to have selected (v5, KIP-559).
    pub protocol: Option<Arc<str>>,
    /// The assignment for each member. It is ignored unless the sender is the leader.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// A classic member's Heartbeat request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group id.
    pub group: GroupId,
    /// The member id.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's generation.
    pub generation: i32,
}

/// One member in a LeaveGroup request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member id; empty to remove a static member by its instance id.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
}

/// A LeaveGroup request. Before v3 it has exactly one member.
#[derive(Debug, Clone)]
pub struct Leave {
    /// The group id.
    pub group: GroupId,
    /// The members to remove.
    pub members: Vec<LeavingMember>,
}

/// An OffsetCommit or TxnOffsetCommit request. The handler has already rejected the offsets of unknown topics.
#[derive(Debug, Clone)]
pub struct Commit {
    /// The group id.
    pub group: GroupId,
    /// The member id; empty for a consumer that assigns its partitions manually.
    pub member: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's generation or epoch; negative for a consumer that assigns its partitions manually.
    pub generation: i32,
    /// The retention time for the offsets, if the client specifies one (v2-4).
    pub retention_ms: Option<i64>,
    /// Whether the request's version supports member epochs and the error GROUP_ID_NOT_FOUND (OffsetCommit v9, TxnOffsetCommit v6).
    pub supports_member_epochs: bool,
    /// The transaction whose commit makes the offsets take effect; None if they take effect immediately.
    pub transaction: Option<Transaction>,
    /// The offsets to commit.
    pub offsets: Vec<NewOffset>,
}

/// An OffsetDelete request.
#[derive(Debug, Clone)]
pub struct DeleteOffsets {
    /// The group id.
    pub group: GroupId,
    /// The partitions whose offsets are deleted.
    pub partitions: Vec<(TopicName, i32)>,
}

/// An input to the coordinator.
#[derive(Debug, Clone)]
pub enum Event {
    /// A JoinGroup request.
    Join(RequestToken, Join),
    /// A SyncGroup request, in which a member fetches its assignment.
    Sync(RequestToken, Sync),
    /// A classic member's Heartbeat request.
    Heartbeat(RequestToken, Heartbeat),
    /// A ConsumerGroupHeartbeat request, with which a member joins, stays in or leaves a consumer group.
    ConsumerHeartbeat(RequestToken, ConsumerHeartbeat),
    /// A request about a share group's members or start offsets.
    Share(RequestToken, GroupId, ShareOperation),
    /// A StreamsGroupHeartbeat request, with which a member joins, stays in or leaves a streams group.
    StreamsHeartbeat(RequestToken, Box<StreamsHeartbeat>),
    /// A LeaveGroup request.
    Leave(RequestToken, Leave),
    /// An OffsetCommit or TxnOffsetCommit request.
    Commit(RequestToken, Commit),
    /// An OffsetDelete request.
    DeleteOffsets(RequestToken, DeleteOffsets),
    /// The deletion of one group. A DeleteGroups request becomes one event for each group.
    DeleteGroup(RequestToken, GroupId),
    /// The state machine's reply to a command, after its record is durable. None if the shard did not reply; it is then unknown whether the
    /// command took effect.
    Written(CommandId, Option<Reply>),
    /// A wake-up to fire the timers that are due, if any.
    Tick,
}
