//! The coordinator's requests to the state machine about a share group, and their replies.

use std::{ops::Range, sync::Arc};

use klamm_model::{Offset, PartitionId, TopicId};

use super::ShareGroup;
use crate::{GroupError, GroupId, HeartbeatResponse, MemberId, Refusal, TopicNames, Topics};

/// A ShareGroupHeartbeat request that the handler has validated. A field that is None is unchanged since the last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareHeartbeat {
    /// The member id, which is never empty.
    pub member: MemberId,
    /// The member epoch: 0 to join, [`LEAVE_EPOCH`](crate::LEAVE_EPOCH) to leave.
    pub epoch: i32,
    /// The member's rack.
    pub rack: Option<Arc<str>>,
    /// The client's id.
    pub client_id: Arc<str>,
    /// The client's host.
    pub client_host: Arc<str>,
    /// The topics that the member subscribes to.
    pub topics: Option<TopicNames>,
    /// The group's session timeout: a member that sends no heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// The maximum number of members in the group.
    pub members_max: usize,
}

/// An operation on a share group. Offsets can be changed only while the group has no members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareOperation {
    /// A heartbeat, with which a member joins, stays in or leaves the group.
    Heartbeat(ShareHeartbeat),
    /// Removes a member whose session has timed out.
    Evict(MemberId),
    /// Sets the start offsets of partitions, each with the ascending ranges after it that are already done. Creates the group if it does
    /// not exist.
    SetOffsets(Vec<(PartitionId, Offset, Vec<Range<Offset>>)>),
    /// Deletes the group's offsets for these topics.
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

/// A request about a share group, with all inputs that the state machine needs to decide it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRequest {
    pub(crate) group: GroupId,
    pub(crate) operation: Arc<ShareOperation>,
    pub(crate) topics: Topics,
}

/// The reply to a [`ShareRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareReply {
    /// The operation's result. The progress is meaningful only for a heartbeat.
    pub(crate) result: Result<HeartbeatResponse, Refusal>,
    pub(crate) before: Option<Arc<ShareGroup>>,
    pub(crate) after: Option<Arc<ShareGroup>>,
}

impl ShareReply {
    /// Converts the reply for the case that the record was not written, which leaves the group unchanged.
    pub(crate) fn failed(self, error: GroupError) -> Self {
        Self {
            result: Err(Refusal { error, message: None }),
            after: self.before.clone(),
            before: self.before,
        }
    }
}
