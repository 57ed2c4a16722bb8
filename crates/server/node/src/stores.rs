//! The concrete backends. No other module names them.

mod layout;
mod optional;
mod plan;
mod read_only;
mod replication;
pub(crate) mod shard_count;
mod shard_folders;
mod verify;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::join_all;
use klamm_cluster::ShardRole;
use klamm_env::{Backoff, Env};
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
use klamm_store::{Backend, Blobs, ConnectError, ShardStore, Usage, memory::MemoryStore};
use klamm_store_blobs::{BlobSnapshots, BlockCache};
use klamm_store_file::{
    DataFolder, DiskSpace, FatalHandler, FileStore, FolderError, OpenError, Options, SpaceMonitor,
};
use klamm_store_raft::Replicas;
pub(crate) use klamm_store_raft::Seed;
use tokio::{sync::watch, time::timeout};

use crate::{Config, memory::MemoryBudget};

pub use plan::PlanError;
pub(crate) use plan::{Place, Plan, without_secrets};
pub(crate) use read_only::ReadOnlyStores;
use replication::Replication;
pub(crate) use replication::seed_address;
use shard_folders::ShardFolders;

/// The delay between checks of a store that is unreachable while the broker starts.
const CONNECT_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// A store that takes longer to answer does not answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Where a data folder has what a broker of a cluster keeps.
const REPLICAS: &str = "replicas";

/// Why a store can't be had.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The stores make no sense together.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The data folder can't be had.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// A shard's files can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A remote store refuses.
    #[error("{0}")]
    Refused(String),
}

/// Opens what shards are kept in.
pub(crate) struct Stores {
    env: Env,
    pub(crate) plan: Plan,
    /// Folders that this process owns.
    folders: BTreeMap<PathBuf, DataFolder>,
    /// The free space of each of them.
    monitors: BTreeMap<PathBuf, SpaceMonitor>,
    pub(crate) memory: MemoryBudget,
    /// Which of them has each shard of the storage class `disk`; known once the metadata is.
    shard_folders: Mutex<ShardFolders>,
    /// The format level at which a new cluster begins.
    pub(crate) initial_level: FormatLevel,
    /// Remote stores by their URLs.
    backends: BTreeMap<String, Arc<dyn Backend>>,
    pub(crate) cache: Arc<BlockCache>,
    file_bytes: u64,
    opened: Mutex<Vec<Arc<FileStore>>>,
    /// Why nothing may be believed any more; None while all is well.
    failure: watch::Sender<Option<String>>,
    /// This broker's part of what the cluster keeps on its own disks.
    replicas: Option<Arc<Replicas>>,
}

/// Opens the remote store that a URL names, such as `s3://bucket/prefix`. It makes no request yet.
pub type Connect<'a> = dyn Fn(&str) -> Result<Arc<dyn Backend>, ConnectError> + Send + Sync + 'a;

/// The variables of this process that object stores read.
pub(crate) fn environment() -> BTreeMap<String, String> {
    // `vars` would panic on any variable that is not Unicode.
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .filter(|(name, _)| klamm_store_object::reads_variable(name))
        .collect()
}

/// An object store in memory that takes as long as a cloud's, and counts as they do.
pub(crate) fn simulated() -> Arc<dyn Backend> {
    klamm_store_object::simulated()
}

/// A store in memory that several brokers of this process share.
pub(crate) fn in_memory() -> Arc<dyn Backend> {
    klamm_store_object::in_memory()
}

/// Opens a remote store for somebody who waits for it.
#[klamm_env::boxed]
pub(crate) async fn open(url: &str) -> Result<Arc<dyn Backend>, StoreError> {
    let Place::Remote(_, url) = Place::parse(url)? else {
        return Err(StoreError::Refused(format!("{} is not a remote store", without_secrets(url))));
    };
    let backend = connect(&url).map_err(refused)?;
    ready(&url, &*backend, Patience::GiveUp).await?;
    Ok(backend)
}

/// Deletes all that an object store has under the prefix that a URL names.
pub(crate) async fn remove(url: &str) -> Result<(), StoreError> {
    klamm_store_object::remove(url, &environment()).await.map_err(refused)
}

/// A configured format level, or else `max`. A program may have put any number into its [`Config`].
pub(crate) fn level_up_to(configured: Option<i64>, max: FormatLevel) -> FormatLevel {
    configured.map_or(max, |level| FormatLevel(level.clamp(FormatLevel::FIRST.0.into(), max.0.into()) as i16))
}

fn refused(error: ConnectError) -> StoreError {
    StoreError::Refused(error.to_string())
}

/// The store that really has this URL.
pub(crate) fn connect(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    match Place::parse(url).map(|place| place.class()) {
        Ok(StorageClass::Postgres) => klamm_store_postgres::open(url),
        Ok(StorageClass::Redis) => klamm_store_redis::open(url),
        Ok(StorageClass::Tikv) => optional::tikv(url),
        _ if plan::is_slatedb(url) => optional::slatedb(url, &environment()),
        _ => klamm_store_object::open(url, &environment()),
    }
}

/// What to do while a store does not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Wait for it, and say so in the log: a broker may be started before its store.
    Wait,
    /// Give up: somebody waits for an answer.
    GiveUp,
}

/// Checks a store.
async fn ready(url: &str, backend: &dyn Backend, patience: Patience) -> Result<(), StoreError> {
    loop {
        match backend.check().await {
            Ok(()) => return Ok(()),
            Err(ConnectError::Refused(why)) => return Err(StoreError::Refused(why)),
            Err(ConnectError::Unreachable(why)) if patience == Patience::GiveUp => {
                return Err(StoreError::Refused(why));
            }
            Err(ConnectError::Unreachable(why)) => {
                tracing::warn!(store = %without_secrets(url), "the store does not answer; waiting for it: {why}");
                tokio::time::sleep(CONNECT_BACKOFF.initial()).await;
            }
        }
    }
}

/// Keeps the first reason why nothing may be believed any more.
fn fatal(failure: &watch::Sender<Option<String>>) -> FatalHandler {
    let failure = failure.clone();
    Arc::new(move |why: String| {
        failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(why.clone());
            first
        });
    })
}

/// Watches the free space of a folder that this process has locked.
async fn monitor(env: &Env, folder: &DataFolder, config: &Config) -> SpaceMonitor {
    let threshold_bytes = config.klamm_disk_min_free_bytes.map(|bytes| bytes.max(0).unsigned_abs());
    SpaceMonitor::start(env, folder.path(), threshold_bytes, config.klamm_journal_file_bytes).await
}

/// Opens this broker's part of what the cluster keeps on its own disks.
async fn replicas(
    env: &Env,
    plan: &Plan,
    config: &Config,
    memory: &MemoryBudget,
    failure: &watch::Sender<Option<String>>,
) -> Result<(DataFolder, SpaceMonitor, Arc<FileStore>, Arc<Replicas>), StoreError> {
    let cluster = plan.cluster.as_ref().expect("a plan with replicas has a cluster");
    let folder = DataFolder::open(&env.disk, &config.data).await?;
    let names = env.disk.list(folder.path()).await.unwrap_or_default();
    if names.iter().any(|name| name.starts_with("shard-")) {
        return Err(StoreError::Refused(format!(
            "{} has the topics of a single broker; start it without --cluster and --seeds, or choose another directory with --data. \
             An empty cluster.seeds (KLAMM_CLUSTER_SEEDS=) keeps it alone despite Kafka's controller.quorum keys",
            folder.path().display()
        )));
    }
    let path = folder.path().join(REPLICAS);
    let monitor = monitor(env, &folder, config).await;
    let options = Options {
        file_bytes: config.klamm_journal_file_bytes,
        space: Some(monitor.space()),
        ..Options::default()
    };
    let shard = klamm_store_raft::LOG_SHARD;
    let log =
        FileStore::open(Arc::clone(&env.disk), &path.join("log"), shard, options, fatal(failure)).await?;
    let own = &cluster.listen;
    let listener = env.net.listen(own).await.map_err(|error| {
        StoreError::Refused(format!("can't listen for the other brokers of the cluster on {own}: {error}"))
    })?;
    let settings = klamm_store_raft::Settings {
        address: cluster.address.clone(),
        seeds: cluster.seeds.clone(),
        expected_brokers: cluster.expects,
        broker_id: cluster.number,
        rack: config.broker_rack.clone(),
        secret: config.cluster_secret.clone(),
        file_bytes: config.klamm_journal_file_bytes,
        copy_rate: config.follower_replication_throttled_rate,
        verify: verify::is_blob_intact,
        index_name: verify::index_name,
        on_copied: Box::new({
            let space = monitor.space();
            move |bytes| space.consumed(bytes)
        }),
        scrub_interval: Duration::from_millis(config.klamm_scrub_interval_ms),
        scrub_rate: config.klamm_scrub_bytes_per_second,
        entries_memory: Arc::clone(&memory.replica_entries),
        copies_max: memory.copies_max,
        on_fatal: Box::new({
            let ended = fatal(failure);
            move |why| ended(why)
        }),
    };
    let opened = klamm_store_raft::open(env.clone(), &path, log.store, listener, settings).await;
    let replicas = opened.map_err(refused)?;
    replicas.erase_every(Duration::from_millis(config.klamm_erase_interval_ms));
    Ok((folder, monitor, log.files, replicas))
}

impl Stores {
    /// `env`, in which the broker listens for its peers on the port that its replicas have already.
    pub(crate) fn with_peer_port(&self, mut env: Env) -> Env {
        if let (Some(replicas), Some(cluster)) = (&self.replicas, &self.plan.cluster) {
            env.net = replicas.share_port(cluster.listen.clone(), Arc::clone(&env.net));
        }
        env
    }

    /// Passes the operators' requests for changes of the cluster to the broker's audit topic.
    pub(crate) fn audit_cluster_changes(&self, broker: &Arc<klamm_broker::Broker>) {
        let (Some(replicas), broker) = (&self.replicas, Arc::downgrade(broker)) else { return };
        replicas.on_change_request(Box::new(move |request: klamm_store_raft::ChangeRequest| {
            if let Some(broker) = broker.upgrade() {
                broker.queue_cluster_change(
                    request.change,
                    request.broker,
                    &request.address,
                    request.time_ms,
                );
            }
        }));
    }

    /// Takes the folders and connects to the remote stores.
    #[klamm_env::boxed]
    pub(crate) async fn open(
        env: &Env,
        plan: Plan,
        config: &Config,
        patience: Patience,
        connect: &Connect<'_>,
    ) -> Result<Self, StoreError> {
        layout::check_folders(&*env.disk, &plan).await?;
        layout::create_private(&*env.disk, &plan).await;
        layout::begin_first_start(&*env.disk, &plan).await?;
        let (file_bytes, memory) = (config.klamm_journal_file_bytes, MemoryBudget::of(config));
        let (mut folders, mut monitors, mut backends) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (mut opened, mut own, failure) = (Vec::new(), None, watch::Sender::new(None));
        for place in plan.logs.iter().chain([&plan.meta]) {
            if let Place::Folder(path) = place
                && !folders.contains_key(path)
            {
                let folder = DataFolder::open(&env.disk, path).await?;
                if env.disk.list(path).await.unwrap_or_default().iter().any(|name| name == REPLICAS) {
                    return Err(StoreError::Refused(format!(
                        "{} belongs to a broker of a cluster; start it with --cluster, or choose another directory with --data",
                        path.display()
                    )));
                }
                monitors.insert(folder.path().to_owned(), monitor(env, &folder, config).await);
                folders.insert(path.clone(), folder);
            }
        }
        let replicas_of = |cluster: &Replication| Place::replicated(&cluster.folder);
        let replicated = plan.cluster.as_ref().map(replicas_of);
        for place in plan.logs.iter().chain([&plan.meta, &plan.index]).chain(&replicated) {
            // A folder for indexes alone is used like an object store.
            let url = match place {
                Place::Remote(_, url) => url.clone(),
                Place::Folder(path) if !folders.contains_key(path) => plan::folder_url(path),
                Place::Folder(_) | Place::Memory => continue,
            };
            if let Entry::Vacant(vacant) = backends.entry(url) {
                let backend = match place.class() {
                    StorageClass::Replicated => {
                        let (folder, monitor, files, backend) =
                            replicas(env, &plan, config, &memory, &failure).await?;
                        monitors.insert(folder.path().to_owned(), monitor);
                        folders.insert(folder.path().to_owned(), folder);
                        opened.push(files);
                        own = Some(Arc::clone(&backend));
                        backend
                    }
                    StorageClass::Tiered => connect(&plan::behind(vacant.key())?).map_err(refused)?,
                    _ => connect(vacant.key()).map_err(refused)?,
                };
                if place.class() == StorageClass::Tiered {
                    // Records stay on the disks until it answers.
                    let checked = timeout(ANSWER_MAX, backend.check()).await;
                    if let Some(why) = match &checked {
                        Ok(Ok(())) => None,
                        Ok(Err(why)) => Some(why.to_string()),
                        Err(_) => Some("no response".to_owned()),
                    } {
                        tracing::warn!("the object store behind the disks can't be used now: {why}");
                    }
                    vacant.insert(backend);
                    continue;
                }
                let mut broken = failure.subscribe();
                tokio::select! { biased;
                    // A disk that fails while the broker waits for the others.
                    Ok(why) = broken.wait_for(Option::is_some) => {
                        return Err(StoreError::Refused(why.clone().unwrap_or_default()));
                    }
                    answers = ready(vacant.key(), &*backend, patience) => answers?,
                }
                vacant.insert(backend);
            }
        }
        let opened = Mutex::new(opened);
        let cache = BlockCache::new(memory.cache_bytes);
        let level_max = level_up_to(config.klamm_format_level_max, FormatLevel::NEWEST);
        Ok(Self {
            env: env.clone(),
            plan,
            folders,
            monitors,
            memory,
            shard_folders: Mutex::default(),
            initial_level: level_up_to(config.klamm_format_level_initial, level_max),
            backends,
            cache,
            file_bytes,
            opened,
            failure,
            replicas: own,
        })
    }

    /// This broker's id, if the configuration or its cluster says it.
    pub(crate) fn id(&self, config: &Config) -> Option<BrokerId> {
        let given = config.node_id.and_then(|id| BrokerId::try_from(id).ok());
        self.replicas.as_ref().and_then(|replicas| replicas.broker_id()).or(given)
    }

    /// How many brokers on their own disks have a lower id than this one.
    pub(crate) fn rank(&self) -> u32 {
        self.replicas.as_ref().map_or(0, |replicas| replicas.rank() as u32)
    }

    /// What the remote stores were asked for, by their names.
    pub(crate) fn usage(&self) -> Vec<(String, Arc<Usage>)> {
        let places = self.plan.logs.iter().chain([&self.plan.meta, &self.plan.index]);
        let mut all: Vec<_> = places
            .filter_map(|place| match place {
                Place::Remote(_, url) => Some((place.to_string(), self.backends.get(url)?.usage()?)),
                Place::Folder(_) | Place::Memory => None,
            })
            .collect();
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        all.dedup_by(|(one, _), (other, _)| one == other);
        all
    }

    /// Whether the cluster does not want this broker any more.
    pub(crate) fn is_removed(&self) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.broker_id().is_none())
    }

    /// Ends when this broker's replica of a shard has caught up; None if this storage class has no replicas.
    pub(crate) fn caught_up(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let replicas = self.replicas.as_ref().filter(|_| class.has_replicas())?;
        Some(replicas.caught_up(shard))
    }

    /// The brokers' own disks, if they keep the shards of this role.
    fn replicas_for(&self, role: ShardRole) -> Option<&Arc<Replicas>> {
        let is_replicated = match role {
            ShardRole::Partitions(class) => class.has_replicas(),
            ShardRole::Groups => matches!(self.plan.meta, Place::Remote(StorageClass::Replicated, _)),
        };
        self.replicas.as_ref().filter(|_| is_replicated)
    }

    /// Limits the copying of replicas to this broker, in bytes a second.
    pub(crate) fn set_copy_rate(&self, rate: u64) {
        if let Some(replicas) = &self.replicas {
            replicas.set_copy_rate(rate);
        }
    }

    /// Records the cluster's format level in this broker's data folders.
    pub(crate) async fn raise_folders(&self, level: FormatLevel) -> Result<(), FolderError> {
        for folder in self.folders.values() {
            folder.raise(&*self.env.disk, level).await?;
        }
        if let Some(replicas) = &self.replicas {
            replicas.set_format_level(level);
        }
        Ok(())
    }

    /// Tells why nothing may be believed any more.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// The store of the metadata's shard, or of one that holds groups.
    pub(crate) async fn meta(&self, shard: ShardId) -> Result<ShardStore, StoreError> {
        self.shard(shard, &self.plan.meta).await
    }

    /// The store of a shard that holds partitions; None if no store of this class is configured.
    pub(crate) async fn log(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Result<Option<ShardStore>, StoreError> {
        if class == StorageClass::Disk {
            let folder = self.shard_folders().place(shard);
            if let Some(folder) = folder {
                return self.shard(shard, &Place::Folder(folder)).await.map(Some);
            }
        }
        match self.plan.log(class) {
            Some(place) => self.shard(shard, place).await.map(Some),
            None => Ok(None),
        }
    }

    fn shard_folders(&self) -> MutexGuard<'_, ShardFolders> {
        self.shard_folders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The measurements of a data folder's disk.
    pub(crate) fn disk_space(&self, folder: &Path) -> Option<Arc<DiskSpace>> {
        self.monitors.get(folder).map(SpaceMonitor::space)
    }

    /// The folder of each shard of the storage class `disk`, as [`Plan::log_dirs`] names it.
    pub(crate) fn shard_dirs(&self) -> BTreeMap<ShardId, String> {
        let folders = self.shard_folders();
        folders.iter().map(|(shard, folder)| (shard, folder.display().to_string())).collect()
    }

    #[klamm_env::boxed]
    async fn shard(&self, shard: ShardId, place: &Place) -> Result<ShardStore, StoreError> {
        match place {
            Place::Memory => Ok(MemoryStore::open(shard)),
            Place::Remote(StorageClass::Tiered, url) => {
                let own = self.replicas.as_ref().expect("its journals are on the disks of a cluster");
                let index = self.index().unwrap_or_else(|| own.blobs());
                let (cache, far) = (Arc::clone(&self.cache), self.backends[url].blobs());
                let (driver, near, pace) = (own.driver(shard), own.blobs(), own.pace());
                let store = klamm_store_blobs::open_tiered(shard, driver, near, far, index, cache, pace);
                Ok(ShardStore { replication: own.replication(shard), ..store })
            }
            Place::Remote(_, url) => {
                let backend = &self.backends[url];
                let (driver, log) = (backend.driver(shard), backend.blobs());
                // Beside a journal on the network, a folder of journals keeps no index: its lock is for files.
                let index = self.index().unwrap_or_else(|| backend.blobs());
                let (cache, pace) = (Arc::clone(&self.cache), backend.pace());
                let store = klamm_store_blobs::open(shard, driver, log, index, cache, pace);
                Ok(ShardStore { replication: backend.replication(shard), ..store })
            }
            Place::Folder(path) => {
                let store = self.files(shard, &self.folders[path]).await?;
                // Files have their own index; snapshots go where the configuration wants them.
                Ok(match self.index().filter(|_| self.plan.index != *place) {
                    Some(index) => {
                        ShardStore { snapshots: Arc::new(BlobSnapshots::new(shard, index)), ..store }
                    }
                    None => store,
                })
            }
        }
    }

    /// The store of indexes and snapshots, if it is one of named values.
    fn index(&self) -> Option<Arc<dyn Blobs>> {
        let url = match &self.plan.index {
            Place::Remote(_, url) => url.clone(),
            Place::Folder(path) => plan::folder_url(path),
            Place::Memory => return None,
        };
        self.backends.get(&url).map(|backend| backend.blobs())
    }

    async fn files(&self, shard: ShardId, folder: &DataFolder) -> Result<ShardStore, StoreError> {
        let fatal = fatal(&self.failure);
        let space = self.monitors.get(folder.path()).map(SpaceMonitor::space);
        let options = Options { file_bytes: self.file_bytes, space, ..Options::default() };
        let folder = folder.shard(shard);
        let opened = FileStore::open(Arc::clone(&self.env.disk), &folder, shard, options, fatal).await?;
        self.opened.lock().unwrap_or_else(PoisonError::into_inner).push(opened.files);
        Ok(opened.store)
    }

    /// Ends the stores' own tasks; call it once the shards have stopped.
    #[klamm_env::boxed]
    pub(crate) async fn close(&self) {
        for backend in self.backends.values() {
            backend.close().await;
        }
        let opened = std::mem::take(&mut *self.opened.lock().unwrap_or_else(PoisonError::into_inner));
        for files in opened {
            files.close().await;
        }
    }
}

#[async_trait]
impl klamm_member::Stores for Stores {
    async fn meta(&self, shard: ShardId) -> Result<ShardStore, klamm_member::OpenError> {
        Self::meta(self, shard).await.map_err(|error| klamm_member::OpenError(error.to_string()))
    }

    async fn log(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Result<Option<ShardStore>, klamm_member::OpenError> {
        Self::log(self, shard, class).await.map_err(|error| klamm_member::OpenError(error.to_string()))
    }

    async fn verify(&self, cluster: &klamm_cluster::Cluster) -> Result<(), klamm_member::OpenError> {
        let refused = |error: StoreError| klamm_member::OpenError(error.to_string());
        let level = if cluster.id().is_some() { cluster.format_level() } else { self.initial_level };
        self.plan.check_level(level).map_err(|error| refused(error.into()))?;
        let found = layout::find_shards(&*self.env.disk, &self.plan, cluster).await.map_err(refused)?;
        layout::check_shards(&*self.env.disk, &self.plan, cluster, &found).await.map_err(refused)?;
        *self.shard_folders() = found;
        layout::end_first_start(&*self.env.disk, &self.plan).await.map_err(refused)
    }

    fn shards_needed(&self, class: StorageClass, wanted: usize) -> usize {
        if class == StorageClass::Disk && self.plan.log_folders().len() > 1 {
            return self.shard_folders().needed(wanted);
        }
        wanted
    }

    fn are_shared(&self) -> bool {
        self.plan.is_shared()
    }

    fn replication(&self, shard: ShardId, role: ShardRole) -> Option<Arc<dyn klamm_store::Replication>> {
        self.replicas_for(role)?.replication(shard)
    }

    fn placement(&self, shard: ShardId, role: ShardRole) -> Vec<BrokerId> {
        self.replicas_for(role).map(|replicas| replicas.placement(shard)).unwrap_or_default()
    }

    fn was_removed(&self, broker: BrokerId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.lacks_broker(broker))
    }

    fn is_leaving(&self, broker: BrokerId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.is_leaving(broker))
    }

    fn is_given_up(&self, shard: ShardId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.is_given_up(shard))
    }

    async fn give_up(&self, shard: ShardId) {
        if let Some(replicas) = &self.replicas {
            replicas.give_up(shard).await;
        }
    }

    async fn answer(&self) -> bool {
        let answers = |backend: &Arc<dyn Backend>| {
            let backend = Arc::clone(backend);
            async move { matches!(timeout(ANSWER_MAX, backend.check()).await, Ok(Ok(()))) }
        };
        let needed = self.backends.iter().filter(|(url, _)| !plan::is_tiered(url));
        join_all(needed.map(|(_, backend)| answers(backend))).await.into_iter().all(|answers| answers)
    }
}
