//! The leader side of fetching from followers (KIP-392): selects the broker that a consumer in another rack is redirected to.
//!
//! Invariant: a broker is selected only if its read replica has recently reported that it is serving. Until then, the leader serves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::Cluster;
use klamm_env::LogLimit;
use klamm_model::{BrokerId, ShardId};
use klamm_peer::Refusal;
use klamm_shard::ShardState;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    FetchService,
    cluster::calls::{DurableSlot, ReplicaPollRequest, StartReadReplica, StartReadReplicaRequest},
    fetch::replica_calls::{CALL_TIMEOUT, LONG_POLL_WAIT_MAX, can_follow},
};

/// Consumers are no longer redirected to a read replica whose last poll is older than this.
const POLL_AGE_MAX: Duration = Duration::from_secs(3);
/// The minimum interval between two requests to start a read replica of one shard in one rack.
const START_REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The error for a poll of a shard that this broker does not serve.
#[derive(Debug, thiserror::Error)]
#[error("this broker does not serve shard {0}")]
struct NotOwner(ShardId);

/// Tracks the read replicas of the shards that this broker owns.
pub(crate) struct ReplicaSelector {
    /// The monotonic time at which each read replica last reported that it is serving.
    serving: Mutex<BTreeMap<(ShardId, BrokerId), Duration>>,
    /// The state of the start requests, by shard and rack. It contains only racks that have brokers, so clients can't make it grow.
    requests: Mutex<BTreeMap<(ShardId, String), ReplicaStartBackoff>>,
    warnings: LogLimit,
}

/// The state of the requests to start a read replica of one shard in one rack.
#[derive(Default)]
struct ReplicaStartBackoff {
    next_at: Duration,
    /// The number of failed requests. Each failure directs the next request to the next broker of the rack.
    failures: usize,
}

impl ReplicaSelector {
    pub(crate) fn new() -> Self {
        Self { serving: Mutex::default(), requests: Mutex::default(), warnings: LogLimit::once_per_minute() }
    }

    /// Returns the first candidate whose read replica is serving.
    fn serving(&self, shard: ShardId, candidates: &[BrokerId], now: Duration) -> Option<BrokerId> {
        let serving = self.serving.lock();
        let serves = |id: &BrokerId| serving.get(&(shard, *id)).is_some_and(|at| now < *at + POLL_AGE_MAX);
        candidates.iter().copied().find(serves)
    }

    fn record_poll(&self, poll: &ReplicaPollRequest, now: Duration) {
        let mut serving = self.serving.lock();
        if poll.is_serving {
            serving.insert((poll.shard, poll.follower), now);
        } else {
            serving.remove(&(poll.shard, poll.follower));
        }
    }

    /// Returns the candidate that should start a read replica, if a request is due. Shards are spread over the brokers of a rack.
    fn next_broker_to_start(
        &self,
        shard: ShardId,
        rack: &str,
        candidates: &[BrokerId],
        now: Duration,
    ) -> Option<BrokerId> {
        if candidates.is_empty() {
            return None;
        }
        let mut all = self.requests.lock();
        let requests = all.entry((shard, rack.to_owned())).or_default();
        if now < requests.next_at {
            return None;
        }
        requests.next_at = now + START_REQUEST_INTERVAL;
        self.serving.lock().retain(|_, at| now < *at + POLL_AGE_MAX);
        Some(candidates[(shard.0 as usize + requests.failures) % candidates.len()])
    }

    fn count_failure(&self, shard: ShardId, rack: &str) {
        self.requests.lock().entry((shard, rack.to_owned())).or_default().failures += 1;
    }
}

impl FetchService {
    /// Returns the other brokers in `rack` that could serve a read replica of `shard`.
    pub(super) fn possible_followers(&self, image: &Cluster, shard: ShardId, rack: &str) -> Vec<BrokerId> {
        let in_rack = image.brokers().filter(|broker| broker.registration.rack.as_deref() == Some(rack));
        let ids = in_rack.map(|broker| broker.registration.id);
        ids.filter(|id| *id != self.config.id && can_follow(image, shard, *id)).collect()
    }

    /// Returns the broker in `rack` that serves a read replica of `shard`. If there is none yet, requests one in the background and returns
    /// None.
    pub(crate) fn preferred_replica(self: &Arc<Self>, shard: ShardId, rack: &str) -> Option<BrokerId> {
        let (image, selector, now) =
            (self.local_shards.image.load(), &self.replica_selector, self.env.clock.monotonic());
        let peers = self.local_shards.peers()?;
        let mut candidates = self.possible_followers(&image, shard, rack);
        candidates.retain(|id| !self.local_shards.is_broker_down(*id));
        if let Some(follower) = selector.serving(shard, &candidates, now) {
            return Some(follower);
        }
        let follower = selector.next_broker_to_start(shard, rack, &candidates, now)?;
        let (service, rack) = (Arc::clone(self), rack.to_owned());
        tokio::spawn(async move {
            if let Err(error) = peers
                .call(StartReadReplica, &image, follower, &StartReadReplicaRequest(shard), CALL_TIMEOUT)
                .await
            {
                service.replica_selector.count_failure(shard, &rack);
                if service.replica_selector.warnings.allows(now) {
                    tracing::warn!(shard = shard.0, follower, %rack, %error, "a read replica does not start; the leader serves its consumers");
                }
            }
        });
        None
    }

    /// Responds to a read replica's poll once there is a durable entry that it lacks, or after [`LONG_POLL_WAIT_MAX`].
    pub(crate) async fn handle_replica_poll(&self, poll: ReplicaPollRequest) -> Result<DurableSlot, Refusal> {
        let shard = self.local_shards.shard(poll.shard).ok_or(NotOwner(poll.shard))?.shard;
        self.replica_selector.record_poll(&poll, self.env.clock.monotonic());
        if poll.is_serving {
            let _ = timeout(LONG_POLL_WAIT_MAX, shard.wait_until_durable_beyond(poll.next)).await;
        }
        if self.local_shards.is_cut_off() || !matches!(shard.state(), ShardState::Serving(_)) {
            return Err(NotOwner(poll.shard).into());
        }
        Ok(DurableSlot(shard.durable()))
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::Slot;

    use super::*;

    const SHARD: ShardId = ShardId(2);

    #[test]
    fn selects_only_replicas_that_just_reported() {
        let (selector, at) = (ReplicaSelector::new(), Duration::from_secs);
        let poll = |is_serving| ReplicaPollRequest { shard: SHARD, follower: 5, next: Slot(0), is_serving };
        assert_eq!(selector.serving(SHARD, &[4, 5], at(10)), None);
        selector.record_poll(&poll(true), at(10));
        assert_eq!(selector.serving(SHARD, &[4, 5], at(12)), Some(5));
        assert_eq!(selector.serving(SHARD, &[4], at(12)), None);
        assert_eq!(selector.serving(ShardId(3), &[4, 5], at(12)), None);
        assert_eq!(selector.serving(SHARD, &[4, 5], at(13)), None);
        selector.record_poll(&poll(false), at(11));
        assert_eq!(selector.serving(SHARD, &[4, 5], at(12)), None);
    }

    #[test]
    fn tries_next_broker_after_failure() {
        let selector = ReplicaSelector::new();
        let candidate_at = |ms| selector.next_broker_to_start(SHARD, "a", &[4, 5], Duration::from_millis(ms));
        assert_eq!([candidate_at(0), candidate_at(999), candidate_at(1000)], [Some(4), None, Some(4)]);
        selector.count_failure(SHARD, "a");
        assert_eq!(candidate_at(2000), Some(5));
        assert_eq!(selector.next_broker_to_start(SHARD, "unknown", &[], Duration::ZERO), None);
        assert_eq!(selector.requests.lock().len(), 1, "an unknown rack must not use memory");
    }
}
