//! Opens shards for read replicas. Their journals refuse every put and delete.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use klamm_broker::ReplicaStores;
use klamm_model::{ShardId, StorageClass};
use klamm_store::{Backend, Driver, DriverError, Listing, Name, PutError, ShardStore, Small, Value, Written};

use super::{Place, Stores};

const READ_ONLY: &str = "a read replica does not change the journal";

/// The stores of a broker, which this does not keep open.
pub(crate) struct ReadOnlyStores(pub(crate) Weak<Stores>);

impl ReplicaStores for ReadOnlyStores {
    fn open(&self, shard: ShardId, class: StorageClass) -> Option<ShardStore> {
        let stores = self.0.upgrade()?;
        let Place::Remote(_, url) = stores.plan.log(class)? else { return None };
        let named = stores.backends.get(url)?;
        let (backend, source) = match class {
            StorageClass::Replicated | StorageClass::Tiered => {
                let own: Arc<dyn Backend> = stores.replicas.clone()?;
                (Arc::clone(&own), Source::Raft(own, shard))
            }
            _ => (Arc::clone(named), Source::Shared(named.driver(shard))),
        };
        let (driver, log, pace) = (Arc::new(ReadOnlyDriver(source)), backend.blobs(), backend.pace());
        let (index, cache) = (stores.index().unwrap_or_else(|| backend.blobs()), Arc::clone(&stores.cache));
        Some(match class {
            StorageClass::Tiered => {
                klamm_store_blobs::open_tiered(shard, driver, log, named.blobs(), index, cache, pace)
            }
            _ => klamm_store_blobs::open(shard, driver, log, index, cache, pace),
        })
    }
}

/// Where a journal is read.
enum Source {
    Shared(Arc<dyn Driver>),
    Raft(Arc<dyn Backend>, ShardId),
}

struct ReadOnlyDriver(Source);

impl ReadOnlyDriver {
    fn inner(&self) -> Arc<dyn Driver> {
        match &self.0 {
            Source::Shared(driver) => Arc::clone(driver),
            // Raft's driver keeps each entry that it has read until it deletes it, so it lives for one call.
            Source::Raft(backend, shard) => backend.driver(*shard),
        }
    }
}

#[async_trait]
impl Driver for ReadOnlyDriver {
    async fn put(&self, _: Name, _: Value, _: Written) -> Result<(), PutError> {
        Err(PutError::Refused(READ_ONLY.to_owned()))
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        let driver = self.inner();
        // An entry that the local replica has applied is committed. Unlike `get`, this does not ask Raft's leader for it.
        if matches!((&self.0, name), (Source::Raft(..), Name::Entry(_)))
            && let Small::Value(value) = driver.get_small(name, usize::MAX).await?
        {
            return Ok(value);
        }
        driver.get(name).await
    }

    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        self.inner().get_small(name, bytes_max).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        self.inner().list(listing).await
    }

    async fn delete(&self, _: &[Name]) -> Result<(), DriverError> {
        Err(DriverError(READ_ONLY.to_owned()))
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, DriverError> {
        self.inner().confirm(name, prefix).await
    }

    fn gets_ahead(&self) -> usize {
        self.inner().gets_ahead()
    }
}
