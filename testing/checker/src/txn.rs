//! The events that producers and readers report about transactions.

use serde::{Deserialize, Serialize};

use crate::{Part, Value};

/// A transaction: its writer, and which of that writer's transactions it is. Each of its records carries it as its [`Value`].
pub type Txn = Value;

/// An event of a transaction. The partitions keep all their records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "txn", rename_all = "snake_case")]
pub enum TxnEvent {
    /// Records were acknowledged.
    Sent {
        /// The transaction.
        of: Txn,
        /// Where the records are.
        part: Part,
        /// How many.
        count: u32,
    },
    /// The transaction's number was accepted as the group's committed offset, if the transaction takes effect. Each group belongs
    /// to one writer.
    Offset {
        /// The transaction.
        of: Txn,
        /// The group.
        group: String,
    },
    /// The commit is about to be requested. A transaction without this event has no effect, whatever happens.
    CommitInvoke {
        /// The transaction.
        of: Txn,
    },
    /// The commit was acknowledged.
    CommitOk {
        /// The transaction.
        of: Txn,
    },
    /// A reader with the isolation level `read_committed` got a response.
    Read(CommittedRead),
    /// The group's committed offset, once no transaction is open any more.
    GroupOffset {
        /// The group.
        group: String,
        /// The offset; None for none.
        offset: Option<i64>,
    },
}

/// The result of a read of committed records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedRead {
    /// The partition.
    pub part: Part,
    /// How many events had been recorded when the request was sent. None if the broker may have been replaced without its knowledge:
    /// then its last stable offset may be an old one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begun: Option<u64>,
    /// The offset that was requested.
    pub from: i64,
    /// Where the reader goes on.
    pub next: i64,
    /// The last stable offset, as the broker said.
    pub stable: i64,
    /// Whether the reader is at the end, and nothing is written any more.
    #[serde(default)]
    pub is_end: bool,
    /// Offsets and transactions.
    pub records: Vec<(i64, Txn)>,
}
