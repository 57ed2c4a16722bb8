//! One database. Invariant: nothing waits for durability that was not flushed, and a database that failed is not used again.
//!
//! SlateDB looks for news all the time while a database is open. So one that nobody used for a while is closed, and costs nothing
//! until its next use.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use klamm_store_remote::{Failure, retry, within};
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

/// After so long without a call, or twice that, a database is closed. While it is used, its old files are deleted as often.
const IDLE: Duration = Duration::from_secs(5 * 60);
/// How long files may be deleted at once.
const SWEEP_MAX: Duration = Duration::from_secs(10 * 60);
/// How often an open database looks whether files are to be merged, and whether somebody else writes. Both are also found out when
/// it matters.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// Files that may still be read by somebody are kept for so long after they were replaced.
const KEPT: Duration = Duration::from_secs(15 * 60);
/// An old writer that stands still for longer than this may lose what it writes then. That is no harm: it was replaced.
const FENCES_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// What is written is also kept in memory, until it is so much.
const MEMORY_BYTES: usize = 16 << 20;
const UNWRITTEN_BYTES_MAX: usize = 8 * MEMORY_BYTES;
/// Whoever opens a database after a crash reads what is in the log only, one object for each write. After so many writes they go
/// to a file together.
const IN_LOG_MAX: u32 = 128;
/// Merging may take three looks. Meanwhile there is room for so many files, which is 8,000 writes.
const FILES_MAX: usize = 64;
const RETRIES: u32 = 5;

pub(crate) struct Database {
    store: Arc<dyn ObjectStore>,
    path: Path,
    /// For people.
    place: String,
    /// Whether the store can replace an object only if it is still the same. A folder can't.
    replaces: bool,
    /// Calls read, so that it is closed when none is under way.
    open: RwLock<Option<Arc<Db>>>,
    used: AtomicBool,
    writes: AtomicU32,
}

impl Database {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, path: Path, place: String, replaces: bool) -> Arc<Self> {
        let (open, used, writes) = Default::default();
        Arc::new(Self { store, path, place, replaces, open, used, writes })
    }

    /// Makes a call that moves so many bytes, and makes it again if it fails: on a new writer, if somebody else wrote meanwhile.
    pub(crate) async fn ask<T, F>(
        self: &Arc<Self>,
        bytes: u64,
        call: impl Fn(Arc<Db>) -> F + Send + Sync,
    ) -> Result<T, Failure>
    where
        T: Send,
        F: Future<Output = Result<T, Error>> + Send,
    {
        retry(|| self.ask_once(bytes, &call)).await
    }

    /// Writes a batch that moves so many bytes. It is durable then.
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
        self.ask(bytes, write).await?;
        if self.writes.fetch_add(1, Ordering::Relaxed) % IN_LOG_MAX == IN_LOG_MAX - 1 {
            let flush = |db: Arc<Db>| async move {
                db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await
            };
            // The batch is durable without that.
            let _ = self.ask_once(MEMORY_BYTES as u64, flush).await;
        }
        Ok(())
    }

    async fn ask_once<T, F>(self: &Arc<Self>, bytes: u64, call: impl Fn(Arc<Db>) -> F) -> Result<T, Failure>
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
        let answer = within(bytes, call(Arc::clone(&db))).await;
        drop(open);
        match answer {
            Some(Ok(answer)) => Ok(answer),
            failed => {
                self.give_up(&db).await;
                Err(failed.and_then(Result::err).map_or_else(|| self.late(), |error| self.failure(&error)))
            }
        }
    }

    async fn open(self: &Arc<Self>) -> Result<(), Failure> {
        let mut open = self.open.write().await;
        if open.is_some() {
            return Ok(());
        }
        let builder = Db::builder(self.path.clone(), Arc::clone(&self.store)).with_settings(settings());
        let opened = within(UNWRITTEN_BYTES_MAX as u64, Box::pin(builder.build())).await;
        let opened = opened.ok_or_else(|| self.late())?;
        let db = Arc::new(opened.map_err(|error| self.failure(&error))?);
        tokio::spawn(tidy(Arc::downgrade(self), Arc::downgrade(&db)));
        *open = Some(db);
        Ok(())
    }

    /// Leaves a database that failed, unless that was done already.
    async fn give_up(&self, failed: &Arc<Db>) {
        let mut open = self.open.write().await;
        if let Some(db) = open.take_if(|db| Arc::ptr_eq(db, failed)) {
            // All that was acknowledged is durable.
            let _ = within(0, db.close_with_options(CloseOptions::default().with_flush_type(None))).await;
        }
    }

    /// Closes it, so that the next one to open it has nothing to replay.
    pub(crate) async fn close(&self) {
        if let Some(db) = self.open.write().await.take() {
            let _ = within(MEMORY_BYTES as u64, db.close()).await;
        }
    }

    /// Deletes files that were replaced so long ago that nobody reads them any more.
    async fn sweep(&self, after: Duration) {
        let admin = AdminBuilder::new(self.path.clone(), Arc::clone(&self.store)).build();
        // What it can't delete now it finds again; it says in the log why.
        let _ = timeout(SWEEP_MAX, admin.run_gc_once(unneeded(self.replaces, after))).await;
    }

    fn failure(&self, error: &Error) -> Failure {
        let what = match error.kind() {
            ErrorKind::Closed(CloseReason::Fenced) => "another writer has opened it".to_owned(),
            _ => error.to_string().replace(['\r', '\n'], " "),
        };
        Failure { text: format!("{}: {what}", self.place), refused: false }
    }

    fn late(&self) -> Failure {
        let text = format!("{}: no response in time; check the store and the network", self.place);
        Failure { text, refused: false }
    }
}

/// Sweeps a database while it is used, and closes it when it is not. Ends when `open` is not in use any more.
async fn tidy(database: Weak<Database>, open: Weak<Db>) {
    loop {
        sleep(IDLE).await;
        let Some(database) = database.upgrade().filter(|_| open.strong_count() > 0) else { return };
        let is_used = database.used.swap(false, Ordering::Relaxed);
        if !is_used {
            database.close().await;
        }
        database.sweep(KEPT).await;
        if !is_used {
            return;
        }
    }
}

fn settings() -> Settings {
    Settings {
        // Whoever writes flushes.
        flush_interval: None,
        manifest_poll_interval: LOOK_EVERY,
        l0_sst_size_bytes: MEMORY_BYTES,
        max_unflushed_bytes: UNWRITTEN_BYTES_MAX,
        l0_max_ssts: FILES_MAX,
        l0_max_ssts_per_key: FILES_MAX,
        compactor_options: Some(CompactorOptions {
            poll_interval: LOOK_EVERY,
            commit_compacted_interval: LOOK_EVERY,
            worker: Some(CompactionWorkerOptions {
                compactions_poll_interval: LOOK_EVERY,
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

fn unneeded(boundary_files_enabled: bool, kept: Duration) -> GarbageCollectorOptions {
    let after = |min_age| Some(GarbageCollectorDirectoryOptions { min_age, ..Default::default() });
    GarbageCollectorOptions {
        manifest_options: after(kept),
        wal_options: after(kept),
        wal_fence_options: after(FENCES_KEPT),
        compacted_options: after(kept),
        compactions_options: after(kept),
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
        database.ask(0, read).await.unwrap().expect("it is there")[0]
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_nobody_uses_is_closed_until_somebody_does() {
        let database = Database::new(Arc::new(InMemory::new()), "a".into(), "here".to_owned(), true);
        let is_open = async || database.open.read().await.is_some();
        for round in 0..3 {
            write(&database, round).await;
            sleep(IDLE + LOOK_EVERY).await;
            assert!(is_open().await, "it was used");
            sleep(IDLE).await;
            assert!(!is_open().await);
            assert_eq!(read(&database).await, round);
        }
    }

    /// What is left of old files after many changes; the value is there.
    async fn swept(url: &str) {
        let objects = objects(url, &environment()).unwrap();
        let store = Arc::clone(&objects.store);
        let database = Database::new(objects.store, "a".into(), url.to_owned(), !objects.is_folder);
        for round in 0..5 {
            write(&database, round).await;
            database.close().await;
            database.sweep(Duration::ZERO).await;
            assert_eq!(read(&database).await, round);
        }
        database.close().await;
        // A file of this very moment is not old yet, and a compaction's checkpoint keeps its manifest.
        let admin = AdminBuilder::new(Path::from("a"), Arc::clone(&store)).build();
        for _ in 0..1000 {
            database.sweep(Duration::ZERO).await;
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
    async fn old_files_are_deleted() {
        let folder = TempDir::new();
        swept(&format!("file://{}", folder.file("").display())).await;
        match Server::s3() {
            Ok(server) => swept(&server.url()).await,
            Err(why) => not_run(&why),
        }
    }
}
