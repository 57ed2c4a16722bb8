//! Runs the test suites for storage backends on a cluster of three brokers.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{
    Driver,
    suite::{self, Harness},
};
use tokio::sync::Mutex;

use super::TestCluster;

/// The number of scenarios that share one cluster. A cluster is slow to start, but each of its shards costs time for as long as it runs.
const SHARDS_MAX: u32 = 10;

/// The test harness, which gives each scenario a new shard in a shared cluster.
struct Replicated {
    cluster: Arc<Mutex<TestCluster>>,
    shard: ShardId,
    handles: AtomicU32,
}

static CLUSTER: Mutex<Option<(Arc<Mutex<TestCluster>>, u32)>> = Mutex::const_new(None);

#[async_trait]
impl Harness for Replicated {
    type Driver = dyn Driver;

    const SEEDS: u64 = 2;
    const MOMENTS_EVERY: usize = 16;

    async fn fresh() -> Self {
        let mut current = CLUSTER.lock().await;
        if current.as_ref().is_none_or(|(_, shards)| *shards == SHARDS_MAX) {
            *current = Some((Arc::new(Mutex::new(TestCluster::new().await)), 0));
        }
        let (cluster, shards) = current.as_mut().expect("there is one");
        *shards += 1;
        Self { cluster: Arc::clone(cluster), shard: ShardId(*shards), handles: AtomicU32::new(0) }
    }

    /// Returns a driver on the next broker, in round-robin order.
    async fn handle(&self) -> Arc<dyn Driver> {
        let number = self.handles.fetch_add(1, Ordering::Relaxed) as usize % 3;
        self.cluster.lock().await.backend(number).driver(self.shard)
    }

    /// Stops all brokers, and then starts them again.
    async fn restart(&self) -> Result<(), String> {
        let mut cluster = self.cluster.lock().await;
        for number in 0..3 {
            cluster.stop(number).await;
        }
        for number in 0..3 {
            cluster.restart(number).await;
        }
        Ok(())
    }
}

#[tokio::test]
async fn passes_the_journal_suite() {
    suite::journal::<Replicated>().await;
}

#[tokio::test]
async fn passes_the_blob_suite() {
    let cluster = TestCluster::new().await;
    let next = AtomicU32::new(0);
    suite::blobs(|| async { cluster.backend(next.fetch_add(1, Ordering::Relaxed) as usize % 3).blobs() })
        .await;
}
