//! Rebuilds the replicas of a lost data directory in the remaining ones (`docs/adr/0094`).
//!
//! Invariant: such a replica has forgotten its vote and its entries, so it does not start until it has a tombstone with the end of the
//! longest log among all other brokers. Until then nothing changes, and the directory can return.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_env::Backoff;
use klamm_model::ShardId;
use klamm_peer::Repeated;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    cluster::Cluster, discovery::DISCOVERY_CALL_TIMEOUT, group_log::GroupIndex, node::Node, rpc::LogEnds,
    types::LogId,
};

/// The delay between two attempts to reach the other brokers.
const REBUILD_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Returns the end of a group's longest log, if enough other replicas have reported one that no committed entry can be beyond it. A group
/// of two can't elect a leader without the lost replica.
fn longest_log(group: u32, reported: &[LogId]) -> Option<LogId> {
    let needed = (ShardId(group).replicas() / 2 + 1).max(2);
    reported.iter().max().copied().filter(|_| reported.len() >= needed)
}

impl Node {
    /// Runs until no replica is lost.
    pub(crate) async fn rebuild_lost_replicas(self: Arc<Self>) {
        let mut logged = Vec::new();
        while !self.directories.lost_groups().is_empty() {
            let Ok(cluster) = self.cluster().await else { return };
            let ends = self.request_log_ends(&cluster).await.unwrap_or_default();
            for group in self.directories.lost_groups() {
                let Some(last) = ends.get(&group).and_then(|reported| longest_log(group, reported)) else {
                    continue;
                };
                match self.restart_lost_replica(group, last).await {
                    Ok(()) => tracing::warn!(
                        shard = group,
                        "a replica was lost with its data directory, and is copied again"
                    ),
                    Err(error) => {
                        tracing::warn!(shard = group, %error, "can't rebuild a replica; trying again")
                    }
                }
            }
            let lost = self.directories.lost_groups();
            if !lost.is_empty() && lost != logged {
                tracing::error!(shards = ?lost, "the replicas of a missing data directory wait for it, or for all other brokers and \
                    two other replicas; see docs/operate/clusters.md#several-disks");
            }
            logged = lost;
            sleep(REBUILD_BACKOFF.initial()).await;
        }
    }

    /// Returns the ends of the other brokers' logs by group, or None unless all of them respond.
    async fn request_log_ends(&self, cluster: &Cluster) -> Option<BTreeMap<u32, Vec<LogId>>> {
        let (statuses, placement) = (self.poll_members(cluster).await, self.placement());
        let statuses = Vec::from_iter(
            statuses.iter().filter(|status| status.cluster.is_some()).map(|status| &status.introduction),
        );
        let requests =
            cluster.nodes.iter().filter(|(disk, _)| **disk != self.disk).map(async |(disk, info)| {
                let Some(peer) = statuses.iter().find(|peer| peer.disk == *disk) else {
                    return (info.is_leaving || placement.lost.contains(disk)).then(Vec::new);
                };
                let ends = self.connections.call_address(
                    LogEnds,
                    &peer.info.address,
                    &self.disk,
                    DISCOVERY_CALL_TIMEOUT,
                );
                ends.await.ok().map(|Repeated(ends)| ends)
            });
        let mut by_group = BTreeMap::<_, Vec<_>>::new();
        for ends in join_all(Vec::from_iter(requests)).await {
            for end in ends? {
                by_group.entry(end.group).or_default().extend(end.last);
            }
        }
        Some(by_group)
    }

    /// Makes the group a deleted replica in another directory. Its leader's next message starts it.
    async fn restart_lost_replica(&self, group: u32, last: LogId) -> io::Result<()> {
        let (directory, index) =
            (self.directories.choose(group), Arc::new(Mutex::new(GroupIndex::of_lost_replica(last))));
        // Garbage collection must not trim the tombstone before it knows the group.
        let _guard = directory.storage.deletion_lock.read().await;
        self.group_log(group, Arc::clone(&index), &directory.storage).delete_replica().await?;
        self.indexes.lock().insert(group, index);
        self.directories.assign(&self.env, group, directory).await
    }
}

#[test]
fn a_lost_replica_needs_a_majority_of_others() {
    let ends = [7, 9, 8].map(|index| LogId::new_term_index(2, index));
    assert_eq!(
        [0, 1, 2, 3].map(|count| longest_log(1, &ends[..count])),
        [None, None, Some(ends[1]), Some(ends[1])]
    );
}
