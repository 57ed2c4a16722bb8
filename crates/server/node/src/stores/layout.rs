//! Refuses data folders that belong to another program, or that have lost a part.
//!
//! A part counts as lost only if something that is written after it exists, so an interrupted first start can be repeated. The order is:
//! `format`, shard 0, the other shards, their epochs in the metadata, `sql/`. In a cluster: `format`, then in `replicas/` the log's
//! folder, `identity`, the log's first file, `values/`. Until shard 0 exists, its folder has the empty file [`FIRST_START`].

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use klamm_cluster::{Cluster, ShardRole};
use klamm_env::{Disk, OpenMode};
use klamm_model::{Epoch, ShardId, StorageClass};
use klamm_store_file::{DataFolder, FolderError};

use super::{Place, Plan, REPLICAS, StoreError, shard_folders::ShardFolders};

/// Names by which the data folders of other programs are recognised.
const SIGNATURES: &[(&str, &[&str])] = &[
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

/// Tells an interrupted first start from a folder whose shards were all deleted.
const FIRST_START: &str = "first-start";

const RESTORE: &str = "put it back, or restore all stores from a backup; to go on without it, run `klamm storage salvage`; to start over, use empty directories";
const REPLACE: &str =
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
    Nowhere { shard: ShardId, folders: String },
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

/// The directories of this machine that a broker stores data in.
fn data_directories(plan: &Plan) -> BTreeSet<&Path> {
    let replicated = plan.cluster.as_ref().map(|cluster| cluster.folder.as_path());
    let places = plan.logs.iter().chain([&plan.meta, &plan.index]);
    places.filter_map(folder_of).chain(replicated).collect()
}

/// Creates the missing data directories, and closes them and the empty ones to other accounts.
pub(super) async fn create_private(disk: &dyn Disk, plan: &Plan) {
    for folder in data_directories(plan) {
        // Opening the directory reports why it can't be created or listed.
        let (Ok(()), Ok(names)) = (disk.create_folder(folder).await, disk.list(folder).await) else {
            continue;
        };
        if names.iter().all(|name| name == "lost+found")
            && let Err(error) = disk.make_private(folder).await
            && disk.is_public(folder).await.unwrap_or(true)
        {
            tracing::warn!(folder = %folder.display(), %error, "other accounts can read the data directory");
        }
    }
}

/// Checks what can be known without the metadata. Call it before anything is created.
pub(super) async fn check_folders(disk: &dyn Disk, plan: &Plan) -> Result<(), StoreError> {
    check_order(disk, plan).await?;
    for folder in data_directories(plan) {
        // Opening the folder creates it, or reports why it can't be listed.
        let Ok(names) = disk.list(folder).await else { continue };
        if let Some(command) = klamm_recovery::unfinished(&names) {
            return Err(LayoutError::Unfinished { folder: folder.to_owned(), command }.into());
        }
        check_owner(folder, &names)?;
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        if has("format") {
            DataFolder::refuse_newer(disk, folder).await?;
        }
        if has(REPLICAS) {
            check_replicas(disk, &folder.join(REPLICAS)).await?;
        }
        let later = names
            .iter()
            .find(|name| *name == "sql" || shard_of(name).is_some_and(|id| id != ShardId::CLUSTER));
        if let (true, Some(later), Some(meta)) = (has("format"), later, folder_of(&plan.meta)) {
            let evidence = format!("{} exists", folder.join(later).display());
            require_journal(disk, &DataFolder::shard_in(meta, ShardId::CLUSTER), evidence, RESTORE).await?;
        }
        if Some(folder) == folder_of(&plan.meta) && has("format") && !has(FIRST_START) && !has_data(&names) {
            return Err(LayoutError::Emptied(folder.to_owned()).into());
        }
    }
    Ok(())
}

/// Refuses several folders of which another than the expected one has the metadata. It would otherwise be reported as lost.
async fn check_order(disk: &dyn Disk, plan: &Plan) -> Result<(), LayoutError> {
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

/// Whether a folder has shard 0. Opening the folder reports why it can't be listed.
async fn has_metadata(disk: &dyn Disk, folder: &Path) -> bool {
    let names = disk.list(folder).await.unwrap_or_default();
    names.iter().any(|name| shard_of(name) == Some(ShardId::CLUSTER))
}

/// Marks a new folder of the metadata. Call it before the folder is opened.
pub(super) async fn begin_first_start(disk: &dyn Disk, plan: &Plan) -> Result<(), StoreError> {
    let Some(folder) = folder_of(&plan.meta) else { return Ok(()) };
    // Opening the folder reports why it can't be created or listed.
    let (Ok(()), Ok(names)) = (disk.create_folder(folder).await, disk.list(folder).await) else {
        return Ok(());
    };
    if names.iter().any(|name| name == "format") {
        return Ok(());
    }
    match disk.open(&folder.join(FIRST_START), OpenMode::Create).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(FolderError::Io { what: "write into the data folder", path: folder.to_owned(), error }.into())
        }
        _ => Ok(()),
    }
}

/// Removes the mark. Call it once shard 0 exists.
pub(super) async fn end_first_start(disk: &dyn Disk, plan: &Plan) -> Result<(), StoreError> {
    let Some(folder) = folder_of(&plan.meta) else { return Ok(()) };
    if !list(disk, folder).await?.iter().any(|name| name == FIRST_START) {
        return Ok(());
    }
    let path = folder.join(FIRST_START);
    Ok(disk.remove(&path).await.map_err(|error| FolderError::Io {
        what: "remove",
        path: path.clone(),
        error,
    })?)
}

/// Finds the shards with partitions in the folders of records.
pub(super) async fn find_shards(
    disk: &dyn Disk,
    plan: &Plan,
    cluster: &Cluster,
) -> Result<ShardFolders, StoreError> {
    let (folders, mut shards) = (plan.log_folders(), BTreeMap::<ShardId, usize>::new());
    for (index, folder) in folders.iter().enumerate() {
        for name in list(disk, folder).await? {
            let Some(id) = shard_of(&name) else { continue };
            if let Some(other) = shards.insert(id, index).filter(|other| *other != index) {
                let (first, second) = (DataFolder::shard_in(&folders[other], id), folder.join(name));
                return Err(LayoutError::Duplicate { first, second }.into());
            }
        }
    }
    shards.retain(|id, _| cluster.class_of(*id) == Some(StorageClass::Disk) || is_unknown(cluster, *id));
    Ok(ShardFolders::new(folders, shards))
}

/// A salvage may leave an empty shard that the metadata does not know. It is used again when a shard gets its number.
fn is_unknown(cluster: &Cluster, shard: ShardId) -> bool {
    shard != ShardId::CLUSTER && cluster.shard(shard).is_none()
}

/// Checks that the folders have every shard that was served from them, and no shards of lost metadata.
pub(super) async fn check_shards(
    disk: &dyn Disk,
    plan: &Plan,
    cluster: &Cluster,
    found: &ShardFolders,
) -> Result<(), StoreError> {
    let folders = plan.log_folders();
    let shards: Vec<_> = cluster.shards().collect();
    // An interrupted start resets the epochs. Partitions prove that an earlier start was complete.
    let has_partitions = shards.iter().any(|(_, shard)| shard.partitions > 0);
    for (id, shard) in &shards {
        let was_served = shard.epoch > Epoch(0);
        let (folder, is_needed, holds) = match shard.role {
            ShardRole::Groups => (folder_of(&plan.meta), was_served || has_partitions, "consumer groups"),
            ShardRole::Partitions(StorageClass::Disk) if folders.len() > 1 => {
                let is_needed = shard.partitions > 0 || was_served;
                if is_needed && found.get(*id).is_none() {
                    let names: Vec<_> = folders.iter().map(|folder| folder.display().to_string()).collect();
                    return Err(LayoutError::Nowhere { shard: *id, folders: names.join(" and ") }.into());
                }
                (found.get(*id), is_needed, "partitions")
            }
            ShardRole::Partitions(class) => {
                // A separate folder of records may be exchanged once it has no partitions.
                let place = plan.log(class);
                (
                    place.and_then(folder_of),
                    shard.partitions > 0 || was_served && place == Some(&plan.meta),
                    "partitions",
                )
            }
        };
        if let (true, Some(folder)) = (is_needed, folder) {
            let evidence = format!("the metadata says that it holds {holds}");
            require_journal(disk, &DataFolder::shard_in(folder, *id), evidence, RESTORE).await?;
        }
    }
    if shards.is_empty()
        && let Some((id, folder)) = found.iter().next()
    {
        let shard = DataFolder::shard_in(folder, id);
        return Err(LayoutError::Orphan { shard, meta: plan.meta.to_string() }.into());
    }
    Ok(())
}

/// Refuses another program's folder, unless Klamm has data in it already.
fn check_owner(folder: &Path, names: &[String]) -> Result<(), LayoutError> {
    for name in names {
        let Some(id) = stray_of(name) else { continue };
        if names.iter().any(|name| name == "format") && !names.iter().any(|name| shard_of(name) == Some(id)) {
            return Err(LayoutError::Stray(folder.join(name)));
        }
    }
    let foreign = SIGNATURES.iter().find_map(|(program, signatures)| {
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

/// A replica that kept its identity and lost its log would vote without its promises.
async fn check_replicas(disk: &dyn Disk, replicas: &Path) -> Result<(), StoreError> {
    let names = list(disk, replicas).await?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let exists = |name: &str| format!("{} exists", replicas.join(name).display());
    for (earlier, later) in [("log", "identity"), ("identity", "values")] {
        if has(later) && !has(earlier) {
            let part = replicas.join(earlier);
            return Err(LayoutError::Missing { part, evidence: exists(later), remedy: REPLACE }.into());
        }
    }
    if has("values") {
        require_journal(disk, &replicas.join("log"), exists("values"), REPLACE).await?;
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

/// The names in a folder; none if it does not exist.
async fn list(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, FolderError> {
    match disk.list(folder).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| FolderError::Io { what: "list", path: folder.to_owned(), error }),
    }
}

fn folder_of(place: &Place) -> Option<&Path> {
    match place {
        Place::Folder(folder) => Some(folder),
        Place::Memory | Place::Remote(..) => None,
    }
}

fn has_data(names: &[String]) -> bool {
    names.iter().any(|name| name == REPLICAS || shard_of(name).is_some())
}

/// The shard of `shard-0007`. `shard-7` is a partition of a Kafka topic.
fn shard_of(name: &str) -> Option<ShardId> {
    name.strip_prefix("shard-").filter(|number| number.len() >= 4)?.parse().ok().map(ShardId)
}

/// The shard of `shard-7.ID-stray`, which is how Kafka renames what it takes for an unknown partition.
fn stray_of(name: &str) -> Option<ShardId> {
    name.strip_prefix("shard-")?.strip_suffix("-stray")?.split('.').next()?.parse().ok().map(ShardId)
}
