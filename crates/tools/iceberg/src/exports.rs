//! A broker's view of all exported topics. It starts and stops their tasks, and responds to the private API and to retention.

use std::{
    collections::BTreeMap,
    mem,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::join_all};
use klamm_api::iceberg::{
    ExportState, ExportWarning, Failure, LoadedTable, Namespace, ReplayStatus, TableName, TableStatus,
};
use klamm_client::At;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    error::{Error, Result},
    folder::metadata_name,
    host::{ExportedTopic, Host},
    memory::Memory,
    progress::{Progress, has_reached},
    shared::Shared,
    task::Task,
};

/// The minimum time between two reads of the offsets of a table that another broker writes.
const OFFSETS_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait of [`Exports::flush`].
const FLUSH_TIMEOUT: Duration = Duration::from_secs(15);
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// If the table lacked records, the topic must then get no further ones for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);
const CATCHING_UP: &str = "the export is still catching up, or waits for an open transaction";
const STILL_WRITTEN: &str = "producers still write to the topic";
const SIMILAR_NAME: &str = "another table's name differs only in case, so DuckDB and Trino may read one for the other; set klamm.iceberg.table";
/// The delay before an export starts again after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(60);

const NOT_EXPORTED: &str = "has no Iceberg table; set klamm.iceberg.mode";

/// The exports of a broker. Dropping it stops them.
pub struct Exports {
    host: Arc<Host>,
    memory: Arc<Memory>,
    /// The exported topics, by id.
    topics: Mutex<BTreeMap<[u8; 16], Entry>>,
    /// False until the first [`Self::update`], whose topics were exported before this broker started.
    has_started: AtomicBool,
}

struct Entry {
    shared: Arc<Shared>,
    /// The export if it is local, and otherwise at most one read of its offsets.
    task: JoinSet<()>,
}

impl Exports {
    /// Creates the service, without any topic.
    pub fn new(host: Host) -> Arc<Self> {
        Arc::new(Self {
            memory: Arc::new(Memory::new(host.memory_bytes, host.peak_memory_bytes)),
            host: Arc::new(host),
            topics: Mutex::default(),
            has_started: AtomicBool::new(false),
        })
    }

    /// Sets the cluster's exported topics, and starts and stops the local exports to match.
    pub fn update(&self, exported: Vec<ExportedTopic>) {
        let mut topics = self.topics.lock();
        let mut previous = mem::take(&mut *topics);
        let has_started = self.has_started.swap(true, Ordering::Relaxed);
        for topic in exported {
            let is_same_table =
                |old: &ExportedTopic| (old.mode, old.generation) == (topic.mode, topic.generation);
            let entry = previous.remove(&topic.id).filter(|entry| is_same_table(&entry.shared.topic.lock()));
            let was_exported = entry.as_ref().map_or(!has_started, |entry| entry.shared.was_exported);
            let entry = entry.filter(|entry| entry.shared.topic.lock().is_local == topic.is_local);
            let shared = &topics
                .entry(topic.id)
                .or_insert(entry.unwrap_or_else(|| self.start(&topic, was_exported)))
                .shared;
            if *shared.topic.lock() != topic {
                let (TableName { namespace, table, .. }, mut status) =
                    (table_name(&topic), shared.status.lock());
                (status.namespace, status.table) = (namespace, table);
            }
            if mem::replace(&mut *shared.topic.lock(), topic.clone()) != topic {
                shared.changed.notify_one();
            }
        }
    }

    fn start(&self, topic: &ExportedTopic, was_exported: bool) -> Entry {
        let TableName { namespace, table, .. } = table_name(topic);
        let status = TableStatus {
            namespace,
            table,
            topic: topic.name.clone(),
            mode: topic.mode.name().to_owned(),
            state: if topic.is_local { ExportState::Starting } else { ExportState::Unassigned },
            broker: topic.is_local.then_some(self.host.broker),
            ..TableStatus::default()
        };
        let shared = Arc::new(Shared {
            topic: topic.clone().into(),
            was_exported,
            settled_offsets: Default::default(),
            changed: Notify::new(),
            status: status.into(),
            offsets: Mutex::default(),
        });
        let mut task = JoinSet::new();
        if topic.is_local {
            task.spawn(supervise(Arc::clone(&self.host), Arc::clone(&self.memory), Arc::clone(&shared)));
        }
        Entry { shared, task }
    }

    /// Returns the reason why this broker can't export any topic, if there is one.
    pub fn unavailable_reason(&self) -> Option<String> {
        self.host.warehouse.as_ref().err().map(ToString::to_string)
    }

    /// Returns an offset below which the table has a partition's records. If that is below `wanted`, it is refreshed for the next call.
    pub fn exported_offset(&self, topic_id: [u8; 16], index: i32, wanted: i64) -> i64 {
        let mut topics = self.topics.lock();
        let Some(Entry { shared, task }) = topics.get_mut(&topic_id) else { return 0 };
        let offset = shared.offsets.lock().get(index as usize).copied().unwrap_or(0);
        task.try_join_next();
        if offset < wanted && task.is_empty() {
            let (host, shared) = (Arc::clone(&self.host), Arc::clone(shared));
            task.spawn(async move {
                if let Err(error) = refresh_offsets(&host, &shared).await {
                    tracing::debug!(%error, "the offsets of an Iceberg table can't be read");
                }
                sleep(OFFSETS_REFRESH_INTERVAL).await;
            });
        }
        offset
    }

    fn by_name(&self) -> BTreeMap<String, Arc<Shared>> {
        self.topics
            .lock()
            .values()
            .map(|Entry { shared, .. }| (shared.topic().name, Arc::clone(shared)))
            .collect()
    }

    fn find(&self, topic: &str) -> Option<Arc<Shared>> {
        self.topics
            .lock()
            .values()
            .find(|entry| entry.shared.topic.lock().name == topic)
            .map(|entry| Arc::clone(&entry.shared))
    }

    fn find_local(&self, topic: &str) -> Result<Arc<Shared>, Failure> {
        let shared = self.find(topic).ok_or_else(|| not_found(topic, NOT_EXPORTED))?;
        Some(shared)
            .filter(|shared| shared.topic.lock().is_local)
            .ok_or_else(|| Failure::Unavailable("the export is moving to another broker".to_owned()))
    }

    /// Returns the exported topics with their tables' names, sorted by topic.
    pub fn tables(&self) -> Vec<TableName> {
        let mut tables: Vec<_> =
            self.topics.lock().values().map(|entry| table_name(&entry.shared.topic.lock())).collect();
        tables.sort_by(|one, other| one.topic.cmp(&other.topic));
        tables
    }

    /// Returns the settings with which readers reach the tables' store.
    pub fn reader_config(&self) -> BTreeMap<String, String> {
        self.host.warehouse().map(|warehouse| warehouse.reader_config.clone()).unwrap_or_default()
    }

    /// Waits until a local export has all records of its topic. Returns the reason if it does not get them in time.
    #[klamm_env::boxed]
    pub async fn flush(&self, topic: &str) -> Result<Option<String>, Failure> {
        let shared = self.find_local(topic)?;
        let (topic, mut settled) = (shared.topic(), shared.settled_offsets.subscribe());
        let (clock, mut reason) = (&self.host.client.env().clock, CATCHING_UP);
        let wait = async {
            // Acknowledged records may be behind an open transaction.
            let mut ends = self.host.offsets(&topic, At::Latest, false).await?;
            let mut is_quiet = has_reached(&settled.borrow(), &ends);
            while !is_quiet {
                let quiet_at = clock.monotonic() + QUIET_TIME;
                while !has_reached(&settled.borrow_and_update(), &ends) {
                    shared.changed.notify_one();
                    let _ = settled.changed().await;
                    if shared.status.lock().message.is_some() && !has_reached(&settled.borrow(), &ends) {
                        return Ok(false);
                    }
                    sleep(FLUSH_INTERVAL).await;
                }
                sleep(quiet_at.saturating_sub(clock.monotonic())).await;
                let later = self.host.offsets(&topic, At::Latest, false).await?;
                (is_quiet, ends, reason) = (later == ends, later, STILL_WRITTEN);
            }
            Ok::<_, Error>(true)
        };
        Ok(match timeout(FLUSH_TIMEOUT, wait).await {
            Ok(Ok(true)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            _ => Some(shared.status.lock().message.clone().unwrap_or_else(|| reason.to_owned())),
        })
    }

    /// Starts a replay of a local export's error table, unless one is running. The status shows its end.
    pub fn replay(&self, topic: &str) -> Result<(), Failure> {
        let shared = self.find_local(topic)?;
        shared.status.lock().replay = Some(ReplayStatus { is_running: true, ..ReplayStatus::default() });
        shared.changed.notify_one();
        Ok(())
    }

    /// Returns the status of those of these topics that are exported, with their current lag.
    #[klamm_env::boxed]
    pub async fn status(&self, topics: &[String]) -> Vec<TableStatus> {
        let mut all = match topics {
            [only] => self.find(only).map(|shared| (only.clone(), shared)).into_iter().collect(),
            _ => self.by_name(),
        };
        let status = |shared: Arc<Shared>| async move {
            match shared.topic().is_local {
                true => shared.measure_lag(&self.host).await,
                false => shared.status.lock().clone(),
            }
        };
        let calls: Vec<_> = topics.iter().filter_map(|name| all.remove(name)).map(status).collect();
        let (mut statuses, mut counts) = (join_all(calls).await, BTreeMap::<_, usize>::new());
        let folded = |namespace: &str, table: &str| format!("{namespace}.{table}").to_ascii_lowercase();
        self.tables()
            .iter()
            .for_each(|name| *counts.entry(folded(&name.namespace, &name.table)).or_default() += 1);
        for status in statuses
            .iter_mut()
            .filter(|status| counts.get(&folded(&status.namespace, &status.table)) > Some(&1))
        {
            status.warnings.push(ExportWarning {
                message: SIMILAR_NAME.to_owned(),
                count: 1,
                partition: None,
                offset: None,
            });
        }
        statuses
    }

    /// Returns the status of the local exports, with the lag as it was last measured.
    pub fn cached_status(&self) -> Vec<TableStatus> {
        self.by_name()
            .values()
            .map(|shared| shared.status.lock().clone())
            .filter(|status| status.broker.is_some())
            .collect()
    }

    /// Reads a table's current metadata from the store.
    #[klamm_env::boxed]
    pub async fn load(&self, namespace: Namespace, topic: &str) -> Result<LoadedTable, Failure> {
        let shared = self.find(topic).ok_or_else(|| not_found(topic, NOT_EXPORTED))?;
        let table = self
            .read_table(namespace, &shared.topic())
            .await
            .map_err(|error| Failure::Unavailable(error.to_string()))?;
        table.ok_or_else(|| not_found(topic, "has no Iceberg table yet; see `klamm iceberg status`"))
    }

    async fn read_table(&self, namespace: Namespace, topic: &ExportedTopic) -> Result<Option<LoadedTable>> {
        let mut folder = self.host.table_folder(topic, None).await?;
        if namespace == Namespace::Errors {
            let Some((_, table)) = folder.metadata().await? else { return Ok(None) };
            folder = self.host.table_folder(topic, Some(&table)).await?;
        }
        let Some((version, bytes)) = folder.current().await? else { return Ok(None) };
        let metadata_location = folder.path(&metadata_name(version));
        let metadata = serde_json::from_slice(&bytes)
            .map_err(|error| Error::Damaged(metadata_location.clone(), error.into()))?;
        Ok(Some(LoadedTable { metadata_location, metadata, config: BTreeMap::new() }))
    }
}

fn not_found(topic: &str, reason: &str) -> Failure {
    Failure::NotFound(format!("topic {} {reason}", topic.escape_debug()))
}

fn table_name(topic: &ExportedTopic) -> TableName {
    let namespace = topic.namespace.as_deref().unwrap_or(Namespace::Topics.name()).to_owned();
    TableName { topic: topic.name.clone(), namespace, table: topic.table.clone() }
}

/// Runs an export, and reports a panic in its status. Parquet's decoders can panic at a damaged file.
async fn supervise(host: Arc<Host>, memory: Arc<Memory>, shared: Arc<Shared>) {
    let start = || Box::pin(Task::run(Arc::clone(&host), Arc::clone(&memory), Arc::clone(&shared)));
    while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
        shared.status.lock().message = Some("the export has panicked; see the broker's log".to_owned());
        shared.status.lock().state = ExportState::Failing;
        sleep(RESTART_DELAY).await;
    }
}

async fn refresh_offsets(host: &Host, shared: &Shared) -> Result<()> {
    if let Some((_, metadata)) = host.table_folder(&shared.topic(), None).await?.metadata().await? {
        *shared.offsets.lock() = Progress::of(&metadata)?.offsets;
    }
    Ok(())
}
