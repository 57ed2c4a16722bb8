//! Plans the recovery of a cluster from one of its disks.
//!
//! Each shard is read from this disk's replica, which may lack the newest entries. One new file of each shared Raft log holds both the
//! records that reconcile the shards, and the snapshots that make this disk the only member of every Raft group. The disk also gets a new
//! identity.

mod replica;
mod shared_log;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_cluster::{Cluster, ClusterRecord, ShardRole};
use klamm_env::Env;
use klamm_model::{Replica, ShardId, StorageClass};
use klamm_store::{EntryHash, EntryKind, Key, SegmentId, Tail};
use klamm_store_file::offline::{encode_journal, journal_path};
use klamm_store_raft::{DirectoryWrites, RaftLogs, SHARED_LOG_SHARD_ID, Survivor};

use self::shared_log::SharedLog;
use crate::{
    RecoveryError, Repair, Report,
    chain::{EntryChain, RepairOwner},
    folder::{DataDirectory, REPLICAS_DIRECTORY, RepairKind},
    reconcile::reconcile,
    repair::{FileContents, FileReplacementPlan},
    replay::CommittedTransactions,
    report,
    shards::RecoveredShards,
};

/// The storage classes whose journals are on the disks of the brokers.
const RAFT_STORAGE_CLASSES: [StorageClass; 2] = [StorageClass::Replicated, StorageClass::Tiered];

/// Plans the conversion of the disk in `data` into a cluster of one broker, without changing any file. Returns None if it already is the
/// only disk of its cluster. `class` is the storage class for shards that are on the disk but missing from its metadata.
///
/// # Errors
/// If the data directory is in use, belongs to a standalone broker or was written by a newer release, or if the disk is damaged or lacks
/// the metadata, or if the broker has more directories than `data` and `further`.
#[klamm_env::boxed]
pub async fn recover(
    env: &Env,
    data: &Path,
    further: &[PathBuf],
    class: StorageClass,
) -> Result<Option<Repair>, RecoveryError> {
    let mut folders = vec![DataDirectory::open(env, data).await?];
    for path in further {
        folders.push(DataDirectory::open(env, path).await?);
    }
    if folders[0].has(&RepairKind::Recover.marker_file_name()) {
        return Repair::resume(env, RepairKind::Recover, folders).await.map(Some);
    }
    if !folders.iter().any(|folder| folder.has(REPLICAS_DIRECTORY)) {
        let is_empty = folders[0].shards().is_empty();
        return Err(if is_empty {
            RecoveryError::NoData(data.to_owned())
        } else {
            RecoveryError::NotReplicated(data.to_owned())
        });
    }
    let replicas = Vec::from_iter(folders.iter().map(|folder| folder.path.join(REPLICAS_DIRECTORY)));
    let raft_logs = RaftLogs::of_directories(env, &replicas)
        .await
        .map_err(|error| RecoveryError::survivor(data, error))?;
    let (mut directories, mut ends) = (Vec::new(), Vec::new());
    for (number, raft_logs) in raft_logs.into_iter().enumerate() {
        let Some(raft_logs) = raft_logs else { continue };
        let (log, raft_logs) =
            SharedLog::read(env, &folders[number].path, &replicas[number].join("log"), raft_logs).await?;
        ends.push(LogEnd {
            folder: number,
            next: log.next,
            hash: log.hash,
            is_taken: log.has_file(log.next.slot),
        });
        directories.push((replicas[number].clone(), raft_logs, Arc::new(log) as _));
    }
    let survivor = Survivor::read_directories(env, directories).await;
    let survivor = survivor.map_err(|error| RecoveryError::survivor(data, error))?;
    if survivor.other_disks().is_empty() {
        return Ok(None);
    }

    let (mut shards, tails) = Box::pin(read_shards(&survivor, data)).await?;
    let (owner, mut report) = (shards.next_owner(env), initial_report(&survivor, &shards));
    reconcile(&mut shards, class, env, &owner, &mut report);
    remove_brokers(&mut shards, &survivor, env, &owner, &mut report);
    let mut journals = BTreeMap::new();
    for (shard, tail) in tails {
        let mut chain = EntryChain::take_over(shard, owner, tail.next, tail.hash);
        chain.push_records(shards.amendments(shard));
        journals.insert(shard, chain.entries);
    }

    let firsts = Vec::from_iter(ends.iter().map(|end| end.next.slot.next()));
    let mut exchange = FileReplacementPlan::default();
    for (end, writes) in ends.iter().zip(survivor.force_directories(env, &firsts, &journals)) {
        end.plan_writes(writes, owner, &mut exchange);
    }
    Repair::plan(env, RepairKind::Recover, folders, exchange, report).await.map(Some)
}

/// The end of one directory's shared log.
struct LogEnd {
    /// The index of the data directory.
    folder: usize,
    next: Key,
    hash: EntryHash,
    /// True if a file starts at the next slot. It has no entries.
    is_taken: bool,
}

impl LogEnd {
    fn plan_writes(&self, writes: DirectoryWrites, owner: RepairOwner, exchange: &mut FileReplacementPlan) {
        let Self { folder, next, hash, is_taken } = *self;
        let mut chain = EntryChain::take_over(
            SHARED_LOG_SHARD_ID,
            RepairOwner { epoch: next.epoch.next(), ..owner },
            next,
            hash,
        );
        writes.records.into_iter().for_each(|record| chain.push(EntryKind::Records, record));
        let file =
            (folder, format!("{REPLICAS_DIRECTORY}/log/{}", journal_path(SegmentId::sealed(next.slot))));
        exchange.move_aside.extend(is_taken.then(|| file.clone()));
        exchange.install.push((
            file,
            FileContents::Bytes(encode_journal(SHARED_LOG_SHARD_ID, next.slot, &chain.entries)),
        ));
        for (name, bytes) in writes.files {
            exchange.replace_startup_file(
                (folder, format!("{REPLICAS_DIRECTORY}/{name}")),
                true,
                bytes.to_vec(),
            );
        }
    }
}

/// Loads all durable shards, and returns them with the tails of their journals. A shard without a replica on this disk is empty.
async fn read_shards(
    survivor: &Survivor,
    data: &Path,
) -> Result<(RecoveredShards, BTreeMap<ShardId, Tail>), RecoveryError> {
    let (metadata, tail) = replica::replay_local_replica::<Cluster>(
        survivor,
        data,
        ShardId::CLUSTER,
        &mut CommittedTransactions::new(),
    )
    .await?;
    let cluster = metadata.machine.clone();
    if cluster.id().is_none() {
        let brokers = report::join_with_commas(survivor.placement(ShardId::CLUSTER));
        return Err(RecoveryError::survivor(
            data,
            format!("it has no replica of the metadata, which brokers {brokers} should have"),
        ));
    }
    let (mut shards, mut tails) =
        (RecoveredShards::new(metadata), BTreeMap::from([(ShardId::CLUSTER, tail)]));
    for id in cluster.group_shards() {
        let (state, tail) = replica::replay_local_replica(survivor, data, id, &mut shards.commits).await?;
        shards.add_groups(id, state);
        tails.insert(id, tail);
    }
    let mut ids = survivor.shards();
    ids.retain(|id| !tails.contains_key(id));
    for (id, shard) in cluster.shards() {
        match shard.role {
            ShardRole::Partitions(class) if RAFT_STORAGE_CLASSES.contains(&class) => ids.extend([id]),
            ShardRole::Partitions(class) if class.is_durable() && shard.partitions > 0 => {
                return Err(RecoveryError::Stores(format!(
                    "the cluster has topics of the storage class {}; only a cluster whose journals are all on its disks is recovered",
                    class.name()
                )));
            }
            _ => {}
        }
    }
    for id in ids {
        let (state, tail) = replica::replay_local_replica(survivor, data, id, &mut shards.commits).await?;
        shards.partitions.insert(id, state);
        tails.insert(id, tail);
    }
    Ok((shards, tails))
}

/// Starts the report with the findings about the other disks, the shards that this disk lacks, and the object store.
fn initial_report(survivor: &Survivor, shards: &RecoveredShards) -> Report {
    let (cluster, present, mut report) = (&shards.metadata.machine, survivor.shards(), Report::default());
    let peers =
        survivor.other_disks().into_iter().map(|other| format!("{} at {}", other.broker, other.address));
    report.found.push(format!(
        "this is the disk of broker {}; the other brokers are {}",
        survivor.broker(),
        report::join_with_commas(peers)
    ));
    report
        .at_risk
        .push("whatever the other brokers acknowledged while this disk was behind or stopped".to_owned());
    for shard in
        shards.groups.keys().chain(shards.partitions.keys()).filter(|shard| !present.contains(*shard))
    {
        let brokers = report::join_with_commas(survivor.placement(*shard));
        report
            .found
            .push(format!("shard {shard}: this disk has no replica; brokers {brokers} should have one"));
        if shards.groups.contains_key(shard) {
            report.lost.push(format!("shard {shard}: all of its groups, with their committed offsets; their names are not on this disk"));
        }
    }
    if cluster.first_unhomed_shard(StorageClass::Tiered).is_some() {
        report.at_risk.push(
            "tiered topics: the broker deletes the objects that this disk does not know, and misses those that were merged without it; \
             copy the bucket before it starts"
                .to_owned(),
        );
    }
    report
}

/// Unregisters all brokers from the metadata, and makes this one the controller and the only replica. It registers again when it starts.
fn remove_brokers(
    shards: &mut RecoveredShards,
    survivor: &Survivor,
    env: &Env,
    owner: &RepairOwner,
    report: &mut Report,
) {
    let (cluster, broker) = (shards.metadata.machine.clone(), survivor.broker());
    for known in cluster.brokers() {
        shards.metadata.apply_repair_record(&ClusterRecord::Unregistered(known.registration.id), owner);
    }
    // Replace the cluster secret, because the old brokers could use the old one to call this broker.
    let mut secret = [0; 32];
    env.entropy.fill(&mut secret);
    shards.metadata.apply_repair_record(&ClusterRecord::ControllerSet { controller: broker, secret }, owner);
    let durable = shards.groups.keys().chain(shards.partitions.keys()).copied().chain([ShardId::CLUSTER]);
    let replicas = durable.map(|shard| (shard, vec![Replica { broker, is_in_sync: true }])).collect();
    shards.metadata.apply_repair_record(&ClusterRecord::ReplicasSet(replicas), owner);
    report.changes.extend([
        format!(
            "broker {broker} becomes the only broker, and has the only copy of all data until others join"
        ),
        "the other brokers are removed, and their disks are refused from now on".to_owned(),
    ]);
    if cluster.tokens().next().is_some() {
        report.lost.push("all delegation tokens stop working".to_owned());
    }
}
