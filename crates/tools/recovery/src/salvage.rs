//! Plans the salvage of a single broker's data directories.
//!
//! Every file of every shard is verified. A shard that is damaged, or that must be reconciled with a damaged one, gets a new snapshot and a
//! new journal after its last slot. Its intact segments are kept, and the intact batches of its other files are rewritten as merged
//! segments.

mod gaps;
pub(crate) mod remote;
mod sealed;
mod shard;
mod start;
mod walk;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use klamm_cluster::{Cluster, ClusterRecord, Command, Shard, ShardRole};
use klamm_coordinators::Coordinators;
use klamm_env::Env;
use klamm_evidence::{JournalEnds, Marks, journal_evidence, with_mark};
use klamm_machine::{DecideContext, Machine as _, ReplayContext};
use klamm_model::{Epoch, FormatLevel, ShardId, Slot, StorageClass};
use klamm_partition::Partitions;
use klamm_store_blobs::Label;

use self::{gaps::LostOffsetRange, shard::ShardFiles};
use crate::{
    RecoveryError, Repair, Report,
    folder::{DataDirectory, FORMAT_FILE, REPLICAS_DIRECTORY, RepairKind, format_file_contents},
    reconcile::reconcile,
    repair::FileReplacementPlan,
    replay::CommittedTransactions,
    report,
    shards::{RecoveredShards, ShardState, partition_name},
};

/// The directories in which a single broker stores its data.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The data directory for the metadata and the groups.
    pub meta: PathBuf,
    /// The data directories for topics' records; empty if no topic can be on disk. One of them may be the same as `meta`.
    pub logs: Vec<PathBuf>,
    /// The storage classes in configuration order. If the metadata is lost, this order determines each shard's class.
    pub classes: Vec<StorageClass>,
}

/// Plans a salvage, without changing any file. Returns None if nothing is damaged.
///
/// # Errors
/// If a data directory is in use, belongs to a cluster or was written by a newer release, or if a disk operation fails.
#[klamm_env::boxed]
pub async fn salvage(env: &Env, layout: &Layout) -> Result<Option<Repair>, RecoveryError> {
    let mut folders = vec![DataDirectory::open(env, &layout.meta).await?];
    // Sort the directories, because the marker of an interrupted run refers to them by index.
    let others: BTreeSet<&PathBuf> = layout.logs.iter().filter(|log| **log != layout.meta).collect();
    for log in others {
        folders.push(DataDirectory::open(env, log).await?);
    }
    if let Some(folder) = folders.iter().find(|folder| folder.has(REPLICAS_DIRECTORY)) {
        return Err(RecoveryError::Replicated(folder.path.clone()));
    }
    if folders[0].has(&RepairKind::Salvage.marker_file_name()) {
        return Repair::resume(env, RepairKind::Salvage, folders).await.map(Some);
    }
    // Reject directories that are given in the wrong order, because intact metadata would be treated as lost.
    let with_metadata = folders.iter().position(|folder| folder.shards().contains(&ShardId::CLUSTER));
    if let Some(number) = with_metadata.filter(|number| *number > 0 && layout.logs.len() > 1) {
        return Err(RecoveryError::Stores(format!(
            "{} has the metadata, and {} has none; name the former first in --store, or with --meta",
            folders[number].path.display(),
            layout.meta.display()
        )));
    }
    if folders.iter().all(|folder| folder.shards().is_empty()) {
        return Err(RecoveryError::NoData(layout.meta.clone()));
    }
    let (labelled, mut report) = (labelled_cluster(env, &folders).await?, Report::default());
    for folder in
        folders.iter().filter(|folder| !folder.has_intact_format_file() && !folder.shards().is_empty())
    {
        report
            .found
            .push(format!("{}: the file is damaged or missing", folder.path.join(FORMAT_FILE).display()));
    }
    let mut survey = Box::pin(SurveyedShards::read_metadata(env, layout, &folders, &mut report)).await?;
    Box::pin(survey.read_other_shards(env, layout, &folders)).await?;
    report.found.extend(survey.files.values().flat_map(|files| files.found.iter().cloned()));
    if report.found.is_empty() {
        return Ok(None);
    }
    // Use the highest format level: both the metadata and each format file record it, and any of them may be lost.
    let level = folders
        .iter()
        .map(DataDirectory::level)
        .fold(survey.shards.metadata.machine.format_level(), FormatLevel::max);
    let has_new_id = labelled != survey.shards.metadata.machine.id();
    let mut exchange = survey.plan(env, level, &mut report);
    for (number, folder) in folders.iter().enumerate() {
        exchange
            .move_aside
            .extend((has_new_id && folder.has(Label::NAME)).then(|| (number, Label::NAME.to_owned())));
        exchange.replace_startup_file(
            (number, FORMAT_FILE.to_owned()),
            folder.has(FORMAT_FILE),
            format_file_contents(level),
        );
    }
    Repair::plan(env, RepairKind::Salvage, folders, exchange, report).await.map(Some)
}

/// The remaining state and files of all shards.
struct SurveyedShards {
    shards: RecoveredShards,
    files: BTreeMap<ShardId, ShardFiles>,
    gaps: Vec<(ShardId, LostOffsetRange)>,
}

/// Applies a command directly to the metadata. No journal record is needed, because this state goes into a new snapshot.
fn apply_command(cluster: &mut Cluster, command: Command) {
    if let Some(record) = cluster.decide(command, DecideContext { epoch: Epoch(0), wall_ms: 0 }).record {
        cluster.replay(&record, ReplayContext { slot: Slot(0), epoch: Epoch(0), time_ms: 0 });
    }
}

/// The initializer for shards that need none. Only the metadata shard must be initialized before its replay.
fn no_initializer<M>(_: &mut M) {}

impl SurveyedShards {
    /// Reads shard 0. If its first entries are lost, initializes the cluster as a broker with this layout would.
    async fn read_metadata(
        env: &Env,
        layout: &Layout,
        folders: &[DataDirectory],
        report: &mut Report,
    ) -> Result<Self, RecoveryError> {
        let id = env.entropy.bytes16();
        let initialize = |cluster: &mut Cluster| {
            apply_command(cluster, Command::Initialize { id, classes: layout.classes.clone(), groups: 1 })
        };
        let (mut state, mut files) = ShardFiles::read::<Cluster>(
            env,
            (0, &folders[0]),
            ShardId::CLUSTER,
            &initialize,
            &mut CommittedTransactions::new(),
        )
        .await?;
        initialize(&mut state.machine);
        let other_shards: Vec<_> = folders
            .iter()
            .flat_map(DataDirectory::shards)
            .filter(|shard| *shard != ShardId::CLUSTER)
            .collect();
        if state.machine.id() == Some(id) && (state.loss.is_some() || !other_shards.is_empty()) {
            if state.loss.is_none() {
                files.add_finding("the metadata is missing, although there are other shards");
                state.mark_entries_lost();
            }
            if other_shards.iter().any(|shard| state.machine.class_of(*shard) == Some(StorageClass::Memory)) {
                let reason = "the metadata is lost, and the shards do not fit the configured stores; give the stores in the order of the \
                           broker's first start, or restore a backup";
                return Err(RecoveryError::Stores(reason.to_owned()));
            }
            if let Some(features) = Cluster::default().initial_features() {
                apply_command(&mut state.machine, features);
            }
            report.changes.push("the cluster gets a new id".to_owned());
        }
        Ok(Self {
            shards: RecoveredShards::new(state),
            files: BTreeMap::from([(ShardId::CLUSTER, files)]),
            gaps: Vec::new(),
        })
    }

    async fn read_other_shards(
        &mut self,
        env: &Env,
        layout: &Layout,
        folders: &[DataDirectory],
    ) -> Result<(), RecoveryError> {
        let cluster = self.shards.metadata.machine.clone();
        let known: BTreeMap<ShardId, Shard> = cluster.shards().collect();
        let has_partitions = known.values().any(|shard| shard.partitions > 0);
        let mut marks = JournalEnds::new();
        if let Some(names) = Marks::of(&cluster) {
            for folder in folders {
                let read = names.read_directory(&*env.disk, &folder.path, &mut marks).await;
                read.map_err(RecoveryError::io("read", &folder.path))?;
            }
        }
        let end_of = |id| with_mark(journal_evidence(&cluster, id), &marks, id).end;
        let (metadata, files) =
            (&mut self.shards.metadata, self.files.get_mut(&ShardId::CLUSTER).expect("it was read first"));
        files.check_against_metadata(
            metadata,
            end_of(ShardId::CLUSTER),
            marks.contains_key(&ShardId::CLUSTER),
        );
        metadata.epoch = marks.values().map(|(epoch, _)| *epoch).fold(metadata.epoch, Ord::max);
        // Metadata that has lost entries may not know which shards were in use, and may list partitions that were deleted.
        let is_behind = self.shards.metadata.loss.is_some();
        for id in cluster.group_shards() {
            let (mut state, mut files) = ShardFiles::read::<Coordinators>(
                env,
                (0, &folders[0]),
                id,
                &no_initializer,
                &mut self.shards.commits,
            )
            .await?;
            let recorded = end_of(id);
            files.check_against_metadata(
                &mut state,
                recorded,
                is_behind || recorded.epoch > Epoch(0) || has_partitions,
            );
            self.shards.add_groups(id, state);
            self.files.insert(id, files);
        }
        let is_configured = |class: StorageClass| {
            class == StorageClass::Memory || (class == StorageClass::Disk && !layout.logs.is_empty())
        };
        for shard in known.values().filter(|shard| shard.partitions > 0) {
            if let ShardRole::Partitions(class) = shard.role
                && !is_configured(class)
            {
                return Err(RecoveryError::Stores(format!(
                    "the metadata has topics of the storage class {}; each store must be named as for `klamm serve`",
                    class.name()
                )));
            }
        }
        let logs: Vec<usize> =
            (0..folders.len()).filter(|number| layout.logs.contains(&folders[*number].path)).collect();
        let Some(&first) = logs.first() else { return Ok(()) };
        let mut present = BTreeMap::<ShardId, usize>::new();
        for &number in &logs {
            for id in folders[number].shards() {
                if let Some(other) = present.insert(id, number) {
                    return Err(RecoveryError::Stores(format!(
                        "shard {id} is both in {} and in {}; move the outdated one away",
                        folders[other].path.display(),
                        folders[number].path.display()
                    )));
                }
            }
        }
        let mut ids: Vec<_> = cluster.unhomed_shards(StorageClass::Disk).collect();
        if is_behind {
            ids.extend(
                present.keys().copied().filter(|id| *id != ShardId::CLUSTER && !known.contains_key(id)),
            );
        }
        for id in ids {
            let number = present.get(&id).copied().unwrap_or(first);
            let (mut state, mut files) = ShardFiles::read::<Partitions>(
                env,
                (number, &folders[number]),
                id,
                &no_initializer,
                &mut self.shards.commits,
            )
            .await?;
            if let Some(shard) = known.get(&id) {
                // Users may replace a single, separate log directory once it has no partitions, so its shard need not exist then.
                let is_fixed = number == 0 || logs.len() > 1;
                let is_needed = is_behind || shard.partitions > 0 || (is_fixed && shard.epoch > Epoch(0));
                files.check_against_metadata(&mut state, end_of(id), is_needed);
            }
            if state.loss.is_none() && !is_behind && lacks_confirmed_partition(&cluster, id, &state) {
                files.add_finding("it lacks partitions that the metadata says it has");
                state.mark_entries_lost();
            }
            self.gaps.extend(files.fill_gaps(&state.machine).into_iter().map(|gap| (id, gap)));
            self.shards.partitions.insert(id, state);
            self.files.insert(id, files);
        }
        Ok(())
    }

    /// Reconciles the shards, and plans their files.
    fn plan(self, env: &Env, level: FormatLevel, report: &mut Report) -> FileReplacementPlan {
        let Self { shards: before, files, gaps } = self;
        let (mut shards, owner) = (before.clone(), before.next_owner(env));
        if shards.has_loss() {
            reconcile(&mut shards, StorageClass::Disk, env, &owner, report);
        }
        if shards.metadata.machine.format_level() < level {
            shards.metadata.apply_repair_record(&ClusterRecord::FormatLevelRaised(level), &owner);
        }
        report_gaps(&shards.metadata.machine, gaps, report);

        let (mut exchange, mut rewritten) = (FileReplacementPlan::default(), Vec::new());
        for (shard, files) in files {
            let amendments = shards.amendments(shard);
            if files.found.is_empty() && amendments.is_empty() {
                continue;
            }
            match (before.groups.get(&shard), before.partitions.get(&shard)) {
                (Some(state), _) => files.plan_replacement(&state.machine, amendments, owner, &mut exchange),
                (_, Some(state)) => files.plan_replacement(&state.machine, amendments, owner, &mut exchange),
                (None, None) => {
                    files.plan_replacement(&before.metadata.machine, amendments, owner, &mut exchange)
                }
            }
            rewritten.push(shard);
        }
        if !rewritten.is_empty() {
            report.changes.push(format!(
                "these shards get a new snapshot and a new journal: {}",
                report::join_with_commas(rewritten)
            ));
        }
        exchange
    }
}

/// Puts the lost offsets at the start of the report.
fn report_gaps(cluster: &Cluster, gaps: Vec<(ShardId, LostOffsetRange)>, report: &mut Report) {
    let mut lost = Vec::new();
    for (shard, gap) in gaps {
        if cluster.partition(gap.partition).is_some_and(|placement| placement.shard == shard) {
            let caveat =
                if gap.is_certain { "" } else { ", unless retention or compaction had removed them" };
            lost.push(format!(
                "{}: {}{caveat}",
                partition_name(cluster, gap.partition),
                report::format_offset_range(&gap.offsets)
            ));
        }
    }
    if !lost.is_empty() {
        report
            .changes
            .push("consumers skip the lost offsets within a log; those are not assigned again".to_owned());
    }
    lost.append(&mut report.lost);
    report.lost = lost;
}

/// Returns true if a shard lacks a partition whose creation it had confirmed to the metadata.
fn lacks_confirmed_partition(cluster: &Cluster, shard: ShardId, state: &ShardState<Partitions>) -> bool {
    cluster.confirmed_partitions(shard).any(|id| state.machine.get(id).is_none())
}

/// Returns the id of the cluster whose labels the data directories have, and refuses directories of different clusters.
async fn labelled_cluster(env: &Env, folders: &[DataDirectory]) -> Result<Option<[u8; 16]>, RecoveryError> {
    let mut first = None;
    for folder in folders.iter().filter(|folder| folder.has(Label::NAME) && !folder.shards().is_empty()) {
        let path = folder.path.join(Label::NAME);
        let bytes = env.disk.read(&path).await.map_err(RecoveryError::io("read", &path))?;
        let Ok(label) = Label::decode(&bytes) else { continue };
        let (cluster, other) = first.get_or_insert((label.cluster, &folder.path));
        if *cluster != label.cluster {
            let (one, other) = (folder.path.display(), other.display());
            return Err(RecoveryError::Stores(format!(
                "{one} and {other} belong to different clusters; name the directories of one"
            )));
        }
    }
    Ok(first.map(|(cluster, _)| cluster))
}
