//! The transaction coordinator's state machine (KIP-98, KIP-360, KIP-890). It does no I/O.
//!
//! For each transactional id, it stores the current producer and the stage of its transaction. A transaction ends in two steps. First the
//! decision is recorded. Then the marker is sent to all participating partitions and groups, with retries until each has it. The broker
//! that owns the shard sends the markers, and then closes the transaction with [`Request::Complete`].
//!
//! Each transaction has a **number**, which increases with each transaction of its id. Participants store the number of the last
//! transaction that ended. So they recognize a delayed write or marker by its lower number, even if the client does not raise its producer
//! epoch after each transaction.
//!
//! Invariants: the epoch of a producer id and the transaction number never decrease. The participants of a transaction do not change once
//! it is ending.

mod command;
mod end_refusal;
mod machine;
mod record;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;

pub use command::{Command, Reply, Request, TransactionError};
pub use end_refusal::EndRefusal;
pub use record::{RECORD_TAG_MIN, TransactionFormat, TransactionRecord};
pub use snapshot::SNAPSHOT_KEY_PREFIX;
pub use state::{Participants, Producer, Stage, Transaction, TransactionalId, Transactions};
