//! Opens a broker's directories, and checks that they belong together. A damaged directory is left out if another one knows the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::OnceLock,
};

use klamm_env::Env;
use klamm_model::{ShardId, Slot};
use klamm_store::ShardStore;
use parking_lot::Mutex;

use super::{
    Directories, ReplicaDirectory, save_table,
    table::{DirectoryTable, TABLE_FILE, TableFile},
    write_error,
};
use crate::{
    cluster::DiskIdentity,
    directory::{Directory, DirectoryError},
    group_log::GroupIndex,
};

/// Why a broker's directories can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("the replicas in {}: {error}", folder.display())]
    Directory { folder: PathBuf, error: DirectoryError },
    #[error("{} and {} belong to different brokers; empty the outdated one, or leave it out", .0.display(), .1.display())]
    Foreign(PathBuf, PathBuf),
    #[error("{} is a copy of {}; empty the outdated one, or leave it out", .0.display(), .1.display())]
    Copy(PathBuf, PathBuf),
    #[error("{} is an old copy, or its disk lost what was durable; empty it", .0.display())]
    Outdated(PathBuf),
    #[error(
        "the only replica of shard {0} is in a data directory that has failed or is missing; put that directory back, or give up the \
         shard's records: empty all directories of this broker, and run `klamm cluster replace-disk`"
    )]
    OnlyReplica(u32),
    #[error(transparent)]
    Table(#[from] io::Error),
}

/// The contents of a broker's directories.
pub(crate) struct OpenedDirectories {
    pub(crate) identity: DiskIdentity,
    pub(crate) directories: Directories,
    pub(crate) groups: BTreeMap<u32, GroupIndex>,
}

/// A directory whose small files have been read.
struct Candidate {
    folder: PathBuf,
    store: ShardStore,
    identity: Option<DiskIdentity>,
    table: Option<TableFile>,
}

impl Candidate {
    /// Returns true if the log ends before a slot that the table knows to be durable. Opening the log would append an entry, which could
    /// hide that from the next start.
    async fn is_outdated(&self, table: Option<&DirectoryTable>) -> bool {
        let known = self.table.as_ref().and_then(|own| table?.log_ends.get(&own.directory).copied());
        let Some(known) = known else { return false };
        // Opening an unreadable log reports its error.
        self.store.journal.tail().await.is_ok_and(|tail| tail.next.slot < Slot(known))
    }
}

async fn inspect(env: &Env, folder: PathBuf, store: ShardStore) -> Result<Candidate, OpenError> {
    let read = async { Ok((DiskIdentity::find(env, &folder).await?, TableFile::find(env, &folder).await?)) };
    match read.await {
        Ok((identity, table)) => Ok(Candidate { folder, store, identity, table }),
        Err(error) => Err(OpenError::Directory { folder, error: DirectoryError::Io(error) }),
    }
}

/// Returns the newest identity, with everything that any copy knows about the peers. Fails if the directories don't belong together.
fn common_identity(candidates: &[Candidate]) -> Result<Option<DiskIdentity>, OpenError> {
    for (number, one) in candidates.iter().enumerate() {
        for other in &candidates[..number] {
            let folders = || (one.folder.clone(), other.folder.clone());
            if one
                .identity
                .as_ref()
                .zip(other.identity.as_ref())
                .is_some_and(|(one, other)| one.disk != other.disk)
            {
                return Err(OpenError::Foreign(folders().0, folders().1));
            }
            if one
                .table
                .as_ref()
                .zip(other.table.as_ref())
                .is_some_and(|(one, other)| one.directory == other.directory)
            {
                return Err(OpenError::Copy(folders().0, folders().1));
            }
        }
    }
    let copies = || candidates.iter().filter_map(|candidate| candidate.identity.as_ref());
    let Some(newest) = copies().max_by_key(|copy| copy.cluster.as_ref().map(|cluster| cluster.version))
    else {
        return Ok(None);
    };
    let mut identity = newest.clone();
    for (disk, slot) in copies().flat_map(|copy| &copy.peer_durable_slots) {
        let known = identity.peer_durable_slots.entry(*disk).or_default();
        *known = (*known).max(*slot);
    }
    Ok(Some(identity))
}

impl OpenedDirectories {
    /// Opens the replicas' directories, each with the store of its shared log. `failures` are those that the caller could not open.
    pub(crate) async fn open(
        env: &Env,
        logs: Vec<(PathBuf, ShardStore)>,
        mut failures: Vec<OpenError>,
        file_bytes: u64,
    ) -> Result<Self, OpenError> {
        let mut candidates = Vec::new();
        for (folder, store) in logs {
            match inspect(env, folder, store).await {
                Ok(candidate) => candidates.push(candidate),
                Err(error) => failures.push(error),
            }
        }
        let identity = common_identity(&candidates)?;
        let table =
            DirectoryTable::newest(candidates.iter().filter_map(|candidate| candidate.table.as_ref()));
        // Only a table tells which replicas a failed directory has.
        let check = |failures: &mut Vec<OpenError>, has_others: bool| match has_others && table.is_some() {
            true => Ok(()),
            false => failures.pop().map_or(Ok(()), Err),
        };
        let is_table_everywhere = candidates.iter().all(|candidate| {
            candidate
                .table
                .as_ref()
                .zip(table.as_ref())
                .is_some_and(|(own, table)| own.table.has_layout_of(table))
        });
        check(&mut failures, !candidates.is_empty())?;
        let identity = identity.unwrap_or_else(|| DiskIdentity::new(env));
        let (mut all, mut groups, mut holders) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for candidate in candidates {
            if candidate.is_outdated(table.as_ref()).await {
                failures.push(OpenError::Outdated(candidate.folder));
                continue;
            }
            let Candidate { folder, store, table: own_table, .. } = candidate;
            // A single directory gets its number with its first table.
            let id = own_table.as_ref().map_or(0, |file| file.directory);
            let is_elsewhere = |group| {
                own_table.is_some() && table.as_ref().is_some_and(|table| table.is_elsewhere(group, id))
            };
            let opened = Directory::open(env, &folder, store, file_bytes, (&identity, &is_elsewhere)).await;
            let opened = opened.and_then(|opened| {
                let has_replicas = !opened.groups.is_empty() && own_table.is_none();
                match has_replicas && (table.is_some() || !groups.is_empty()) {
                    true => Err(DirectoryError::Missing(folder.join(TABLE_FILE))),
                    false => Ok(opened),
                }
            });
            match opened {
                Ok(Directory { storage, groups: own }) => {
                    holders.extend(own.keys().map(|group| (*group, all.len())));
                    groups.extend(own);
                    all.push(ReplicaDirectory { id, folder, storage });
                }
                Err(error) => failures.push(OpenError::Directory { folder, error }),
            }
        }
        check(&mut failures, !all.is_empty())?;
        // The cluster treats such a shard as offline only while its broker is down.
        let is_open = |id: &u64| all.iter().any(|directory| directory.id == *id);
        let mut placed = table.iter().flat_map(|table| &table.groups);
        if let Some((group, _)) =
            placed.find(|(group, holder)| ShardId(**group).is_single() && !is_open(holder))
        {
            for error in failures {
                tracing::warn!(reason = %error, "a data directory fails");
            }
            return Err(OpenError::OnlyReplica(*group));
        }
        for error in failures {
            tracing::error!(%error, "a data directory has failed; this broker goes on without it");
        }
        let table = match table.or_else(|| (all.len() > 1).then(DirectoryTable::default)) {
            Some(table) => Some(update_table(env, table, &mut all, &holders, is_table_everywhere).await?),
            None => None,
        };
        let directories = Directories {
            all,
            table: Mutex::new(table),
            changing: tokio::sync::Mutex::default(),
            failure: OnceLock::new(),
            choosing: tokio::sync::Mutex::default(),
            is_coordinator_shard: Mutex::new(Box::new(|_| false)),
        };
        Ok(Self { identity, directories, groups })
    }
}

/// Numbers the new directories, and records the open ones as the members. `holders` has the index of each replayed group's directory.
async fn update_table(
    env: &Env,
    mut table: DirectoryTable,
    all: &mut [ReplicaDirectory],
    holders: &BTreeMap<u32, usize>,
    is_everywhere: bool,
) -> io::Result<DirectoryTable> {
    for directory in all.iter_mut().filter(|directory| directory.id == 0) {
        directory.id = env.entropy.u64().max(1);
    }
    let members: BTreeSet<u64> = all.iter().map(|directory| directory.id).collect();
    let before = table.clone();
    table.members = members;
    table.groups.extend(holders.iter().map(|(group, at)| (*group, all[*at].id)));
    // A broker must be able to start on a full disk.
    if is_everywhere && table == before {
        return Ok(table);
    }
    table.version += 1;
    table.raise_log_ends(all.iter().map(ReplicaDirectory::log_end));
    // A directory with replicas must have its number before another one's table names it.
    let mut order: Vec<_> = all.iter().enumerate().collect();
    order.sort_by_key(|(at, _)| !holders.values().any(|holder| holder == at));
    save_table(env, &table, Vec::from_iter(order.into_iter().map(|(_, directory)| directory)))
        .await
        .map(|()| table)
        .map_err(write_error)
}
