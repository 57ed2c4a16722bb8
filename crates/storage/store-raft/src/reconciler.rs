//! Keeps each group's replicas on the disks that placement selects. A group's leader changes its membership, one step at a time.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_model::ShardId;
use klamm_peer::phase;
use openraft::{ChangeMembers, async_runtime::WatchReceiver as _};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{Cluster, JoinState, free_broker_id},
    error::{MembershipError, ReplicaError},
    group::Group,
    lost_disks,
    node::Node,
    placement::{
        Membership, NO_BROKER_ID, NodeInfo, Nodes, may_replace_voters, next_membership_change,
        place_metadata_voters,
    },
    router::RemoteGroup,
};

/// The timeout of one membership change. A change that takes longer is retried in the next pass.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A learner has caught up if it lags by at most this many entries.
const LEARNER_LAG_ENTRIES_MAX: u64 = 100;
/// A replica is deleted after this many consecutive checks have found it removed from its group, which takes about three seconds.
const REMOVAL_CHECKS_BEFORE_DELETION: u32 = 8;

fn nodes_of(members: &Membership) -> Nodes {
    members.nodes().map(|(disk, info)| (*disk, info.clone())).collect()
}

fn voters_of(members: &Membership) -> BTreeSet<u64> {
    members.voter_ids().collect()
}

impl Node {
    /// Reconciles the membership of this broker's groups for as long as the node lives.
    pub(crate) async fn reconcile(self: Arc<Self>) {
        let Ok(_) = self.cluster().await else { return };
        let [found, _] = self.known_and_settled_groups(0);
        for id in found {
            if let Err(failure) = self.get_or_start_replica(id).await {
                self.stop_after_replica_failure(id, &failure.text);
            }
        }
        let mut saved_lost_disks = lost_disks::read(&self).await;
        loop {
            let Ok(cluster) = self.cluster().await else { return };
            if let Some(error) = self.directories.failure() {
                (self.settings.on_fatal)(format!(
                    "{error}; start this broker again, and it goes on without that directory"
                ));
            }
            let cluster = self.refresh_cluster(cluster).await;
            // A leader reads the placement again before it changes a membership.
            let _ = self.refresh_placement().await;
            lost_disks::save(&self, &mut saved_lost_disks).await;
            self.update_own_info(&cluster).await;
            let groups = self.running_groups();
            join_all(groups.iter().map(|group| self.reconcile_group(group, &cluster))).await;
            sleep(phase::until_next_tick(&*self.env.clock)).await;
        }
    }

    /// Stops the broker after a replica has failed. Otherwise the broker would look healthy while the shard has one replica fewer.
    fn stop_after_replica_failure(&self, id: u32, error: &str) {
        let is_newer = self.indexes.lock().get(&id).is_some_and(|index| index.lock().has_newer_entry);
        if is_newer {
            return (self.settings.on_fatal)(error.to_owned());
        }
        (self.settings.on_fatal)(format!(
            "{error}; check this broker's disk and start it again. If the disk is damaged, start it with an empty data \
             folder and run `klamm cluster replace-disk`"
        ));
    }

    /// Updates and returns the cached cluster, from the metadata group's applied membership.
    pub(crate) async fn refresh_cluster(&self, known: Arc<Cluster>) -> Arc<Cluster> {
        let Some(metadata) = self.running_groups().into_iter().find(|group| group.id == 0) else {
            return known;
        };
        let Some((version, nodes)) =
            metadata.applied_membership().filter(|(version, _)| *version > known.version)
        else {
            return known;
        };
        let cluster = Arc::new(Cluster { version, nodes, ..(*known).clone() });
        if let Err(error) = self.save_identity(Some(&cluster)).await {
            tracing::warn!(%error, "can't write the identity of this disk; trying again");
            return known;
        }
        self.join_state.send_if_modified(|join_state| {
            let (JoinState::Member(known) | JoinState::Rejoining(known)) = join_state else { return false };
            *known = Arc::clone(&cluster);
            true
        });
        cluster
    }

    /// Updates this broker's address and rack in the cluster's membership if they have changed.
    async fn update_own_info(self: &Arc<Self>, cluster: &Arc<Cluster>) {
        let Some(known) = cluster.nodes.get(&self.disk) else { return };
        let mut own = self.own_info(Some(known.broker));
        own.is_leaving = known.is_leaving;
        if *known != own {
            let result = timeout(
                MEMBERSHIP_CHANGE_TIMEOUT,
                RemoteGroup::new(self, 0, Arc::clone(cluster)).set_node(self.disk, own),
            )
            .await;
            tracing::info!(?result, "this broker has moved");
        }
    }

    /// Returns the ids of all groups that this broker knows, and the ids of the settled ones. A group is settled if this broker leads it
    /// and its replicas are correctly placed for a cluster of at least `version`.
    pub(crate) fn known_and_settled_groups(&self, version: u64) -> [Vec<u32>; 2] {
        let known = self
            .indexes
            .lock()
            .iter()
            .filter(|(_, index)| !index.lock().is_deleted)
            .map(|(id, _)| *id)
            .collect();
        let settled = self
            .running_groups()
            .into_iter()
            .filter(|group| group.is_leader() && *group.settled_version.lock() >= Some(version));
        // A new group may require more voters in the metadata group, without changing the cluster's version.
        let has_voters = |members: Membership| voters_of(&members) == self.metadata_voters(&members);
        let settled = settled.filter(|group| group.id != 0 || has_voters(group.members()));
        [known, settled.map(|group| group.id).collect()]
    }

    /// Returns the members of the metadata group that should vote, based on the groups that this broker's replica knows.
    fn metadata_voters(&self, members: &Membership) -> BTreeSet<u64> {
        let replicas_max = self.founded_shards().into_iter().map(ShardId::replicas).max().unwrap_or(0);
        place_metadata_voters(&nodes_of(members), replicas_max, &self.placement().lost)
    }

    async fn reconcile_group(self: &Arc<Self>, group: &Arc<Group>, cluster: &Cluster) {
        if let Some(error) = group.fatal_error() {
            return self
                .stop_after_replica_failure(group.id, &format!("replica of shard {}: {error}", group.id));
        }
        if ShardId(group.id).is_single() {
            *group.settled_version.lock() = Some(cluster.version);
            return;
        }
        if group.is_leader() {
            let reconciled = timeout(MEMBERSHIP_CHANGE_TIMEOUT, group.reconcile(self, cluster)).await;
            if let Ok(Err(reason)) = reconciled {
                tracing::debug!(
                    shard = group.id,
                    why = reason.to_string(),
                    "a group's membership can't be changed yet"
                );
            }
            return;
        }
        let is_removed = !self.should_have_replica(cluster, group.id) && {
            // A replica is not notified when it is removed from its group, so query the other members.
            let remote =
                RemoteGroup::new(self, group.id, Arc::new(cluster.clone())).excluding_disk(self.disk);
            let members = timeout(MEMBERSHIP_CHANGE_TIMEOUT, remote.members()).await;
            members.is_ok_and(|members| members.is_ok_and(|members| !members.contains(&self.disk)))
        };
        if group.record_removal_check(is_removed) >= REMOVAL_CHECKS_BEFORE_DELETION {
            match group.delete_replica().await {
                Ok(()) => self.remove(group),
                Err(error) => {
                    tracing::warn!(shard = group.id, %error, "can't delete a replica; trying again")
                }
            }
        }
    }
}

impl Group {
    /// Makes the next membership change toward the group's target placement.
    async fn reconcile(&self, node: &Arc<Node>, cluster: &Cluster) -> Result<(), ReplicaError> {
        let _guard = self.membership_lock.lock().await;
        let members = self.members();
        let all = nodes_of(&members);
        let is_metadata = self.id == 0;
        let nodes = if is_metadata { &all } else { &cluster.nodes };
        if is_metadata && node.metadata_voters(&members).len() < voters_of(&members).len() {
            // Catch up before removing voters: a new leader may not have applied the founders of the group that needs them.
            Box::pin(self.ensure_linearizable()).await?;
        }
        let table = node.placement();
        let placed =
            if is_metadata { node.metadata_voters(&members) } else { table.disks_of(nodes, self.id) };
        let wanted: Nodes =
            nodes.iter().filter(|(disk, _)| placed.contains(disk)).map(|(d, s)| (*d, s.clone())).collect();
        let (last, replication) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_log_index.unwrap_or_default(), metrics.replication.clone().unwrap_or_default())
        };
        let has_caught_up = |disk: u64| {
            let matched = replication.get(&disk).copied().flatten();
            matched.is_some_and(|matched| matched.index() + LEARNER_LAG_ENTRIES_MAX >= last)
        };
        let change = next_membership_change(&members, &wanted, is_metadata, has_caught_up);
        let are_voters = voters_of(&members) == placed;
        *self.settled_version.lock() =
            (change.is_none() && are_voters && table.covers(nodes)).then_some(cluster.version);
        if let Some(change) = change {
            // After a restart or a partition, this broker's placement or its list of disks may be stale.
            if wanted.len() < placed.len()
                || Box::pin(node.current_placement()).await?.version != table.version
            {
                return Ok(());
            }
            if matches!(change, ChangeMembers::ReplaceAllVoters(_)) && members.get_joint_config().len() == 1 {
                let probes = wanted
                    .iter()
                    .map(async |(disk, info)| node.takes_writes(*disk, info).await.then_some(*disk));
                let working = join_all(Vec::from_iter(probes)).await.into_iter().flatten().collect();
                if !may_replace_voters(&voters_of(&members), &placed, &working) {
                    return Ok(());
                }
            }
            tracing::info!(shard = self.id, %change, "the replicas move");
            return self.change_membership(change).await;
        }
        if is_metadata {
            for (disk, info) in all.iter().filter(|(_, info)| info.is_leaving) {
                // Single replicas are checked separately: no other broker is in their groups, so `is_disk_unused` does not see them.
                if node.is_disk_unused(cluster, *disk).await
                    && Box::pin(node.single_replica_groups_on(cluster, *disk)).await?.is_empty()
                {
                    tracing::info!(broker = info.broker, "a disk has left the cluster");
                    return self.change_membership(ChangeMembers::RemoveNodes([*disk].into())).await;
                }
            }
            Box::pin(node.abandon_orphaned_groups(self, cluster)).await?;
        }
        Ok(())
    }

    /// Adds a disk to the cluster or changes its [`NodeInfo`]. This replica must be the leader of the metadata group.
    pub(crate) async fn set_node(&self, disk: u64, mut info: NodeInfo) -> Result<(), ReplicaError> {
        let _guard = self.membership_lock.lock().await;
        let members = self.members();
        let mut others = nodes_of(&members);
        others.remove(&disk);
        // An empty disk at a member's address replaces that member's.
        if let Some(other) =
            others.values().find(|other| info.broker == NO_BROKER_ID && other.address == info.address)
        {
            info.broker = other.broker;
        }
        if let Some(other) = others.values().find(|other| !other.is_leaving && other.broker == info.broker) {
            let (broker, address) = (other.broker, other.address.clone());
            return Err(MembershipError::DuplicateBroker { broker, address }.into());
        }
        info.broker = free_broker_id(&others, info.broker);
        self.change_membership(ChangeMembers::SetNodes([(disk, info)].into())).await
    }

    pub(crate) async fn change_membership(
        &self,
        change: ChangeMembers<u64, NodeInfo>,
    ) -> Result<(), ReplicaError> {
        let changed = self.raft.change_membership(change, self.id == 0).await;
        changed.map(drop).map_err(ReplicaError::raft)
    }
}
