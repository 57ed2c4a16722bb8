//! Verifies that everything that the metadata names exists: stores, journals, snapshots, partitions and segments.

use std::{collections::BTreeSet, fmt::Display};

use klamm_broker::Coordinators;
use klamm_cluster::{Cluster, ShardRole};
use klamm_member::{Stores as _, check_metadata_end, journal_evidence, with_mark};
use klamm_model::{PartitionId, ShardId};
use klamm_partition::MovePhase;
use klamm_recovery::RemoteStores as _;
use klamm_shard::{Evidence, FollowError, ShardInspection, inspect, inspect_partitions};
use klamm_store::{Fault, ShardStore};

use super::ShardReport;
use crate::{
    StoreError,
    stores::{StoreLocation, Stores},
};

fn refused(error: impl Display) -> StoreError {
    StoreError::Refused(error.to_string())
}

fn unreadable(shard: ShardId, error: FollowError) -> StoreError {
    let remedy = match error.fault {
        Fault::Absent | Fault::Damaged => "; restore it, or see `klamm storage salvage --dry-run`",
        Fault::Unavailable | Fault::Full | Fault::TooNew => "",
    };
    refused(format_args!("shard {shard} can't be read: {error}{remedy}"))
}

fn report<M>(shard: ShardId, holds: String, found: ShardInspection<M>) -> ShardReport {
    ShardReport { shard: shard.0, holds, entries: found.entries, storage: found.storage }
}

fn partition_name(cluster: &Cluster, id: PartitionId) -> String {
    cluster.topic(id.topic).map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.index))
}

async fn inspect_metadata(
    stores: &Stores,
    store: &ShardStore,
) -> Result<ShardInspection<Cluster>, StoreError> {
    let found = inspect::<Cluster>(store, Evidence::default()).await;
    if found.as_ref().is_err_and(|error| !error.fault.is_transient()) {
        stores.verify_without_metadata().await.map_err(refused)?;
    }
    found.map_err(|error| unreadable(ShardId::CLUSTER, error))
}

pub(super) async fn check_shards(stores: &Stores) -> Result<Vec<ShardReport>, StoreError> {
    let metadata = stores.meta(ShardId::CLUSTER).await?;
    let found = inspect_metadata(stores, &metadata).await?;
    let cluster = found.machine.clone();
    stores.verify(&cluster).await.map_err(refused)?;
    if cluster.id().is_none() && stores.plan.meta != StoreLocation::Memory {
        return Err(refused(format_args!(
            "{} has no cluster's metadata; name the stores as for `klamm serve`",
            stores.plan.meta
        )));
    }
    let marks = stores.marked_ends(&cluster).await.map_err(refused)?;
    check_metadata_end(&metadata, &marks).await.map_err(refused)?;
    let mut reports = vec![report(ShardId::CLUSTER, "metadata".to_owned(), found)];
    for (id, shard) in
        cluster.shards().filter(|(id, _)| cluster.class_of(*id).is_none_or(|class| class.is_durable()))
    {
        let Some(opened) = stores.open_remains(id, shard.role).await.map_err(refused)? else { continue };
        let evidence = opened
            .add_evidence(with_mark(journal_evidence(&cluster, id), &marks, id))
            .await
            .map_err(refused)?;
        let ShardRole::Partitions(class) = shard.role else {
            let found = inspect::<Coordinators>(&opened.store, evidence)
                .await
                .map_err(|error| unreadable(id, error))?;
            reports.push(report(id, "groups".to_owned(), found));
            continue;
        };
        let mut found =
            inspect_partitions(&opened.store, evidence).await.map_err(|error| unreadable(id, error))?;
        let differences = |cluster: &Cluster| -> BTreeSet<String> {
            let lacking =
                cluster.confirmed_partitions(id).filter(|partition| found.machine.get(*partition).is_none());
            let unknown = found
                .machine
                .iter()
                .filter(|(id, state)| state.phase == MovePhase::Serving && !cluster.accounts_for(*id));
            let lacking = lacking.map(|id| format!("the partition {}", partition_name(cluster, id)));
            lacking.chain(unknown.map(|(id, _)| format!("the metadata of the partition {id}"))).collect()
        };
        let mut missing = differences(&cluster);
        if !missing.is_empty() {
            // A running broker may have created or deleted the partitions meanwhile.
            missing = &missing & &differences(&inspect_metadata(stores, &metadata).await?.machine);
        }
        found.storage.missing.extend(missing);
        found.storage.missing.extend(found.gaps.iter().map(|(id, offsets)| {
            format!(
                "the segment with the offsets {} to {} of {}",
                offsets.start,
                offsets.end - 1,
                partition_name(&cluster, *id)
            )
        }));
        reports.push(report(id, format!("partitions ({})", class.name()), found));
    }
    Ok(reports)
}
