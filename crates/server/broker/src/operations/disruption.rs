//! Gathers the facts for [`judge`], which decides whether a broker may stop or leave the cluster.

use std::collections::BTreeSet;

use klamm_cluster::Topic;
use klamm_model::BrokerId;

use super::judgement::{Facts, Removal, Step, Verdict, judge};
use crate::{MonitoringService, cluster::faults::FaultKind};

impl MonitoringService {
    /// Returns the consequences of stopping a broker now, or None if the cluster has no such broker.
    pub async fn may_stop(&self, id: BrokerId) -> Option<Verdict> {
        if self.local_shards.image.load().broker(id).is_none() && id != self.config.id {
            return None;
        }
        let mut verdict = Box::pin(self.judge_now(Step::Stop(id))).await;
        // However stale the metadata is, no shard depends on a disk that completes no write.
        let is_stalled = self.local_shards.condition().has_fault(id, FaultKind::DiskStalled);
        let is_live = self.local_shards.image.load().broker(id).is_some_and(|broker| broker.is_live());
        if self.local_shards.is_cut_off() && !is_stalled && is_live {
            let own = self.config.id;
            verdict
                .blockers
                .push(format!("broker {own} has no contact with a controller, so its metadata may be stale"));
        }
        Some(verdict)
    }

    /// Returns the consequences of removing a broker from a cluster on the brokers' own disks.
    pub async fn may_remove(&self, removal: &Removal) -> Verdict {
        Box::pin(self.judge_now(Step::Remove(removal))).await
    }

    async fn judge_now(&self, step: Step<'_>) -> Verdict {
        let (unproven, are_stores_working) = match self.local_shards.write_proof() {
            Some(proof) => tokio::join!(proof.unproven_brokers(), proof.are_remote_stores_working()),
            None => (BTreeSet::new(), true),
        };
        // A broker that has withdrawn says nothing about the others' way to the stores.
        let are_stores_working =
            are_stores_working || self.local_shards.condition().unreliable.contains(&self.config.id);
        let (image, condition) = (self.local_shards.image.load(), self.local_shards.condition());
        let placement = self.local_shards.replica_placement();
        let brokers = image.brokers().map(|known| known.registration.id);
        let departing = brokers
            .filter(|id| placement.as_ref().is_some_and(|placement| placement.is_departing(*id)))
            .collect();
        let in_sync_min = &|topic: &Topic| self.configs.tunables().log.with(&topic.configs).replicas_min;
        judge(
            &Facts {
                image: &image,
                condition: &condition,
                unproven: &unproven,
                departing,
                are_stores_working,
                in_sync_min,
            },
            step,
        )
    }
}
