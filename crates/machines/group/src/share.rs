//! Share groups (KIP-932): members take records from the same partitions, and acknowledge them one by one.
//!
//! All their state is the machine's: the members, and for each partition a [`Window`] that says who holds which records. A partition's
//! leader offers records and passes acknowledgements on ([`Delivery`]); it knows nothing that matters. So an acquisition is durable before
//! its records are sent, and an acknowledgement before it is confirmed. Locks run out when the next command finds them old.
//!
//! Invariants: one member at most holds a record. A record that is done is never acquired again, unless an administrator sets the start
//! offset. The start offset passes only records that are done, or that the log no longer has.

pub(crate) mod codec;
mod delivery;
pub(crate) mod membership;
mod request;
mod state;
mod window;
mod wire;

pub use delivery::{
    AcknowledgeError, Acknowledgement, Availability, DeadLetters, Delivered, Delivery, DeliveryRules,
    Outlook, PartitionDelivery,
};
pub use request::{ShareHeartbeat, ShareOperation, ShareReply, ShareRequest};
pub use state::{ShareChange, ShareGroup, ShareMember, ShareTopic};
pub use window::{DeadLetterCause, Window};
