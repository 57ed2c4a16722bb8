//! Stores snapshot chunks, one file each. Chunks are written one at a time, which also limits the disk bandwidth that background work uses.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use klamm_store::{Item, Snapshots, StorageError};

use crate::{
    FileStore,
    error::is_resource_exhausted,
    format::{
        FormatError,
        chunk::{self, PAYLOAD_POSITION, chunk_name, file_name},
    },
};

#[async_trait]
impl Snapshots for FileStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError> {
        let path = self.chunk_path(name)?;
        let _guard = self.snapshot_lock.lock().await;
        self.shared.disk.replace(&path, &chunk::encode(&bytes)).await.map_err(|error| {
            let what = format!("cannot write {}: {error}", path.display());
            if !is_resource_exhausted(&error) {
                self.shared.stop_with_fatal_error(what.clone());
            }
            io_error(name, what)
        })
    }

    async fn get(&self, name: &str) -> Result<Bytes, StorageError> {
        let path = self.chunk_path(name)?;
        let file = self.shared.disk.read(&path).await;
        let damaged = |what| StorageError::Damaged(Item::Chunk(name.to_owned()), what);
        let file = Bytes::from(file.map_err(|error| {
            let what = format!("cannot read {}: {error}", path.display());
            match error.kind() {
                io::ErrorKind::NotFound => StorageError::Absent(Item::Chunk(name.to_owned())),
                _ if is_resource_exhausted(&error) => io_error(name, what),
                // Any other read error is unlikely to go away, so report it as damage.
                _ => damaged(what),
            }
        })?);
        let bytes = chunk::decode(&file).map_err(|error| {
            let is_newer = matches!(error, FormatError::Newer(_));
            let what = error.text(&path.display().to_string(), chunk::VERSION);
            if is_newer { StorageError::TooNew(Item::Chunk(name.to_owned()), what) } else { damaged(what) }
        })?;
        Ok(file.slice(PAYLOAD_POSITION..PAYLOAD_POSITION + bytes))
    }

    async fn list(&self) -> Result<Vec<String>, StorageError> {
        let folder = self.shared.folder.join("snapshots");
        let names = self.shared.disk.list(&folder).await;
        let names =
            names.map_err(|error| io_error("", format!("cannot list {}: {error}", folder.display())))?;
        Ok(names.iter().filter_map(|file| chunk_name(file)).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        let path = self.chunk_path(name)?;
        let removed = self.shared.disk.remove(&path).await;
        removed.map_err(|error| io_error(name, format!("cannot remove {}: {error}", path.display())))
    }
}

impl FileStore {
    fn chunk_path(&self, name: &str) -> Result<std::path::PathBuf, StorageError> {
        let file =
            file_name(name).ok_or_else(|| io_error(name, "the name is empty or too long".to_owned()))?;
        Ok(self.shared.folder.join("snapshots").join(file))
    }
}

fn io_error(name: &str, what: String) -> StorageError {
    StorageError::of_chunk(name, what)
}
