//! What the machine is asked about a consumer group, and what it replies.

use std::{fmt, sync::Arc};

use klamm_model::{TopicId, TopicName};

use super::{Assignor, ConsumerMember, Partitions, Pattern, TopicNames};
use crate::{
    Answer, Group, GroupConfig, GroupError, GroupId, Heartbeat, InstanceId, Join, JoinRefused, Leaving,
    MemberId, Removal, Sync,
};

/// The epoch in the heartbeat of a member that leaves.
pub const LEAVE_EPOCH: i32 = -1;
/// The epoch in the heartbeat of a static member that will return. Its partitions wait for it until its session ends.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// The cluster's topics at one moment.
pub trait TopicLookup: Send + std::marker::Sync {
    /// A topic's id and its number of partitions.
    fn by_name(&self, name: &str) -> Option<(TopicId, i32)>;
    /// A topic's name.
    fn name_of(&self, id: TopicId) -> Option<TopicName>;
}

/// A [`TopicLookup`] that commands can carry. The default has no topics.
#[derive(Clone, Default)]
pub struct Topics(Option<Arc<dyn TopicLookup>>);

impl Topics {
    /// The topics of a lookup, whose results must not change.
    pub fn new(lookup: impl TopicLookup + 'static) -> Self {
        Self(Some(Arc::new(lookup)))
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.as_ref()?.by_name(name)
    }

    /// FNV-1a over those of these topics that exist. Records store it, so it must be the same in every build.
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

/// ConsumerGroupHeartbeat, after the handler has checked its form. A field that is None did not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    /// The group.
    pub group: GroupId,
    /// The member; not empty.
    pub member: MemberId,
    /// Its epoch: 0 to join, [`LEAVE_EPOCH`] or [`STATIC_LEAVE_EPOCH`] to leave.
    pub epoch: i32,
    /// Its instance id, if it is static.
    pub instance: Option<InstanceId>,
    /// Its rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// How long it may take to revoke partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<TopicNames>,
    /// Its pattern; `Some(None)` removes it.
    pub pattern: Option<Option<Pattern>>,
    /// What its pattern matches now.
    pub matches: Option<(Pattern, TopicNames)>,
    /// The assignor that it prefers.
    pub assignor: Option<Assignor>,
    /// The partitions that it owns.
    pub owned: Option<Partitions>,
    /// How long the members of its group may be silent.
    pub session_timeout_ms: i32,
    /// The least time between two assignments, if its group is large.
    pub assignment_interval_ms: i32,
}

/// The response to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerProgress {
    /// The member's epoch.
    pub epoch: i32,
    /// The partitions that it may read; None if it knows them.
    pub assigned: Option<Partitions>,
}

/// Why a heartbeat is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error.
    pub error: GroupError,
    /// What a person needs to know beside it.
    pub message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(error: GroupError, message: String) -> Self {
        Self { error, message: Some(message) }
    }
}

/// What is asked of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Heartbeat(ConsumerHeartbeat),
    ClassicJoin(Join),
    ClassicSync(Sync),
    ClassicHeartbeat(Heartbeat),
    /// LeaveGroup, of classic members or by an administrator.
    Leave(Vec<Leaving>),
    /// A timer of a member has run out.
    Evict(MemberId, Removal),
}

impl Operation {
    /// The response that says nothing but an error.
    pub(crate) fn refused(&self, error: GroupError) -> Answer {
        match self {
            Self::Heartbeat(_) => Answer::ConsumerHeartbeat(Err(Refusal { error, message: None })),
            Self::ClassicJoin(join) => Answer::Join(Err(JoinRefused { error, member: join.member.clone() })),
            Self::ClassicSync(_) => Answer::Sync(Err(error)),
            Self::ClassicHeartbeat(_) => Answer::Heartbeat(Err(error)),
            Self::Leave(_) | Self::Evict(..) => Answer::Leave(Err(error)),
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

/// What a new consumer group begins with: the generation and the members of the classic group that it replaces, if any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Upgrade {
    pub(crate) generation: i32,
    pub(crate) members: Vec<(MemberId, ConsumerMember)>,
}

/// A request about a consumer group, with all that its decision needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRequest {
    pub(crate) group: GroupId,
    pub(crate) operation: Arc<Operation>,
    /// Only a request with this makes a consumer group. The coordinator has given up the classic one for it.
    pub(crate) upgrade: Option<Upgrade>,
    pub(crate) topics: Topics,
    pub(crate) config: Arc<GroupConfig>,
}

/// What came of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Answered(Answer),
    /// The group is classic, or gone.
    NotConsumerGroup,
    /// The record was refused.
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
    /// The reply if the record is not written.
    pub(crate) fn failed(self, error: GroupError) -> Self {
        Self { outcome: Outcome::Failed(error), after: self.before.clone(), before: self.before }
    }
}
