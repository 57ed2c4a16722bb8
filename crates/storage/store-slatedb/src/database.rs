//! Manages one SlateDB database. Invariant: every write is flushed before its durability is awaited, and a handle that failed is never
//! reused.
//!
//! SlateDB polls the object store continuously while a database is open. So an idle database is closed, and costs no requests until its
//! next use.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use klamm_store_remote::{Failure, retry, with_deadline};
use slatedb::{
    CloseReason, Db, Error, ErrorKind, Settings, WriteBatch,
    admin::AdminBuilder,
    config::{
        CloseOptions, CompactionWorkerOptions, CompactorOptions, FlushOptions, FlushType,
        GarbageCollectorDirectoryOptions, GarbageCollectorOptions,
    },
    object_store::{ObjectStore, path::Path},
};
use tokio::{
    sync::RwLock,
    time::{sleep, timeout},
};

/// A database is closed after one to two of these intervals without a call. While it is in use, its garbage is collected once per interval.
const IDLE_CLOSE_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The time limit for one garbage collection run.
const GC_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The interval at which an open database polls for compaction work and for another writer. Both are also detected on demand.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How long a replaced file is retained, because a reader may still be using it.
const OBSOLETE_FILE_RETENTION: Duration = Duration::from_secs(15 * 60);
/// How long fence files in the WAL are retained. An old writer that stalls for longer may lose its next writes, which is harmless because
/// it has been replaced.
const WAL_FENCE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// The size at which SlateDB flushes its memtable to a level-0 file.
const MEMTABLE_BYTES: usize = 16 << 20;
const UNFLUSHED_BYTES_MAX: usize = 8 * MEMTABLE_BYTES;
/// The number of writes after which the memtable is flushed. This bounds crash recovery, which reads one WAL object for each unflushed
/// write.
const WRITES_PER_MEMTABLE_FLUSH: u32 = 128;
/// The maximum number of level-0 files. A compaction may take three poll intervals, and this leaves capacity for about 8,000 writes in the
/// meantime.
const L0_FILES_MAX: usize = 64;
const RETRIES: u32 = 5;

pub(crate) struct Database {
    store: Arc<dyn ObjectStore>,
    path: Path,
    /// The database's location, for error messages.
    display_url: String,
    /// True if the object store supports compare-and-swap updates. A local directory does not.
    has_conditional_updates: bool,
    /// The SlateDB handle, while the database is open. Each call holds the read lock, so that the database closes only when no call is in
    /// flight.
    open: RwLock<Option<Arc<Db>>>,
    used: AtomicBool,
    writes: AtomicU32,
}

impl Database {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        path: Path,
        display_url: String,
        has_conditional_updates: bool,
    ) -> Arc<Self> {
        let (open, used, writes) = Default::default();
        Arc::new(Self { store, path, display_url, has_conditional_updates, open, used, writes })
    }

    /// Runs a call that transfers `bytes` bytes, with retries. A retry reopens the database, which takes it back from any other writer.
    pub(crate) async fn execute<T, F>(
        self: &Arc<Self>,
        bytes: u64,
        call: impl Fn(Arc<Db>) -> F + Send + Sync,
    ) -> Result<T, Failure>
    where
        T: Send,
        F: Future<Output = Result<T, Error>> + Send,
    {
        retry(|| self.execute_once(bytes, &call)).await
    }

    /// Writes a batch of `bytes` bytes, and returns once it is durable.
    pub(crate) async fn write(
        self: &Arc<Self>,
        bytes: u64,
        batch: impl Fn() -> WriteBatch + Send + Sync,
    ) -> Result<(), Failure> {
        let write = |db: Arc<Db>| {
            let batch = batch();
            async move {
                let written = db.write(batch).await?;
                db.flush().await?;
                written.await_durable().await
            }
        };
        self.execute(bytes, write).await?;
        if self.writes.fetch_add(1, Ordering::Relaxed) % WRITES_PER_MEMTABLE_FLUSH
            == WRITES_PER_MEMTABLE_FLUSH - 1
        {
            let flush = |db: Arc<Db>| async move {
                db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await
            };
            // Ignore a failure of the memtable flush: the batch is already durable in the WAL.
            let _ = self.execute_once(MEMTABLE_BYTES as u64, flush).await;
        }
        Ok(())
    }

    async fn execute_once<T, F>(
        self: &Arc<Self>,
        bytes: u64,
        call: impl Fn(Arc<Db>) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.used.store(true, Ordering::Relaxed);
        let open = loop {
            let open = self.open.read().await;
            if open.is_some() {
                break open;
            }
            drop(open);
            self.open().await?;
        };
        let db = open.clone().expect("it is open");
        let response = with_deadline(bytes, call(Arc::clone(&db))).await;
        drop(open);
        match response {
            Some(Ok(response)) => Ok(response),
            failed => {
                self.discard_handle(&db).await;
                Err(failed
                    .and_then(Result::err)
                    .map_or_else(|| self.timeout_error(), |error| self.failure(&error)))
            }
        }
    }

    async fn open(self: &Arc<Self>) -> Result<(), Failure> {
        let mut open = self.open.write().await;
        if open.is_some() {
            return Ok(());
        }
        // SlateDB would found a new database here, and later collect the old files as garbage.
        if !self.has_files("manifest").await?
            && (self.has_files("compacted").await? || self.has_files("wal").await?)
        {
            let text = format!(
                "{}: the database has files, but no manifest; complete the copy, or restore it",
                self.display_url
            );
            return Err(Failure { text, refused: false });
        }
        let builder = Db::builder(self.path.clone(), Arc::clone(&self.store)).with_settings(settings());
        let opened = with_deadline(UNFLUSHED_BYTES_MAX as u64, Box::pin(builder.build())).await;
        let opened = opened.ok_or_else(|| self.timeout_error())?;
        let db = Arc::new(opened.map_err(|error| self.failure(&error))?);
        tokio::spawn(run_maintenance(Arc::downgrade(self), Arc::downgrade(&db)));
        *open = Some(db);
        Ok(())
    }

    async fn has_files(&self, folder: &str) -> Result<bool, Failure> {
        let folder = self.path.clone().join(folder);
        let listed = with_deadline(0, self.store.list_with_delimiter(Some(&folder))).await;
        match listed.ok_or_else(|| self.timeout_error())? {
            Ok(listed) => Ok(!listed.objects.is_empty()),
            Err(error) => Err(self.failure(&Error::unavailable(error.to_string()))),
        }
    }

    /// Closes a handle that failed, unless it has already been closed or replaced.
    async fn discard_handle(&self, failed: &Arc<Db>) {
        let mut open = self.open.write().await;
        if let Some(db) = open.take_if(|db| Arc::ptr_eq(db, failed)) {
            // Skip the flush, because all acknowledged writes are already durable.
            let _ =
                with_deadline(0, db.close_with_options(CloseOptions::default().with_flush_type(None))).await;
        }
    }

    /// Flushes and closes the database, so that the next open has no WAL to replay.
    pub(crate) async fn close(&self) {
        if let Some(db) = self.open.write().await.take() {
            let _ = with_deadline(MEMTABLE_BYTES as u64, db.close()).await;
        }
    }

    /// Deletes obsolete files that are older than `min_age`, by when no reader uses them any more.
    async fn collect_garbage(&self, min_age: Duration) {
        let admin = AdminBuilder::new(self.path.clone(), Arc::clone(&self.store)).build();
        // Ignore failures: SlateDB logs them, and the next run finds the remaining files again.
        let _ =
            timeout(GC_TIMEOUT, admin.run_gc_once(gc_options(self.has_conditional_updates, min_age))).await;
    }

    fn failure(&self, error: &Error) -> Failure {
        let message = match error.kind() {
            ErrorKind::Closed(CloseReason::Fenced) => "another writer has opened it".to_owned(),
            _ => error.to_string().replace(['\r', '\n'], " "),
        };
        Failure { text: format!("{}: {message}", self.display_url), refused: false }
    }

    fn timeout_error(&self) -> Failure {
        let text = format!("{}: no response in time; check the store and the network", self.display_url);
        Failure { text, refused: false }
    }
}

/// Periodically collects a database's garbage, and closes the database when it is idle. Exits once the handle `open` has been dropped.
async fn run_maintenance(database: Weak<Database>, open: Weak<Db>) {
    loop {
        sleep(IDLE_CLOSE_INTERVAL).await;
        let Some(database) = database.upgrade().filter(|_| open.strong_count() > 0) else { return };
        let is_used = database.used.swap(false, Ordering::Relaxed);
        if !is_used {
            database.close().await;
        }
        database.collect_garbage(OBSOLETE_FILE_RETENTION).await;
        if !is_used {
            return;
        }
    }
}

fn settings() -> Settings {
    Settings {
        // `Database::write` flushes each write explicitly.
        flush_interval: None,
        manifest_poll_interval: POLL_INTERVAL,
        l0_sst_size_bytes: MEMTABLE_BYTES,
        max_unflushed_bytes: UNFLUSHED_BYTES_MAX,
        l0_max_ssts: L0_FILES_MAX,
        l0_max_ssts_per_key: L0_FILES_MAX,
        compactor_options: Some(CompactorOptions {
            poll_interval: POLL_INTERVAL,
            commit_compacted_interval: POLL_INTERVAL,
            worker: Some(CompactionWorkerOptions {
                compactions_poll_interval: POLL_INTERVAL,
                ..CompactionWorkerOptions::default()
            }),
            object_store_max_retries: Some(RETRIES),
            ..CompactorOptions::default()
        }),
        garbage_collector_options: None,
        object_store_max_retries: Some(RETRIES),
        ..Settings::default()
    }
}

fn gc_options(boundary_files_enabled: bool, retention: Duration) -> GarbageCollectorOptions {
    let older_than = |min_age| Some(GarbageCollectorDirectoryOptions { min_age, ..Default::default() });
    GarbageCollectorOptions {
        manifest_options: older_than(retention),
        wal_options: older_than(retention),
        wal_fence_options: older_than(WAL_FENCE_RETENTION),
        compacted_options: older_than(retention),
        compactions_options: older_than(retention),
        detach_options: None,
        boundary_files_enabled,
        object_store_max_retries: Some(RETRIES),
        ..GarbageCollectorOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use klamm_store_object::objects;
    use klamm_testing::{
        TempDir, not_run,
        servers::{Server, environment},
    };
    use slatedb::object_store::memory::InMemory;

    use super::*;

    async fn write(database: &Arc<Database>, value: u8) {
        let batch = || {
            let mut batch = WriteBatch::new();
            batch.put("key", [value]);
            batch
        };
        database.write(0, batch).await.unwrap();
    }

    async fn read(database: &Arc<Database>) -> u8 {
        let read = |db: Arc<Db>| async move { db.get("key").await };
        database.execute(0, read).await.unwrap().expect("it is there")[0]
    }

    #[tokio::test(start_paused = true)]
    async fn idle_database_closes_and_reopens_on_use() {
        let database = Database::new(Arc::new(InMemory::new()), "a".into(), "here".to_owned(), true);
        let is_open = async || database.open.read().await.is_some();
        for round in 0..3 {
            write(&database, round).await;
            sleep(IDLE_CLOSE_INTERVAL + POLL_INTERVAL).await;
            assert!(is_open().await, "it was used");
            sleep(IDLE_CLOSE_INTERVAL).await;
            assert!(!is_open().await);
            assert_eq!(read(&database).await, round);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn database_without_a_manifest_is_not_founded_again() {
        let store = Arc::new(InMemory::new());
        let database = Database::new(Arc::clone(&store) as _, "a".into(), "here".to_owned(), true);
        write(&database, 1).await;
        database.close().await;
        let manifests = store.list(Some(&"a/manifest".into())).map(|object| Ok(object?.location));
        assert!(store.delete_stream(manifests.boxed()).count().await > 0);
        assert!(database.open().await.unwrap_err().text.contains("no manifest"));
        assert!(!database.has_files("manifest").await.unwrap());
    }

    /// Checks that garbage collection removes old manifests and compaction files after repeated writes, and that the value survives.
    async fn check_garbage_collection(url: &str) {
        let objects = objects(url, &environment()).unwrap();
        let store = Arc::clone(&objects.store);
        let database = Database::new(objects.store, "a".into(), url.to_owned(), !objects.is_folder);
        for round in 0..5 {
            write(&database, round).await;
            database.close().await;
            database.collect_garbage(Duration::ZERO).await;
            assert_eq!(read(&database).await, round);
        }
        database.close().await;
        // A file that was just written is not old enough yet, and a compaction's checkpoint pins its manifest, so retry.
        let admin = AdminBuilder::new(Path::from("a"), Arc::clone(&store)).build();
        for _ in 0..1000 {
            database.collect_garbage(Duration::ZERO).await;
            let left = async |folder| store.list(Some(&Path::from("a").join(folder))).count().await;
            let checkpoints = admin.list_checkpoints(None).await.unwrap().len();
            if left("manifest").await <= 1 + checkpoints && left("compactions").await <= 1 {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("{url}: old manifests or compactions stay");
    }

    #[tokio::test]
    #[ignore = "needs an object store: ./test sql"]
    async fn old_files_are_deleted() {
        let folder = TempDir::new();
        check_garbage_collection(&format!("file://{}", folder.file("").display())).await;
        match Server::s3() {
            Ok(server) => check_garbage_collection(&server.url()).await,
            Err(reason) => not_run(&reason),
        }
    }
}
