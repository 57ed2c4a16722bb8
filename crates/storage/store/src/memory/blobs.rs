//! An in-memory blob store.

use std::{collections::BTreeMap, ops::Range};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::{BlobInfo, Blobs, PutError, StorageError, Value, flatten};

/// A blob store in one process's memory.
#[derive(Debug, Default)]
pub struct MemoryBlobs(Mutex<BTreeMap<String, Bytes>>);

#[async_trait]
impl Blobs for MemoryBlobs {
    async fn put(&self, name: &str, value: Value) -> Result<(), StorageError> {
        self.0.lock().insert(name.to_owned(), flatten(value));
        Ok(())
    }

    fn can_create(&self) -> bool {
        true
    }

    async fn create(&self, name: &str, value: Value) -> Result<(), PutError> {
        let mut values = self.0.lock();
        if values.contains_key(name) {
            return Err(PutError::Exists);
        }
        values.insert(name.to_owned(), flatten(value));
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        Ok(self.0.lock().get(name).cloned())
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        let value = self.0.lock().get(name).cloned();
        Ok(value.map(|value| {
            let end = (range.end as usize).min(value.len());
            value.slice((range.start as usize).min(end)..end)
        }))
    }

    async fn list(&self, folder: &str) -> Result<Vec<BlobInfo>, StorageError> {
        let folder = format!("{folder}/");
        let values = self.0.lock();
        let in_folder = values.range(folder.clone()..).take_while(|(name, _)| name.starts_with(&folder));
        Ok(in_folder
            .map(|(name, value)| BlobInfo { name: name.clone(), bytes: value.len() as u64 })
            .collect())
    }

    async fn delete(&self, names: &[String]) -> Result<(), StorageError> {
        let mut values = self.0.lock();
        names.iter().for_each(|name| drop(values.remove(name)));
        Ok(())
    }
}
