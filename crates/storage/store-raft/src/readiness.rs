//! Readiness: whether this broker's replicas have caught up, so that another broker may be stopped.

use std::{sync::Arc, time::Duration};

use klamm_model::ShardId;
use tokio::time::{sleep, timeout};

use crate::{Replicas, node::Node};

/// A group that has no leader for this long lacks its quorum. Only other brokers can restore that, so waiting any longer would block their
/// restart.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(30);
/// A replica that applies a commit within this time has caught up.
const LAG_MAX: Duration = Duration::from_secs(1);
/// How long a new disk waits for its share of the replicas. It gets none while another broker is down.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks of a replica that has not started.
const REPLICA_START_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Replicas {
    /// Completes when this broker's replica of a shard keeps up with the commits of its group. It
    /// waits as long as the group has a leader. It does not wait if the shard's replicas are on other brokers, if it has only one
    /// replica, or if this replica is paused because its disk is full.
    pub fn caught_up(&self, shard: ShardId) -> impl Future<Output = ()> + Send + use<> {
        wait_until_caught_up(Arc::clone(&self.node), shard.0)
    }
}

pub(crate) async fn wait_until_caught_up(node: Arc<Node>, id: u32) {
    if ShardId(id).is_single() {
        return;
    }
    if id != ShardId::CLUSTER.0 {
        let _ = timeout(PLACEMENT_TIMEOUT, wait_until_placed(&node)).await;
    }
    let mut last_had_leader = node.env.clock.monotonic();
    while node.known_cluster().is_some_and(|cluster| node.should_have_replica(&cluster, id)) {
        // On an empty disk, the leader's first message starts the replica.
        let group = node.running_groups().into_iter().find(|group| group.id == id);
        if let Some(group) = group
            && let Ok(index) = group.commit_index().await
        {
            // Each round's target is newer. The replica keeps up once a round is short, even under load.
            let started = node.env.clock.monotonic();
            if group.wait_for_applied(index).await.is_ok() && node.env.clock.monotonic() < started + LAG_MAX {
                return;
            }
            // A paused replica gets no entries until someone frees space. Its broker still serves reads and deletions.
            if node.is_replica_paused(id, node.disk) {
                tracing::warn!(
                    shard = id,
                    "a replica is paused on a full disk; readiness does not wait for it"
                );
                return;
            }
            last_had_leader = node.env.clock.monotonic();
        }
        if node.env.clock.monotonic() > last_had_leader + LEADERLESS_TIMEOUT {
            tracing::warn!(shard = id, "a shard's replicas have no leader; readiness does not wait for them");
            return;
        }
        sleep(REPLICA_START_POLL_INTERVAL).await;
    }
}

/// Waits until the placement has taken this disk into account. Before that, a new disk seems to need no replica.
async fn wait_until_placed(node: &Node) {
    while !node.placement().racks.contains_key(&node.disk)
        && !Box::pin(node.current_placement()).await.is_ok_and(|table| table.version == 0)
    {
        sleep(REPLICA_START_POLL_INTERVAL).await;
    }
}
