//! Opens shards for read replicas. Their journals refuse every put and delete.

use std::{
    ops::Range,
    sync::{Arc, Weak},
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_broker::ReplicaStores;
use klamm_model::{ShardId, Slot, StorageClass};
use klamm_store::{
    Backend, Driver, DriverError, Key, Listing, Name, PutError, ShardStore, Small, Value, Written,
};

use super::{StoreLocation, Stores};

const READ_ONLY_MESSAGE: &str = "a read replica does not change the journal";

/// Read-only access to a broker's stores. The weak reference does not keep them open.
pub(crate) struct ReadOnlyStores(pub(crate) Weak<Stores>);

impl ReplicaStores for ReadOnlyStores {
    fn open(&self, shard: ShardId, class: StorageClass) -> Option<ShardStore> {
        let stores = self.0.upgrade()?;
        let StoreLocation::Remote(_, url) = stores.plan.log(class)? else { return None };
        let configured = stores.backends.get(url)?;
        let (backend, source) = match class {
            StorageClass::Replicated | StorageClass::Tiered => {
                let replicas: Arc<dyn Backend> = stores.replicas.clone()?;
                (Arc::clone(&replicas), JournalSource::Raft(replicas, shard))
            }
            _ => (Arc::clone(configured), JournalSource::Shared(configured.driver(shard))),
        };
        let (driver, log, pace) = (Arc::new(ReadOnlyDriver(source)), backend.blobs(), backend.pace());
        let (index, cache) =
            (stores.index_blobs().unwrap_or_else(|| backend.blobs()), Arc::clone(&stores.cache));
        Some(match class {
            StorageClass::Tiered => {
                klamm_store_blobs::open_tiered(shard, driver, log, configured.blobs(), index, cache, pace)
            }
            _ => klamm_store_blobs::open(shard, driver, log, index, cache, pace),
        })
    }
}

/// The backend from which a journal is read.
enum JournalSource {
    Shared(Arc<dyn Driver>),
    Raft(Arc<dyn Backend>, ShardId),
}

struct ReadOnlyDriver(JournalSource);

impl ReadOnlyDriver {
    fn inner(&self) -> Arc<dyn Driver> {
        match &self.0 {
            JournalSource::Shared(driver) => Arc::clone(driver),
            // Raft's driver caches each entry that it reads until it deletes the entry, so use a new driver for each call.
            JournalSource::Raft(backend, shard) => backend.driver(*shard),
        }
    }
}

#[async_trait]
impl Driver for ReadOnlyDriver {
    async fn put(&self, _: Name, _: Value, _: Written) -> Result<(), PutError> {
        Err(PutError::Refused(READ_ONLY_MESSAGE.to_owned()))
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        let driver = self.inner();
        // An entry that the local replica has applied is committed. Unlike `get`, this needs no request to the Raft leader.
        if matches!((&self.0, name), (JournalSource::Raft(..), Name::Entry(_)))
            && let Small::Value(value) = driver.get_small(name, usize::MAX).await?
        {
            return Ok(value);
        }
        driver.get(name).await
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        self.inner().get_small(name, bytes_max).await
    }

    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, DriverError> {
        self.inner().get_entry_range(key, range).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        self.inner().list(listing).await
    }

    async fn delete(&self, _: &[Name]) -> Result<(), DriverError> {
        Err(DriverError(READ_ONLY_MESSAGE.to_owned()))
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, DriverError> {
        self.inner().confirm(name, prefix).await
    }

    fn forget_below(&self, slot: Slot) {
        self.inner().forget_below(slot);
    }

    fn gets_ahead(&self) -> usize {
        self.inner().gets_ahead()
    }
}
