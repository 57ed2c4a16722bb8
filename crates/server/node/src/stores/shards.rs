//! The stores as a member, a check and a salvage use them.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::join_all;
use klamm_cluster::{Cluster, ShardRole};
use klamm_env::Env;
use klamm_member::{Disks, JournalEnds, JournalPolicy, MarkScope, Marks, StoreComparison, VerifyError};
use klamm_model::{BrokerId, ShardId, Slot, StorageClass};
use klamm_recovery::{OpenedShard, RecoveryError, RemoteStores};
use klamm_store::{Backend, Blobs, ShardStore};
use tokio::time::timeout;

use super::{
    STORE_CHECK_TIMEOUT, StoreLocation, Stores,
    labels::{refused, unavailable},
    layout, plan, roles,
};

impl Stores {
    /// Checks that the configuration and the data directories have all shards of the metadata, and notes the directory of each.
    async fn find_shards(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        let disk = &*self.env.disk;
        roles::check_classes(cluster, &self.plan.classes()).map_err(refused)?;
        let found = layout::find_shards(disk, &self.plan, cluster).await.map_err(refused)?;
        layout::check_shards_match_metadata(disk, &self.plan, cluster, &found).await.map_err(refused)?;
        *self.shard_folders() = found;
        self.check_directory_labels(cluster).await
    }
}

#[async_trait]
impl klamm_member::Stores for Stores {
    async fn meta(&self, shard: ShardId) -> Result<ShardStore, klamm_member::OpenError> {
        Self::meta(self, shard).await.map_err(|error| klamm_member::OpenError(error.to_string()))
    }

    async fn log(
        &self,
        shard: ShardId,
        class: StorageClass,
    ) -> Result<Option<ShardStore>, klamm_member::OpenError> {
        Self::log(self, shard, class).await.map_err(|error| klamm_member::OpenError(error.to_string()))
    }

    async fn verify(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError> {
        let comparison = self.compare_labels(cluster, false).await?;
        self.find_shards(cluster).await?;
        self.prove_unrecorded_stores(cluster).await?;
        layout::end_first_start(&*self.env.disk, &self.plan).await.map_err(refused)?;
        Ok(comparison)
    }

    async fn verify_without_metadata(&self) -> Result<Option<[u8; 16]>, VerifyError> {
        self.compare_labels_with_each_other().await
    }

    async fn compare(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError> {
        self.compare_labels(cluster, false).await
    }

    async fn label(&self, cluster: &Cluster) -> Result<StoreComparison, VerifyError> {
        self.compare_labels(cluster, true).await
    }

    async fn recheck_labels(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        self.read_labels_again(cluster).await
    }

    async fn marked_ends(&self, cluster: &Cluster) -> Result<JournalEnds, VerifyError> {
        self.read_marks(cluster).await
    }

    async fn mark_ends(
        &self,
        cluster: &Cluster,
        ends: &JournalEnds,
        scope: MarkScope,
    ) -> Result<(), VerifyError> {
        self.write_marks(cluster, ends, scope).await.map_err(unavailable)
    }

    fn journal_policy(&self, cluster: &Cluster, role: ShardRole) -> Option<JournalPolicy> {
        self.policy_of(cluster, role)
    }

    async fn announce(&self, cluster: &Cluster, incarnation: [u8; 16]) -> Result<(), VerifyError> {
        self.announce_broker(cluster, incarnation).await.map_err(unavailable)
    }

    async fn mark_progress(&self, cluster: &Cluster, ends: &JournalEnds) -> Result<(), VerifyError> {
        let (Some(journal), Some(marks)) = (&self.journal, Marks::of(cluster)) else { return Ok(()) };
        journal.mark(&marks, ends).await.map_err(unavailable)
    }

    async fn find_unmarked_store(
        &self,
        cluster: &Cluster,
        slot: Slot,
    ) -> Result<Option<String>, VerifyError> {
        self.store_marked_below(cluster, slot).await.map_err(unavailable)
    }

    fn has_other_url(&self, cluster: &Cluster) -> bool {
        let bindings = cluster.store_bindings();
        self.configured().iter().any(|own| {
            bindings.get(&own.role.name()).is_some_and(|recorded| recorded.location != own.location())
        })
    }

    fn has_other_stores(&self) -> bool {
        let scope = MarkScope::OtherStores;
        self.tier_url().is_some()
            || !self.essential_urls(scope).is_empty()
            || !self.marked_directories(scope).is_empty()
    }

    fn has_remote(&self) -> bool {
        !self.essential_urls(MarkScope::AllStores).is_empty()
    }

    fn shards_needed(&self, class: StorageClass, wanted: usize) -> usize {
        if class == StorageClass::Disk && self.plan.log_folders().len() > 1 {
            return self.shard_folders().shards_needed_for_balance(wanted);
        }
        wanted
    }

    fn are_shared(&self) -> bool {
        self.plan.is_shared()
    }

    fn replication(&self, shard: ShardId, role: ShardRole) -> Option<Arc<dyn klamm_store::Replication>> {
        self.replicas_for(role)?.replication(shard)
    }

    fn placement(&self, shard: ShardId, role: ShardRole) -> Vec<BrokerId> {
        self.replicas_for(role).map(|replicas| replicas.placement(shard)).unwrap_or_default()
    }

    fn was_removed(&self, broker: BrokerId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.lacks_broker(broker))
    }

    fn is_leaving(&self, broker: BrokerId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.is_leaving(broker))
    }

    fn is_given_up(&self, shard: ShardId) -> bool {
        self.replicas.as_ref().is_some_and(|replicas| replicas.is_given_up(shard))
    }

    async fn give_up(&self, shard: ShardId) {
        if let Some(replicas) = &self.replicas {
            replicas.give_up(shard).await;
        }
    }

    fn disks(&self) -> Option<&dyn Disks> {
        self.replicas.as_ref().map(|_| self as _)
    }

    async fn find_unreachable(&self) -> Option<String> {
        let checks = Vec::from_iter(self.backends_with_journals().map(|(url, backend)| async move {
            let has_passed = matches!(timeout(STORE_CHECK_TIMEOUT, backend.check()).await, Ok(Ok(())));
            (!has_passed).then(|| plan::without_secrets(url))
        }));
        join_all(checks).await.into_iter().flatten().next()
    }
}

impl Stores {
    /// Returns the remote stores that a takeover needs, with their URLs.
    pub(super) fn backends_with_journals(&self) -> impl Iterator<Item = (&String, &Arc<dyn Backend>)> {
        self.backends
            .iter()
            .filter(|(url, backend)| !plan::is_tiered(url) && backend.replication(ShardId::CLUSTER).is_none())
    }
}

#[async_trait]
impl RemoteStores for Stores {
    fn is_metadata_shared(&self) -> bool {
        klamm_member::Stores::are_shared(self)
    }

    async fn labelled_cluster(&self) -> Result<Option<[u8; 16]>, VerifyError> {
        klamm_member::Stores::verify_without_metadata(self).await
    }

    async fn check_bindings(&self, cluster: &Cluster) -> Result<(), VerifyError> {
        klamm_member::Stores::compare(self, cluster).await.map(drop)
    }

    async fn end_marks(&self, cluster: &Cluster) -> Result<JournalEnds, VerifyError> {
        klamm_member::Stores::marked_ends(self, cluster).await
    }

    async fn running_broker(&self, env: &Env, cluster: &Cluster) -> Option<BrokerId> {
        klamm_member::find_running_broker(env, cluster, "").await
    }

    fn classes(&self) -> Vec<StorageClass> {
        self.plan.classes()
    }

    fn is_confirmed(&self, cluster: &Cluster, class: StorageClass) -> bool {
        let role = roles::Role::Log(class).name();
        cluster.store_bindings().contains_key(&role) || self.labels.replaced.contains(&role)
    }

    async fn locate_shards(&self, cluster: &Cluster) -> Result<(), RecoveryError> {
        self.find_shards(cluster).await.map_err(|error| RecoveryError::Stores(error.to_string()))
    }

    async fn open_remains(
        &self,
        shard: ShardId,
        role: ShardRole,
    ) -> Result<Option<OpenedShard>, RecoveryError> {
        let store =
            self.of_role(shard, role).await.map_err(|error| RecoveryError::Stores(error.to_string()))?;
        let location = match role {
            ShardRole::Groups => Some(&self.plan.meta),
            ShardRole::Partitions(class) => self.plan.log(class),
        };
        let mut remains = None;
        if let Some(StoreLocation::Remote(class, url)) = location
            && !class.has_replicas()
        {
            let driver = match self.bundling.get(url) {
                Some(bundling) => bundling
                    .unchained_driver(shard)
                    .await
                    .map_err(|error| RecoveryError::Remote(error.to_string()))?,
                None => self.backends[url].driver(shard),
            };
            remains = Some(Arc::new(self.remote_shard(shard, driver, &*self.backends[url])));
        }
        Ok(store.map(|store| OpenedShard { store, remains }))
    }

    fn report_store(&self) -> (Arc<dyn Blobs>, String) {
        let url = self.configured().into_iter().find_map(|store| store.url).expect("a store is remote");
        (self.backends[&url].blobs(), plan::without_secrets(&url))
    }
}
