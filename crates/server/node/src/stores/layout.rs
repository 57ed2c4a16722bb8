//! Refuses data directories that belong to another program, or that have lost a part.
//!
//! A part counts as lost only if something that is written after it exists, so an interrupted first start can be repeated. The order is:
//! `format`, shard 0, the other shards, their epochs in the metadata, `sql/`. In a cluster: `format`, then in `replicas/` the log's
//! directory, `identity`, the log's first file, `values/`. Until shard 0 exists, its data directory has the empty file [`FIRST_START_MARKER`].

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use klamm_cluster::{Cluster, ShardRole};
use klamm_env::{Disk, OpenMode};
use klamm_model::{Epoch, ShardId, StorageClass};
use klamm_store_file::{DataFolder, FolderError};

use super::{REPLICAS_DIRECTORY, StoreError, StoreLocation, StorePlan, shard_folders::ShardFolders};

/// File names that identify the data directories of other programs.
const FOREIGN_SIGNATURES: &[(&str, &[&str])] = &[
    (
        "Apache Kafka",
        &[
            "meta.properties",
            "bootstrap.checkpoint",
            "__cluster_metadata-0",
            "__consumer_offsets-0",
            ".kafka_cleanshutdown",
            "cleaner-offset-checkpoint",
            "log-start-offset-checkpoint",
            "recovery-point-offset-checkpoint",
            "replication-offset-checkpoint",
        ],
    ),
    ("Redpanda", &[".redpanda_data_dir", "config_cache.yaml", "startup_log"]),
    ("ZooKeeper", &["myid", "version-2"]),
    ("PostgreSQL", &["PG_VERSION"]),
    ("MySQL", &["ibdata1"]),
    ("MongoDB", &["WiredTiger"]),
    ("Redis", &["dump.rdb", "appendonlydir", "appendonly.aof"]),
    ("RocksDB or LevelDB", &["CURRENT"]),
    ("MinIO", &[".minio.sys"]),
];

/// The marker file that distinguishes an interrupted first start from a directory whose shards were all deleted.
const FIRST_START_MARKER: &str = "first-start";

const RESTORE_REMEDY: &str = "put it back, or restore all stores from a backup; to go on without it, run `klamm storage salvage`; to start over, use empty directories";
const REPLACE_DISK_REMEDY: &str =
    "put it back, or start with an empty data directory and run `klamm cluster replace-disk`";

#[derive(Debug, thiserror::Error)]
enum LayoutError {
    #[error(
        "{} is a data directory of {program} (it has {name}), which Klamm can't read or share; choose an empty directory with --data",
        folder.display()
    )]
    Foreign { folder: PathBuf, program: &'static str, name: String },
    #[error(
        "{} is a shard that Apache Kafka renamed; stop Kafka, move the file `format` and all such shards to a directory of their own, \
         and name them shard-0000, shard-0001 and so on, each by its number",
        .0.display()
    )]
    Stray(PathBuf),
    #[error("{} is missing or empty, although {evidence}; {remedy}", part.display())]
    Missing { part: PathBuf, evidence: String, remedy: &'static str },
    #[error(
        "{} was used before and has no shards; put them back, or restore a backup; to start over, delete its file `format`",
        .0.display()
    )]
    Emptied(PathBuf),
    #[error(
        "{} is a shard that the metadata in {meta} does not know; name the store of its metadata with --meta, or choose an empty directory",
        shard.display()
    )]
    Orphan { shard: PathBuf, meta: String },
    #[error(
        "shard-{:04} is in none of the data directories {folders}, although the metadata says that it holds partitions; mount its disk and \
         name its directory, or restore all stores from a backup; to go on without it, run `klamm storage salvage`",
        shard.0
    )]
    ShardNotFound { shard: ShardId, folders: String },
    #[error(
        "{} and {} are the same shard; move the outdated one away, or leave out the directory of another broker",
        first.display(),
        second.display()
    )]
    Duplicate { first: PathBuf, second: PathBuf },
    #[error(
        "{} has the metadata, and {} has none; name the former first in --store, or with --meta",
        found.display(),
        expected.display()
    )]
    Misordered { found: PathBuf, expected: PathBuf },
    #[error("`{command}` was interrupted in {}; run it again", folder.display())]
    Unfinished { folder: PathBuf, command: &'static str },
}

impl From<LayoutError> for StoreError {
    fn from(error: LayoutError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// Returns the local directories in which a broker stores data.
fn data_directories(plan: &StorePlan) -> BTreeSet<&Path> {
    let replicated = plan.cluster.iter().flat_map(|cluster| cluster.folders()).map(PathBuf::as_path);
    let locations = plan.logs.iter().chain([&plan.meta, &plan.index]);
    locations.filter_map(folder_of).chain(replicated).collect()
}

/// Whether an entry of a data directory is one of Klamm's folders with records or secrets.
fn is_own_folder(name: &str) -> bool {
    let is_numbered =
        |prefix| name.strip_prefix(prefix).is_some_and(|number: &str| number.parse::<u64>().is_ok());
    [REPLICAS_DIRECTORY, "sql", "iceberg"].contains(&name)
        || parse_shard_directory(name).is_some()
        || ["salvage-", "recover-"].into_iter().any(is_numbered)
}

/// Creates the missing data directories, and closes them to other accounts. A directory with other files may be somebody's home, so there
/// only Klamm's own folders are closed.
pub(super) async fn create_private_directories(disk: &dyn Disk, plan: &StorePlan) {
    for folder in data_directories(plan) {
        // Opening the directory reports why it can't be created or listed.
        let (Ok(()), Ok(names)) = (disk.create_folder(folder).await, disk.list(folder).await) else {
            continue;
        };
        let whole = names.iter().all(|name| name == "lost+found").then(|| folder.to_owned());
        for folder in whole
            .into_iter()
            .chain(names.iter().filter(|name| is_own_folder(name)).map(|name| folder.join(name)))
        {
            if let Err(error) = disk.make_private(&folder).await
                && disk.is_public(&folder).await.unwrap_or(true)
            {
                tracing::warn!(folder = %folder.display(), %error, "other accounts can read the data directory");
            }
        }
    }
}

/// Runs the checks that need no metadata. Call it before anything is created.
pub(super) async fn check_folders(disk: &dyn Disk, plan: &StorePlan) -> Result<(), StoreError> {
    check_metadata_directory(disk, plan).await?;
    for folder in data_directories(plan) {
        // Opening the directory later creates it, or reports why it can't be listed.
        let Ok(names) = disk.list(folder).await else { continue };
        if let Some(command) = klamm_recovery::interrupted_command(&names) {
            return Err(LayoutError::Unfinished { folder: folder.to_owned(), command }.into());
        }
        check_not_foreign(folder, &names)?;
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if has("format") {
            DataFolder::reject_newer_format(disk, folder).await?;
        }
        // A broker with several directories goes on without a damaged one.
        if has(REPLICAS_DIRECTORY)
            && plan.cluster.as_ref().is_none_or(|cluster| cluster.further_folders.is_empty())
        {
            check_replicas_directory(disk, &folder.join(REPLICAS_DIRECTORY)).await?;
        }
        let later = names.iter().find(|name| {
            *name == "sql" || parse_shard_directory(name).is_some_and(|id| id != ShardId::CLUSTER)
        });
        if let (true, Some(later), Some(meta)) = (has("format"), later, folder_of(&plan.meta)) {
            let evidence = format!("{} exists", folder.join(later).display());
            require_journal(
                disk,
                &DataFolder::shard_dir_in(meta, ShardId::CLUSTER),
                evidence,
                RESTORE_REMEDY,
            )
            .await?;
        }
        if Some(folder) == folder_of(&plan.meta)
            && has("format")
            && !has(FIRST_START_MARKER)
            && !has_data(&names)
        {
            return Err(LayoutError::Emptied(folder.to_owned()).into());
        }
    }
    Ok(())
}

/// With several data directories, fails if the metadata is in another one than expected. It would otherwise be reported as lost.
async fn check_metadata_directory(disk: &dyn Disk, plan: &StorePlan) -> Result<(), LayoutError> {
    let Some(meta) = folder_of(&plan.meta) else { return Ok(()) };
    let folders = plan.log_folders();
    if folders.len() < 2 || has_metadata(disk, meta).await {
        return Ok(());
    }
    for found in folders {
        if has_metadata(disk, &found).await {
            return Err(LayoutError::Misordered { found, expected: meta.to_owned() });
        }
    }
    Ok(())
}

/// Whether a directory contains shard 0. A listing error is ignored here, because opening the directory reports it.
async fn has_metadata(disk: &dyn Disk, folder: &Path) -> bool {
    let names = disk.list(folder).await.unwrap_or_default();
    names.iter().any(|name| parse_shard_directory(name) == Some(ShardId::CLUSTER))
}

pub(super) async fn has_other_shards_than_metadata(
    disk: &dyn Disk,
    folder: &Path,
) -> Result<bool, FolderError> {
    Ok(list(disk, folder).await?.iter().any(|name| parse_shard_directory(name) > Some(ShardId::CLUSTER)))
}

/// Creates the first-start marker in a new metadata directory. Call it before the directory is opened.
pub(super) async fn begin_first_start(disk: &dyn Disk, plan: &StorePlan) -> Result<(), StoreError> {
    let Some(folder) = folder_of(&plan.meta) else { return Ok(()) };
    // Opening the directory reports why it can't be created or listed.
    let (Ok(()), Ok(names)) = (disk.create_folder(folder).await, disk.list(folder).await) else {
        return Ok(());
    };
    if names.iter().any(|name| name == "format") {
        return Ok(());
    }
    match disk.open(&folder.join(FIRST_START_MARKER), OpenMode::Create).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(FolderError::Io { what: "write into the data folder", path: folder.to_owned(), error }.into())
        }
        _ => Ok(()),
    }
}

/// Removes the first-start marker. Call it once shard 0 exists.
pub(super) async fn end_first_start(disk: &dyn Disk, plan: &StorePlan) -> Result<(), StoreError> {
    let Some(folder) = folder_of(&plan.meta) else { return Ok(()) };
    if !list(disk, folder).await?.iter().any(|name| name == FIRST_START_MARKER) {
        return Ok(());
    }
    let path = folder.join(FIRST_START_MARKER);
    Ok(disk.remove(&path).await.map_err(|error| FolderError::Io {
        what: "remove",
        path: path.clone(),
        error,
    })?)
}

/// Finds the partition shards in the data directories for records.
pub(super) async fn find_shards(
    disk: &dyn Disk,
    plan: &StorePlan,
    cluster: &Cluster,
) -> Result<ShardFolders, StoreError> {
    let (folders, mut shards) = (plan.log_folders(), BTreeMap::<ShardId, usize>::new());
    for (index, folder) in folders.iter().enumerate() {
        for name in list(disk, folder).await? {
            let Some(id) = parse_shard_directory(&name) else { continue };
            if let Some(other) = shards.insert(id, index).filter(|other| *other != index) {
                let (first, second) = (DataFolder::shard_dir_in(&folders[other], id), folder.join(name));
                return Err(LayoutError::Duplicate { first, second }.into());
            }
        }
    }
    shards
        .retain(|id, _| cluster.class_of(*id) == Some(StorageClass::Disk) || is_unknown_shard(cluster, *id));
    Ok(ShardFolders::new(folders, shards))
}

/// Whether the metadata does not know a shard. A salvage may leave such an empty shard, which is reused when a new shard gets its id.
fn is_unknown_shard(cluster: &Cluster, shard: ShardId) -> bool {
    shard != ShardId::CLUSTER && cluster.shard(shard).is_none()
}

/// Checks that the data directories have every shard that was served from them, and no shards whose metadata was lost.
pub(super) async fn check_shards_match_metadata(
    disk: &dyn Disk,
    plan: &StorePlan,
    cluster: &Cluster,
    found: &ShardFolders,
) -> Result<(), StoreError> {
    let folders = plan.log_folders();
    let shards: Vec<_> = cluster.shards().collect();
    // An interrupted start resets the epochs, so also treat existing partitions as proof that an earlier start completed.
    let has_partitions = shards.iter().any(|(_, shard)| shard.partitions > 0);
    for (id, shard) in &shards {
        let was_served = shard.epoch > Epoch(0);
        let (folder, is_needed, holds) = match shard.role {
            ShardRole::Groups => (folder_of(&plan.meta), was_served || has_partitions, "consumer groups"),
            ShardRole::Partitions(StorageClass::Disk) if folders.len() > 1 => {
                let is_needed = shard.partitions > 0 || was_served;
                if is_needed && found.get(*id).is_none() {
                    let names: Vec<_> = folders.iter().map(|folder| folder.display().to_string()).collect();
                    return Err(
                        LayoutError::ShardNotFound { shard: *id, folders: names.join(" and ") }.into()
                    );
                }
                (found.get(*id), is_needed, "partitions")
            }
            ShardRole::Partitions(class) => {
                // A separate directory for records may be replaced once it has no partitions.
                let location = plan.log(class);
                (
                    location.and_then(folder_of),
                    shard.partitions > 0 || was_served && location == Some(&plan.meta),
                    "partitions",
                )
            }
        };
        if let (true, Some(folder)) = (is_needed, folder) {
            let evidence = format!("the metadata says that it holds {holds}");
            require_journal(disk, &DataFolder::shard_dir_in(folder, *id), evidence, RESTORE_REMEDY).await?;
        }
    }
    if shards.is_empty()
        && let Some((id, folder)) = found.iter().next()
    {
        let shard = DataFolder::shard_dir_in(folder, id);
        return Err(LayoutError::Orphan { shard, meta: plan.meta.to_string() }.into());
    }
    Ok(())
}

/// Refuses another program's directory, unless Klamm already has data in it.
fn check_not_foreign(folder: &Path, names: &[String]) -> Result<(), LayoutError> {
    for name in names {
        let Some(id) = parse_stray_directory(name) else { continue };
        if names.iter().any(|name| name == "format")
            && !names.iter().any(|name| parse_shard_directory(name) == Some(id))
        {
            return Err(LayoutError::Stray(folder.join(name)));
        }
    }
    let foreign = FOREIGN_SIGNATURES.iter().find_map(|(program, signatures)| {
        names.iter().find(|name| signatures.contains(&name.as_str())).map(|name| (*program, name.clone()))
    });
    let Some((program, name)) = foreign else { return Ok(()) };
    if !has_data(names) {
        return Err(LayoutError::Foreign { folder: folder.to_owned(), program, name });
    }
    tracing::warn!(
        folder = %folder.display(),
        program,
        "the data folder is also another program's, which may rename or delete shards; move Klamm's files to a folder of their own"
    );
    Ok(())
}

/// Checks that no part of the replicas' directory is missing. A replica that kept its identity but lost its log would vote without
/// remembering its earlier votes and entries.
async fn check_replicas_directory(disk: &dyn Disk, replicas: &Path) -> Result<(), StoreError> {
    let names = list(disk, replicas).await?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let exists = |name: &str| format!("{} exists", replicas.join(name).display());
    for (earlier, later) in [("log", "identity"), ("identity", "values")] {
        if has(later) && !has(earlier) {
            let part = replicas.join(earlier);
            return Err(
                LayoutError::Missing { part, evidence: exists(later), remedy: REPLACE_DISK_REMEDY }.into()
            );
        }
    }
    if has("values") {
        require_journal(disk, &replicas.join("log"), exists("values"), REPLACE_DISK_REMEDY).await?;
    }
    Ok(())
}

async fn require_journal(
    disk: &dyn Disk,
    shard: &Path,
    evidence: String,
    remedy: &'static str,
) -> Result<(), StoreError> {
    let part = shard.join("journal");
    if list(disk, &part).await?.iter().any(|name| name.ends_with(".log")) {
        return Ok(());
    }
    Err(LayoutError::Missing { part, evidence, remedy }.into())
}

/// Lists the names in a directory. Returns none if it does not exist.
async fn list(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, FolderError> {
    match disk.list(folder).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| FolderError::Io { what: "list", path: folder.to_owned(), error }),
    }
}

fn folder_of(location: &StoreLocation) -> Option<&Path> {
    match location {
        StoreLocation::Folder(folder) => Some(folder),
        StoreLocation::Memory | StoreLocation::Remote(..) => None,
    }
}

fn has_data(names: &[String]) -> bool {
    names.iter().any(|name| name == REPLICAS_DIRECTORY || parse_shard_directory(name).is_some())
}

/// Parses the shard id from a name such as `shard-0007`. `shard-7` does not match, because it is a partition of a Kafka topic.
fn parse_shard_directory(name: &str) -> Option<ShardId> {
    name.strip_prefix("shard-").filter(|number| number.len() >= 4)?.parse().ok().map(ShardId)
}

/// Parses the shard id from `shard-7.ID-stray`, the name that Kafka gives to a directory that it takes for an unknown partition.
fn parse_stray_directory(name: &str) -> Option<ShardId> {
    name.strip_prefix("shard-")?.strip_suffix("-stray")?.split('.').next()?.parse().ok().map(ShardId)
}
