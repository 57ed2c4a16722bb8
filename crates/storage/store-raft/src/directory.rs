//! Opens one of the replicas' directories, and checks that no part of it is missing.
//!
//! The parts come into being in this order: the log's first entry, the `values` directory, an identity with a cluster, the groups' records.
//! So each proves that the earlier ones existed, and a part is created only if no later one is there.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_env::Env;
use klamm_model::Slot;
use klamm_store::{Journal, ShardStore};

use crate::{
    SHARED_LOG_SHARD_ID,
    cluster::{DiskIdentity, IDENTITY_FILE},
    files::ValueFiles,
    group_log::{GroupIndex, split_group_id},
    log::{LogError, SharedLog, claim},
    machine::ValueStorage,
};

const VALUES_FOLDER: &str = "values";
const ADVICE: &str =
    "start with an empty data folder and run `klamm cluster replace-disk`, or see docs/operate/recovery.md";

/// Why the replicas' directory can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectoryError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Log(LogError),
    #[error("{0}; {ADVICE}")]
    DamagedLog(LogError),
    #[error("their log is missing, although this disk is in a cluster; put it back, or {ADVICE}")]
    MissingLog,
    #[error("{} is missing; put it back, or {ADVICE}", .0.display())]
    Missing(PathBuf),
    #[error("entry {index} of shard {shard} is missing; {ADVICE}")]
    MissingEntry { shard: u32, index: u64 },
}

/// The contents of the replicas' directory.
pub(crate) struct Directory {
    pub(crate) storage: ValueStorage,
    pub(crate) groups: BTreeMap<u32, GroupIndex>,
}

impl Directory {
    /// Opens `folder`, whose shared log is in `store`, without the groups that are elsewhere. A new directory gets the broker's identity.
    pub(crate) async fn open(
        env: &Env,
        folder: &Path,
        store: ShardStore,
        file_bytes: u64,
        (broker_identity, is_elsewhere): (&DiskIdentity, &(dyn Fn(u32) -> bool + Sync)),
    ) -> Result<Self, DirectoryError> {
        let log_error = |error: LogError| match error.is_damage() {
            true => DirectoryError::DamagedLog(error),
            false => DirectoryError::Log(error),
        };
        let identity = DiskIdentity::find(env, folder).await?;
        let has_cluster = identity.as_ref().is_some_and(|identity| identity.cluster.is_some());
        // Opening the log appends an entry, which would hide the loss from the next start.
        if has_cluster && is_empty(&*store.journal).await.map_err(log_error)? {
            return Err(DirectoryError::MissingLog);
        }
        let mut groups = BTreeMap::<u32, GroupIndex>::new();
        let claim = claim(SHARED_LOG_SHARD_ID, 0, env.entropy.bytes16(), env.clock.wall_ms());
        let log = SharedLog::open(store.clone(), claim, file_bytes, |slot, record| {
            let (group, record) = split_group_id(record)?;
            if is_elsewhere(group) { Ok(()) } else { groups.entry(group).or_default().replay(slot, record) }
        });
        let log = log.await.map_err(log_error)?;
        if !groups.is_empty() {
            if !has_cluster {
                return Err(DirectoryError::Missing(folder.join(IDENTITY_FILE)));
            }
            if !env.disk.list(folder).await?.iter().any(|name| name == VALUES_FOLDER) {
                return Err(DirectoryError::Missing(folder.join(VALUES_FOLDER)));
            }
        }
        if let Some((shard, index)) =
            groups.iter().find_map(|(id, group)| Some((*id, group.first_missing_index()?)))
        {
            return Err(DirectoryError::MissingEntry { shard, index });
        }
        // A crash can have left this copy without the cluster, which the groups' records will require.
        if identity.is_none() || has_cluster != broker_identity.cluster.is_some() {
            env.disk.create_folder(folder).await?;
            broker_identity.save(env, folder).await?;
        }
        let storage = ValueStorage {
            log: Arc::new(log),
            files: ValueFiles::open(env, &folder.join(VALUES_FOLDER)).await?,
            tables: Arc::default(),
            relocation: Arc::default(),
            deletion_lock: Arc::default(),
        };
        Ok(Self { storage, groups })
    }
}

async fn is_empty(journal: &dyn Journal) -> Result<bool, LogError> {
    Ok(journal.head().await?.is_none() && journal.read(Slot(0), 1).await?.is_empty())
}
