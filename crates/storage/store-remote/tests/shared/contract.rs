//! Runs the journal and blob test suites against the carrier. When a scenario restarts its store, the server is killed and started again.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{
    Backend, Driver, Name, Written, flatten,
    suite::{self, Harness},
};
use klamm_testing::servers::Server;
use tokio::sync::Mutex;

use super::{
    super::{SURVIVES_KILL, open, server},
    open_ready,
};

/// The server that all scenarios share. They run sequentially.
static SERVER: Mutex<Option<(Server, Arc<dyn Backend>)>> = Mutex::const_new(None);

/// The test harness for one scenario: the empty journal of a previously unused shard.
struct JournalHarness(ShardId);

#[async_trait]
impl Harness for JournalHarness {
    type Driver = dyn Driver;
    const SEEDS: u64 = 4;
    // All seeds share one scenario's time limit, and object store emulators are slow on busy cores.
    const SECONDS_MAX: u64 = 300;
    const MOMENTS_EVERY: usize = 23;

    async fn fresh() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // A client that has learnt the store's latency hedges slow puts. The losing put could recreate an entry after `forget` or during
        // `damage`. The scenarios that call these write too little for a new client to hedge.
        let mut server = SERVER.lock().await;
        let (server, store) = server.as_mut().expect("the test has one");
        *store = open(&server.url()).unwrap();
        Self(ShardId(NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    async fn handle(&self) -> Arc<Self::Driver> {
        let server = SERVER.lock().await;
        let (_, store) = server.as_ref().expect("the test has one");
        store.driver(self.0)
    }

    async fn restart(&self) -> Result<(), String> {
        if !SURVIVES_KILL {
            return Ok(());
        }
        let mut server = SERVER.lock().await;
        let (server, store) = server.as_mut().expect("the test has one");
        server.kill();
        server.start_again()?;
        // Reopen the store, as the brokers would after their own restart.
        *store = open(&server.url()).unwrap();
        Ok(())
    }

    async fn damage(&self, name: Name) -> bool {
        let driver = self.handle().await;
        let mut bytes = flatten(driver.get(name).await.unwrap().expect("it is there")).to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        driver.delete(&[name]).await.unwrap();
        driver.put(name, vec![bytes.into()], Written::ignore()).await.is_ok()
    }

    async fn forget(&self, name: Name) -> bool {
        self.handle().await.delete(&[name]).await.is_ok()
    }
}

#[tokio::test]
#[ignore = "needs a storage server: ./test main sql"]
async fn journal() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    *SERVER.lock().await = Some((server, store));
    let passed = tokio::spawn(suite::journal::<JournalHarness>()).await;
    // A static is never dropped, so clear it to stop the server.
    *SERVER.lock().await = None;
    passed.unwrap();
}

#[tokio::test]
#[ignore = "needs a storage server: ./test main sql"]
async fn blobs() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    suite::blobs(|| async { store.blobs() }).await;
}
