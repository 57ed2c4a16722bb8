//! Examines the contents of stores without a label. Such a store is new, or the migration has not labelled it yet.

use std::{collections::BTreeSet, sync::PoisonError};

use futures_util::future::try_join_all;
use klamm_broker::Coordinators;
use klamm_cluster::{Cluster, ShardRole};
use klamm_member::{VerifyError, journal_evidence};
use klamm_model::{Epoch, ShardId, Slot, StorageClass};
use klamm_partition::{MovePhase, Partitions};
use klamm_shard::{FollowError, Follower};
use klamm_store::{Backend, Fault, Key, Name, ShardStore};
use klamm_store_blobs::FAR_STORE_MARKER;
use tokio::time::timeout;

use super::{
    STORE_CHECK_TIMEOUT, StoreLocation, Stores,
    labels::{refused, unavailable},
    plan,
    roles::{ConfiguredStore, Role},
    verdict::Unlabelled,
};

/// The numbers of the first shards whose journals and blobs are searched for another cluster's data.
const PROBED_JOURNALS: u32 = 16;
const PROBED_BLOB_FOLDERS: u32 = 3;

/// Returns true if a store has the data of any cluster. An interrupted first start leaves only the journal of shard 0.
async fn has_data(backend: &dyn Backend, url: &str) -> Result<bool, VerifyError> {
    let mut folders: Vec<_> =
        (0..PROBED_BLOB_FOLDERS).map(|id| klamm_store_blobs::folder(ShardId(id))).collect();
    let mut drivers = Vec::new();
    if !plan::is_slatedb(url) {
        folders.push(klamm_store_bundles::FOLDER.to_owned());
        drivers.extend((1..=PROBED_JOURNALS).map(|id| backend.driver(ShardId(id))));
    }
    // A journal's first Takeover is never deleted.
    let (blobs, first) = (backend.blobs(), Name::Entry(Key { epoch: Epoch(0), slot: Slot(0) }));
    let gets: Vec<_> = drivers.iter().map(|driver| driver.get(first)).collect();
    let listings: Vec<_> = folders.iter().map(|folder| blobs.list(folder)).collect();
    Ok(try_join_all(gets).await.map_err(unavailable)?.iter().any(Option::is_some)
        || try_join_all(listings).await.map_err(unavailable)?.iter().any(|blobs| !blobs.is_empty()))
}

impl Stores {
    /// Finds out what a store without a label contains.
    pub(super) async fn examine(
        &self,
        store: &ConfiguredStore,
        url: &str,
        cluster: &Cluster,
    ) -> Result<Unlabelled, VerifyError> {
        if url.starts_with(plan::REPLICATED_PREFIX) {
            return Ok(Unlabelled::Plausible);
        }
        let backend = &*self.backends[url];
        if !plan::is_slatedb(url)
            && let Some(marker) = backend.blobs().get(FAR_STORE_MARKER).await.map_err(unavailable)?
        {
            return Ok(Unlabelled::TierMarker(marker[..].try_into().ok()));
        }
        let is_recorded = cluster.store_bindings().contains_key(&store.role.name());
        if let Some(replicas) = self.replicas.as_ref().filter(|_| plan::is_tiered(url) && !is_recorded)
            && !self.labels.replaced.contains(&store.role.name())
            && replicas.blobs().get(FAR_STORE_MARKER).await.map_err(unavailable)?.is_some()
        {
            return Ok(Unlabelled::NoTierMarker);
        }
        let object_url = plan::tiered_object_url(url).unwrap_or_else(|_| url.to_owned());
        let was_used =
            self.configured().iter().filter(|other| other.url.as_ref() == Some(&object_url)).any(|other| {
                match other.role {
                    Role::Meta | Role::Index => cluster.id().is_some(),
                    Role::Log(class) => cluster.first_unhomed_shard(class).is_some(),
                    Role::Journal => false,
                }
            });
        let is_plausible = is_recorded || was_used || !has_data(backend, url).await?;
        Ok(if is_plausible { Unlabelled::Plausible } else { Unlabelled::UnexpectedData })
    }

    /// Checks that the stores which the metadata does not record yet have its shards. Each store for records must have a partition of the
    /// cluster, and the index store a snapshot of it.
    #[klamm_env::boxed]
    pub(super) async fn prove_unrecorded_stores(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        let mut unproven: BTreeSet<_> = self.configured().iter().map(|store| store.role.name()).collect();
        unproven.retain(|role| !cluster.store_bindings().contains_key(role));
        for folder in self.plan.log_folders() {
            if self.plan.meta != StoreLocation::Folder(folder.clone())
                && self.directory_label(&folder).await?.is_none()
            {
                unproven.insert(folder.display().to_string());
            }
        }
        let open_before = self.opened.lock().unwrap_or_else(PoisonError::into_inner).len();
        let result = self.prove_by_shards(cluster, unproven).await;
        let files = self.opened.lock().unwrap_or_else(PoisonError::into_inner).split_off(open_before);
        for files in files {
            files.close().await;
        }
        result
    }

    async fn prove_by_shards(
        &self,
        cluster: &Cluster,
        mut unproven: BTreeSet<String>,
    ) -> Result<(), VerifyError> {
        let (index, mut directories) = (Role::Index.name(), self.shard_dirs());
        for (id, shard) in cluster.shards().filter(|(id, _)| !id.is_homed()) {
            let log = match shard.role {
                ShardRole::Partitions(StorageClass::Disk) => directories.remove(&id),
                ShardRole::Partitions(class) if class.is_durable() && !class.has_replicas() => {
                    Some(Role::Log(class).name())
                }
                ShardRole::Partitions(_) | ShardRole::Groups => None,
            };
            let evidence = journal_evidence(cluster, id);
            let is_stored = log.is_some() || (!evidence.is_disposable && evidence.end.epoch > Epoch(0));
            let log = log.filter(|log| unproven.contains(log));
            if !is_stored || (log.is_none() && !unproven.contains(&index)) {
                continue;
            }
            let Some(store) = self.of_role(id, shard.role).await.map_err(refused)? else { continue };
            let has_snapshot = has_snapshot(&store).await?;
            if log.is_none() && !has_snapshot {
                continue;
            }
            if self.has_partition_of(cluster, id, &store).await? {
                unproven.retain(|other| Some(other) != log.as_ref());
            }
            unproven.retain(|other| !has_snapshot || *other != index);
        }
        Ok(())
    }

    /// Loads a shard, and returns whether it has a partition of the cluster. Fails if it should have one, or has only foreign ones.
    async fn has_partition_of(
        &self,
        cluster: &Cluster,
        id: ShardId,
        store: &ShardStore,
    ) -> Result<bool, VerifyError> {
        let refusal = |cause: &dyn std::fmt::Display| {
            refused(format_args!(
                "shard {id} of {} can't be loaded: {cause}; check --log and --index. If they are right, restore a backup, or run `klamm storage salvage`",
                self.plan
            ))
        };
        let unreadable = |error: FollowError| match error.fault {
            Fault::Unavailable | Fault::Full => unavailable(error),
            Fault::TooNew => refused(format_args!("shard {id}: {error}")),
            Fault::Absent | Fault::Damaged => refusal(&error),
        };
        let evidence = journal_evidence(cluster, id);
        if cluster.class_of(id).is_none() {
            return Follower::<Coordinators>::load_checked(store.clone(), evidence)
                .await
                .map(|_| false)
                .map_err(unreadable);
        }
        let follower =
            Follower::<Partitions>::load_checked(store.clone(), evidence).await.map_err(unreadable)?;
        let partitions = follower.machine();
        if partitions.iter().any(|(partition, _)| cluster.accounts_for(partition)) {
            return Ok(true);
        }
        if evidence.has_records
            || partitions.iter().any(|(_, partition)| partition.phase == MovePhase::Serving)
        {
            return Err(refusal(&"its partitions are not those of this cluster"));
        }
        Ok(false)
    }
}

/// Returns whether a shard has a head marker. A replicated shard without a quorum is skipped, so that it can't block the start.
async fn has_snapshot(store: &ShardStore) -> Result<bool, VerifyError> {
    if store.replication.is_some() {
        return Ok(matches!(timeout(STORE_CHECK_TIMEOUT, store.journal.head()).await, Ok(Ok(Some(_)))));
    }
    match store.journal.head().await {
        Err(error) if error.fault().is_transient() => Err(unavailable(error)),
        head => Ok(!matches!(head, Ok(None))),
    }
}
