//! The journal driver of a read replica. It refuses every put and delete.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{ShardId, Slot};

use crate::{
    Backend, Driver, Key, Listing, Name, PutError, Small, SpacePressure, StorageError, Value, WriteGate,
    Written,
};

const READ_ONLY_MESSAGE: &str = "a read replica does not change the journal";

/// The backend from which a journal is read.
pub enum JournalSource {
    /// A store that all brokers reach.
    Shared(Arc<dyn Driver>),
    /// The local replica of a shard.
    Raft(Arc<dyn Backend>, ShardId),
}

/// Reads a journal that another broker writes.
pub struct ReadOnlyDriver(pub JournalSource);

impl ReadOnlyDriver {
    fn inner(&self) -> Arc<dyn Driver> {
        match &self.0 {
            JournalSource::Shared(driver) => Arc::clone(driver),
            // Raft's driver caches each entry that it reads until it deletes the entry, so use a new driver for each call.
            JournalSource::Raft(backend, shard) => backend.driver(*shard),
        }
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Driver for ReadOnlyDriver {
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let driver = self.inner();
        // An entry that the local replica has applied is committed. Unlike `get`, this needs no request to the Raft leader.
        if matches!((&self.0, name), (JournalSource::Raft(..), Name::Entry(_)))
            && let Small::Value(value) = driver.get_small(name, usize::MAX).await?
        {
            return Ok(value);
        }
        driver.get(name).await
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        self.inner().get_small(name, bytes_max).await
    }

    fn gets_ahead(&self) -> usize {
        self.inner().gets_ahead()
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        self.inner().get_entry_range(key, range).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.inner().list(listing).await
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        self.inner().confirm(name, prefix).await
    }

    async fn put(&self, _: Name, _: Value, _: Written) -> Result<(), PutError> {
        Err(PutError::Refused(READ_ONLY_MESSAGE.to_owned()))
    }

    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        None
    }

    fn append_max(&self, _: usize) -> Option<Duration> {
        None
    }

    async fn rest(&self, _: u32) {}

    fn pressure(&self) -> Option<SpacePressure> {
        None
    }

    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.list(listing).await
    }

    async fn delete(&self, _: &[Name]) -> Result<(), StorageError> {
        Err(StorageError::Unavailable(READ_ONLY_MESSAGE.to_owned()))
    }

    fn forget_below(&self, slot: Slot) {
        self.inner().forget_below(slot);
    }

    fn can_retain(&self, _: Key) -> bool {
        false
    }
}
