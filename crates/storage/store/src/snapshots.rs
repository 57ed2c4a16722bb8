//! Snapshots: named, immutable chunks of machine state.
//!
//! Contract: a chunk counts only if a Checkpoint entry names it. All other chunks are garbage. A name always stands for
//! the same bytes, and after its deletion it is not used again.

use async_trait::async_trait;
use bytes::Bytes;

/// Why a chunk could not be had.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// There is no such chunk: a newer checkpoint replaced the one that names it, or it was lost.
    #[error("snapshot chunk {0}: there is no such chunk")]
    Missing(String),
    /// It is not what was saved, or can't be had for good.
    #[error("snapshot chunk {name}: {what}")]
    Damaged {
        /// The chunk.
        name: String,
        /// What was found.
        what: String,
    },
    /// The store did not do it; trying again can help.
    #[error("snapshot chunk {name}: the store did not respond: {what}")]
    Io {
        /// The chunk; empty if it is about all of them.
        name: String,
        /// What went wrong.
        what: String,
    },
}

/// A store of chunks.
#[async_trait]
pub trait Snapshots: Send + Sync + 'static {
    /// Stores a chunk. Durable when it returns. A name that is taken has the same bytes already.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), SnapshotError>;
    /// A chunk; an error if it is not there.
    async fn get(&self, name: &str) -> Result<Bytes, SnapshotError>;
    /// A chunk was found damaged: has another copy take its place, if the store keeps several. Whether it did.
    async fn heal(&self, name: &str) -> Result<bool, SnapshotError> {
        let _ = name;
        Ok(false)
    }
    /// True if a [`SnapshotError::Damaged`] for this chunk was caused by a format of a later release.
    fn is_newer(&self, name: &str) -> bool {
        let _ = name;
        false
    }
    /// All names.
    async fn list(&self) -> Result<Vec<String>, SnapshotError>;
    /// Removes a chunk; one that is not there is fine.
    async fn delete(&self, name: &str) -> Result<(), SnapshotError>;
}
