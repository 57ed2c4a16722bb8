//! The leader's part of fetching from followers (KIP-392): which broker a consumer of another rack is sent to.
//!
//! Invariant: only a broker is named whose read replica has just reported that it serves. Until then the leader serves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_env::LogLimit;
use klamm_model::{BrokerId, FormatLevel, ShardId};
use klamm_peer::Refusal;
use klamm_shard::ShardState;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    Broker,
    cluster::calls::{Durable, Follow, Poll, StartReadReplica},
    fetch::replica_calls::{CALL_MAX, POLL_WAIT, can_follow},
};

/// A read replica that has not polled for this time gets no further consumers.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The pause between two requests to start a read replica of one shard in one rack.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The refusal of a poll.
#[derive(Debug, thiserror::Error)]
#[error("this broker does not serve shard {0}")]
struct NotOwner(ShardId);

/// What an owner knows of the read replicas of its shards.
pub(crate) struct ReplicaSelector {
    /// When each last reported that it serves, by the monotonic clock.
    serving: Mutex<BTreeMap<(ShardId, BrokerId), Duration>>,
    /// By shard and rack. Only racks of brokers are in it.
    requests: Mutex<BTreeMap<(ShardId, String), Requests>>,
    warnings: LogLimit,
}

/// The requests to start a read replica.
#[derive(Default)]
struct Requests {
    next_at: Duration,
    /// Each failure moves on to the next broker of the rack.
    failures: usize,
}

impl ReplicaSelector {
    pub(crate) fn new() -> Self {
        Self { serving: Mutex::default(), requests: Mutex::default(), warnings: LogLimit::once_per_minute() }
    }

    /// The first of the candidates whose read replica serves.
    fn serving(&self, shard: ShardId, candidates: &[BrokerId], now: Duration) -> Option<BrokerId> {
        let serving = self.serving.lock();
        let serves = |id: &BrokerId| serving.get(&(shard, *id)).is_some_and(|at| now < *at + SILENCE_MAX);
        candidates.iter().copied().find(serves)
    }

    fn report(&self, poll: &Poll, now: Duration) {
        let mut serving = self.serving.lock();
        if poll.is_serving {
            serving.insert((poll.shard, poll.follower), now);
        } else {
            serving.remove(&(poll.shard, poll.follower));
        }
    }

    /// The candidate to ask for a read replica, if a request is due. The shards of a rack are spread over its brokers.
    fn next_to_ask(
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
        requests.next_at = now + REQUEST_INTERVAL;
        self.serving.lock().retain(|_, at| now < *at + SILENCE_MAX);
        Some(candidates[(shard.0 as usize + requests.failures) % candidates.len()])
    }

    fn count_failure(&self, shard: ShardId, rack: &str) {
        self.requests.lock().entry((shard, rack.to_owned())).or_default().failures += 1;
    }
}

impl Broker {
    /// The broker in another rack that serves a shard of this one. If there is none yet, one is asked to start.
    pub(crate) fn preferred_replica(self: &Arc<Self>, shard: ShardId, rack: &str) -> Option<BrokerId> {
        let (image, selector, now) =
            (self.local_shards.image.load(), &self.replica_selector, self.env.clock.monotonic());
        let others = self.local_shards.peers()?;
        if let Err(error) =
            image.format_level().require(FormatLevel::FOLLOWER_FETCH, "replica.selector.class")
        {
            if selector.warnings.allows(now) {
                tracing::warn!("consumers fetch from leaders: {error}");
            }
            return None;
        }
        let in_rack = image.brokers().filter(|broker| broker.registration.rack.as_deref() == Some(rack));
        let candidates: Vec<BrokerId> = in_rack
            .map(|broker| broker.registration.id)
            .filter(|id| *id != self.config.id && !self.local_shards.is_lost(*id) && can_follow(&image, shard, *id))
            .collect();
        if let Some(follower) = selector.serving(shard, &candidates, now) {
            return Some(follower);
        }
        let follower = selector.next_to_ask(shard, rack, &candidates, now)?;
        let (broker, rack) = (Arc::clone(self), rack.to_owned());
        tokio::spawn(async move {
            if let Err(error) =
                others.call(StartReadReplica, &image, follower, &Follow(shard), CALL_MAX).await
            {
                broker.replica_selector.count_failure(shard, &rack);
                if broker.replica_selector.warnings.allows(now) {
                    tracing::warn!(shard = shard.0, follower, %rack, %error, "a read replica does not start; the leader serves its consumers");
                }
            }
        });
        None
    }

    /// Answers a read replica once there is an entry that it lacks, or after [`POLL_WAIT`].
    pub(crate) async fn answer_poll(&self, poll: Poll) -> Result<Durable, Refusal> {
        let shard = self.local_shards.shard(poll.shard).ok_or(NotOwner(poll.shard))?.shard;
        self.replica_selector.report(&poll, self.env.clock.monotonic());
        if poll.is_serving {
            let _ = timeout(POLL_WAIT, shard.durable_beyond(poll.next)).await;
        }
        if self.local_shards.is_cut_off() || !matches!(shard.state(), ShardState::Serving(_)) {
            return Err(NotOwner(poll.shard).into());
        }
        Ok(Durable(shard.durable()))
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
        let poll = |is_serving| Poll { shard: SHARD, follower: 5, next: Slot(0), is_serving };
        assert_eq!(selector.serving(SHARD, &[4, 5], at(10)), None);
        selector.report(&poll(true), at(10));
        assert_eq!(selector.serving(SHARD, &[4, 5], at(12)), Some(5));
        assert_eq!(selector.serving(SHARD, &[4], at(12)), None);
        assert_eq!(selector.serving(ShardId(3), &[4, 5], at(12)), None);
        assert_eq!(selector.serving(SHARD, &[4, 5], at(13)), None);
        selector.report(&poll(false), at(11));
        assert_eq!(selector.serving(SHARD, &[4, 5], at(12)), None);
    }

    #[test]
    fn asks_the_next_broker_after_a_failure() {
        let selector = ReplicaSelector::new();
        let ask = |ms| selector.next_to_ask(SHARD, "a", &[4, 5], Duration::from_millis(ms));
        assert_eq!([ask(0), ask(999), ask(1000)], [Some(4), None, Some(4)]);
        selector.count_failure(SHARD, "a");
        assert_eq!(ask(2000), Some(5));
        assert_eq!(selector.next_to_ask(SHARD, "unknown", &[], Duration::ZERO), None);
        assert_eq!(selector.requests.lock().len(), 1, "a client's rack takes no memory");
    }
}
