//! The internal trait for the chunks of snapshots. [`Snapshots`](crate::Snapshots) documents its methods, without the suffix.

use bytes::Bytes;

use crate::SnapshotError;

/// The failure of a read of a chunk.
#[derive(Debug, thiserror::Error)]
pub enum ChunkStoreError {
    /// A later release wrote the chunk. It is intact, so nothing may repair or delete it.
    #[error("{what}")]
    Newer { what: String },
    /// Any other failure. Here, [`SnapshotError::Damaged`] always means damage.
    #[error(transparent)]
    Other(#[from] SnapshotError),
}

/// Stores the chunks of snapshots.
pub trait ChunkStore: Send + Sync {
    fn put_chunk(&self, name: &str, bytes: Bytes) -> impl Future<Output = Result<(), SnapshotError>> + Send;
    fn get_chunk(&self, name: &str) -> impl Future<Output = Result<Bytes, ChunkStoreError>> + Send;
    fn heal_chunk(&self, name: &str) -> impl Future<Output = Result<bool, SnapshotError>> + Send;
    fn list_chunks(&self) -> impl Future<Output = Result<Vec<String>, SnapshotError>> + Send;
    fn delete_chunk(&self, name: &str) -> impl Future<Output = Result<(), SnapshotError>> + Send;
}
