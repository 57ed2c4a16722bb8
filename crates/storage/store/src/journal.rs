//! The journal's contract: an ordered, durable sequence of slots. One test suite ([`crate::suite`]) checks it for every carrier. The rules
//! are in `docs/adr/0002`, and are model-checked in `testing/journal-model/`.

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::Slot;

use crate::{Entry, EntryHash, Fault, Head, Key, WriteGate, Written};

/// The end of the chain, as found by a valid scan (rule 7 of `docs/adr/0002`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tail {
    /// The key for the next entry.
    pub next: Key,
    /// The hash of the last entry; zero in an empty journal.
    pub hash: EntryHash,
    /// The head marker that the scan started from.
    pub head: Option<Head>,
}

/// The reason why an append failed or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The key holds another owner's entry. The writer is fenced and must drop its state.
    #[error("slot {0} holds another owner's entry: this owner is fenced")]
    Occupied(Slot),
    /// The outcome could not be determined in time, so the entry must not be acknowledged.
    #[error("slot {0}: the store did not respond: {1}")]
    Unknown(Slot, String),
    /// The store rejected the entry.
    #[error("slot {0}: the store refuses the entry: {1}")]
    Io(Slot, String),
}

/// The reason why a journal can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The slot is below the head, and has been trimmed.
    #[error("slot {asked} was trimmed; the journal begins at {head}")]
    Trimmed {
        /// The requested slot.
        asked: Slot,
        /// The journal's first slot.
        head: Slot,
    },
    /// A later release wrote the entry or head marker. It is intact, so nothing may repair or delete it. The shard halts.
    #[error("the journal can't be read at slot {slot}: {what}")]
    TooNew {
        /// The first unreadable slot.
        slot: Slot,
        /// The part that can't be read.
        what: String,
    },
    /// An entry breaks the hash chain, or an acknowledged entry is missing. The shard halts.
    #[error("the journal is damaged at slot {slot}: {what}")]
    Damaged {
        /// The first unreadable slot.
        slot: Slot,
        /// A description of the problem.
        what: String,
    },
    /// The store did not respond.
    #[error("the store did not respond: {0}")]
    Io(String),
}

impl ReadError {
    /// Classifies the error.
    pub fn fault(&self) -> Fault {
        match self {
            Self::TooNew { .. } => Fault::TooNew,
            Self::Damaged { .. } => Fault::Damaged,
            Self::Io(_) | Self::Trimmed { .. } => Fault::Unavailable,
        }
    }
}

/// The reason why a trim failed. The journal is intact, and a later trim finishes the work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the journal was not trimmed: {0}")]
pub struct TrimError(pub String);

/// An ordered, durable sequence of entries.
#[async_trait]
pub trait Journal: Send + Sync + 'static {
    /// Appends the entry at its key, and returns when it is durable. Lost responses are handled internally, and no entry is written twice.
    /// Any number of appends may be in flight; they are written in the order in which they were first polled.
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError>;
    /// Reads entries of the chain in order, starting at `from`, until their size reaches `bytes_max`. Returns at least one entry if there
    /// is one. Reads up to the tail that the last [`Journal::tail`] found, plus any appends since then.
    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, ReadError>;
    /// Finds the end of the journal, by scanning from the head marker to the first slot without a validly chained entry. Linearizable.
    async fn tail(&self) -> Result<Tail, ReadError>;
    /// Returns the head marker with the highest slot.
    async fn head(&self) -> Result<Option<Head>, ReadError>;
    /// Writes `head` as the new head marker, then deletes the entries below it. Its Checkpoint entry must already be acknowledged.
    async fn trim(&self, head: Head) -> Result<(), TrimError>;
    /// See [`crate::Driver::gate`].
    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }
}
