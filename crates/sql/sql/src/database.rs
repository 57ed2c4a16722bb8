//! Opens a database: its threads, memory pools and store, and its running materialized views.
//!
//! Invariant: all SQL work runs on the database's own threads. Views and statements use separate thread pools.

use std::sync::Arc;

use datafusion::execution::{
    cache::cache_manager::CacheManagerConfig,
    memory_pool::{FairSpillPool, GreedyMemoryPool, MemoryPool},
    runtime_env::{RuntimeEnv, RuntimeEnvBuilder},
};
use klamm_env::Env;
use tokio::sync::{Notify, Semaphore};

use crate::{
    Caller, Dialect, Error, FileAccess, Host, OpenStore, Session,
    caches::CachesByType,
    commit, continuous,
    file_access::FileStores,
    gc,
    shared::{Limits, Shared},
    store::{Store, StoreFiles},
    threads::ThreadPool,
    view_metrics::{ViewMetrics, ViewMetricsRegistry},
};

/// The configuration of a `Database`.
pub struct Settings {
    /// The URL of the store for tables and views, or `memory:`. Without a store, only topics and files can be queried.
    pub store: Option<String>,
    /// The function that opens an object store from its URL.
    pub open: Arc<OpenStore>,
    /// The files that statements may read and write.
    pub files: FileAccess,
    /// Whether materialized views run in this process. If false, they cannot be created here either.
    pub runs_views: bool,
    /// The resource limits for statements.
    pub limits: Limits,
}

/// A SQL database of topics, tables and views. Dropping it cancels its statements and stops its views.
pub struct Database {
    shared: Arc<Shared>,
    _threads: [ThreadPool; 2],
}

impl Database {
    /// Opens a database, and starts its views. It does not send any request to the store yet.
    ///
    /// # Errors
    /// Fails if a URL is invalid, or if the threads can't be started.
    pub fn open(env: Env, host: impl Host, settings: Settings) -> Result<Self, Error> {
        let Settings { store, open, files, runs_views, limits } = settings;
        // Disable the listing cache, so that each query sees the current files of a directory.
        let caches = CacheManagerConfig::default().with_list_files_cache_limit(0);
        let runtime = RuntimeEnvBuilder::new().with_cache_manager(caches).build_arc()?;
        let with_pool = |pool: Arc<dyn MemoryPool>| {
            Arc::new(RuntimeEnv { memory_pool: pool, ..RuntimeEnv::clone(&runtime) })
        };
        let store = store.map(|url| Store::open(&url, &*open, &runtime)).transpose()?;
        let files = FileStores::new(files, open, Arc::clone(&runtime))?;
        let (threads, view_threads) =
            (ThreadPool::start("klamm-sql", limits.gives_way)?, ThreadPool::start("klamm-views", false)?);
        let shared = Arc::new(Shared {
            env,
            host: Box::new(host),
            threads: threads.handle().clone(),
            limits,
            running: Arc::new(Semaphore::new(limits.running)),
            stalled: Semaphore::new(4 * limits.running),
            statement_runtime: with_pool(Arc::new(FairSpillPool::new(limits.memory_bytes))),
            view_runtime: with_pool(Arc::new(GreedyMemoryPool::new(limits.memory_bytes))),
            store,
            files,
            caches: CachesByType::default(),
            runs_views,
            views_changed: Notify::new(),
            view_metrics: ViewMetricsRegistry::default(),
        });
        if runs_views
            && shared.store.is_some()
            && let Ok(client) = shared.internal_client()
        {
            view_threads.handle().spawn(continuous::supervise_views(Arc::clone(&shared), client));
        }
        view_threads.handle().spawn(gc::sweep_periodically(Arc::clone(&shared)));
        view_threads.handle().spawn(commit::finish_records_when_seen(Arc::clone(&shared)));
        Ok(Self { shared, _threads: [threads, view_threads] })
    }

    /// Returns the files of the catalog and the tables, for backups, or `None` if there is no store.
    pub fn store_files(&self) -> Option<StoreFiles> {
        self.shared.store.as_ref().map(Store::files)
    }

    /// Returns the metrics of the materialized views that run in this process.
    pub fn view_metrics(&self) -> Vec<ViewMetrics> {
        self.shared.view_metrics.all()
    }

    /// Creates a session for the caller. `dialect` adds compatibility with another database's SQL.
    pub fn session(&self, caller: Caller, dialect: Option<Arc<dyn Dialect>>) -> Session {
        Session::new(Arc::clone(&self.shared), caller, dialect)
    }
}
