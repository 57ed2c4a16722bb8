//! The example of `docs/internals/backends.md`.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{
    Backend, Blobs, ConnectError, Driver, Listing, Name, PutError, StorageError, Value, Written,
    memory::MemoryBlobs,
    suite::{self, Harness},
};
use parking_lot::Mutex;

#[derive(Default)]
struct MapDriver(Mutex<BTreeMap<Name, Value>>);

#[async_trait]
impl Driver for MapDriver {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let mut values = self.0.lock();
        if values.contains_key(&name) {
            return Err(PutError::Exists);
        }
        values.insert(name, value);
        Ok(())
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        Ok(self.0.lock().get(&name).cloned())
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let is_selected = |name: &Name| match (listing, name) {
            (Listing::Heads, Name::Head(_)) => true,
            (Listing::EntriesBelow(slot), Name::Entry(key)) => key.slot < slot,
            (Listing::EntriesFrom(first), Name::Entry(key)) => *key >= first,
            _ => false,
        };
        Ok(self.0.lock().keys().copied().filter(is_selected).collect())
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.0.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }
}

#[derive(Default)]
struct MapBackend {
    journals: Mutex<BTreeMap<ShardId, Arc<MapDriver>>>,
    blobs: Arc<MemoryBlobs>,
}

#[async_trait]
impl Backend for MapBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::clone(self.journals.lock().entry(shard).or_default()) as _
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::clone(&self.blobs) as _
    }
}

#[async_trait]
impl Harness for MapBackend {
    type Driver = dyn Driver;

    async fn fresh() -> Self {
        Self::default()
    }

    async fn handle(&self) -> Arc<Self::Driver> {
        self.driver(suite::SHARD)
    }
}

#[tokio::test]
async fn passes_the_suite() {
    suite::journal::<MapBackend>().await;
    let backend = MapBackend::default();
    suite::blobs(|| std::future::ready(backend.blobs())).await;
}

#[test]
fn page_shows_this_code() {
    let page = include_str!("../../../../../docs/internals/backends.md");
    let blocks: Vec<_> =
        page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert_eq!(blocks.len(), 3);
    for block in blocks {
        assert!(include_str!("example.rs").contains(block), "{block}");
    }
}
