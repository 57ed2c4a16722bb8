//! The memory carrier passes the suite.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use async_trait::async_trait;
use klamm_store::{
    Blobs, Driver, Listing, Name, PutError, StorageError, Value, Written, flatten,
    memory::{MemoryBlobs, MemoryStore},
    suite::{Harness, Held, Lossy, all_passed, failover_outcomes, outcomes},
};

struct Memory(Arc<MemoryStore>);

#[async_trait]
impl Harness for Memory {
    type Driver = MemoryStore;
    const SEEDS: u64 = 300;

    async fn fresh() -> Self {
        Self(Arc::default())
    }

    async fn handle(&self) -> Arc<MemoryStore> {
        Arc::clone(&self.0)
    }

    async fn damage(&self, name: Name) -> bool {
        let mut bytes = flatten(Driver::get(&*self.0, name).await.unwrap().expect("it is there")).to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
        self.forget(name).await
            && Driver::put(&*self.0, name, vec![bytes.into()], Written::ignore()).await.is_ok()
    }

    async fn forget(&self, name: Name) -> bool {
        Driver::delete(&*self.0, &[name]).await.is_ok()
    }
}

#[tokio::test]
async fn contract() {
    klamm_store::suite::journal::<Memory>().await;
}

/// An in-memory store with simulated latency: each call yields to other tasks, and puts yield the longest.
struct SlowStore(Arc<MemoryStore>, AtomicU32);

impl SlowStore {
    async fn delay(&self, yields_max: u32) {
        let call = self.1.fetch_add(1, Ordering::Relaxed);
        for _ in 0..(call.wrapping_mul(0x9e37_79b9) >> 8) % yields_max {
            tokio::task::yield_now().await;
        }
    }
}

#[async_trait]
impl Driver for SlowStore {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.delay(200).await;
        Driver::put(&*self.0, name, value, written).await
    }
    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.delay(4).await;
        Driver::get(&*self.0, name).await
    }
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.delay(4).await;
        Driver::list(&*self.0, listing).await
    }
    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.delay(4).await;
        Driver::delete(&*self.0, names).await
    }
}

#[async_trait]
impl Harness for SlowStore {
    type Driver = Self;

    async fn fresh() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        Self(Arc::default(), AtomicU32::new(NEXT.fetch_add(7919, Ordering::Relaxed)))
    }

    async fn handle(&self) -> Arc<Self> {
        Arc::new(Self(Arc::clone(&self.0), AtomicU32::new(self.1.fetch_add(1, Ordering::Relaxed))))
    }
}

/// With slow puts, a rival can outrun the owner and take the shard over in the middle of the owner's appends.
#[tokio::test]
async fn race_scenarios_pass_with_latency() {
    for _ in 0..4 {
        for outcome in outcomes::<SlowStore>(|name| name.starts_with("races::")).await {
            assert_eq!(outcome.result, Ok(()), "{}", outcome.scenario);
        }
    }
}

#[tokio::test]
async fn segments() {
    klamm_store::suite::segments::<Memory>().await;
}

#[tokio::test]
async fn blobs() {
    let store: Arc<dyn Blobs> = Arc::new(MemoryBlobs::default());
    klamm_store::suite::blobs(|| std::future::ready(Arc::clone(&store))).await;
}

#[tokio::test]
async fn failover_scenarios_pass() {
    all_passed(&failover_outcomes(|store| store).await);
    all_passed(&failover_outcomes(|store| Held::new(store)).await);
    all_passed(&failover_outcomes(|store| Lossy::new(store)).await);
}

/// A faulty driver that does not forward `confirm`, and so treats every readable value as durable.
struct Unconfirming(Arc<dyn Driver>);

#[async_trait]
impl Driver for Unconfirming {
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
}

#[tokio::test]
async fn failover_scenarios_fail_without_confirmation() {
    for outcome in failover_outcomes(|store| Arc::new(Unconfirming(store))).await {
        assert!(outcome.result.is_err(), "{}", outcome.scenario);
    }
}
