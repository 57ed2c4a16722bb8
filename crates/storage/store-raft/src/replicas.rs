//! What the layers above may know of a group's copies.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_env::Backoff;
use klamm_model::Replica;
use klamm_store::Replication;
use klamm_store_remote::Failure;
use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::sleep;

use crate::{
    error::ReplicaError,
    group::Group,
    node::Node,
    router::RemoteGroup,
    rpc::{AwaitReplicas, Routed},
};

/// A copy that was silent for this time does not keep up.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Nor does one that lacks more entries.
const LAG_MAX: u64 = 1000;
/// Nor does one that lacks more bytes. A shard that moves to its broker takes no records until it has them.
const LAG_BYTES_MAX: usize = 128 << 20;
/// A leader waits this long for its followers; then the caller checks who leads.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The delay before the next such wait.
const WAIT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(10));

/// The copies of a shard.
pub(crate) struct RaftReplication(pub(crate) Arc<Node>, pub(crate) u32);

impl RaftReplication {
    fn group(&self) -> Option<Arc<Group>> {
        self.0.started().into_iter().find(|group| group.id == self.1)
    }

    /// Has the leader wait until so many voters have the log up to `index`, or else up to its commit index. Returns that index, and
    /// whether they have it.
    async fn call_leader(&self, index: Option<u64>, replicas: usize) -> Result<(u64, bool), Failure> {
        let remote = RemoteGroup::new(&self.0, self.1, self.0.cluster().await?);
        remote.call(AwaitReplicas, &(index.unwrap_or_default(), replicas as u32)).await
    }
}

#[async_trait]
impl Replication for RaftReplication {
    fn replicas(&self) -> Option<Vec<Replica>> {
        let with_pause = |(disk, replica): (u64, Replica)| Replica {
            is_in_sync: replica.is_in_sync && (disk == self.0.disk || !self.0.is_paused(self.1, disk)),
            ..replica
        };
        let mut replicas: Vec<_> = self.group()?.voters()?.into_iter().map(with_pause).collect();
        replicas.sort_unstable();
        Some(replicas)
    }

    async fn reach(&self, replicas: usize) {
        // The first leader that answers fixes the index, so that later writes do not prolong the wait.
        let mut index = None;
        loop {
            let is_reached = match self.group().filter(|group| group.is_leader()) {
                Some(group) => {
                    let index = *index.get_or_insert_with(|| group.written_index());
                    group.await_replicas(index, replicas).await
                }
                None => match self.call_leader(index, replicas).await {
                    Ok((awaited, is_reached)) => {
                        index = Some(awaited);
                        is_reached
                    }
                    Err(_) => false,
                },
            };
            if is_reached {
                return;
            }
            sleep(WAIT_BACKOFF.initial()).await;
        }
    }
}

impl Group {
    /// The voters with their disks. Only a leader knows which are in sync.
    pub(crate) fn voters(&self) -> Option<Vec<(u64, Replica)>> {
        if !self.is_leader() {
            return None;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (replication, heartbeat) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
        let last = metrics.last_log_index.unwrap_or_default();
        let members = metrics.membership_config.membership();
        let voters = members.voter_ids().filter_map(|disk| Some((disk, members.get_node(&disk)?)));
        let replica = |(disk, info): (u64, &crate::placement::NodeInfo)| {
            let matched = replication.get(&disk).copied().flatten().map_or(0, |matched| matched.index());
            let is_heard =
                heartbeat.get(&disk).and_then(Option::as_ref).is_some_and(|at| at.elapsed() < SILENCE_MAX);
            let lag_bytes = || self.machine.log.index.lock().bytes_after(matched);
            let keeps_up = is_heard
                && matched + LAG_MAX >= last
                && lag_bytes().is_some_and(|bytes| bytes <= LAG_BYTES_MAX);
            (disk, Replica { broker: info.broker, is_in_sync: disk == metrics.id || keeps_up })
        };
        Some(voters.map(replica).collect())
    }

    /// On a leader, an index that covers all writes that this broker has seen acknowledged.
    fn written_index(&self) -> u64 {
        let applied = self.machine.applied.lock().last;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match applied {
            Some(last) if **last.committed_leader_id() == metrics.current_term => last.index(),
            // A new leader has what its predecessor acknowledged, but may not have applied it yet.
            _ => metrics.last_log_index.unwrap_or_default(),
        }
    }

    /// Whether so many voters have the log up to `index` within [`WAIT_MAX`]. Only a leader can tell.
    async fn await_replicas(&self, index: u64, replicas: usize) -> bool {
        let wait = self.raft.wait(Some(WAIT_MAX));
        let reached = wait.metrics(
            |metrics| {
                let members = metrics.membership_config.membership();
                let have = |disk: &u64| {
                    let matched =
                        metrics.replication.as_ref().and_then(|all| all.get(disk).copied().flatten());
                    matched.is_some_and(|matched| matched.index() >= index)
                };
                members.voter_ids().filter(have).count() >= replicas
            },
            "more copies than most",
        );
        reached.await.is_ok()
    }

    /// Handles [`AwaitReplicas`].
    pub(crate) async fn handle_await_replicas(
        &self,
        index: u64,
        replicas: u32,
    ) -> Result<Routed<(u64, bool)>, ReplicaError> {
        if !self.is_leader() {
            return Ok(Routed::Redirect(self.raft.current_leader().await));
        }
        let index = match index {
            // A deposed leader's own index would lack the caller's write.
            0 => self.commit_index().await?,
            index => index,
        };
        let is_reached = self.await_replicas(index, replicas as usize).await;
        Ok(Routed::Done((index, is_reached)))
    }
}
