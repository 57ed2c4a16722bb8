//! Plans the salvage of a cluster with remote stores (`docs/adr/0082`). A damaged shard is rebuilt from its remaining snapshot chunks,
//! segments and entries.

mod remains;
mod survey;

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use klamm_cluster::{Cluster, ClusterRecord, Command, GROUP_SHARD_COUNT, ShardRole};
use klamm_coordinators::Coordinators;
use klamm_env::Env;
use klamm_evidence::{JournalEnds, VerifyError, journal_evidence, with_mark};
use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
use klamm_partition::{MovePhase, Partitions};
use klamm_shard::Evidence;
use klamm_store::Blobs;

use self::survey::ShardSurvey;
use super::{apply_command, lacks_confirmed_partition, report_gaps};
use crate::{
    OpenedShard, RecoveryError, Repair, Report, rebuild::RemoteRepair, reconcile::reconcile,
    replay::CommittedTransactions, report::join_with_commas, shards::RecoveredShards,
};

/// The search for shards that the metadata has lost ends after this many ids in a row without data.
const UNUSED_SHARD_IDS_MAX: u32 = 16;

/// The stores of a cluster, of which at least one is remote.
#[async_trait]
pub trait RemoteStores: Send + Sync + 'static {
    /// Returns whether several brokers can reach the metadata's store.
    fn is_metadata_shared(&self) -> bool;
    /// Returns the id of the cluster that the stores' labels name, if they have any.
    async fn labelled_cluster(&self) -> Result<Option<[u8; 16]>, VerifyError>;
    /// Checks that the stores are those that the metadata records.
    async fn check_bindings(&self, cluster: &Cluster) -> Result<(), VerifyError>;
    /// Reads the stores' end marks.
    async fn end_marks(&self, cluster: &Cluster) -> Result<JournalEnds, VerifyError>;
    /// Returns a broker that is still running on these stores.
    async fn running_broker(&self, env: &Env, cluster: &Cluster) -> Option<BrokerId>;
    /// Returns the storage classes in configuration order.
    fn classes(&self) -> Vec<StorageClass>;
    /// Returns true if the metadata or the operator confirms the store of a class, so that it is no mistyped one.
    fn is_confirmed(&self, cluster: &Cluster, class: StorageClass) -> bool;
    /// Finds the shards in the data directories. It must be called before a partition shard is opened.
    async fn locate_shards(&self, cluster: &Cluster) -> Result<(), RecoveryError>;
    /// Opens a shard. The metadata has the role of groups. Returns None if its store is not configured.
    async fn open_remains(
        &self,
        shard: ShardId,
        role: ShardRole,
    ) -> Result<Option<OpenedShard>, RecoveryError>;
    /// Returns the store that takes the report, and its URL without secrets.
    fn report_store(&self) -> (Arc<dyn Blobs>, String);
}

fn refused(error: VerifyError) -> RecoveryError {
    RecoveryError::Stores(error.to_string())
}

/// Plans a salvage, without writing anything. Returns None if nothing is damaged.
///
/// # Errors
/// If a broker is running, a store fails or is not the cluster's, a newer release wrote the data, or a data directory is damaged.
#[klamm_env::boxed]
pub async fn salvage_remote(
    env: &Env,
    stores: Arc<dyn RemoteStores>,
) -> Result<Option<Repair>, RecoveryError> {
    let mut metadata = survey_metadata(env, &*stores).await?;
    let cluster = metadata.state.machine.clone();
    if let Some(broker) = stores.running_broker(env, &cluster).await {
        return Err(RecoveryError::Running(broker));
    }
    stores.locate_shards(&cluster).await?;
    let marks = stores.end_marks(&cluster).await.map_err(RecoveryError::remote)?;
    let marked_end = with_mark(Evidence::default(), &marks, ShardId::CLUSTER).end;
    let is_old = metadata.plan.tail.as_ref().is_some_and(|tail| tail.next < marked_end);
    if is_old {
        metadata.state.mark_entries_lost();
    }
    metadata.state.epoch = marks.values().map(|(epoch, _)| *epoch).fold(metadata.state.epoch, Ord::max);
    let (mut shards, mut plans) =
        (RecoveredShards::new(metadata.state), BTreeMap::from([(ShardId::CLUSTER, metadata.plan)]));
    for id in cluster.group_shards() {
        let opened = stores.open_remains(id, ShardRole::Groups).await?.expect("groups have a store");
        let evidence = with_mark(journal_evidence(&cluster, id), &marks, id);
        let survey =
            ShardSurvey::read(id, opened, evidence, Coordinators::default(), &mut shards.commits).await?;
        shards.add_groups(id, survey.state);
        plans.insert(id, survey.plan);
    }
    let (mut gaps, mut unknown_shards, mut has_unknown_partitions) = (Vec::new(), Vec::new(), false);
    for (id, class) in partition_shards(&*stores, &cluster).await? {
        let Some(opened) = stores.open_remains(id, ShardRole::Partitions(class)).await? else { continue };
        let evidence = with_mark(journal_evidence(&cluster, id), &marks, id);
        if let Some(remains) =
            opened.remains.as_ref().filter(|_| evidence.has_records && !stores.is_confirmed(&cluster, class))
            && !remains.has_remains().await.map_err(RecoveryError::remote)?
        {
            return Err(RecoveryError::Stores(format!(
                "store.log has nothing of shard {id}; check --log. If it is right, set store.replace=log-{}",
                class.name()
            )));
        }
        let mut survey =
            ShardSurvey::read(id, opened, evidence, Partitions::default(), &mut shards.commits).await?;
        if survey.state.loss.is_none() {
            let mut serving =
                survey.state.machine.iter().filter(|(_, partition)| partition.phase == MovePhase::Serving);
            has_unknown_partitions |= serving.any(|(id, _)| !cluster.accounts_for(id));
        }
        if survey.state.loss.is_none()
            && shards.metadata.loss.is_none()
            && lacks_confirmed_partition(&cluster, id, &survey.state)
        {
            survey.plan.found.push(format!("shard {id}: it lacks partitions that the metadata says it has"));
            survey.state.mark_entries_lost();
        }
        gaps.extend(survey.fill_gaps().into_iter().map(|gap| (id, gap)));
        unknown_shards.extend(
            cluster
                .shard(id)
                .is_none()
                .then_some(ClusterRecord::ShardAdded(id, ShardRole::Partitions(class))),
        );
        shards.partitions.insert(id, survey.state);
        plans.insert(id, survey.plan);
    }
    let mut report =
        Report { found: plans.values().flat_map(|plan| plan.found.clone()).collect(), ..Report::default() };
    if is_old {
        report.found.push("shard 0: the metadata is an old or incomplete copy; check --meta".to_owned());
    }
    if shards.metadata.loss.is_none() && (has_unknown_partitions || !unknown_shards.is_empty()) {
        report.found.push("shard 0: the metadata lacks partitions or shards that the stores have".to_owned());
        shards.metadata.mark_entries_lost();
    }
    if report.found.is_empty() {
        return Ok(None);
    }
    if let Some(finding) = plans
        .values()
        .filter(|plan| plan.opened.remains.is_none() && plan.tail.is_none())
        .find_map(|plan| plan.found.first())
    {
        return Err(RecoveryError::Stores(format!(
            "{finding}; a data directory is salvaged only if all stores are directories, so restore a backup"
        )));
    }
    let (recovered, owner) = (Box::new(shards.clone()), shards.next_owner(env));
    unknown_shards.iter().for_each(|record| shards.metadata.apply_repair_record(record, &owner));
    if shards.has_loss() {
        reconcile(&mut shards, stores.classes()[0], env, &owner, &mut report);
    }
    if shards.metadata.loss.is_some() {
        report.at_risk.push(
            "records that an outdated retention deletes: start with log.retention.check.interval.ms=86400000 until you have checked it".to_owned(),
        );
        report.at_risk.push(
            "all topics, if --meta is wrong or a broker still runs: only intact metadata can show that, so check both first".to_owned(),
        );
    }
    report_gaps(&shards.metadata.machine, gaps, &mut report);
    let rebuilt = join_with_commas(
        plans
            .iter()
            .filter(|(_, plan)| !plan.found.is_empty() && plan.opened.remains.is_some())
            .map(|(id, _)| id),
    );
    if !rebuilt.is_empty() {
        report.changes.push(format!("these shards get a new snapshot and a new journal: {rebuilt}"));
        report.changes.push("nothing is deleted now, but brokers delete the replaced values; to keep them, copy the stores first".to_owned());
    }
    let (reports, reconciled) = (stores.report_store(), Box::new(shards));
    let repair = RemoteRepair { plans, recovered, reconciled, owner, reports, _stores: Arc::new(stores) };
    Ok(Some(Repair::remote(repair, report)))
}

/// Reads shard 0, and checks that the stores are the cluster's. If its start is lost, initializes the cluster as a broker would.
async fn survey_metadata(
    env: &Env,
    stores: &dyn RemoteStores,
) -> Result<ShardSurvey<Cluster>, RecoveryError> {
    let opened =
        stores.open_remains(ShardId::CLUSTER, ShardRole::Groups).await?.expect("the metadata has a store");
    let labelled = match stores.labelled_cluster().await {
        Err(error @ VerifyError::Unavailable(_)) => return Err(RecoveryError::remote(error)),
        labelled => labelled,
    };
    let known_id = labelled.as_ref().ok().copied().flatten();
    let (id, mut initial) = (known_id.unwrap_or_else(|| env.entropy.bytes16()), Cluster::default());
    let groups = if stores.is_metadata_shared() { GROUP_SHARD_COUNT } else { 1 };
    let (features, initialize) =
        (initial.initial_features(), Command::Initialize { id, classes: stores.classes(), groups });
    apply_command(&mut initial, initialize);
    let (evidence, mut commits) =
        (Evidence { has_records: true, ..Evidence::default() }, CommittedTransactions::new());
    let mut survey =
        ShardSurvey::read(ShardId::CLUSTER, opened, evidence, initial.clone(), &mut commits).await?;
    let cluster = &mut survey.state.machine;
    if survey.plan.tail.is_none() {
        labelled.map_err(refused)?;
    }
    if *cluster == initial && known_id.is_none() {
        let reason = "store.meta has no metadata, and no store has a cluster's label; name the stores as for `klamm serve`";
        return Err(RecoveryError::Stores(reason.to_owned()));
    }
    if *cluster == initial {
        // The other shards may have data of any format level.
        let commands = features.into_iter().chain([Command::RaiseFormatLevel(FormatLevel::NEWEST)]);
        commands.for_each(|command| apply_command(cluster, command));
    }
    stores.check_bindings(cluster).await.map_err(refused)?;
    Ok(survey)
}

/// Returns the durable partition shards: those of the metadata, and those that only a remote store has.
async fn partition_shards(
    stores: &dyn RemoteStores,
    cluster: &Cluster,
) -> Result<Vec<(ShardId, StorageClass)>, RecoveryError> {
    let mut all: Vec<_> = cluster.shards().filter_map(|(id, _)| Some((id, cluster.class_of(id)?))).collect();
    all.retain(|(_, class)| class.is_durable());
    let mut classes = stores.classes();
    classes.retain(|class| class.is_durable() && *class != StorageClass::Disk);
    let (mut id, mut unused) = (ShardId::CLUSTER, 0);
    while unused < UNUSED_SHARD_IDS_MAX {
        id = ShardId(id.0 + 1);
        unused += 1;
        if cluster.shard(id).is_some() {
            unused = 0;
            continue;
        }
        for class in &classes {
            if let Some(OpenedShard { remains: Some(remains), .. }) =
                stores.open_remains(id, ShardRole::Partitions(*class)).await?
                && remains.has_remains().await.map_err(RecoveryError::remote)?
            {
                all.push((id, *class));
                unused = 0;
                break;
            }
        }
    }
    Ok(all)
}
