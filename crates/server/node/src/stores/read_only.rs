//! Opens shards for read replicas. Their journals refuse every put and delete.

use std::sync::{Arc, Weak};

use klamm_broker::ReplicaStores;
use klamm_model::{ShardId, StorageClass};
use klamm_store::{Backend, JournalSource, ReadOnlyDriver, ShardStore};

use super::{StoreLocation, Stores};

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
