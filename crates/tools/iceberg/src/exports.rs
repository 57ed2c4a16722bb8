//! A broker's view of all exported topics. It starts and stops their tasks, and responds to the private API and to retention.

use std::{collections::BTreeMap, mem, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use klamm_iceberg_api::{ExportState, Failure, LoadedTable, Namespace, TableStatus};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinSet, time::sleep};

use crate::{
    error::{Error, Result},
    export::Progress,
    host::{ExportedTopic, Host},
    memory::Memory,
    task::{Shared, Task},
    warehouse::metadata_name,
};

/// The minimum time between two reads of the offsets of a table that another broker writes.
const OFFSETS_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before an export starts again after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(60);

/// The exports of a broker. Dropping it stops them.
pub struct Exports {
    host: Arc<Host>,
    memory: Arc<Memory>,
    /// The exported topics, by id.
    topics: Mutex<BTreeMap<[u8; 16], Entry>>,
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
        })
    }

    /// Sets the cluster's exported topics, and starts and stops the local exports to match.
    pub fn update(&self, exported: Vec<ExportedTopic>) {
        let mut topics = self.topics.lock();
        let mut previous = mem::take(&mut *topics);
        for topic in exported {
            let is_same_export =
                |old: &ExportedTopic| (old.mode, old.is_local) == (topic.mode, topic.is_local);
            let entry = previous.remove(&topic.id).filter(|entry| is_same_export(&entry.shared.topic.lock()));
            let shared =
                &topics.entry(topic.id).or_insert(entry.unwrap_or_else(|| self.start(&topic))).shared;
            if mem::replace(&mut *shared.topic.lock(), topic.clone()) != topic {
                shared.changed.notify_one();
            }
        }
    }

    fn start(&self, topic: &ExportedTopic) -> Entry {
        let status = TableStatus {
            topic: topic.name.clone(),
            mode: topic.mode.name().to_owned(),
            state: if topic.is_local { ExportState::Starting } else { ExportState::Unassigned },
            broker: topic.is_local.then_some(self.host.broker),
            ..TableStatus::default()
        };
        let shared = Arc::new(Shared {
            topic: topic.clone().into(),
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

    /// Returns the sorted names of the exported topics.
    pub fn topics(&self) -> Vec<String> {
        self.by_name().into_keys().collect()
    }

    /// Returns the status of those of these topics that are exported, with their current lag.
    #[klamm_env::boxed]
    pub async fn status(&self, topics: &[String]) -> Vec<TableStatus> {
        let mut all = self.by_name();
        let status = |shared: Arc<Shared>| async move {
            match shared.topic().is_local {
                true => shared.measure_lag(&self.host).await,
                false => shared.status.lock().clone(),
            }
        };
        let calls: Vec<_> = topics.iter().filter_map(|name| all.remove(name)).map(status).collect();
        join_all(calls).await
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
        let not_found = |reason| Failure::NotFound(format!("topic {} {reason}", topic.escape_debug()));
        let shared = self
            .by_name()
            .remove(topic)
            .ok_or_else(|| not_found("has no Iceberg table; set klamm.iceberg.mode"))?;
        let table = self
            .read_table(namespace, &shared.topic())
            .await
            .map_err(|error| Failure::Unavailable(error.to_string()))?;
        table.ok_or_else(|| not_found("has no Iceberg table yet; see `klamm iceberg status`"))
    }

    async fn read_table(&self, namespace: Namespace, topic: &ExportedTopic) -> Result<Option<LoadedTable>> {
        let folder = self.host.table_folder(topic, namespace).await?;
        let Some((version, bytes)) = folder.current().await? else { return Ok(None) };
        let metadata_location = folder.path(&metadata_name(version));
        let metadata = serde_json::from_slice(&bytes)
            .map_err(|error| Error::Damaged(metadata_location.clone(), error.into()))?;
        Ok(Some(LoadedTable {
            metadata_location,
            metadata,
            config: self.host.warehouse()?.reader_config.clone(),
        }))
    }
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
    if let Some((_, metadata)) =
        host.table_folder(&shared.topic(), Namespace::Topics).await?.metadata().await?
    {
        *shared.offsets.lock() = Progress::of(&metadata)?.offsets;
    }
    Ok(())
}
