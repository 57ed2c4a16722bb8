//! Opens the concrete storage backends. No other module names them.

mod adoption;
mod bundling;
pub(crate) mod disks;
mod journal;
mod labels;
mod layout;
mod marks;
mod optional;
mod plan;
mod read_only;
mod replicas;
mod replication;
mod roles;
pub(crate) mod shard_count;
mod shard_folders;
mod shards;
mod verdict;
mod verify;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_cluster::ShardRole;
use klamm_env::{Backoff, Env};
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
use klamm_store::{Backend, Blobs, ConnectError, Driver, Lifetimes, ShardStore, Usage, memory::MemoryStore};
use klamm_store_blobs::{BlobSnapshots, BlockCache, RemoteShard, shard_store};
use klamm_store_bundles::BundlingBackend;
use klamm_store_file::{
    DataFolder, DiskSpace, FatalHandler, FileStore, FolderError, OpenError, Options, SpaceMonitor,
};
pub(crate) use klamm_store_object::{AwsIdentity, AwsIdentityError};
use klamm_store_raft::Replicas;
pub(crate) use klamm_store_raft::Seed;
use tokio::{sync::watch, time::timeout};

use crate::{Config, memory::MemoryBudget};

pub(crate) use bundling::BudgetFacts;
use journal::JournalStore;
use labels::LabelState;
pub use plan::PlanError;
pub(crate) use plan::{StoreLocation, StorePlan, without_secrets};
pub(crate) use read_only::ReadOnlyStores;
use replicas::ReplicaFolder;
use replication::RaftClusterConfig;
pub(crate) use replication::seed_listen_address;
use shard_folders::ShardFolders;

/// The delay between checks of a store that is unreachable while the broker starts.
const CONNECT_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// A store that takes longer than this to respond to a check counts as unreachable.
const STORE_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The subdirectory of the data directory in which a cluster's broker stores its Raft replicas.
const REPLICAS_DIRECTORY: &str = "replicas";

/// The reason why a store can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The configured stores are invalid or inconsistent.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The data directory can't be opened.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// A shard's files can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A store can't be used, for the reason in the message.
    #[error("{0}")]
    Refused(String),
}

/// The open backends of a broker, from which the store of each shard is opened.
pub(crate) struct Stores {
    env: Env,
    pub(crate) plan: StorePlan,
    /// The data directories that this process has locked.
    folders: BTreeMap<PathBuf, DataFolder>,
    /// The free-space monitor of each data directory.
    monitors: BTreeMap<PathBuf, SpaceMonitor>,
    pub(crate) memory: MemoryBudget,
    /// The data directory of each shard of the storage class `disk`. It is filled in once the metadata is loaded.
    shard_folders: Mutex<ShardFolders>,
    /// The format level at which a new cluster starts.
    pub(crate) initial_level: FormatLevel,
    /// Remote stores by their URLs.
    backends: BTreeMap<String, Arc<dyn Backend>>,
    /// Those of `backends` whose journals can share puts.
    bundling: BTreeMap<String, Arc<BundlingBackend>>,
    journal: Option<JournalStore>,
    pub(crate) cache: Arc<BlockCache>,
    file_bytes: u64,
    /// The lifetimes by which all stores separate topics.
    pub(crate) lifetimes: Arc<Lifetimes>,
    sweep_percent_max: u64,
    labels: LabelState,
    opened: Mutex<Vec<Arc<FileStore>>>,
    /// The reason for the first fatal store failure, after which in-memory state can't be trusted. `None` while the stores are healthy.
    failure: watch::Sender<Option<String>>,
    /// This broker's Raft replicas, if the cluster stores data on its brokers' own disks.
    replicas: Option<Arc<Replicas>>,
}

/// The URL of the store that several brokers of `klamm dev` share. It only selects the storage class: the store is in memory.
pub(crate) const DEV_SHARED_STORE: &str = "s3://in-memory";

/// Opens the remote store that a URL names, such as `s3://bucket/prefix`. It makes no request yet.
pub type Connect<'a> = dyn Fn(&str) -> Result<Arc<dyn Backend>, ConnectError> + Send + Sync + 'a;

/// Returns the environment variables of this process that object stores read.
pub(crate) fn environment() -> BTreeMap<String, String> {
    // `vars` would panic on any variable that is not Unicode.
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .filter(|(name, _)| klamm_store_object::reads_variable(name))
        .collect()
}

/// Creates an in-memory object store that simulates the latency of a cloud store, and counts requests as one does.
pub(crate) fn simulated() -> Arc<dyn Backend> {
    klamm_store_object::simulated()
}

/// Creates an in-memory store that several brokers of this process can share.
pub(crate) fn in_memory() -> Arc<dyn Backend> {
    klamm_store_object::in_memory()
}

/// Opens and checks a remote store for an interactive caller. It fails at once if the store is unreachable.
#[klamm_env::boxed]
pub(crate) async fn open(url: &str) -> Result<Arc<dyn Backend>, StoreError> {
    let StoreLocation::Remote(_, url) = StoreLocation::parse(url)? else {
        return Err(StoreError::Refused(format!("{} is not a remote store", without_secrets(url))));
    };
    let backend = connect(&url).map_err(connect_to_store_error)?;
    wait_until_ready(&url, &*backend, OnUnreachable::GiveUp).await?;
    Ok(backend)
}

/// Deletes all objects under the prefix in an object store's URL.
pub(crate) async fn remove(url: &str) -> Result<(), StoreError> {
    klamm_store_object::remove(url, &environment()).await.map_err(connect_to_store_error)
}

/// Returns the configured format level, clamped to `max`, or `max` if none is set. A program may have put any number into its [`Config`].
pub(crate) fn clamp_format_level(configured: Option<i64>, max: FormatLevel) -> FormatLevel {
    configured.map_or(max, |level| {
        FormatLevel(level.clamp(FormatLevel::OLDEST_SERVED.0.into(), max.0.into()) as i16)
    })
}

fn connect_to_store_error(error: ConnectError) -> StoreError {
    StoreError::Refused(error.to_string())
}

/// Opens the real backend for a URL. This is the default `Connect` function.
pub(crate) fn connect(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    match StoreLocation::parse(url).map(|location| location.class()) {
        Ok(StorageClass::Postgres) => klamm_store_postgres::open(url),
        Ok(StorageClass::Redis) => klamm_store_redis::open(url),
        Ok(StorageClass::Tikv) => optional::open_tikv(url),
        _ if plan::is_slatedb(url) => optional::open_slatedb(url, &environment()),
        _ => klamm_store_object::open(url, &environment()),
    }
}

/// How to proceed when a store is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnUnreachable {
    /// Log a warning and retry, because a broker may be started before its store.
    Wait,
    /// Fail at once, because a user is waiting for the result.
    GiveUp,
}

/// Checks that a store is usable. If it is unreachable, retries or fails according to `on_unreachable`.
async fn wait_until_ready(
    url: &str,
    backend: &dyn Backend,
    on_unreachable: OnUnreachable,
) -> Result<(), StoreError> {
    loop {
        match backend.check().await {
            Ok(()) => return Ok(()),
            Err(ConnectError::Refused(reason)) => return Err(StoreError::Refused(reason)),
            Err(ConnectError::Unreachable(reason)) if on_unreachable == OnUnreachable::GiveUp => {
                return Err(StoreError::Refused(reason));
            }
            Err(ConnectError::Unreachable(reason)) => {
                tracing::warn!(store = %without_secrets(url), "the store does not answer; waiting for it: {reason}");
                tokio::time::sleep(CONNECT_BACKOFF.initial()).await;
            }
        }
    }
}

/// Returns a handler that publishes the first fatal error to `failure`.
fn fatal_handler(failure: &watch::Sender<Option<String>>) -> FatalHandler {
    let failure = failure.clone();
    Arc::new(move |reason: String| {
        failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(reason.clone());
            first
        });
    })
}

/// Starts monitoring the free space of a data directory that this process has locked.
async fn start_space_monitor(env: &Env, folder: &DataFolder, config: &Config) -> SpaceMonitor {
    let threshold_bytes = config.klamm_disk_min_free_bytes.map(|bytes| bytes.max(0).unsigned_abs());
    SpaceMonitor::start(env, folder.path(), threshold_bytes, config.klamm_journal_file_bytes).await
}

impl Stores {
    /// Returns `env` with a network on which the broker's peer listener shares the port that its Raft replicas already use.
    pub(crate) fn with_peer_port(&self, mut env: Env) -> Env {
        if let (Some(replicas), Some(cluster)) = (&self.replicas, &self.plan.cluster) {
            env.net = replicas.share_port(cluster.listen.clone(), Arc::clone(&env.net));
        }
        env
    }

    /// Forwards operators' requests for membership changes, and refused callers, to the broker's audit topic.
    pub(crate) fn audit_cluster_changes(&self, broker: &Arc<klamm_broker::Broker>) {
        let (Some(replicas), broker) = (&self.replicas, Arc::downgrade(broker)) else { return };
        let audited = std::sync::Weak::clone(&broker);
        replicas.on_refused_peer(Box::new(move |address, why| {
            if let Some(broker) = audited.upgrade() {
                broker.audit.log_refused_peer(address, why);
            }
        }));
        replicas.on_change_request(Box::new(move |request: klamm_store_raft::ChangeRequest| {
            if let Some(broker) = broker.upgrade() {
                broker.audit.audit_cluster_change(
                    request.change,
                    request.broker,
                    &request.address,
                    request.time_ms,
                );
            }
        }));
    }

    /// Locks the data directories and connects to the remote stores.
    #[klamm_env::boxed]
    pub(crate) async fn open(
        env: &Env,
        plan: StorePlan,
        config: &Config,
        on_unreachable: OnUnreachable,
        connect: &Connect<'_>,
    ) -> Result<Self, StoreError> {
        layout::check_folders(&*env.disk, &plan).await?;
        layout::create_private_directories(&*env.disk, &plan).await;
        layout::begin_first_start(&*env.disk, &plan).await?;
        let (file_bytes, memory) = (config.klamm_journal_file_bytes, MemoryBudget::of(config));
        let (mut folders, mut monitors, mut backends) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (mut opened, mut own_replicas, failure) = (Vec::new(), None, watch::Sender::new(None));
        for location in plan.logs.iter().chain([&plan.meta]) {
            if let StoreLocation::Folder(path) = location
                && !folders.contains_key(path)
            {
                let folder = DataFolder::open(&env.disk, path).await?;
                if env.disk.list(path).await.unwrap_or_default().iter().any(|name| name == REPLICAS_DIRECTORY)
                {
                    return Err(StoreError::Refused(format!(
                        "{} belongs to a broker of a cluster; start it with --cluster, or choose another directory with --data",
                        path.display()
                    )));
                }
                monitors.insert(folder.path().to_owned(), start_space_monitor(env, &folder, config).await);
                folders.insert(path.clone(), folder);
            }
        }
        let replicas_of = |cluster: &RaftClusterConfig| StoreLocation::replicated(&cluster.folder);
        let (replicated, mut tier_failed_at) = (plan.cluster.as_ref().map(replicas_of), None);
        for location in
            plan.logs.iter().chain([&plan.meta, &plan.index]).chain(&plan.journal).chain(&replicated)
        {
            // A directory that holds only indexes is used like an object store.
            let url = match location {
                StoreLocation::Remote(_, url) => url.clone(),
                StoreLocation::Folder(path) if !folders.contains_key(path) => plan::folder_url(path),
                StoreLocation::Folder(_) | StoreLocation::Memory => continue,
            };
            if let Entry::Vacant(vacant) = backends.entry(url) {
                let backend = match location.class() {
                    StorageClass::Replicated => {
                        let (own_folders, backend) =
                            replicas::open_replicas(env, &plan, config, &memory, &failure).await?;
                        for ReplicaFolder { folder, monitor, log, .. } in own_folders {
                            monitors.insert(folder.path().to_owned(), monitor);
                            folders.insert(folder.path().to_owned(), folder);
                            opened.push(log.files);
                        }
                        own_replicas = Some(Arc::clone(&backend));
                        backend
                    }
                    StorageClass::Tiered => {
                        connect(&plan::tiered_object_url(vacant.key())?).map_err(connect_to_store_error)?
                    }
                    _ => connect(vacant.key()).map_err(connect_to_store_error)?,
                };
                if location.class() == StorageClass::Tiered {
                    // Do not wait for the object store: records stay on the local disks until it is reachable.
                    let checked = timeout(STORE_CHECK_TIMEOUT, backend.check()).await;
                    if let Some(reason) = match &checked {
                        Ok(Ok(())) => None,
                        Ok(Err(reason)) => Some(reason.to_string()),
                        Err(_) => Some("no response".to_owned()),
                    } {
                        tracing::warn!("the object store behind the disks can't be used now: {reason}");
                        tier_failed_at = Some(env.clock.monotonic());
                    }
                    vacant.insert(backend);
                    continue;
                }
                let mut broken = failure.subscribe();
                tokio::select! { biased;
                    // A disk can fail while the broker waits for a store or for its peers.
                    Ok(reason) = broken.wait_for(Option::is_some) => {
                        return Err(StoreError::Refused(reason.clone().unwrap_or_default()));
                    }
                    result = wait_until_ready(vacant.key(), &*backend, on_unreachable) => result?,
                }
                vacant.insert(backend);
            }
        }
        let journal = JournalStore::attach(&plan, config, &mut backends);
        let bundling = bundling::wrap_object_stores(env, &plan, &mut backends);
        let opened = Mutex::new(opened);
        let cache = BlockCache::new(memory.cache_bytes);
        let level_max = clamp_format_level(config.klamm_format_level_max, FormatLevel::NEWEST);
        Ok(Self {
            env: env.clone(),
            plan,
            folders,
            monitors,
            memory,
            shard_folders: Mutex::default(),
            initial_level: clamp_format_level(config.klamm_format_level_initial, level_max),
            backends,
            bundling,
            journal,
            cache,
            file_bytes,
            lifetimes: Arc::new(Lifetimes::new(file_bytes)),
            sweep_percent_max: config.klamm_sweep_max_percent,
            labels: LabelState::new(&config.store_replace, tier_failed_at),
            opened,
            failure,
            replicas: own_replicas,
        })
    }

    /// Returns this broker's id from its Raft cluster or the configuration, if either has one.
    pub(crate) fn id(&self, config: &Config) -> Option<BrokerId> {
        let given = config.node_id.and_then(|id| BrokerId::try_from(id).ok());
        self.replicas.as_ref().and_then(|replicas| replicas.broker_id()).or(given)
    }

    /// Returns the number of brokers in the Raft cluster that have a lower id than this one.
    pub(crate) fn rank(&self) -> u32 {
        self.replicas.as_ref().map_or(0, |replicas| replicas.rank() as u32)
    }

    /// Returns the request counters of each remote store, by the store's name.
    pub(crate) fn usage(&self) -> Vec<(String, Arc<Usage>)> {
        let locations = self.plan.logs.iter().chain([&self.plan.meta, &self.plan.index]);
        let mut all: Vec<_> = locations
            .filter_map(|location| match location {
                StoreLocation::Remote(_, url) => {
                    Some((location.to_string(), self.backends.get(url)?.usage()?))
                }
                StoreLocation::Folder(_) | StoreLocation::Memory => None,
            })
            .collect();
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        all.dedup_by(|(one, _), (other, _)| one == other);
        all
    }

    /// Whether this broker has been removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.broker_id().is_none())
    }

    /// Returns a future that completes when this broker's replica of a shard has caught up, or `None` if the storage class has no replicas.
    pub(crate) fn caught_up(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let replicas = self.replicas.as_ref().filter(|_| class.has_replicas())?;
        Some(replicas.caught_up(shard))
    }

    /// Returns this broker's Raft replicas, if shards with this role are stored on them.
    fn replicas_for(&self, role: ShardRole) -> Option<&Arc<Replicas>> {
        let is_replicated = match role {
            ShardRole::Partitions(class) => class.has_replicas(),
            ShardRole::Groups => matches!(self.plan.meta, StoreLocation::Remote(StorageClass::Replicated, _)),
        };
        self.replicas.as_ref().filter(|_| is_replicated)
    }

    /// Limits the rate at which replicas are copied to this broker, in bytes per second.
    pub(crate) fn set_copy_rates(&self, rate: u64, move_rate: u64) {
        if let Some(replicas) = &self.replicas {
            replicas.set_copy_rates(rate, move_rate);
        }
    }

    /// Records the cluster's format level in this broker's data directories.
    pub(crate) async fn raise_format_level(&self, level: FormatLevel) -> Result<(), FolderError> {
        for folder in self.folders.values() {
            folder.raise_format(&*self.env.disk, level).await?;
        }
        Ok(())
    }

    /// Returns a receiver for the reason of the first fatal store failure.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Opens the store of the metadata shard, or of a shard that holds groups.
    pub(crate) async fn meta(&self, shard: ShardId) -> Result<ShardStore, StoreError> {
        self.open_shard(shard, &self.plan.meta).await
    }

    /// Opens the store of a shard that holds partitions. Returns `None` if no store of this class is configured.
    pub(crate) async fn log(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Result<Option<ShardStore>, StoreError> {
        if class == StorageClass::Disk {
            let folder = self.shard_folders().assign(shard);
            if let Some(folder) = folder {
                return self.open_shard(shard, &StoreLocation::Folder(folder)).await.map(Some);
            }
        }
        match self.plan.log(class) {
            Some(StoreLocation::Memory) => {
                Ok(Some(MemoryStore::open_within(shard, self.memory.store_account())))
            }
            Some(location) => self.open_shard(shard, location).await.map(Some),
            None => Ok(None),
        }
    }

    async fn of_role(&self, shard: ShardId, role: ShardRole) -> Result<Option<ShardStore>, StoreError> {
        match role {
            ShardRole::Groups => self.meta(shard).await.map(Some),
            ShardRole::Partitions(class) => self.log(shard, class).await,
        }
    }

    fn shard_folders(&self) -> MutexGuard<'_, ShardFolders> {
        self.shard_folders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the directories of `cluster.data.dirs` that are in use.
    pub(crate) fn further_replica_folders(&self) -> Vec<PathBuf> {
        let further = self.plan.cluster.iter().flat_map(|cluster| &cluster.further_folders);
        further.filter(|folder| self.folders.contains_key(*folder)).cloned().collect()
    }

    /// Returns the number of data directories for replicas that this broker has left out, because they had failed.
    pub(crate) fn failed_replica_folders(&self) -> usize {
        let all = self.plan.cluster.iter().flat_map(|cluster| cluster.folders());
        all.filter(|folder| !self.folders.contains_key(*folder)).count()
    }

    /// Returns the free-space measurements of a data directory's disk.
    pub(crate) fn disk_space(&self, folder: &Path) -> Option<Arc<DiskSpace>> {
        self.monitors.get(folder).map(SpaceMonitor::space)
    }

    /// Returns the data directory of each shard of the storage class `disk`, as [`StorePlan::log_dirs`] names it.
    pub(crate) fn shard_dirs(&self) -> BTreeMap<ShardId, String> {
        let folders = self.shard_folders();
        folders.iter().map(|(shard, folder)| (shard, folder.display().to_string())).collect()
    }

    #[klamm_env::boxed]
    async fn open_shard(&self, shard: ShardId, location: &StoreLocation) -> Result<ShardStore, StoreError> {
        match location {
            StoreLocation::Memory => Ok(MemoryStore::open(shard)),
            StoreLocation::Remote(StorageClass::Tiered, url) => {
                let replicas = self.replicas.as_ref().expect("its journals are on the disks of a cluster");
                let remote = self.remote_shard(shard, replicas.driver(shard), &**replicas);
                let store =
                    shard_store(Arc::new(remote.with_far_store(self.backends[url].blobs())), replicas.pace());
                Ok(ShardStore { replication: replicas.replication(shard), ..store })
            }
            StoreLocation::Remote(_, url) => {
                let backend = &*self.backends[url];
                let remote = self.remote_shard(shard, backend.driver(shard), backend);
                let store = match self.journal.as_ref().filter(|_| location.bucket_url().is_some()) {
                    Some(journal) => journal.shard_store(shard, remote, backend.pace()),
                    None => shard_store(Arc::new(remote), backend.pace()),
                };
                Ok(ShardStore { replication: backend.replication(shard), ..store })
            }
            StoreLocation::Folder(path) => {
                let store = self.open_file_store(shard, &self.folders[path]).await?;
                // Local files contain their own index. Only snapshots go to `store.index`.
                Ok(match self.index_blobs().filter(|_| self.plan.index != *location) {
                    Some(index) => {
                        ShardStore { snapshots: Arc::new(BlobSnapshots::new(shard, index)), ..store }
                    }
                    None => store,
                })
            }
        }
    }

    fn remote_shard(&self, shard: ShardId, driver: Arc<dyn Driver>, backend: &dyn Backend) -> RemoteShard {
        // A locked data directory holds only local shards. If `store.index` names one, the journal's backend stores the indexes.
        let index = self.index_blobs().unwrap_or_else(|| backend.blobs());
        RemoteShard::new(shard, driver, backend.blobs(), index, Arc::clone(&self.cache))
            .with_sweep_percent_max(self.sweep_percent_max)
            .with_lifetimes(Arc::clone(&self.lifetimes))
    }

    /// Returns the blob store for indexes and snapshots, or `None` if `store.index` is memory or a locked data directory.
    fn index_blobs(&self) -> Option<Arc<dyn Blobs>> {
        self.index_url().map(|url| self.backends[&url].blobs())
    }

    fn index_url(&self) -> Option<String> {
        let url = match &self.plan.index {
            StoreLocation::Remote(_, url) => url.clone(),
            StoreLocation::Folder(path) => plan::folder_url(path),
            StoreLocation::Memory => return None,
        };
        self.backends.contains_key(&url).then_some(url)
    }

    async fn open_file_store(&self, shard: ShardId, folder: &DataFolder) -> Result<ShardStore, StoreError> {
        let fatal_handler = fatal_handler(&self.failure);
        let space = self.monitors.get(folder.path()).map(SpaceMonitor::space);
        let options = Options { file_bytes: self.file_bytes, space, ..Options::default() };
        let folder = folder.shard(shard);
        let opened =
            FileStore::open(Arc::clone(&self.env.disk), &folder, shard, options, fatal_handler).await?;
        opened.files.set_lifetimes(Arc::clone(&self.lifetimes));
        self.opened.lock().unwrap_or_else(PoisonError::into_inner).push(opened.files);
        Ok(opened.store)
    }

    /// Stops the stores' background tasks. Call it after the shards have stopped.
    #[klamm_env::boxed]
    pub(crate) async fn close(&self) {
        for backend in self.backends.values() {
            backend.close().await;
        }
        let opened = std::mem::take(&mut *self.opened.lock().unwrap_or_else(PoisonError::into_inner));
        join_all(opened.iter().map(|files| files.mark_clean_stop())).await;
        for files in opened {
            files.close().await;
        }
    }
}
