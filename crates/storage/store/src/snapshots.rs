//! Snapshots: named, immutable chunks of a state machine's state.
//!
//! Contract: a chunk is valid only if a Checkpoint entry refers to it. All other chunks are garbage. A name always stands for the same
//! bytes, and is not reused after its deletion.

use async_trait::async_trait;
use bytes::Bytes;

use crate::Fault;

/// The reason why an operation on a snapshot chunk failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The chunk does not exist. Either a newer checkpoint replaced the one that refers to it, or it was lost.
    #[error("snapshot chunk {0}: there is no such chunk")]
    Missing(String),
    /// A later release wrote the chunk. It is intact, so nothing may repair or delete it.
    #[error("snapshot chunk {name}: {what}")]
    TooNew {
        /// The chunk's name.
        name: String,
        /// The part that can't be read.
        what: String,
    },
    /// The chunk is corrupt or permanently unreadable.
    #[error("snapshot chunk {name}: {what}")]
    Damaged {
        /// The chunk's name.
        name: String,
        /// A description of the problem.
        what: String,
    },
    /// The store failed to perform the operation. A retry may succeed.
    #[error("snapshot chunk {name}: the store did not respond: {what}")]
    Io {
        /// The chunk's name; empty if the operation concerned all chunks.
        name: String,
        /// The store's error message.
        what: String,
    },
}

impl SnapshotError {
    /// Classifies the error.
    pub fn fault(&self) -> Fault {
        match self {
            Self::Missing(_) => Fault::Absent,
            Self::TooNew { .. } => Fault::TooNew,
            Self::Damaged { .. } => Fault::Damaged,
            Self::Io { .. } => Fault::Unavailable,
        }
    }
}

/// A store of snapshot chunks.
#[async_trait]
pub trait Snapshots: Send + Sync + 'static {
    /// Stores a chunk, which is durable when this returns. If the name already exists, it holds the same bytes.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), SnapshotError>;
    /// Returns a chunk, or an error if it does not exist.
    async fn get(&self, name: &str) -> Result<Bytes, SnapshotError>;
    /// Replaces a damaged chunk with another replica of it, if the store has several. Returns true if the chunk was replaced.
    async fn heal(&self, name: &str) -> Result<bool, SnapshotError> {
        let _ = name;
        Ok(false)
    }
    /// Returns the names of all chunks.
    async fn list(&self) -> Result<Vec<String>, SnapshotError>;
    /// Deletes a chunk. Succeeds if the chunk does not exist.
    async fn delete(&self, name: &str) -> Result<(), SnapshotError>;
}
