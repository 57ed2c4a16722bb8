//! The coordinator's machine of transactions (KIP-98, KIP-360, KIP-890). It has no I/O.
//!
//! It keeps, for each transactional id, who its producer is and how far its transaction is. A transaction ends in two
//! steps: first the decision is recorded, then all partitions and groups that take part are told, as often as it takes.
//! The shell that owns the shard does the telling, and closes the transaction with [`Request::Complete`].
//!
//! Each transaction has a **number** that rises with the transactions of its id. Participants remember the number of the
//! last transaction that ended. A write or an ending that comes late is known by its lower number, also where clients do
//! not raise the producer's epoch after each transaction.
//!
//! Invariants: the epoch of a producer id only rises. The number only rises. A transaction that is ending does not change
//! its participants.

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
pub use record::{TAGS_FROM, TransactionRecord};
pub use snapshot::KEYS_FROM;
pub use state::{Participants, Producer, Stage, Transaction, TransactionalId, Transactions};
