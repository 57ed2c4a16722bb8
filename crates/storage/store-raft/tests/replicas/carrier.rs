//! The suites of all carriers, over three brokers.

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

use super::Three;

/// A cluster takes a while to begin, and its shards take time as long as it lives: it serves so many scenarios.
const SHARDS_MAX: u32 = 10;

/// A shard of its own for each scenario.
struct Replicated {
    three: Arc<Mutex<Three>>,
    shard: ShardId,
    handles: AtomicU32,
}

static CLUSTER: Mutex<Option<(Arc<Mutex<Three>>, u32)>> = Mutex::const_new(None);

#[async_trait]
impl Harness for Replicated {
    type Driver = Arc<dyn Driver>;

    const SEEDS: u64 = 2;
    const MOMENTS_EVERY: usize = 16;

    async fn fresh() -> Self {
        let mut cluster = CLUSTER.lock().await;
        if cluster.as_ref().is_none_or(|(_, shards)| *shards == SHARDS_MAX) {
            *cluster = Some((Arc::new(Mutex::new(Three::new().await)), 0));
        }
        let (three, shards) = cluster.as_mut().expect("there is one");
        *shards += 1;
        Self { three: Arc::clone(three), shard: ShardId(*shards), handles: AtomicU32::new(0) }
    }

    /// Each client is on another broker.
    async fn handle(&self) -> Arc<Arc<dyn Driver>> {
        let number = self.handles.fetch_add(1, Ordering::Relaxed) as usize % 3;
        Arc::new(self.three.lock().await.backend(number).driver(self.shard))
    }

    /// All brokers stop, and start again.
    async fn restart(&self) -> Result<(), String> {
        let mut three = self.three.lock().await;
        for number in 0..3 {
            three.stop(number).await;
        }
        for number in 0..3 {
            three.restart(number).await;
        }
        Ok(())
    }
}

#[tokio::test]
async fn the_journal_follows_the_rules() {
    suite::journal::<Replicated>().await;
}

#[tokio::test]
async fn named_values_are_there() {
    let three = Three::new().await;
    let next = AtomicU32::new(0);
    suite::blobs(|| async { three.backend(next.fetch_add(1, Ordering::Relaxed) as usize % 3).blobs() }).await;
}
