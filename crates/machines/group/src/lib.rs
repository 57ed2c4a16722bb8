//! Classic groups, consumer groups (KIP-848), share groups (KIP-932), streams groups (KIP-1071), and committed offsets. This crate has no
//! I/O. It has two halves:
//!
//! - [`Groups`] is the state machine. Its state is replayed from records: the last completed generation of each classic group, the complete
//!   state of each other group, and each group's offsets.
//! - [`Coordinator`] is the in-memory state on the shard's owner, such as the members that wait for a rebalance. It takes an [`Event`] and
//!   returns [`Output`]s: responses to clients, and commands for the state machine. The state machine's replies come back as events.
//!
//! One task for each shard drives the coordinator:
//!
//! 1. When the shard starts to serve in an epoch, call [`Coordinator::load`] with the durable image.
//! 2. Call [`Coordinator::step`] for each request, for each reply of the shard ([`Event::Written`]), and at [`Coordinator::deadline_ms`]
//!    ([`Event::Tick`]). Submit the commands to the shard in the order of the outputs.
//! 3. When the epoch ends, call [`Coordinator::unload`]. It responds to all waiting clients.
//!
//! Offsets are read from the durable image ([`Groups::offset`]), without the coordinator.
//!
//! Invariants: a group's generation never decreases. The leader of a group is a member. Each request gets exactly one response. The state
//! machine refuses commands from an epoch that has ended.

mod changes;
mod codec;
mod command;
mod consumer;
mod coordinator;
mod error;
mod ids;
mod machine;
mod record;
mod refusal;
mod repair;
mod share;
mod snapshot;
mod state;
mod streams;
#[cfg(test)]
mod tests;
mod transactional;

pub use changes::GroupChange;
pub use codec::GroupFormat;
pub use command::{Command, Committer, ExpiryScope, NewOffset, Reply, Request};
pub use consumer::{
    Assignor, ConsumerChange, ConsumerCommitter, ConsumerConfig, ConsumerGroup, ConsumerHeartbeat,
    ConsumerMember, ConsumerReply, ConsumerRequest, HeartbeatResponse, LEAVE_EPOCH, MemberProfile,
    MemberProgress, MemberState, MigrationPolicy, PartitionEpochs, Partitions, Pattern, STATIC_LEAVE_EPOCH,
    TOPICS_MAX, TopicLookup, TopicNames, Topics,
};
pub use coordinator::{
    ClassicGroupDescription, CommandId, Commit, Coordinator, DeleteOffsets, DescribedMember, Event,
    GroupBytes, GroupConfig, GroupListing, GroupResponse, GroupState, GroupType, Growth, Heartbeat, Join,
    JoinErrorResponse, JoinResponse, JoinedMember, Leave, LeaveResult, LeavingMember, Notice, Output,
    Protocol, RemovalReason, RequestToken, Sync, SyncResponse,
};
pub use error::GroupError;
pub use ids::{GroupId, InstanceId, MemberId};
pub use record::GroupRecord;
pub use refusal::Refusal;
pub use share::{
    AcknowledgeError, Acknowledgement, DeadLetterCause, DeadLetterRange, Delivered, DeliveryRequest,
    DeliveryRules, DeliveryWindow, PartitionAvailability, PartitionDelivery, RetryBackoff, ShareChange,
    ShareGroup, ShareHeartbeat, ShareMember, ShareOperation, ShareReply, ShareRequest, ShareTopic,
    WindowSummary,
};
pub use state::{CommittedOffset, Generation, GenerationMember, Group, Groups};
pub use streams::{
    HeldTasks, InternalTopic, InvalidTopology, StreamsChange, StreamsConfig, StreamsGroup, StreamsHeartbeat,
    StreamsMember, StreamsProfile, StreamsProgress, StreamsReply, StreamsRequest, StreamsResponse,
    StreamsStatus, Subtopology, TOPOLOGY_PARTITIONS_MAX, TaskAssignment, TaskId, TaskOffsets, Tasks,
    TopicProblem, Topology, UserEndpoint,
};
pub use transactional::Transaction;

/// The protocol type of groups whose subscriptions the broker can decode.
const CONSUMER_PROTOCOL_TYPE: &str = "consumer";
