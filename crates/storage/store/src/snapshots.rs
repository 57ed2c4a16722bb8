//! Snapshots: named, immutable chunks of a state machine's state.
//!
//! Contract: a chunk is valid only if a Checkpoint entry refers to it. All other chunks are garbage. A name always stands for the same
//! bytes, and is not reused after its deletion.

use async_trait::async_trait;
use bytes::Bytes;

/// The reason why an operation on a snapshot chunk failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The chunk does not exist. Either a newer checkpoint replaced the one that refers to it, or it was lost.
    #[error("snapshot chunk {0}: there is no such chunk")]
    Missing(String),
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
    /// True if a [`SnapshotError::Damaged`] for this chunk was caused by a format of a later release.
    fn is_newer(&self, name: &str) -> bool {
        let _ = name;
        false
    }
    /// Returns the names of all chunks.
    async fn list(&self) -> Result<Vec<String>, SnapshotError>;
    /// Deletes a chunk. Succeeds if the chunk does not exist.
    async fn delete(&self, name: &str) -> Result<(), SnapshotError>;
}
