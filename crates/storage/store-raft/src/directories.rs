//! The data directories of a broker's replicas (`docs/adr/0094`). Each has a shared log of its own, and together they are one disk of the
//! cluster.
//!
//! Invariant: a group is in the table of every open directory before it writes a record. So the remaining directories know what a lost one
//! held, and such a replica does not start as if it were new.

mod open;
pub(crate) mod table;

use std::{collections::BTreeSet, io, path::PathBuf, sync::OnceLock};

use klamm_env::{Env, is_out_of_descriptors};
use klamm_model::ShardId;
use klamm_store::SpacePressure;
use parking_lot::Mutex;

pub(crate) use self::open::{OpenError, OpenedDirectories};
use self::table::{DirectoryTable, TABLE_FILE, TableFile};
use crate::{cluster::DiskIdentity, machine::ValueStorage};

/// One open directory.
pub(crate) struct ReplicaDirectory {
    pub(crate) id: u64,
    pub(crate) folder: PathBuf,
    pub(crate) storage: ValueStorage,
}

impl ReplicaDirectory {
    fn log_end(&self) -> (u64, u64) {
        (self.id, self.storage.log.durable().0)
    }
}

/// The open directories, of which there is at least one.
pub(crate) struct Directories {
    pub(crate) all: Vec<ReplicaDirectory>,
    /// None if there has never been a second directory.
    table: Mutex<Option<DirectoryTable>>,
    /// Serializes the writes of small files.
    changing: tokio::sync::Mutex<()>,
    /// The first error with which one of several directories has refused a small file. A directory without replicas writes nothing else.
    failure: OnceLock<String>,
    /// Serializes the choices of directories for new groups, so that each sees the earlier ones.
    choosing: tokio::sync::Mutex<()>,
    /// Tells whether a shard holds consumer groups instead of partitions.
    pub(crate) is_coordinator_shard: Mutex<Box<dyn Fn(ShardId) -> bool + Send>>,
}

impl Directories {
    /// Returns a group's directory. Returns None if the group has none yet, or has lost it.
    pub(crate) fn of(&self, group: u32) -> Option<&ReplicaDirectory> {
        match &*self.table.lock() {
            Some(table) => self.all.iter().find(|directory| table.groups.get(&group) == Some(&directory.id)),
            None => self.all.first(),
        }
    }

    /// Returns true if a group's replica was in a directory that is not open.
    pub(crate) fn is_lost(&self, group: u32) -> bool {
        self.table.lock().as_ref().is_some_and(|table| table.is_lost(group))
    }

    pub(crate) fn lost_groups(&self) -> Vec<u32> {
        let table = self.table.lock();
        table
            .iter()
            .flat_map(|table| table.groups.keys().copied().filter(|group| table.is_lost(*group)))
            .collect()
    }

    /// Returns the directory that a new replica of this group should get. One with ample space is preferred.
    pub(crate) fn choose(&self, group: u32) -> &ReplicaDirectory {
        let ample = self.all.iter().filter(|directory| directory.storage.log.pressure().is_none());
        let mut ids: Vec<u64> = ample.map(|directory| directory.id).collect();
        if ids.is_empty() {
            ids.extend(self.all.iter().map(|directory| directory.id));
        }
        let is_coordinator_shard = self.is_coordinator_shard.lock();
        let has_partitions =
            |group| ShardId(group) != ShardId::CLUSTER && !is_coordinator_shard(ShardId(group));
        let chosen = self.table.lock().as_ref().and_then(|table| table.choose(group, &ids, has_partitions));
        self.all.iter().find(|directory| Some(directory.id) == chosen).unwrap_or(&self.all[0])
    }

    /// Returns a group's directory, and first gives it one if it has none. The group must not be lost.
    pub(crate) async fn get_or_assign(&self, env: &Env, group: u32) -> io::Result<&ReplicaDirectory> {
        if let Some(directory) = self.of(group) {
            return Ok(directory);
        }
        let _guard = self.choosing.lock().await;
        let directory = self.choose(group);
        self.assign(env, group, directory).await.map(|()| directory)
    }

    /// Records in all directories that a group is in this one.
    pub(crate) async fn assign(&self, env: &Env, group: u32, directory: &ReplicaDirectory) -> io::Result<()> {
        let _guard = self.changing.lock().await;
        // A failed attempt uses up its version, because some directories may have it.
        let Some(mut table) = self.table.lock().as_mut().map(|table| {
            table.version += 1;
            table.clone()
        }) else {
            return Ok(());
        };
        table.groups.insert(group, directory.id);
        save_table(env, &table, &self.all).await.map_err(|error| self.record_failure(error))?;
        *self.table.lock() = Some(table);
        Ok(())
    }

    /// Records in all directories where each log ends, so that they can tell an old copy of one of them.
    pub(crate) async fn save_log_ends(&self, env: &Env) -> io::Result<()> {
        let _guard = self.changing.lock().await;
        let Some(saved) = self.table.lock().clone() else { return Ok(()) };
        let mut table = saved.clone();
        table.raise_log_ends(self.all.iter().map(ReplicaDirectory::log_end));
        if table != saved {
            save_table(env, &table, &self.all).await.map_err(|error| self.record_failure(error))?;
            *self.table.lock() = Some(table);
        }
        Ok(())
    }

    /// Writes the disk's identity into all directories.
    pub(crate) async fn save_identity(&self, env: &Env, identity: &DiskIdentity) -> io::Result<()> {
        let _guard = self.changing.lock().await;
        for ReplicaDirectory { folder, .. } in &self.all {
            identity.save(env, folder).await.map_err(|error| self.record_failure((folder.clone(), error)))?;
        }
        Ok(())
    }

    /// Remembers the error of a write unless it may pass, and adds the directory to its text.
    fn record_failure(&self, failure: (PathBuf, io::Error)) -> io::Error {
        let is_full = matches!(failure.1.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let may_pass = is_full || is_out_of_descriptors(&failure.1);
        let error = write_error(failure);
        if !may_pass && self.all.len() > 1 {
            self.failure.get_or_init(|| error.to_string());
        }
        error
    }

    /// Returns the error after which the broker must restart, so that it goes on without a directory.
    pub(crate) fn failure(&self) -> Option<&String> {
        self.failure.get()
    }

    /// Returns a number that only rises, unless all open directories are old copies. With one directory, it is the durable end of the log.
    pub(crate) fn durable_position(&self) -> u64 {
        match &*self.table.lock() {
            Some(table) => table.log_ends.values().sum(),
            None => self.all[0].storage.log.durable().0,
        }
    }

    /// Returns the space pressure of the fullest directory that has replicas.
    pub(crate) fn pressure(&self) -> Option<SpacePressure> {
        let is_used = |id| self.table.lock().as_ref().is_none_or(|table| table.is_used(id));
        let all = self
            .all
            .iter()
            .filter_map(|directory| directory.storage.log.pressure().filter(|_| is_used(directory.id)));
        all.min_by_key(|pressure| (!pressure.is_full, pressure.available_bytes))
    }

    /// Returns the pressure of the fullest directory, unless the group's own has ample space.
    pub(crate) fn pressure_of_group(&self, group: u32) -> Option<SpacePressure> {
        self.pressure().filter(|_| !self.has_ample_space(group))
    }

    pub(crate) fn groups_with_ample_space(&self) -> BTreeSet<u32> {
        let groups = Vec::from_iter(self.table.lock().iter().flat_map(|table| table.groups.keys().copied()));
        groups.into_iter().filter(|group| self.has_ample_space(*group)).collect()
    }

    fn has_ample_space(&self, group: u32) -> bool {
        self.all.len() > 1
            && self.of(group).is_some_and(|directory| directory.storage.log.pressure().is_none())
    }
}

async fn save_table(
    env: &Env,
    table: &DirectoryTable,
    directories: impl IntoIterator<Item = &ReplicaDirectory>,
) -> Result<(), (PathBuf, io::Error)> {
    for ReplicaDirectory { id, folder, .. } in directories {
        let file = TableFile { directory: *id, table: table.clone() };
        env.disk
            .replace(&folder.join(TABLE_FILE), &file.encode())
            .await
            .map_err(|error| (folder.clone(), error))?;
    }
    Ok(())
}

fn write_error((folder, error): (PathBuf, io::Error)) -> io::Error {
    io::Error::new(error.kind(), format!("can't write to {}: {error}", folder.display()))
}
