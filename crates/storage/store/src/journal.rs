//! The journal's contract: an ordered, durable sequence of slots. One test suite ([`crate::suite`]) checks it for every carrier. The rules
//! are in `docs/adr/0002`, and are model-checked in `testing/journal-model/`.

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::Slot;

use crate::{Entry, EntryHash, Head, Key, StorageError, WriteGate, Written};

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

/// An ordered, durable sequence of entries.
#[async_trait]
pub trait Journal: Send + Sync + 'static {
    /// Appends the entry at its key, and returns when it is durable. Lost responses are handled internally, and no entry is written twice.
    /// Any number of appends may be in flight; they are written in the order in which they were first polled.
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError>;
    /// Reads entries of the chain in order, starting at `from`, until their size reaches `bytes_max`. Returns at least one entry if there
    /// is one. Reads up to the tail that the last [`Journal::tail`] found, plus any appends since then.
    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;
    /// Finds the end of the journal, by scanning from the head marker to the first slot without a validly chained entry. Linearizable.
    async fn tail(&self) -> Result<Tail, StorageError>;
    /// Returns the head marker with the highest slot.
    async fn head(&self) -> Result<Option<Head>, StorageError>;
    /// Writes `head` as the new head marker, then deletes the entries below it. Its Checkpoint entry must already be acknowledged.
    async fn trim(&self, head: Head) -> Result<(), StorageError>;
    /// See [`crate::Driver::gate`].
    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }
}
