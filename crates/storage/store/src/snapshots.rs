//! Snapshots: named, immutable chunks of a state machine's state.
//!
//! Contract: a chunk is valid only if a Checkpoint entry refers to it. All other chunks are garbage. A name always stands for the same
//! bytes, and is not reused after its deletion.

use async_trait::async_trait;
use bytes::Bytes;

use crate::StorageError;

/// A store of snapshot chunks.
#[async_trait]
pub trait Snapshots: Send + Sync + 'static {
    /// Stores a chunk, which is durable when this returns. If the name already exists, it holds the same bytes.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError>;
    /// Returns a chunk, or an error if it does not exist.
    async fn get(&self, name: &str) -> Result<Bytes, StorageError>;
    /// Replaces a damaged chunk with another replica of it, if the store has several. Returns true if the chunk was replaced.
    async fn heal(&self, name: &str) -> Result<bool, StorageError> {
        let _ = name;
        Ok(false)
    }
    /// Returns the names of all chunks.
    async fn list(&self) -> Result<Vec<String>, StorageError>;
    /// Deletes a chunk. Succeeds if the chunk does not exist.
    async fn delete(&self, name: &str) -> Result<(), StorageError>;
}
