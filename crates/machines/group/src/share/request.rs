//! What the coordinator asks the machine about a share group, and what it replies.

use std::{ops::Range, sync::Arc};

use klamm_model::{Offset, PartitionId, TopicId};

use super::ShareGroup;
use crate::{ConsumerProgress, GroupError, GroupId, MemberId, Refusal, TopicNames, Topics};

/// ShareGroupHeartbeat, after the handler has checked its form. A field that is None did not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareHeartbeat {
    /// The member; not empty.
    pub member: MemberId,
    /// Its epoch: 0 to join, [`LEAVE_EPOCH`](crate::LEAVE_EPOCH) to leave.
    pub epoch: i32,
    /// Its rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The topics that it subscribes to.
    pub topics: Option<TopicNames>,
    /// How long the members of its group may be silent.
    pub session_timeout_ms: i32,
    /// How many members the group may have.
    pub members_max: usize,
}

/// What is asked of a share group. Offsets change only while it has no members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareOperation {
    /// A member joins, lives or leaves.
    Heartbeat(ShareHeartbeat),
    /// A member was silent for too long.
    Evict(MemberId),
    /// Sets start offsets, each with the ascending ranges behind it that are done. It makes the group if there is none.
    SetOffsets(Vec<(PartitionId, Offset, Vec<Range<Offset>>)>),
    /// Forgets the offsets of topics.
    DeleteOffsets(Vec<TopicId>),
}

impl ShareOperation {
    pub(crate) fn creates_group(&self) -> bool {
        matches!(self, Self::Heartbeat(ShareHeartbeat { epoch: 0, .. }) | Self::SetOffsets(_))
    }

    pub(crate) fn only_removes(&self) -> bool {
        matches!(
            self,
            Self::Heartbeat(ShareHeartbeat { epoch: ..0, .. }) | Self::Evict(_) | Self::DeleteOffsets(_)
        )
    }
}

/// A request about a share group, with all that its decision needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRequest {
    pub(crate) group: GroupId,
    pub(crate) operation: Arc<ShareOperation>,
    pub(crate) topics: Topics,
}

/// The reply to a [`ShareRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareReply {
    /// Of other operations than heartbeats, the progress says nothing.
    pub(crate) result: Result<ConsumerProgress, Refusal>,
    pub(crate) before: Option<Arc<ShareGroup>>,
    pub(crate) after: Option<Arc<ShareGroup>>,
}

impl ShareReply {
    /// The reply if the record is not written.
    pub(crate) fn failed(self, error: GroupError) -> Self {
        Self {
            result: Err(Refusal { error, message: None }),
            after: self.before.clone(),
            before: self.before,
        }
    }
}
