//! How a disk leaves the cluster: an operator retires it, and it is removed once no group uses it.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::join_all;

use crate::{
    cluster::Cluster,
    discovery::DISCOVERY_CALL_TIMEOUT,
    error::{MembershipError, ReplicaError},
    node::Node,
    placement::NodeInfo,
    router::RemoteGroup,
    rpc::{Expel, HasMember},
};

impl Node {
    async fn is_running(&self, disk: u64, info: &NodeInfo) -> bool {
        let reported = self.connections.status_at(&info.address, DISCOVERY_CALL_TIMEOUT).await;
        reported.is_some_and(|status| status.introduction.disk == disk)
    }

    /// Cancels the retirement of a disk whose broker runs.
    pub(crate) async fn reinstate(self: &Arc<Self>, disk: u64) -> Result<(), ReplicaError> {
        // The cached cluster may not show the retirement yet.
        self.current_placement().await?;
        let cluster = self.refresh_cluster(self.cluster().await?).await;
        let info = cluster.nodes.get(&disk).ok_or(MembershipError::HasLeft)?;
        if !info.is_leaving {
            return Ok(());
        }
        if !self.is_running(disk, info).await {
            return Err(MembershipError::StaysOnlyIfRunning(info.broker).into());
        }
        let info = NodeInfo { is_leaving: false, ..info.clone() };
        RemoteGroup::new(self, 0, Arc::clone(&cluster))
            .set_node(disk, info)
            .await?
            .map_err(ReplicaError::Membership)
    }

    /// Handles [`GiveUpDisks`](crate::rpc::GiveUpDisks).
    pub(crate) async fn give_up_disks(self: &Arc<Self>, lost: BTreeSet<u64>) -> Result<(), ReplicaError> {
        let cluster = self.known_cluster().ok_or(ReplicaError::WrongDisk)?;
        for (disk, info) in cluster.nodes.iter().filter(|(disk, _)| lost.contains(disk)) {
            if self.is_running(*disk, info).await {
                return Err(MembershipError::DiskNotLost(info.broker).into());
            }
        }
        // A broker that has restarted may be waiting for them.
        self.lost_disks.lock().extend(&lost);
        let cluster = self.cluster().await?;
        let others =
            lost.iter().fold(RemoteGroup::new(self, 0, cluster), |others, disk| others.excluding_disk(*disk));
        Ok(others.call(Expel, &lost).await?)
    }

    /// Marks a disk as leaving, so that its replicas move to other disks. A disk that has left can't return. If it `is_lost`, shards that
    /// have no other replica are given up.
    pub(crate) async fn retire(self: &Arc<Self>, disk: u64, is_lost: bool) -> Result<(), ReplicaError> {
        let cluster = self.cluster().await?;
        let Some(info) = cluster.nodes.get(&disk) else { return Ok(()) };
        let (broker, singles) = (info.broker, Box::pin(self.single_replica_groups_on(&cluster, disk)).await?);
        // A disk may be declared lost while it is already leaving.
        if info.is_leaving && (!is_lost || singles.is_empty()) {
            return Ok(());
        }
        if !info.is_leaving && cluster.nodes.values().filter(|info| !info.is_leaving).count() == 1 {
            return Err(MembershipError::LastBroker(broker).into());
        }
        if is_lost || !singles.is_empty() {
            match (is_lost, self.is_running(disk, info).await) {
                (true, true) => return Err(MembershipError::DiskNotLost(broker).into()),
                (false, false) => return Err(MembershipError::OnlyReplica(broker).into()),
                (true, false) => {
                    for id in singles {
                        Box::pin(self.give_up(id)).await?;
                    }
                }
                (false, true) => {}
            }
        }
        let info = NodeInfo { is_leaving: true, ..info.clone() };
        let remote = RemoteGroup::new(self, 0, Arc::clone(&cluster));
        remote.set_node(disk, info).await?.map_err(ReplicaError::Membership)
    }

    /// Returns whether `disk` is a member of any of this broker's groups other than the metadata group. Also returns true while a group has
    /// not started.
    pub(crate) fn is_disk_in_any_shard_group(&self, disk: u64) -> bool {
        let groups = self.running_groups();
        let [known, _] = self.known_and_settled_groups(0);
        known.iter().any(|id| groups.iter().all(|group| group.id != *id))
            || groups.iter().any(|group| group.id != 0 && group.members().get_node(&disk).is_some())
    }

    /// Returns whether all remaining brokers confirm that none of their groups uses `disk` any more.
    pub(crate) async fn is_disk_unused(&self, cluster: &Cluster, disk: u64) -> bool {
        let remaining = cluster.nodes.iter().filter(|(other, info)| !info.is_leaving && **other != self.disk);
        let requests = remaining.map(|(other, info)| async move {
            let holds = self.connections.call(HasMember, *other, info, &disk, DISCOVERY_CALL_TIMEOUT).await;
            holds.is_ok_and(|holds| !holds)
        });
        !self.is_disk_in_any_shard_group(disk) && join_all(requests).await.into_iter().all(|is_free| is_free)
    }
}
