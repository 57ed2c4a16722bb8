//! The driver of read replicas passes the suite's reads, and refuses writes.

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::Slot;
use klamm_store::{
    Driver, JournalSource, Listing, Name, PutError, ReadOnlyDriver, Small, StorageError, Value, Written,
    memory::MemoryStore,
    suite::{self, Harness},
};

/// Writes to a store directly, and reads it through the driver under test.
struct SplitDriver {
    store: Arc<dyn Driver>,
    reader: Arc<dyn Driver>,
}

impl SplitDriver {
    fn over(store: Arc<dyn Driver>) -> Self {
        Self { reader: Arc::new(ReadOnlyDriver(JournalSource::Shared(Arc::clone(&store)))), store }
    }
}

#[async_trait]
impl Driver for SplitDriver {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.store.put(name, value, written).await
    }
    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.store.delete(names).await
    }
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.reader.get(name).await
    }
    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, StorageError> {
        self.reader.get_small(name, bytes_max).await
    }
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.reader.list(listing).await
    }
    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        self.reader.confirm(name, prefix).await
    }
}

#[async_trait]
impl Harness for SplitDriver {
    type Driver = Self;

    async fn fresh() -> Self {
        Self::over(Arc::new(MemoryStore::default()))
    }

    async fn handle(&self) -> Arc<Self> {
        Arc::new(Self::over(Arc::clone(&self.store)))
    }
}

#[tokio::test]
async fn passes_the_suite() {
    suite::journal::<SplitDriver>().await;
    suite::all_passed(&suite::failover_outcomes(|store| Arc::new(SplitDriver::over(store))).await);
}

#[tokio::test]
async fn refuses_puts_and_deletes() {
    let (reader, name) = (SplitDriver::fresh().await.reader, Name::Head(Slot(1)));
    assert!(matches!(reader.put(name, Vec::new(), Written::ignore()).await, Err(PutError::Refused(_))));
    assert!(reader.delete(&[name]).await.is_err());
}
