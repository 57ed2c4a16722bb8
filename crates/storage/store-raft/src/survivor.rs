//! Reads the last surviving disk of a cluster offline, and builds the records that make it a cluster of its own (`docs/adr/0027`). Nothing
//! here writes to the disk.
//!
//! Invariant: the new cluster gets a new id, and the disk a new number. So no call from an old broker is addressed to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::Env;
use klamm_machine::{Corrupt, Format as _};
use klamm_model::{BrokerId, ShardId, Slot};
use klamm_store::{
    Driver, Entry, Listing, Name, PutError, StorageError, Value, Written, flatten, value_bytes,
};

use crate::{
    ClusterDisk,
    cluster::{self, Cluster, DiskIdentity},
    codec::RaftFormat,
    command::ValueName,
    directories::table::{DirectoryTable, TABLE_FILE, TableFile},
    files::ValueFiles,
    founding::FOUNDERS_BLOB_PREFIX,
    group_log::{
        GroupIndex,
        forced::{OfflineLogReader, ReplayedGroup, snapshot_records, tombstone_record, value_record},
        split_group_id,
    },
    piece_table::PieceTables,
    pieces::Location,
    placement::{
        NodeInfo, Nodes,
        table::{PlacementTable, TABLE_BLOB_PREFIX},
    },
    single::ABANDONED_GROUP_PREFIX,
    state::State,
};

/// The gap between the old logs' last indexes and the new logs' first. Given two clusters, an empty broker of a release up to 0.1.3 joins
/// the one whose membership has the higher index.
const LOG_INDEX_GAP: u64 = 1 << 32;

/// The Raft logs of all groups on a disk, which are rebuilt by replaying its shared log.
#[derive(Debug, Default)]
pub struct RaftLogs {
    groups: BTreeMap<u32, GroupIndex>,
    /// The directory's number, and the broker's newest table.
    table: Option<TableFile>,
}

impl RaftLogs {
    /// Returns empty logs for each of a broker's directories for replicas, or None for one that was never used.
    ///
    /// # Errors
    /// If a table of the directories can't be read, or the broker has more directories than these.
    pub async fn of_directories(env: &Env, folders: &[PathBuf]) -> io::Result<Vec<Option<Self>>> {
        let mut files = Vec::new();
        for folder in folders {
            files.push(TableFile::find(env, folder).await?);
        }
        let Some(table) = DirectoryTable::newest(files.iter().flatten()) else {
            return Ok((0..folders.len()).map(|at| (at == 0).then(Self::default)).collect());
        };
        if table.members.len() > folders.len() {
            return Err(io::Error::other(format!(
                "its broker has {} data directories; name the others in cluster.data.dirs, and an empty directory for each lost one",
                table.members.len()
            )));
        }
        let logs = |file: TableFile| Self {
            groups: BTreeMap::new(),
            table: Some(TableFile { table: table.clone(), ..file }),
        };
        Ok(files.into_iter().map(|file| file.map(logs)).collect())
    }

    /// Replays the payload of the shared log's next entry of the kind `Records`.
    ///
    /// # Errors
    /// If this release can't decode it.
    pub fn replay(&mut self, slot: Slot, payload: Bytes) -> Result<(), Corrupt> {
        let (group, record) = split_group_id(payload)?;
        if self.table.as_ref().is_some_and(|own| own.table.is_elsewhere(group, own.directory)) {
            return Ok(());
        }
        self.groups.entry(group).or_default().replay(slot, record)
    }
}

/// The surviving disk of a cluster, opened offline, with all entries of its groups applied.
pub struct Survivor {
    disk: u64,
    info: NodeInfo,
    cluster: Cluster,
    placement: PlacementTable,
    groups: BTreeMap<u32, ReplayedGroup>,
    directories: Vec<SurvivingDirectory>,
    /// The index of each group's directory.
    holders: BTreeMap<u32, usize>,
}

struct SurvivingDirectory {
    log: Arc<dyn OfflineLogReader>,
    files: Arc<ValueFiles>,
    table: Option<TableFile>,
}

/// The data to write to one of several directories.
pub struct DirectoryWrites {
    /// The payloads of the entries to append to the shared log.
    pub records: Vec<Value>,
    /// The name and the new contents of each file that changes, beside the log. The identity is last.
    pub files: Vec<(&'static str, Bytes)>,
}

/// The data to write so that a surviving disk becomes a cluster of its own.
pub struct RecoveryWrites {
    /// The payloads of the entries to append to the shared log.
    pub records: Vec<Value>,
    /// The new contents of the file [`Survivor::IDENTITY_FILE`].
    pub identity: Bytes,
}

impl Survivor {
    /// The name of the file in the replicas' directory that identifies the disk and its cluster.
    pub const IDENTITY_FILE: &'static str = cluster::IDENTITY_FILE;

    /// Reads the replicas in a directory.
    ///
    /// # Errors
    /// If they can't be read, or the disk is not a member of a cluster.
    pub async fn read(
        env: &Env,
        folder: &Path,
        logs: RaftLogs,
        log: Arc<dyn OfflineLogReader>,
    ) -> io::Result<Self> {
        Self::read_directories(env, vec![(folder.to_owned(), logs, log)]).await
    }

    /// Like [`Self::read`], for all directories of a broker.
    ///
    /// # Errors
    /// As [`Self::read`], or if the directories belong to different brokers.
    pub async fn read_directories(
        env: &Env,
        all: Vec<(PathBuf, RaftLogs, Arc<dyn OfflineLogReader>)>,
    ) -> io::Result<Self> {
        let (mut identities, mut groups, mut holders, mut directories) =
            (Vec::new(), BTreeMap::new(), BTreeMap::new(), Vec::new());
        for (folder, logs, log) in all {
            let identity = DiskIdentity::read(env, &folder).await;
            identities.push(
                identity.map_err(|error| io::Error::other(format!("its identity can't be read: {error}")))?,
            );
            for (id, index) in &logs.groups {
                groups.insert(*id, index.apply_all(&*log).await?);
                holders.insert(*id, directories.len());
            }
            let files = Arc::new(ValueFiles::open_read_only(env, &folder.join("values")));
            directories.push(SurvivingDirectory { log, files, table: logs.table });
        }
        if identities.windows(2).any(|pair| pair[0].disk != pair[1].disk) {
            return Err(io::Error::other("its data directories belong to different brokers"));
        }
        let identity = identities
            .into_iter()
            .max_by_key(|identity| identity.cluster.as_ref().map(|cluster| cluster.version));
        let identity = identity.ok_or_else(|| io::Error::other("it has no replicas"))?;
        let cluster = identity.cluster.ok_or_else(|| io::Error::other("it has never been in a cluster"))?;
        let info = cluster.nodes.get(&identity.disk).cloned();
        let info = info.ok_or_else(|| io::Error::other("it was removed from its cluster"))?;
        let mut survivor = Self {
            disk: identity.disk,
            info,
            cluster,
            placement: PlacementTable::default(),
            groups,
            directories,
            holders,
        };
        let metadata = survivor.replica(ShardId::CLUSTER);
        // The placement only names brokers in the recovery's report, so a damaged one must not stop it.
        if let Some((name, _)) =
            metadata.state.values.range(PlacementTable::names_of(0..u64::MAX)).next_back()
            && let Ok(Some(value)) = metadata.read(name).await
        {
            survivor.placement = PlacementTable::decode(&value).unwrap_or_default();
        }
        Ok(survivor)
    }

    /// Returns the id of the broker that owns this disk.
    pub fn broker(&self) -> BrokerId {
        self.info.broker
    }

    /// Returns all disks that the identity file or any group's membership lists.
    fn nodes(&self) -> Nodes {
        let members = self.groups.values().flat_map(|group| &group.members);
        members.chain(&self.cluster.nodes).map(|(disk, info)| (*disk, info.clone())).collect()
    }

    /// Returns the cluster's other disks, sorted by broker id.
    pub fn other_disks(&self) -> Vec<ClusterDisk> {
        let others = self.nodes().into_iter().filter(|(disk, _)| *disk != self.disk);
        let mut others: Vec<_> = others
            .map(|(disk, info)| ClusterDisk {
                broker: info.broker,
                disk,
                address: info.address,
                is_leaving: info.is_leaving,
            })
            .collect();
        others.sort_by_key(|other| other.broker);
        others
    }

    /// Returns the other brokers that should have a replica of a shard.
    pub fn placement(&self, shard: ShardId) -> BTreeSet<BrokerId> {
        let disks = self
            .placement
            .disks_of(&self.cluster.nodes, shard.0)
            .into_iter()
            .filter(|disk| *disk != self.disk);
        disks.filter_map(|disk| Some(self.cluster.nodes.get(&disk)?.broker)).collect()
    }

    /// Returns the shards for which this disk has a journal.
    pub fn shards(&self) -> BTreeSet<ShardId> {
        let has_journal = |state: &State| matches!(state.values.keys().next(), Some(ValueName::Journal(_)));
        self.groups
            .iter()
            .filter(|(_, group)| has_journal(&group.state))
            .map(|(id, _)| ShardId(*id))
            .collect()
    }

    /// Returns this disk's replica of a shard, or an empty replica if it has none.
    pub fn replica(&self, shard: ShardId) -> LocalReplica {
        let state = self.groups.get(&shard.0).map(|group| group.state.clone()).unwrap_or_default();
        let SurvivingDirectory { log, files, .. } = &self.directories[self.holder(shard.0)];
        LocalReplica { state, log: Arc::clone(log), files: Arc::clone(files) }
    }

    /// Returns the index of a group's directory. A group without a replica gets the first one.
    fn holder(&self, group: u32) -> usize {
        self.holders.get(&group).copied().unwrap_or(0)
    }

    /// Builds the writes that make this disk the only member of all groups, and that append `journals` to their shards. A shard that has no
    /// replica here gets one. The first record must go to the slot `first` of the shared log.
    pub fn force_single_member(
        self,
        env: &Env,
        first: Slot,
        journals: &BTreeMap<ShardId, Vec<Entry>>,
    ) -> RecoveryWrites {
        let DirectoryWrites { records, mut files } =
            self.force_directories(env, &[first], journals).swap_remove(0);
        RecoveryWrites { records, identity: files.pop().expect("there is an identity").1 }
    }

    /// Like [`Self::force_single_member`], with a first slot and a result for each directory.
    pub fn force_directories(
        mut self,
        env: &Env,
        firsts: &[Slot],
        journals: &BTreeMap<ShardId, Vec<Entry>>,
    ) -> Vec<DirectoryWrites> {
        let (disk, info) = (env.entropy.u64().max(1), NodeInfo { is_leaving: false, ..self.info.clone() });
        let nodes = Nodes::from([(disk, info.clone())]);
        let mut superseded = self.nodes();
        let earlier = self.cluster.founders.iter().filter(|(_, info)| info.is_leaving);
        superseded.extend(earlier.map(|(disk, info)| (*disk, info.clone())));
        superseded.values_mut().for_each(|info| info.is_leaving = true);

        let mut values = Vec::<(u32, ValueName, Value)>::new();
        for (shard, entries) in journals {
            self.groups.entry(shard.0).or_default();
            for entry in entries {
                values.push((shard.0, ValueName::Journal(Name::Entry(entry.header.key)), entry.encode()));
            }
        }
        // Rewrite each group's founders. Without them, a joining broker would bootstrap the group again. With the old ones, a new group
        // would never start.
        for id in self.groups.keys().filter(|id| **id != 0) {
            let name = ValueName::Blob(format!("{FOUNDERS_BLOB_PREFIX}{id}").into());
            values.push((0, name, vec![RaftFormat::to_bytes::<Nodes>(&nodes).into()]));
        }
        let metadata = self.groups.entry(0).or_default();
        // Drop the given-up marks too, or the controller would discard shards that this disk now has.
        let is_stale = |name: &str| {
            [FOUNDERS_BLOB_PREFIX, ABANDONED_GROUP_PREFIX, TABLE_BLOB_PREFIX]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        };
        metadata.state.values.retain(|name, _| !matches!(name, ValueName::Blob(name) if is_stale(name)));
        let version = metadata.index + LOG_INDEX_GAP;

        let mut records = vec![Vec::new(); self.directories.len()];
        let mut table = self.directories[0].table.clone().map(|file| file.table);
        if table.is_some() {
            // The first directory may have outdated records of a group that it gets now.
            records[0].extend(
                self.groups
                    .keys()
                    .filter(|id| !self.holders.contains_key(id))
                    .map(|id| tombstone_record(*id)),
            );
        }
        for (id, name, value) in values {
            let at = self.holder(id);
            let (record, stored) = value_record(id, Slot(firsts[at].0 + records[at].len() as u64), &value);
            self.groups.entry(id).or_default().state.values.insert(name, stored);
            records[at].push(record);
        }
        for (id, group) in &self.groups {
            let term_and_index = (group.term + 1, group.index + LOG_INDEX_GAP);
            records[self.holder(*id)].extend(snapshot_records(
                *id,
                &group.state,
                term_and_index,
                (disk, &info),
            ));
        }
        let numbers = Vec::from_iter(
            self.directories.iter().filter_map(|directory| Some(directory.table.as_ref()?.directory)),
        );
        if let Some(table) = &mut table {
            table.version += 1;
            table.log_ends.clear();
            table.groups = self.groups.keys().map(|id| (*id, numbers[self.holder(*id)])).collect();
        }
        let cluster = Cluster { id: env.entropy.bytes16(), founders: superseded, nodes, version };
        let identity =
            DiskIdentity { disk, cluster: Some(cluster), peer_durable_slots: BTreeMap::new() }.encode();
        let writes = |(at, records)| {
            let table = table
                .clone()
                .map(|table| (TABLE_FILE, TableFile { directory: numbers[at], table }.encode().into()));
            DirectoryWrites {
                records,
                files: table.into_iter().chain([(Self::IDENTITY_FILE, identity.clone())]).collect(),
            }
        };
        records.into_iter().enumerate().map(writes).collect()
    }
}

/// The values of one group on a [`Survivor`]. It is also a read-only journal driver.
pub struct LocalReplica {
    state: State,
    log: Arc<dyn OfflineLogReader>,
    files: Arc<ValueFiles>,
}

impl LocalReplica {
    /// Reads a segment, an index or a snapshot chunk. Returns None if there is no blob with this name.
    ///
    /// # Errors
    /// If its bytes can't be read.
    pub async fn blob(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.read(&ValueName::Blob(name.into())).await
    }

    async fn read(&self, name: &ValueName) -> io::Result<Option<Bytes>> {
        let Some(stored) = self.state.values.get(name) else { return Ok(None) };
        let mut value = Value::new();
        let tables = PieceTables::default();
        for piece in tables.resolve(&self.files, stored.pieces()).await? {
            value.push(match piece.location {
                Location::Log { slot, offset } => self.log.payload(slot, offset, piece.bytes).await?,
                Location::Kept { file, offset } => self.log.file(file, offset, piece.bytes).await?,
                Location::File { number, offset } => {
                    self.files.read(number, offset..offset + piece.bytes).await?
                }
                Location::Table { .. } => {
                    return Err(io::Error::other("a piece table points into another one"));
                }
            });
        }
        if value_bytes(&value) as u64 != stored.bytes() {
            return Err(io::Error::other("a value of a replica has fewer bytes than were written"));
        }
        Ok(Some(flatten(value)))
    }
}

const READ_ONLY_MESSAGE: &str = "the replica is open for reading only";

#[async_trait]
impl Driver for LocalReplica {
    async fn put(&self, _: Name, _: Value, _: Written) -> Result<(), PutError> {
        Err(PutError::Refused(READ_ONLY_MESSAGE.to_owned()))
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let name = ValueName::Journal(name);
        let value =
            self.read(&name).await.map_err(|error| StorageError::failed("can't read the replica", error))?;
        Ok(value.map(|bytes| vec![bytes]))
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        Ok(self.state.journal_names().filter(|name| listing.includes(*name)).collect())
    }

    async fn delete(&self, _: &[Name]) -> Result<(), StorageError> {
        Err(StorageError::Unavailable(READ_ONLY_MESSAGE.to_owned()))
    }
}
