//! Finds the store and the name of a segment's part, which is either a blob or a retained journal entry.

use std::{ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{BlobInfo, Blobs, Driver, Key, StorageError, Value};

use crate::parts::BlobName;

/// The stores from which a shard's parts are read.
#[derive(Clone)]
pub(crate) struct PartStores {
    shard: ShardId,
    log: Arc<dyn Blobs>,
    entries: Arc<dyn Blobs>,
}

impl PartStores {
    pub(crate) fn new(shard: ShardId, log: &Arc<dyn Blobs>, journal: &Arc<dyn Driver>) -> Self {
        Self { shard, log: Arc::clone(log), entries: Arc::new(EntryBlobs(Arc::clone(journal))) }
    }

    pub(crate) fn store(&self, part: &BlobName) -> &Arc<dyn Blobs> {
        if part.entry_key().is_some() { &self.entries } else { &self.log }
    }

    /// Returns a part's name in its store. For a retained entry, that is its path in an object store.
    pub(crate) fn name(&self, part: &BlobName) -> Arc<str> {
        match part.entry_key() {
            Some(key) => format!("shard/{}/entry/{:08x}/{:016x}", self.shard, key.epoch.0, key.slot.0).into(),
            None => format!("{}/segments/{part}", crate::folder(self.shard)).into(),
        }
    }
}

/// A journal's entries as blobs, for the block cache. Only [`Blobs::get_range`] is supported.
struct EntryBlobs(Arc<dyn Driver>);

fn parse_key(name: &str) -> Option<Key> {
    let mut numbers = name.rsplit('/').map_while(|number| u64::from_str_radix(number, 16).ok());
    Some(Key { slot: Slot(numbers.next()?), epoch: Epoch(numbers.next()?.try_into().ok()?) })
}

fn unsupported<T>(operation: &str) -> Result<T, StorageError> {
    Err(StorageError::failed(operation, "retained journal entries support only reads of ranges"))
}

#[async_trait]
impl Blobs for EntryBlobs {
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        let Some(key) = parse_key(name) else { return Ok(None) };
        self.0.get_entry_range(key, range).await.map_err(|error| StorageError::failed(name, error))
    }

    async fn put(&self, _: &str, _: Value) -> Result<(), StorageError> {
        unsupported("put")
    }

    async fn get(&self, _: &str) -> Result<Option<Bytes>, StorageError> {
        unsupported("get")
    }

    async fn list(&self, _: &str) -> Result<Vec<BlobInfo>, StorageError> {
        unsupported("list")
    }

    async fn delete(&self, _: &[String]) -> Result<(), StorageError> {
        unsupported("delete")
    }
}
