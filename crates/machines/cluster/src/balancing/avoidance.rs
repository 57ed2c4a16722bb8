//! Keeps shards away from brokers that have withdrawn, and offers a shard that does not load to the other brokers in turn.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_model::{BrokerId, ShardId};

use crate::Cluster;

/// How long the first owner of a shard may fail to load it. The time doubles with each owner, because the shard itself may be damaged.
const FAILURE_GRACE: Duration = Duration::from_secs(3);
/// The longest grace period, and the time after which a shard's failures are forgotten.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
struct Failures {
    /// The owner that is failing, and since when.
    current: Option<(BrokerId, Duration)>,
    last_seen: Duration,
    count: u32,
    /// The value of `count` after each broker's last failure.
    by_broker: BTreeMap<BrokerId, u32>,
}

#[derive(Debug, Default)]
pub(super) struct Avoidance {
    pub(super) withdrawn: BTreeSet<BrokerId>,
    failures: BTreeMap<ShardId, Failures>,
}

impl Avoidance {
    pub(super) fn record_failures(
        &mut self,
        cluster: &Cluster,
        failing: &BTreeSet<(ShardId, BrokerId)>,
        now: Duration,
    ) {
        let is_owner = |id, broker| cluster.shard(id).is_some_and(|shard| shard.owner == Some(broker));
        self.failures.retain(|id, failures| {
            failures
                .current
                .take_if(|(owner, _)| !failing.contains(&(*id, *owner)) || !is_owner(*id, *owner));
            now < failures.last_seen + FAILURE_MEMORY
        });
        for (id, owner) in failing.iter().filter(|(id, broker)| is_owner(*id, *broker)) {
            let failures = self.failures.entry(*id).or_default();
            let (_, since) = *failures.current.get_or_insert((*owner, now));
            failures.last_seen = now;
            if now >= since + FAILURE_MEMORY.min(FAILURE_GRACE * (1 << failures.count.min(8))) {
                (failures.count, failures.current) = (failures.count + 1, None);
                failures.by_broker.insert(*owner, failures.count);
            }
        }
    }

    /// Narrows a shard's `preferred` owners, where an empty list means any. If all of them are to be avoided, it widens the list to the
    /// best of the `possible` ones.
    pub(super) fn narrow(
        &self,
        id: ShardId,
        preferred: Vec<BrokerId>,
        possible: impl FnOnce() -> Vec<BrokerId>,
    ) -> Vec<BrokerId> {
        let failures = self.failures.get(&id);
        if self.withdrawn.is_empty() && failures.is_none() {
            return preferred;
        }
        let demerit = |broker: &BrokerId| {
            let last_failure = failures.and_then(|failures| failures.by_broker.get(broker).copied());
            (last_failure, self.withdrawn.contains(broker), !preferred.contains(broker))
        };
        let mut best = possible();
        let least = best.iter().map(demerit).min();
        best.retain(|broker| Some(demerit(broker)) == least);
        best
    }
}
