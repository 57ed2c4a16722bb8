//! Streams groups (KIP-1071): the broker knows the topology of a Kafka Streams application, and assigns its active and standby tasks.
//!
//! As in a consumer group, all state is in the state machine. A request is applied to a draft of its group, and the difference becomes one
//! record. The coordinator adds the timers (`coordinator/streams.rs`).
//!
//! Invariants: at most one member holds a task as active, and at most one member of a process holds it in any role. A group's topology
//! never changes. A member's epoch is at most the assignment epoch, which is at most the group's epoch.

mod assignor;
mod codec;
mod commit;
mod decide;
mod draft;
mod heartbeat;
mod member;
mod reconcile;
mod request;
mod state;
mod topics;
mod topology;

pub(crate) use member::StreamsMemberChange;
pub use member::{
    HeldTasks, StreamsMember, StreamsProfile, StreamsProgress, TaskAssignment, TaskId, TaskOffsets, Tasks,
    UserEndpoint,
};
pub use request::{
    StreamsConfig, StreamsHeartbeat, StreamsReply, StreamsRequest, StreamsResponse, StreamsStatus,
};
pub(crate) use request::{StreamsOperation, StreamsOutcome};
pub(crate) use state::StreamsHeader;
pub use state::{StreamsChange, StreamsGroup};
pub use topics::{TOPOLOGY_PARTITIONS_MAX, TopicProblem};
pub use topology::{InternalTopic, InvalidTopology, Subtopology, Topology};
