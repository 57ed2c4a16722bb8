//! Classic groups, consumer groups (KIP-848), share groups (KIP-932), and committed offsets. This crate has no I/O. It has two halves:
//!
//! - [`Groups`] is the machine. Its state comes from records: the last completed generation of each classic group, all
//!   of a consumer group or share group, and each group's offsets.
//! - [`Coordinator`] is the state in memory of the shard's owner, such as the members that wait for a
//!   rebalance. It takes an [`Event`] and returns [`Output`]s. These are answers to clients, and commands for
//!   the machine. The machine's replies come back as events.
//!
//! One task for each shard drives the coordinator:
//!
//! 1. When the shard serves in an epoch, call [`Coordinator::load`] with the durable image.
//! 2. Call [`Coordinator::step`] for each request, for each reply of the shard ([`Event::Written`]), and at
//!    [`Coordinator::deadline_ms`] ([`Event::Tick`]). Submit the commands to the shard in the order of the
//!    outputs.
//! 3. When the epoch ends, call [`Coordinator::unload`]. It answers all waiting clients.
//!
//! Offsets are read from the durable image ([`Groups::offset`]), without the coordinator.
//!
//! Invariants: the generation of a group only rises. The leader of a group is a member. Each request gets one
//! answer. The machine refuses the commands of an ended epoch.

mod changes;
mod codec;
mod command;
mod consumer;
mod coordinator;
mod error;
mod ids;
mod machine;
mod record;
mod repair;
mod share;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transactional;

pub use changes::GroupChange;
pub use command::{Command, Committer, Expiry, NewOffset, Reply, Request};
pub use consumer::{
    Assignor, ConsumerChange, ConsumerCommitter, ConsumerConfig, ConsumerGroup, ConsumerHeartbeat,
    ConsumerMember, ConsumerProgress, ConsumerReply, ConsumerRequest, Held, LEAVE_EPOCH, MemberState,
    MigrationPolicy, Partitions, Pattern, Profile, Progress, Refusal, STATIC_LEAVE_EPOCH, TOPICS_MAX,
    TopicLookup, TopicNames, Topics,
};
pub use coordinator::{
    Answer, Commit, Coordinator, DeleteOffsets, Described, DescribedMember, Event, GroupConfig, GroupState,
    GroupType, Heartbeat, Join, JoinRefused, Joined, JoinedMember, Leave, Leaving, Left, Listed, Notice,
    Output, Protocol, Removal, Sync, Synced, Ticket, Token,
};
pub use error::GroupError;
pub use ids::{GroupId, InstanceId, MemberId};
pub use record::GroupRecord;
pub use share::{
    AcknowledgeError, Acknowledgement, Availability, DeadLetterCause, DeadLetters, Delivered, Delivery,
    DeliveryRules, Outlook, PartitionDelivery, ShareChange, ShareGroup, ShareHeartbeat, ShareMember,
    ShareOperation, ShareReply, ShareRequest, ShareTopic, Window,
};
pub use state::{CommittedOffset, Generation, GenerationMember, Group, Groups};
pub use transactional::Transaction;

/// The protocol type of groups whose subscriptions the broker can read.
const CONSUMER: &str = "consumer";
