//! Tests with three brokers on real sockets and disks.

mod carrier;
mod catch_up;
mod early_ack;
mod founding;
mod membership;
mod storage;

use std::{
    fmt::Display,
    path::Path,
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};

use klamm_env::{Disk, Env, Listener, OsDisk};
use klamm_model::{Epoch, ShardId};
use klamm_store::{Backend, Claim, Journal, Nonce, ShardStore, acquire};
use klamm_store_file::{FileStore, OpenedStore, Options};
use klamm_store_raft::{SHARED_LOG_SHARD_ID, Settings, open};
use klamm_testing::{TempDir, servers::free_port};
use parking_lot::Mutex;
use tokio::sync::RwLock;

use crate::early_ack::GatedJournal;

/// The size of a log file. It is small, so that garbage collection runs during the tests.
const FILE_BYTES: u64 = 1 << 20;

const DEADLINE: Duration = Duration::from_secs(120);

/// Listens on a port that stays free while its broker is stopped. A port chosen by the system could be taken by another test.
async fn listen() -> Box<dyn Listener> {
    let address = format!("127.0.0.1:{}", free_port());
    Env::os().net.listen(&address).await.expect("a port is free")
}

/// Retries an idempotent call, as a broker does, because a stall and an election may outlast the call's own deadline.
async fn retried<T, E: Display, F: Future<Output = Result<T, E>>>(call: impl Fn() -> F) -> T {
    let mut last = String::new();
    let succeeded = async {
        loop {
            match call().await {
                Ok(result) => return result,
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let result = tokio::time::timeout(DEADLINE, succeeded).await;
    result.unwrap_or_else(|_| panic!("the call does not succeed: {last}"))
}

async fn log(folder: &Path) -> OpenedStore {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk::default());
    let fatal = Arc::new(|reason| panic!("{reason}"));
    let options = Options { file_bytes: FILE_BYTES, ..Options::default() };
    FileStore::open(disk, &folder.join("log"), SHARED_LOG_SHARD_ID, options, fatal)
        .await
        .expect("the log opens")
}

/// A running broker of the test cluster.
struct Broker {
    backend: Arc<dyn Backend>,
    files: Arc<FileStore>,
    log: Arc<dyn Journal>,
}

/// A test cluster of three brokers.
struct TestCluster {
    folders: [TempDir; 3],
    addresses: Vec<String>,
    brokers: [Option<Broker>; 3],
    /// The fatal errors that brokers have reported.
    fatal_errors: Arc<Mutex<Vec<String>>>,
    /// One lock for each broker. Holding it for writing stalls that broker's disk.
    gates: [Arc<RwLock<()>>; 3],
    bytes_read: [Arc<AtomicU32>; 3],
}

impl TestCluster {
    async fn new() -> Self {
        let folders = [(); 3].map(|()| TempDir::fast());
        let (mut addresses, mut listeners) = (Vec::new(), Vec::new());
        for _ in 0..3 {
            let listener = listen().await;
            addresses.push(listener.local_address().expect("it has an address").to_string());
            listeners.push(listener);
        }
        let mut cluster = Self {
            folders,
            addresses,
            brokers: [None, None, None],
            fatal_errors: Arc::default(),
            gates: Default::default(),
            bytes_read: Default::default(),
        };
        for (number, listener) in listeners.into_iter().enumerate() {
            cluster.start(number, listener).await;
        }
        cluster
    }

    async fn start(&mut self, number: usize, listener: Box<dyn Listener>) {
        let folder = self.folders[number].path();
        let opened = log(folder).await;
        let fatal_errors = Arc::clone(&self.fatal_errors);
        let settings = Settings {
            address: self.addresses[number].clone(),
            seeds: self.addresses.clone(),
            expected_brokers: 3,
            broker_id: Some(number as i32 + 1),
            rack: String::new(),
            secret: "a secret".to_owned(),
            file_bytes: FILE_BYTES,
            copy_rate: u64::MAX,
            verify: |_, _, _| true,
            index_name: |_| None,
            on_copied: Box::new(drop),
            scrub_interval: Duration::ZERO,
            scrub_rate: u64::MAX,
            entries_memory: klamm_env::MemoryPool::new(usize::MAX),
            copies_max: 1,
            on_fatal: Box::new(move |reason| fatal_errors.lock().push(reason)),
        };
        let log = Arc::clone(&opened.store.journal);
        let journal = Arc::new(GatedJournal(
            Arc::clone(&log),
            Arc::clone(&self.gates[number]),
            Arc::clone(&self.bytes_read[number]),
        ));
        let store = ShardStore { journal, ..opened.store };
        let backend = open(Env::os(), folder, store, listener, settings).await;
        let (backend, files) = (backend.expect("it opens"), opened.files);
        self.brokers[number] = Some(Broker { backend, files, log });
    }

    async fn stop(&mut self, number: usize) {
        let Broker { backend, files, .. } = self.brokers[number].take().expect("it runs");
        backend.close().await;
        drop(backend);
        files.close().await;
    }

    async fn restart(&mut self, number: usize) {
        if self.brokers[number].is_some() {
            self.stop(number).await;
        }
        let listener = Env::os().net.listen(&self.addresses[number]).await.expect("the port is free again");
        self.start(number, listener).await;
    }

    /// Stops all brokers, and restarts them at new addresses.
    async fn move_all(&mut self) {
        for number in 0..3 {
            self.stop(number).await;
        }
        let mut listeners = Vec::new();
        for address in &mut self.addresses {
            let listener = listen().await;
            *address = listener.local_address().expect("it has an address").to_string();
            listeners.push(listener);
        }
        for (number, listener) in listeners.into_iter().enumerate() {
            self.start(number, listener).await;
        }
    }

    fn backend(&self, number: usize) -> &Arc<dyn Backend> {
        &self.brokers[number].as_ref().expect("it runs").backend
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_find_each_other_after_all_addresses_change() {
    let mut cluster = TestCluster::new().await;
    cluster.backend(0).blobs().put("shard-0000/a", vec!["before".into()]).await.expect("it is written");
    cluster.move_all().await;
    let blobs = cluster.backend(1).blobs();
    blobs.put("shard-0000/b", vec!["after".into()]).await.expect("they have a leader");
    assert_eq!(blobs.get("shard-0000/a").await.expect("it is read").as_deref(), Some(&b"before"[..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_raft_replica_stops_its_broker() {
    let cluster = TestCluster::new().await;
    let blobs = cluster.backend(0).blobs();
    blobs.put("shard-0000/a", vec!["before".into()]).await.expect("it is written");
    cluster.backend(2).blobs().get("shard-0000/a").await.expect("it is read");
    assert!(cluster.fatal_errors.lock().is_empty());
    // Another writer takes the log over, so the replica's next append fails permanently.
    let claim = Claim {
        shard: SHARED_LOG_SHARD_ID,
        writer: 9,
        nonce: Nonce([9; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    };
    acquire(&*cluster.brokers[2].as_ref().expect("it runs").log, claim).await.expect("it is taken");
    blobs.put("shard-0000/b", vec!["after".into()]).await.expect("two replicas are enough");
    let reported = async {
        while !cluster.fatal_errors.lock().iter().any(|reason| reason.starts_with("replica of shard 0")) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), reported).await.expect("it says so");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_group_replaces_a_dead_leader() {
    let mut cluster = TestCluster::new().await;
    let blobs = cluster.backend(0).blobs();
    retried(|| blobs.put("shard-0000/a", vec!["before".into()])).await;
    drop(blobs);
    // Stay idle until the followers' ticks are switched off.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let leads = |number: &usize| {
        let replication = cluster.backend(*number).replication(ShardId::CLUSTER);
        replication.expect("it replicates").replicas().is_some()
    };
    let find = async {
        loop {
            if let Some(leader) = (0..3).find(&leads) {
                return leader;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let leader = tokio::time::timeout(DEADLINE, find).await.expect("there is a leader");
    // Drop the leader without closing it, so that it does not transfer its leadership.
    let Broker { backend, files, .. } = cluster.brokers[leader].take().expect("it runs");
    drop(backend);
    files.close().await;
    let blobs = cluster.backend((leader + 1) % 3).blobs();
    retried(|| blobs.put("shard-0000/b", vec!["after".into()])).await;
    assert_eq!(retried(|| blobs.get("shard-0000/a")).await.as_deref(), Some(&b"before"[..]));
}
