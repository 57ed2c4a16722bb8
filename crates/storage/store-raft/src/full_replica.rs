//! A replica on a full disk is *paused* while the others form a quorum without it (`docs/adr/0050`). The leader sends it no entries, so
//! its disk keeps the space that is needed to delete. It drops the blobs that the group has deleted, and catches up once it has space.
//!
//! Invariant: a paused replica drops only blobs whose deletion is committed, and from which no command composes a value. So its state
//! is the same as the others' once it has applied that deletion.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_model::ShardId;
use klamm_store_remote::Failure;
use tokio::time::timeout;

use crate::{command::ValueName, group::Group, network::PausedReplicas, node::Node, router::RemoteGroup};

/// The timeout of one leadership transfer or cleanup for a paused replica.
const TRANSFER_OR_CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

impl PausedReplicas for Node {
    fn contains(&self, group: u32, disk: u64) -> bool {
        self.is_replica_paused(group, disk)
    }
}

impl Node {
    /// Returns whether a group's replica on `disk`, which may be another broker's, should get no entries. The metadata group is never
    /// paused, because all brokers need it.
    pub(crate) fn is_replica_paused(&self, id: u32, disk: u64) -> bool {
        let is_full = |disk: u64| self.pressure_of_replica(id, disk).is_some_and(|pressure| pressure.is_full);
        if id == ShardId::CLUSTER.0 || !is_full(disk) {
            return false;
        }
        let Some(group) = self.running_group(id) else { return false };
        let members = group.members();
        // Never pause during a joint membership, which has two quorums.
        let [voters] = &members.get_joint_config()[..] else { return false };
        let lagging: Vec<_> =
            group.voters().into_iter().flatten().filter(|(_, replica)| !replica.is_in_sync).collect();
        let can_write = |voter: &&u64| !is_full(**voter) && lagging.iter().all(|(other, _)| other != *voter);
        2 * voters.iter().filter(can_write).count() > voters.len()
    }

    fn paused_replicas(&self) -> impl Iterator<Item = Arc<Group>> {
        self.running_groups().into_iter().filter(|group| self.is_replica_paused(group.id, self.disk))
    }

    /// Transfers the leadership of groups whose replicas on this disk are paused, because a leader must write every entry.
    pub(crate) async fn transfer_leadership_of_paused_replicas(self: Arc<Self>) {
        let led: Vec<_> = self.paused_replicas().filter(|group| group.is_leader()).collect();
        // A timeout is harmless: the caller retries while the disk is full.
        let _ = timeout(
            TRANSFER_OR_CLEANUP_TIMEOUT,
            join_all(led.iter().map(|group| group.transfer_leadership())),
        )
        .await;
    }

    /// Drops the blobs that their groups have deleted from this disk's paused replicas.
    pub(crate) async fn reclaim_space_of_paused_replicas(self: &Arc<Self>) {
        let Some(cluster) = self.known_cluster() else { return };
        for group in self.paused_replicas().filter(|group| !group.is_leader()).collect::<Vec<_>>() {
            let remote = RemoteGroup::new(self, group.id, Arc::clone(&cluster)).excluding_disk(self.disk);
            // If this fails, the next garbage collection pass retries it.
            let _ = timeout(TRANSFER_OR_CLEANUP_TIMEOUT, group.drop_deleted_blobs(&remote)).await;
        }
    }
}

impl Group {
    async fn drop_deleted_blobs(&self, remote: &RemoteGroup) -> Result<(), Failure> {
        let (applied_before, staged_before) = (self.last_applied(), self.staged.names());
        let all_blobs = ValueName::Blob("".into())..ValueName::Blob(char::MAX.to_string().into());
        let live: BTreeSet<_> = remote.list(all_blobs).await?.into_iter().map(|(name, _)| name).collect();
        // A name with '#' is a piece of a blob that is being composed, and must not be dropped.
        let is_deleted = |name: &ValueName| matches!(name, ValueName::Blob(text) if !text.contains('#') && !live.contains(name));
        self.staged.discard(staged_before.iter().filter(|name| is_deleted(name)));
        let dropped = {
            let mut applied = self.machine.applied.lock();
            if applied.last.map_or(0, |last| last.index()) != applied_before {
                // The replica applied entries meanwhile, so it may have blobs that are newer than the listing.
                return Ok(());
            }
            let deleted: Vec<_> =
                applied.state.values.keys().filter(|name| is_deleted(name)).cloned().collect();
            deleted.iter().for_each(|name| applied.state.values.remove(name));
            deleted.len()
        };
        if dropped > 0 {
            tracing::info!(
                shard = self.id,
                blobs = dropped,
                "a replica on a full disk drops what its group has deleted"
            );
            // The last snapshot still refers to the dropped blobs' files, so take a new one.
            self.trigger_snapshot().await;
        }
        Ok(())
    }
}
