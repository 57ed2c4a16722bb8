//! Snapshot chunks stored as blobs.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::ShardId;
use klamm_store::{Blobs, Item, Snapshots, StorageError};

/// The snapshots of a shard in a blob store.
pub struct BlobSnapshots {
    blobs: Arc<dyn Blobs>,
    folder: String,
}

impl BlobSnapshots {
    /// Creates a client for the snapshots of `shard`.
    pub fn new(shard: ShardId, blobs: Arc<dyn Blobs>) -> Self {
        Self { blobs, folder: format!("{}/snapshots", crate::folder(shard)) }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder)
    }
}

fn io(name: &str, error: StorageError) -> StorageError {
    StorageError::of_chunk(name, error)
}

#[async_trait]
impl Snapshots for BlobSnapshots {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError> {
        self.blobs.put(&self.path(name), vec![bytes]).await.map_err(|error| io(name, error))
    }

    async fn get(&self, name: &str) -> Result<Bytes, StorageError> {
        let found = self.blobs.get(&self.path(name)).await.map_err(|error| io(name, error))?;
        found.ok_or_else(|| StorageError::Absent(Item::Chunk(name.to_owned())))
    }

    async fn heal(&self, name: &str) -> Result<bool, StorageError> {
        self.blobs.heal(&self.path(name)).await.map_err(|error| io(name, error))
    }

    async fn list(&self) -> Result<Vec<String>, StorageError> {
        let all = self.blobs.list(&self.folder).await.map_err(|error| io("", error))?;
        let name = |path: &str| path.strip_prefix(&self.folder)?.strip_prefix('/').map(str::to_owned);
        Ok(all.iter().filter_map(|info| name(&info.name)).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.blobs.delete(&[self.path(name)]).await.map_err(|error| io(name, error))
    }
}
