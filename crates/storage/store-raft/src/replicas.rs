//! Reports the state of a group's replicas to the layers above, and waits for replication.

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
    rpc::{AwaitReplicas, DoneOrRedirect},
};

/// A replica that has not responded for this long is out of sync.
const IN_SYNC_SILENCE_MAX: Duration = Duration::from_secs(10);
/// A replica that lags by more entries than this is out of sync.
const IN_SYNC_LAG_ENTRIES_MAX: u64 = 1000;
/// A replica that lags by more bytes than this is out of sync. If its broker took the shard over, it would accept no records until it had
/// caught up.
const IN_SYNC_LAG_BYTES_MAX: usize = 128 << 20;
/// How long a leader waits for its followers before the caller checks again which replica leads.
const FOLLOWER_WAIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay before a wait for the followers is retried.
const FOLLOWER_WAIT_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(10));

/// The replication status of one shard, identified by its group's id.
pub(crate) struct RaftReplication(pub(crate) Arc<Node>, pub(crate) u32);

impl RaftReplication {
    fn group(&self) -> Option<Arc<Group>> {
        self.0.running_groups().into_iter().find(|group| group.id == self.1)
    }

    /// Requests that the leader wait until `replicas` voters have the log up to `index`, or up to its commit index if that is None. Returns
    /// the awaited index, and whether they reached it.
    async fn await_replicas_on_leader(
        &self,
        index: Option<u64>,
        replicas: usize,
    ) -> Result<(u64, bool), Failure> {
        let remote = RemoteGroup::new(&self.0, self.1, self.0.cluster().await?);
        remote.call(AwaitReplicas, &(index.unwrap_or_default(), replicas as u32)).await
    }
}

#[async_trait]
impl Replication for RaftReplication {
    fn replicas(&self) -> Option<Vec<Replica>> {
        let with_pause = |(disk, replica): (u64, Replica)| Replica {
            is_in_sync: replica.is_in_sync
                && (disk == self.0.disk || !self.0.is_replica_paused(self.1, disk)),
            ..replica
        };
        let mut replicas: Vec<_> = self.group()?.voters()?.into_iter().map(with_pause).collect();
        replicas.sort_unstable();
        Some(replicas)
    }

    async fn reach(&self, replicas: usize) {
        // The first leader that responds fixes the index, so that later writes do not prolong the wait.
        let mut index = None;
        loop {
            let is_reached = match self.group().filter(|group| group.is_leader()) {
                Some(group) => {
                    let index = *index.get_or_insert_with(|| group.acknowledged_write_index());
                    group.await_replicas(index, replicas).await
                }
                None => match self.await_replicas_on_leader(index, replicas).await {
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
            sleep(FOLLOWER_WAIT_BACKOFF.initial()).await;
        }
    }
}

impl Group {
    /// Returns each voter's disk and sync status. Returns None on a follower, because only the leader knows which voters are in sync.
    pub(crate) fn voters(&self) -> Option<Vec<(u64, Replica)>> {
        if !self.is_leader() {
            self.lags.lock().clear();
            return None;
        }
        let now = self.connections().ok()?.clock.monotonic();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (replication, heartbeat) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
        let last = metrics.last_log_index.unwrap_or_default();
        let members = metrics.membership_config.membership();
        let voters = members.voter_ids().filter_map(|disk| Some((disk, members.get_node(&disk)?)));
        let replica = |(disk, info): (u64, &crate::placement::NodeInfo)| {
            let matched = replication.get(&disk).copied().flatten().map(|matched| matched.index());
            let is_heard = heartbeat
                .get(&disk)
                .and_then(Option::as_ref)
                .is_some_and(|at| at.elapsed() < IN_SYNC_SILENCE_MAX);
            let lag_bytes = |matched| self.machine.log.index.lock().entry_bytes_after(matched);
            // A replica that has lost entries matches nothing, until the leader has found the end of its log.
            let keeps_up =
                self.lags.lock().entry(disk).or_default().keeps_up(matched.unwrap_or_default(), last, now)
                    && is_heard
                    && matched.is_some_and(|matched| {
                        matched + IN_SYNC_LAG_ENTRIES_MAX >= last
                            && lag_bytes(matched).is_some_and(|bytes| bytes <= IN_SYNC_LAG_BYTES_MAX)
                    });
            (disk, Replica { broker: info.broker, is_in_sync: disk == metrics.id || keeps_up })
        };
        Some(voters.map(replica).collect())
    }

    /// Returns an index that covers all writes that this broker has seen acknowledged. Only valid on the leader.
    fn acknowledged_write_index(&self) -> u64 {
        let applied = self.machine.applied.lock().last;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match applied {
            Some(last) if **last.committed_leader_id() == metrics.current_term => last.index(),
            // A new leader has the entries that its predecessor acknowledged, but may not have applied them yet.
            _ => metrics.last_log_index.unwrap_or_default(),
        }
    }

    /// Waits up to [`FOLLOWER_WAIT_TIMEOUT`] until `replicas` voters have the log up to `index`, and returns whether they do. Only a leader can know
    /// that.
    async fn await_replicas(&self, index: u64, replicas: usize) -> bool {
        let wait = self.raft.wait(Some(FOLLOWER_WAIT_TIMEOUT));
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
    ) -> Result<DoneOrRedirect<(u64, bool)>, ReplicaError> {
        if !self.is_leader() {
            return Ok(DoneOrRedirect::Redirect(self.raft.current_leader().await));
        }
        let index = match index {
            // Confirm the index with a quorum, because a deposed leader's own index would not cover the caller's write.
            0 => self.commit_index().await?,
            index => index,
        };
        let is_reached = self.await_replicas(index, replicas as usize).await;
        Ok(DoneOrRedirect::Done((index, is_reached)))
    }
}
