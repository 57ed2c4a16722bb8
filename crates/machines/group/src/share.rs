//! Share groups (KIP-932): members consume from the same partitions, and acknowledge records individually.
//!
//! The state machine holds all their state: the members, and for each partition a [`DeliveryWindow`] that tracks which member holds which records.
//! A partition's leader offers records and forwards acknowledgements ([`DeliveryRequest`]), but has no authoritative state. So an acquisition is
//! durable before its records are sent, and an acknowledgement is durable before it is confirmed. Locks expire lazily, when the next
//! command finds that their time is up.
//!
//! Invariants: at most one member holds a record. A record that is done is never acquired again, unless an administrator sets the start
//! offset. The start offset advances only past records that are done, or that the log no longer contains.

mod backoff;
mod codec;
mod delivery;
pub(crate) mod membership;
mod request;
mod state;
mod window;
mod wire;

pub use backoff::RetryBackoff;
pub use delivery::{
    AcknowledgeError, Acknowledgement, DeadLetterRange, Delivered, DeliveryRequest, DeliveryRules,
    PartitionAvailability, PartitionDelivery, WindowSummary,
};
pub use request::{ShareHeartbeat, ShareOperation, ShareReply, ShareRequest};
pub use state::{ShareChange, ShareGroup, ShareMember, ShareTopic};
pub use window::{DeadLetterCause, DeliveryWindow};
