//! The coordinator's outputs: responses to clients, commands for the state machine, and notices to log.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    Command, CommandId, GroupError, HeartbeatResponse, InstanceId, MemberId, Notice, Refusal, RequestToken,
    StreamsResponse,
};

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member id.
    pub id: MemberId,
    /// The `group.instance.id` of a static member.
    pub instance: Option<InstanceId>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A successful JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinResponse {
    /// The generation that the member joined.
    pub generation: i32,
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that the group selected.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id.
    pub leader: MemberId,
    /// The id of the member that receives the response.
    pub member: MemberId,
    /// Whether the leader must send SyncGroup without computing an assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members of the group if the response goes to the leader; otherwise empty.
    pub members: Vec<JoinedMember>,
}

/// A JoinGroup error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinErrorResponse {
    /// The error code.
    pub error: GroupError,
    /// The member id to put in the response; empty if there is none.
    pub member: MemberId,
}

/// A successful SyncGroup response, with the member's assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResponse {
    /// The group's protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that the group selected.
    pub protocol: Option<Arc<str>>,
    /// The assignment that the leader computed for the member.
    pub assignment: Bytes,
}

/// The result for one member of a LeaveGroup request.
pub type LeaveResult = Result<(), GroupError>;

/// The coordinator's response to a client request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupResponse {
    /// The response to [`crate::Event::Join`].
    Join(Result<JoinResponse, JoinErrorResponse>),
    /// The response to [`crate::Event::Sync`].
    Sync(Result<SyncResponse, GroupError>),
    /// The response to [`crate::Event::Heartbeat`].
    Heartbeat(Result<(), GroupError>),
    /// The response to [`crate::Event::ConsumerHeartbeat`].
    ConsumerHeartbeat(Result<HeartbeatResponse, Refusal>),
    /// The response to [`crate::Event::Share`]. The progress is meaningful only for a heartbeat.
    Share(Result<HeartbeatResponse, Refusal>),
    /// The response to [`crate::Event::StreamsHeartbeat`].
    StreamsHeartbeat(Result<StreamsResponse, Refusal>),
    /// The response to [`crate::Event::Leave`], with one result for each member, in request order.
    Leave(Result<Vec<LeaveResult>, GroupError>),
    /// The response to [`crate::Event::Commit`] and [`crate::Event::DeleteOffsets`], with one result for each offset, in request order.
    Offsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    /// The response to [`crate::Event::DeleteGroup`].
    DeleteGroup(Result<(), GroupError>),
}

/// An action for the task that drives the coordinator. Outputs must be carried out in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send the response to the request with this token.
    Respond(RequestToken, GroupResponse),
    /// Submit a command to the shard; its reply comes back as [`crate::Event::Written`].
    Submit(CommandId, Command),
    /// Write the notice to the log.
    Notice(Notice),
}
