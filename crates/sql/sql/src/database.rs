//! Opens a database: its threads, its memory pools, its store, and the views that run.
//!
//! Invariant: all work on SQL happens on the database's own threads. Views have others than statements.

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
    caches::Caches,
    continuous,
    file_access::FileStores,
    gc,
    shared::{Limits, Shared},
    store::{Store, StoreFiles},
    threads::ThreadPool,
    view_metrics::{ViewMetricsRegistry, ViewMetrics},
};

/// How a database is set up.
pub struct Settings {
    /// The URL of the store for tables and views, or `memory:`. Without one, there are only topics and files.
    pub store: Option<String>,
    /// Opens stores by URL.
    pub open: Arc<OpenStore>,
    /// The files that statements may read and write.
    pub files: FileAccess,
    /// Whether materialized views run in this process. Otherwise none can be created here.
    pub runs_views: bool,
    /// What statements may use.
    pub limits: Limits,
}

/// Topics, tables and views. Dropping it ends its statements and stops its views.
pub struct Database {
    shared: Arc<Shared>,
    _threads: [ThreadPool; 2],
}

impl Database {
    /// Opens a database, and starts its views. It makes no request to the store yet.
    ///
    /// # Errors
    /// If a URL is wrong, or threads can't be started.
    pub fn open(env: Env, host: impl Host, settings: Settings) -> Result<Self, Error> {
        let Settings { store, open, files, runs_views, limits } = settings;
        // A query sees the files that a folder has by then.
        let caches = CacheManagerConfig::default().with_list_files_cache_limit(0);
        let runtime = RuntimeEnvBuilder::new().with_cache_manager(caches).build_arc()?;
        let with_pool = |pool: Arc<dyn MemoryPool>| {
            Arc::new(RuntimeEnv { memory_pool: pool, ..RuntimeEnv::clone(&runtime) })
        };
        let store = store.map(|url| Store::open(&url, &*open, &runtime)).transpose()?;
        let files = FileStores::new(files, open, Arc::clone(&runtime))?;
        let (threads, of_views) =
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
            caches: Caches::default(),
            runs_views,
            views_changed: Notify::new(),
            view_metrics: ViewMetricsRegistry::default(),
        });
        if runs_views
            && shared.store.is_some()
            && let Ok(client) = shared.internal_client()
        {
            of_views.handle().spawn(continuous::supervise(Arc::clone(&shared), client));
        }
        of_views.handle().spawn(gc::sweep_periodically(Arc::clone(&shared)));
        Ok(Self { shared, _threads: [threads, of_views] })
    }

    /// The files of the catalog and the tables, for backups; None without a store.
    pub fn store_files(&self) -> Option<StoreFiles> {
        self.shared.store.as_ref().map(Store::files)
    }

    /// The counts of the materialized views that run in this process.
    pub fn view_metrics(&self) -> Vec<ViewMetrics> {
        self.shared.view_metrics.all()
    }

    /// A session of the caller. `dialect` adds the habits of another database.
    pub fn session(&self, caller: Caller, dialect: Option<Arc<dyn Dialect>>) -> Session {
        Session::new(Arc::clone(&self.shared), caller, dialect)
    }
}
