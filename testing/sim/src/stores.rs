//! The remote store of a whole broker: a simulated object store, which outlives the broker's crashes. The real object carrier is
//! above it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use klamm_env::Clock;
use klamm_model::ShardId;
use klamm_node::Config;
use klamm_store::{Backend, Blobs, ConnectError, Driver, Pace};
use klamm_store_object::{ObjectBlobs, ObjectDriver};
use object_store::{ObjectStore, ObjectStoreExt as _, PutPayload, path::Path};
use tokio::time::timeout;

use crate::{
    Log, Rng,
    objects::{Objects, Way, pace},
};

const DISK: &str = "file:/data";
const REMOTE: &str = "s3://sim/klamm";
/// The value of `store.journal`. Another simulated store with faults of its own stands in for the database.
pub(crate) const JOURNAL: &str = "postgres://sim/journal";
/// All that a run writes: which blocks leave the cache first is no part of a seed.
const CACHE_BYTES: u64 = 1 << 30;

/// The storage class of a log directory, as the broker names it.
pub(crate) fn class_of(log_dir: &str) -> &'static str {
    if log_dir == REMOTE { "object" } else { "disk" }
}

/// The remote store that a broker has beside its disk.
#[derive(Clone)]
pub(crate) struct RemoteStore {
    pub(crate) objects: Objects,
    /// The store behind `postgres://` URLs.
    pub(crate) database: Option<Objects>,
    pace: Pace,
    deadline: Duration,
    /// Whether calls that take long are sent a second time.
    sends_again: bool,
    /// The configured stores of metadata, of indexes and snapshots, and of records.
    places: [String; 3],
    /// Each life of the broker is another client.
    lives: Arc<AtomicUsize>,
    /// From the broker's machine.
    pub(crate) way: Way,
}

impl RemoteStore {
    pub(crate) fn new(seed: u64, number: usize, log: Log) -> Self {
        let mut rng = Rng::new(seed, &format!("remote store {number}"));
        let both = [format!("{DISK},{REMOTE}"), format!("{REMOTE},{DISK}")];
        let meta = *rng.pick(&[DISK, DISK, REMOTE]);
        let index = *rng.pick(&[DISK, REMOTE]);
        Self {
            objects: Objects::mild(seed, number, log),
            database: None,
            pace: pace(&mut rng),
            deadline: Duration::from_millis(*rng.pick(&[500, 1000])),
            sends_again: rng.one_in(2),
            places: [meta.to_owned(), index.to_owned(), rng.pick(&both).clone()],
            lives: Arc::default(),
            way: Way::default(),
        }
    }

    /// A store for everything of several brokers.
    pub(crate) fn shared(seed: u64, log: Log) -> Self {
        Self { places: [(); 3].map(|()| REMOTE.to_owned()), ..Self::new(seed, 0, log) }
    }

    /// Adds a database for `store.journal`.
    pub(crate) fn with_database(self, seed: u64, log: Log) -> Self {
        Self { database: Some(Objects::mild(seed, 1, log)), ..self }
    }

    /// Makes every call take this long, and shards write without lingering.
    #[cfg(test)]
    pub(crate) fn with_fixed_latency(self, millis: u64) -> Self {
        self.objects.fix_latency(millis);
        Self { pace: Pace::DATABASE, deadline: Duration::from_secs(10), sends_again: false, ..self }
    }

    fn all(&self) -> impl Iterator<Item = &Objects> {
        [&self.objects].into_iter().chain(&self.database)
    }

    /// The same store, as another machine sees it.
    pub(crate) fn elsewhere(&self) -> Self {
        Self { way: Way::default(), ..self.clone() }
    }

    /// Has the broker use it.
    pub(crate) fn configure(&self, config: &mut Config) {
        let [meta, index, log] = self.places.clone();
        (config.store_meta, config.store_index, config.store_log) = (meta, index, log);
        config.klamm_cache_bytes = CACHE_BYTES;
    }

    /// Returns the backend at `url` for one run of the broker's process.
    pub(crate) fn connect(&self, url: &str, clock: &Arc<dyn Clock>) -> Arc<dyn Backend> {
        let life = self.lives.fetch_add(1, Ordering::Relaxed);
        let objects =
            self.database.as_ref().filter(|_| url.starts_with("postgres://")).unwrap_or(&self.objects);
        let (store, clock) = (objects.client(life, self.way.clone()), Arc::clone(clock));
        let prefix = url.rsplit('/').next().unwrap_or_default().to_owned();
        Arc::new(Connected { store, prefix, clock, remote: self.clone() })
    }

    /// After each step of the simulation.
    pub(crate) fn step(&self, now: u64) {
        self.all().for_each(|objects| objects.step(now));
    }

    /// Whether it sends few or no responses now.
    pub(crate) fn is_out(&self) -> bool {
        self.all().any(Objects::is_out)
    }

    /// The names of all objects below `bundles/`, except seals.
    pub(crate) fn bundles(&self) -> Vec<String> {
        self.objects.bundles()
    }

    /// No more faults.
    pub(crate) fn heal(&self) {
        self.all().for_each(Objects::heal);
    }
}

struct Connected {
    prefix: String,
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    remote: RemoteStore,
}

#[async_trait]
impl Backend for Connected {
    async fn check(&self) -> Result<(), ConnectError> {
        let path = Path::from("klamm/check");
        match timeout(self.remote.deadline, self.store.put(&path, PutPayload::new())).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ConnectError::Unreachable("the simulated store does not answer".to_owned())),
        }
    }

    fn pace(&self) -> Pace {
        self.remote.pace
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        let prefix = Path::from(format!("{}/shard/{shard}", self.prefix));
        let driver = ObjectDriver::new(Arc::clone(&self.store), prefix)
            .with_deadline(self.remote.deadline)
            .with_retained_entries(true);
        match self.remote.sends_again {
            true => Arc::new(driver.with_clock(Arc::clone(&self.clock))),
            false => Arc::new(driver),
        }
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        let blobs = ObjectBlobs::new(Arc::clone(&self.store), Path::from(format!("{}/blob", self.prefix)));
        let blobs = blobs.with_deadline(self.remote.deadline);
        match self.remote.sends_again {
            true => Arc::new(blobs.with_clock(Arc::clone(&self.clock))),
            false => Arc::new(blobs),
        }
    }
}
