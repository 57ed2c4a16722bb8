//! Consumer groups (KIP-848): the broker assigns partitions, and each member reconciles its assignment through its heartbeats.
//!
//! All their state is in the state machine. A request is applied to a [`draft::ConsumerGroupDraft`] of its group, and the difference becomes one record.
//! So a response is sent only after the state that it reports is durable, and a rejected record changes nothing. The coordinator adds the
//! timers (`coordinator/consumers.rs`).
//!
//! Invariants: a member gets a partition only while no other member holds it. A member's epoch is at most the assignment epoch, which is at
//! most the group's epoch.

mod assignor;
mod classic;
pub(crate) mod codec;
mod commit;
mod config;
mod decide;
mod draft;
pub(crate) mod embedded;
mod heartbeat;
pub(crate) mod migration;
mod reconcile;
mod request;
mod state;

pub use assignor::Assignor;
pub use commit::ConsumerCommitter;
pub use config::{ConsumerConfig, MigrationPolicy};
pub use request::{
    ConsumerHeartbeat, ConsumerReply, ConsumerRequest, HeartbeatResponse, LEAVE_EPOCH, STATIC_LEAVE_EPOCH,
    TopicLookup, Topics,
};
pub(crate) use request::{Operation, Outcome, Upgrade};
pub(crate) use state::{CLASSIC_PROTOCOLS_MAX, ClassicMember, GroupHeader, MemberChange};
pub use state::{
    ConsumerChange, ConsumerGroup, ConsumerMember, MemberProfile, MemberProgress, MemberState,
    PartitionEpochs, Partitions, Pattern, TOPICS_MAX, TopicNames,
};
