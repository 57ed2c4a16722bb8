//! Groups with a single replica (`docs/adr/0040`).
//!
//! Invariants: such a group stays on the disk that founded it, because a replica that replayed an earlier membership, in which it was the
//! only voter, could elect itself. That disk stays in the cluster until the group is *given up*, which the metadata group records.

use std::sync::Arc;

use bytes::Bytes;
use klamm_model::{BrokerId, ShardId};
use klamm_store_remote::Failure;

use crate::{
    Replicas,
    cluster::Cluster,
    command::{Command, ValueName},
    group::{Group, indeterminate_failure},
    node::Node,
};

/// The name prefix under which the metadata group marks the groups that have been given up.
pub(crate) const ABANDONED_GROUP_PREFIX: &str = "given-up/";

fn abandoned_group_marker(id: u32) -> ValueName {
    ValueName::Blob(format!("{ABANDONED_GROUP_PREFIX}{id}").into())
}

impl Node {
    /// Returns the disk of a single-replica group. A group that has never been used is assigned one.
    pub(crate) async fn single_replica_disk(
        self: &Arc<Self>,
        cluster: &Cluster,
        id: u32,
    ) -> Result<u64, Failure> {
        let known = self.single_replica_disks.lock().get(&id).copied();
        if let Some(disk) = known {
            return Ok(disk);
        }
        let disk = Box::pin(self.founders(cluster, id)).await?.into_keys().next();
        let disk = disk.ok_or_else(|| indeterminate_failure(format!("shard {id} has no founder")))?;
        self.single_replica_disks.lock().insert(id, disk);
        Ok(disk)
    }

    /// Returns the id and disk of each single-replica group that is not given up, according to this broker's replica of the metadata.
    async fn single_replica_groups(self: &Arc<Self>, cluster: &Cluster) -> Result<Vec<(u32, u64)>, Failure> {
        let mut singles = Vec::new();
        for shard in self.founded_shards() {
            if shard.is_single() && !self.is_given_up(shard.0) {
                singles.push((shard.0, self.single_replica_disk(cluster, shard.0).await?));
            }
        }
        Ok(singles)
    }

    /// Returns the single-replica groups on `disk` that are not given up. It uses a read barrier, so even groups that were just founded are
    /// included.
    pub(crate) async fn single_replica_groups_on(
        self: &Arc<Self>,
        cluster: &Cluster,
        disk: u64,
    ) -> Result<Vec<u32>, Failure> {
        let metadata = Box::pin(self.route(ShardId::CLUSTER.0)).await?;
        metadata.ensure_linearizable().await?;
        let singles = self.single_replica_groups(cluster).await?;
        Ok(singles.into_iter().filter(|(_, holder)| *holder == disk).map(|(id, _)| id).collect())
    }

    /// Gives up the groups that a disk founded just as it left the cluster, because no operator can name that disk any more. `metadata` is
    /// the metadata group.
    pub(crate) async fn abandon_orphaned_groups(
        self: &Arc<Self>,
        metadata: &Group,
        cluster: &Cluster,
    ) -> Result<(), Failure> {
        for (id, disk) in self.single_replica_groups(cluster).await? {
            // Read the membership after the founders, because a founder's disk joined before the founders were written.
            if metadata.applied_membership().is_some_and(|(_, nodes)| !nodes.contains_key(&disk)) {
                self.give_up(id).await?;
            }
        }
        Ok(())
    }

    fn is_given_up(&self, id: u32) -> bool {
        self.running_group(ShardId::CLUSTER.0)
            .is_some_and(|metadata| metadata.find(&abandoned_group_marker(id)).is_some())
    }

    /// Records in the metadata group that a group is no longer needed.
    pub(crate) async fn give_up(self: &Arc<Self>, id: u32) -> Result<(), Failure> {
        let command =
            Command::Put { name: abandoned_group_marker(id), value: vec![Bytes::from_static(&[1])] };
        self.route(ShardId::CLUSTER.0).await?.propose(command).await.map(drop)
    }
}

impl Replicas {
    /// Returns whether a single-replica shard has been given up, either by [`Self::give_up`] or because an operator declared its disk lost.
    pub fn is_given_up(&self, shard: ShardId) -> bool {
        self.node.is_given_up(shard.0)
    }

    /// Gives up a single-replica shard, so that its disk may leave the cluster. [`Self::is_given_up`] reports whether that succeeded.
    pub async fn give_up(&self, shard: ShardId) {
        if let Err(failure) = Box::pin(self.node.give_up(shard.0)).await {
            tracing::debug!(shard = shard.0, why = %failure.text, "a shard is not given up yet");
        }
    }

    /// Returns whether a broker's disk is leaving, and no other disk has replaced it.
    pub fn is_leaving(&self, broker: BrokerId) -> bool {
        // Use the applied membership, because the cached cluster may lack a disk whose broker has already registered.
        let applied =
            self.node.running_group(ShardId::CLUSTER.0).and_then(|metadata| metadata.applied_membership());
        let Some((_, nodes)) = applied else { return false };
        let disks = || nodes.values().filter(|info| info.broker == broker);
        disks().next().is_some() && disks().all(|info| info.is_leaving)
    }
}
