//! Opens the data directories and the replicas of a broker in a cluster on its own disks (`docs/adr/0094`).

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use klamm_env::Env;
use klamm_model::FormatLevel;
use klamm_store_file::{DataFolder, FileStore, FolderError, OpenError, OpenedStore, Options, SpaceMonitor};
use klamm_store_raft::{ReplicaLogs, Replicas, SHARED_LOG_SHARD_ID, Scale};
use tokio::sync::watch;

use super::{
    REPLICAS_DIRECTORY, StoreError, StorePlan, connect_to_store_error, fatal_handler, start_space_monitor,
    verify,
};
use crate::{
    Config,
    listen_hint::{PEER_SETTING, with_listen_hint},
    memory::MemoryBudget,
};

/// One connection to each peer carries the entries that this many cores produce.
const CORES_PER_BULK_CONNECTION: usize = 4;
const BULK_CONNECTIONS_MAX: usize = 8;
/// A broker writes faster with more cores, so a follower's short absence covers more files.
const CATCH_UP_FILES_PER_CORE: usize = 2;
const CATCH_UP_FILES_MAX: usize = 64;
/// The index of a file's entries takes memory, and a start reads the file. Each takes this many times its size from the memory budget.
const MEMORY_PER_CATCH_UP_FILE: u64 = 2;

/// An open data directory, with the store of its shared log.
pub(super) struct ReplicaFolder {
    pub(super) folder: DataFolder,
    pub(super) monitor: SpaceMonitor,
    pub(super) log: OpenedStore,
    /// Whether a failure of the directory stops the broker. A broker that is starting leaves it out instead.
    is_in_use: Arc<AtomicBool>,
}

fn scale(config: &Config, memory_bytes: u64, directories: usize) -> Scale {
    let cores = config.klamm_cores.and_then(|cores| usize::try_from(cores).ok()).unwrap_or(1);
    let affordable = memory_bytes / MEMORY_PER_CATCH_UP_FILE / config.klamm_journal_file_bytes.max(1);
    let files = cores
        .saturating_mul(CATCH_UP_FILES_PER_CORE)
        .min(usize::try_from(affordable).unwrap_or(usize::MAX) / directories);
    Scale {
        bulk_connections: (cores / CORES_PER_BULK_CONNECTION).clamp(1, BULK_CONNECTIONS_MAX),
        catch_up_files_max: files.min(CATCH_UP_FILES_MAX),
    }
}

async fn lock_folder(env: &Env, path: &Path) -> Result<DataFolder, StoreError> {
    let folder = DataFolder::open(&env.disk, path).await?;
    let names = env.disk.list(path).await.unwrap_or_default();
    if names.iter().any(|name| name.starts_with("shard-")) {
        return Err(StoreError::Refused(format!(
            "{} has the topics of a single broker; start it without --cluster and --seeds, or choose another directory with --data. \
             An empty cluster.seeds (KLAMM_CLUSTER_SEEDS=) keeps it alone despite Kafka's controller.quorum keys",
            path.display()
        )));
    }
    Ok(folder)
}

async fn open_log(
    env: &Env,
    config: &Config,
    folder: DataFolder,
    failure: &watch::Sender<Option<String>>,
    is_alone: bool,
) -> Result<ReplicaFolder, StoreError> {
    if !is_alone {
        folder.raise_format(&*env.disk, FormatLevel::OLDEST_SERVED).await?;
    }
    let monitor = start_space_monitor(env, &folder, config).await;
    let options = Options {
        file_bytes: config.klamm_journal_file_bytes,
        space: Some(monitor.space()),
        ..Options::default()
    };
    let (is_in_use, on_fatal) = (Arc::new(AtomicBool::new(is_alone)), fatal_handler(failure));
    let on_fatal = Arc::new({
        let is_in_use = Arc::clone(&is_in_use);
        move |reason| {
            if is_in_use.load(Ordering::Relaxed) {
                on_fatal(reason)
            } else {
                tracing::warn!(reason, "a data directory fails")
            }
        }
    });
    let path = folder.path().join(REPLICAS_DIRECTORY).join("log");
    let log = FileStore::open(Arc::clone(&env.disk), &path, SHARED_LOG_SHARD_ID, options, on_fatal).await?;
    Ok(ReplicaFolder { folder, monitor, log, is_in_use })
}

/// Returns true if the directory itself has failed, and not the configuration or the release.
fn is_disk_failure(error: &StoreError) -> bool {
    match error {
        StoreError::Folder(error) => matches!(error, FolderError::Io { .. } | FolderError::Format { .. }),
        StoreError::Open(error) => !matches!(error, OpenError::Newer { .. }),
        StoreError::Plan(_) | StoreError::Refused(_) => false,
    }
}

/// Opens the directories. Of several, those that have failed are added to `logs`.
async fn open_folders(
    env: &Env,
    plan: &StorePlan,
    config: &Config,
    failure: &watch::Sender<Option<String>>,
    logs: &mut ReplicaLogs,
) -> Result<Vec<ReplicaFolder>, StoreError> {
    let paths = Vec::from_iter(plan.cluster.iter().flat_map(|cluster| cluster.folders()));
    let is_alone = paths.len() == 1;
    let mut leave_out = |path: &Path, error: StoreError| {
        if is_alone || !is_disk_failure(&error) {
            return Err(error);
        }
        logs.failed.push((path.join(REPLICAS_DIRECTORY), error.to_string()));
        Ok(())
    };
    let (mut locked, mut opened) = (Vec::new(), Vec::new());
    for path in paths {
        match lock_folder(env, path).await {
            Ok(folder) => locked.push(folder),
            Err(error) => leave_out(path, error)?,
        }
    }
    for folder in locked {
        let path = folder.path().to_owned();
        match open_log(env, config, folder, failure, is_alone).await {
            Ok(folder) => opened.push(folder),
            Err(error) => leave_out(&path, error)?,
        }
    }
    Ok(opened)
}

/// Returns this broker's replicas, and the data directories that they use.
pub(super) async fn open_replicas(
    env: &Env,
    plan: &StorePlan,
    config: &Config,
    memory: &MemoryBudget,
    failure: &watch::Sender<Option<String>>,
) -> Result<(Vec<ReplicaFolder>, Arc<Replicas>), StoreError> {
    let (cluster, mut logs) =
        (plan.cluster.as_ref().expect("a plan with replicas has a cluster"), ReplicaLogs::default());
    let mut folders = open_folders(env, plan, config, failure, &mut logs).await?;
    let replicas_path = |opened: &ReplicaFolder| opened.folder.path().join(REPLICAS_DIRECTORY);
    logs.opened = folders.iter().map(|opened| (replicas_path(opened), opened.log.store.clone())).collect();
    let spaces = Vec::from_iter(folders.iter().map(|opened| opened.monitor.space()));
    let peer_listen = &cluster.listen;
    let listener = env.net.listen(peer_listen).await.map_err(|error| {
        let error = with_listen_hint(error, PEER_SETTING);
        StoreError::Refused(format!(
            "can't listen for the other brokers of the cluster on {peer_listen}: {error}"
        ))
    })?;
    let settings = klamm_store_raft::Settings {
        address: cluster.address.clone(),
        seeds: cluster.seeds.clone(),
        expected_brokers: cluster.expected_brokers,
        broker_id: cluster.broker_id,
        rack: config.broker_rack.clone(),
        secret: config.cluster_secret.clone(),
        file_bytes: config.klamm_journal_file_bytes,
        copy_rate: config.follower_replication_throttled_rate,
        verify: verify::is_blob_intact,
        index_name: verify::index_blob_name,
        // A copy does not tell its directory. Each monitor only measures its disk sooner.
        on_copied: Box::new({
            let spaces = spaces.clone();
            move |bytes| spaces.iter().for_each(|space| space.consumed(bytes))
        }),
        scrub_interval: Duration::from_millis(config.klamm_scrub_interval_ms),
        scrub_rate: config.klamm_scrub_bytes_per_second,
        entries_memory: Arc::clone(&memory.replica_entries),
        copies_max: memory.copies_max,
        on_fatal: Box::new({
            let on_fatal = fatal_handler(failure);
            move |reason| on_fatal(reason)
        }),
    };
    let scale = scale(config, memory.total_bytes, cluster.folders().count());
    let opened = klamm_store_raft::open_directories(env.clone(), logs, listener, settings, scale).await;
    let replicas = opened.map_err(connect_to_store_error)?;
    folders.retain(|opened| replicas.directories().contains(&replicas_path(opened).as_path()));
    folders.iter().for_each(|opened| opened.is_in_use.store(true, Ordering::Relaxed));
    replicas.reserve_free_bytes(move || spaces.iter().map(|space| space.free_bytes_min()).max().unwrap_or(0));
    replicas.set_erasure_interval(Duration::from_millis(config.klamm_erase_interval_ms));
    Ok((folders, replicas))
}

#[test]
fn limits_follow_the_cores_and_the_memory() {
    let limits = |cores, gibibytes: u64, directories| {
        let scale =
            scale(&Config { klamm_cores: Some(cores), ..Config::default() }, gibibytes << 30, directories);
        (scale.bulk_connections, scale.catch_up_files_max)
    };
    assert_eq!(
        [limits(2, 8, 1), limits(16, 8, 1), limits(16, 1, 1), limits(64, 32, 1), limits(64, 8, 4)],
        [(1, 4), (4, 32), (4, 8), (8, 64), (8, 16)]
    );
}
