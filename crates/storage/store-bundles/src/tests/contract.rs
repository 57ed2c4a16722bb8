//! Runs the backend suite against both drivers. Its puts pass no gate, so they are direct; with a budget, they carry links.

use klamm_store::{
    PutError, StorageError, Value, flatten,
    suite::{self, Harness, SHARD},
};

use super::*;

fn store_over(direct: Arc<dyn Driver>) -> Arc<Store> {
    let store = Store::new();
    store.journals.lock().insert(SHARD, direct);
    store
}

fn without_budget(store: &Arc<Store>) -> BundlingBackend {
    BundlingBackend::wrap(&(Arc::clone(store) as _), Arc::clone(store) as _).unwrap()
}

fn unchained(store: &Arc<Store>) -> Arc<dyn Driver> {
    without_budget(store).unchained_driver(SHARD).now_or_never().expect("memory does not wait").unwrap()
}

struct BundlesHarness<const IS_UNCHAINED: bool>(Arc<Store>);

#[async_trait]
impl<const IS_UNCHAINED: bool> Harness for BundlesHarness<IS_UNCHAINED> {
    type Driver = dyn Driver;

    async fn fresh() -> Self {
        Self(Store::new())
    }

    async fn handle(&self) -> Arc<Self::Driver> {
        if IS_UNCHAINED { unchained(&self.0) } else { self.0.broker(1).driver(SHARD) }
    }

    async fn damage(&self, name: Name) -> bool {
        let direct = self.0.driver(SHARD);
        let mut bytes = flatten(direct.get(name).await.unwrap().expect("it is there")).to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
        self.forget(name).await && direct.put(name, vec![bytes.into()], Written::ignore()).await.is_ok()
    }

    async fn forget(&self, name: Name) -> bool {
        self.0.driver(SHARD).delete(&[name]).await.is_ok()
    }
}

#[tokio::test]
async fn bundling_driver_passes_the_suite() {
    suite::journal::<BundlesHarness<false>>().await;
}

#[tokio::test]
async fn unchained_driver_passes_the_suite() {
    suite::journal::<BundlesHarness<true>>().await;
}

#[tokio::test]
async fn bundling_driver_confirms_values_without_links() {
    let connect = |direct| without_budget(&store_over(direct)).driver(SHARD);
    suite::all_passed(&suite::failover_outcomes(connect).await);
}

#[tokio::test]
async fn bundling_driver_confirms_values_with_links() {
    suite::all_passed(&suite::failover_outcomes(|direct| store_over(direct).broker(1).driver(SHARD)).await);
}

#[tokio::test]
async fn unchained_driver_confirms_values() {
    suite::all_passed(&suite::failover_outcomes(|direct| unchained(&store_over(direct))).await);
}

/// A store whose `confirm` compares values, as a database's does. It does not have the bundled entries.
#[derive(Default)]
struct ComparingStore(MemoryStore);

#[async_trait]
impl Driver for ComparingStore {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.0.put(name, value, written).await
    }
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.0.get(name).await
    }
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.0.list(listing).await
    }
    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.0.delete(names).await
    }
    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        Ok(self.0.get(name).await?.is_some_and(|value| flatten(value).starts_with(prefix)))
    }
}

#[tokio::test(start_paused = true)]
async fn bundled_entries_are_confirmed_without_the_direct_store() {
    let store = store_over(Arc::new(ComparingStore::default()));
    let broker = store.broker(1);
    Owner::new(&broker, SHARD.0).await.write_all(&[1, 2, 3]).await;
    assert!(!store.bundles().await.is_empty());
    assert_eq!(store.scan(SHARD.0).await.unwrap(), [1, 2, 3]);
    assert_eq!(Carrier::new(unchained(&store), SHARD).tail().await.unwrap().next.slot, Slot(4));
}
