//! Decides when shards move to other brokers (`docs/adr/0030`). It is pure: the controller passes in the cluster, the brokers' reports and
//! the time.
//!
//! A shard of durable partitions moves for only four reasons:
//! - Its owner may not keep it: that broker is gone, is leaving, has no replica or is to be avoided, or the shard is pinned to another one.
//! - The cluster has gained a broker or an in-sync replica, or a broker is left without a shard. Then [`assign`] spreads the shards.
//! - Its owner has been clearly busier than another broker in each of the last measurement windows ([`Balancer::plan_load_moves`]).
//! - It is in an object store, and a consolidation on one broker starts or ends (`consolidation`).
//!
//! So a move for load is not undone when the load stops, nor by a new controller that has no measurements yet.
//!
//! These rules do not apply to a homed shard, which is assigned to its home broker whenever that broker can serve it (`docs/adr/0040`).

mod avoidance;
mod consolidation;
mod meter;
mod relief;

use std::{collections::BTreeSet, time::Duration};

pub use consolidation::ConsolidationPolicy;
use klamm_model::{BrokerId, ShardId, StorageClass};
pub use meter::CounterReading;

use self::{avoidance::Avoidance, consolidation::Consolidation, meter::WriteRateMeter, relief::Candidate};
use crate::{
    BrokerStatus, Cluster, ShardRole,
    assignment::{self, OwnerPreference, assign},
};

/// The number of consecutive measurement windows in which a move must be worthwhile.
const MEASUREMENT_WINDOWS: usize = 4;

/// The write rate of a shard or a broker in each window, in bytes per second. The newest window is last.
type WindowRates = [u64; MEASUREMENT_WINDOWS];

/// The settings of load-based balancing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Whether shards move because of load (`auto.leader.rebalance.enable`).
    pub is_enabled: bool,
    /// The length of a measurement window (`klamm.balance.interval.ms`).
    pub interval: Duration,
    /// The write rate below which a broker keeps its shards (`klamm.balance.min.bytes`).
    pub bytes_per_s_min: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { is_enabled: true, interval: Duration::from_secs(30), bytes_per_s_min: 4 << 20 }
    }
}

/// A unit of the cluster's capacity for shards. When a new one appears, the shards are spread again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CapacityUnit {
    /// A broker that accepts shards.
    Broker(BrokerId),
    /// A broker that accepts shards, but owns no shard of durable partitions.
    Idle(BrokerId),
    /// A broker that is eligible to own this replicated shard.
    Replica(ShardId, BrokerId),
}

/// The state that the controller keeps between two balancing rounds.
#[derive(Debug, Default)]
pub struct Balancer {
    meter: WriteRateMeter,
    avoidance: Avoidance,
    consolidation: Consolidation,
    /// The cluster's capacity in the previous round. None before the first round.
    capacity: Option<BTreeSet<CapacityUnit>>,
    is_spreading: bool,
    /// Until this time, a replica that becomes in-sync does not count as new capacity. After a move for load, replicas appear to fall
    /// behind and catch up again while the new leader first contacts them.
    ignores_replicas_until: Duration,
}

fn is_durable(role: ShardRole) -> bool {
    matches!(role, ShardRole::Partitions(class) if class.is_durable())
}

fn capacity(cluster: &Cluster) -> BTreeSet<CapacityUnit> {
    let (mut capacity, mut owners) = (BTreeSet::new(), BTreeSet::new());
    for (id, shard) in cluster.shards().filter(|(id, shard)| is_durable(shard.role) && !id.is_homed()) {
        owners.insert(shard.owner);
        capacity
            .extend(cluster.eligible_owners(id).into_iter().map(|broker| CapacityUnit::Replica(id, broker)));
    }
    for broker in accepting_brokers(cluster) {
        capacity.insert(CapacityUnit::Broker(broker));
        if !owners.contains(&Some(broker)) {
            capacity.insert(CapacityUnit::Idle(broker));
        }
    }
    capacity
}

/// Returns the brokers that accept shards.
fn accepting_brokers(cluster: &Cluster) -> Vec<BrokerId> {
    cluster.brokers().map(|broker| broker.registration.id).filter(|id| cluster.accepts_shards(*id)).collect()
}

impl Balancer {
    /// Records a broker's report of a shard's write counter. Ignores it unless it is from the current owner and epoch.
    pub fn report(&mut self, cluster: &Cluster, from: BrokerId, shard: ShardId, reading: CounterReading) {
        if cluster.owner(shard) == Some((from, reading.epoch)) {
            self.meter.report(shard, reading);
        }
    }

    /// Records the brokers that have withdrawn, and the shards that brokers fail to load. Call it before [`Self::plan_assignments`].
    pub fn avoid(
        &mut self,
        cluster: &Cluster,
        withdrawn: BTreeSet<BrokerId>,
        failing: &BTreeSet<(ShardId, BrokerId)>,
        now: Duration,
    ) {
        self.is_spreading |= !self.avoidance.withdrawn.is_subset(&withdrawn);
        self.avoidance.withdrawn = withdrawn;
        self.avoidance.record_failures(cluster, failing, now);
    }

    /// Decides whether the shards of the object store belong on one broker. Call it before [`Self::plan_assignments`].
    pub fn consolidate(&mut self, cluster: &Cluster, policy: ConsolidationPolicy) {
        self.is_spreading |=
            self.consolidation.update(cluster, policy, &self.meter, &accepting_brokers(cluster));
    }

    fn allowed_owners(&self, cluster: &Cluster, id: ShardId) -> Vec<BrokerId> {
        let preferred = self
            .consolidation
            .owner_of(cluster, id)
            .map_or_else(|| cluster.allowed_owners(id), |owner| vec![owner]);
        self.avoidance.narrow(id, preferred, || match cluster.eligible_owners(id) {
            any if any.is_empty() && !id.is_homed() => accepting_brokers(cluster),
            eligible => eligible,
        })
    }

    /// Returns new owners for the shards that need one, and the next move that spreads the shards over the brokers.
    pub fn plan_assignments(
        &mut self,
        cluster: &Cluster,
        policy: &Policy,
        now: Duration,
    ) -> Vec<(ShardId, BrokerId)> {
        self.detect_new_capacity(cluster, now);
        let live = cluster.brokers().filter(|broker| broker.is_live());
        let brokers: Vec<_> = live
            .map(|broker| assignment::Broker {
                id: broker.registration.id,
                rack: broker.registration.rack.as_deref().map(Into::into),
                is_leaving: broker.status == BrokerStatus::Leaving,
            })
            .collect();
        let is_weighted = policy.is_enabled && self.meter.total_rate() >= policy.bytes_per_s_min;
        let of_kind = |is_of_kind: &dyn Fn(ShardRole) -> bool| -> Vec<assignment::Shard> {
            let shards = cluster.shards().filter(|(id, shard)| is_of_kind(shard.role) && !id.is_homed());
            shards
                .map(|(id, shard)| assignment::Shard {
                    id,
                    load: if is_weighted && is_durable(shard.role) { self.meter.latest_rate(id) } else { 1 },
                    owner: shard
                        .owner
                        .filter(|owner| brokers.binary_search_by_key(owner, |broker| broker.id).is_ok()),
                    prefers: Some(OwnerPreference::OneOf(self.allowed_owners(cluster, id))),
                })
                .collect()
        };
        // Each kind of shard is spread separately, because partitions cause more load than groups. An in-memory shard loses its data when
        // it moves, so it moves only if it must.
        let durable = of_kind(&is_durable);
        let groups = of_kind(&|role| role == ShardRole::Groups);
        let in_memory = of_kind(&|role| role == ShardRole::Partitions(StorageClass::Memory));
        let mut changes = assign(&brokers, &durable, usize::from(self.is_spreading));
        self.is_spreading &= !changes.is_empty();
        changes.extend(assign(&brokers, &groups, 1));
        changes.extend(assign(&brokers, &in_memory, 0));
        for (id, shard) in cluster.shards().filter(|(id, _)| id.is_homed()) {
            let next = cluster
                .homed_owner(id, self.allowed_owners(cluster, id))
                .filter(|next| Some(*next) != shard.owner);
            changes.extend(next.map(|next| (id, next)));
        }
        changes
    }

    fn detect_new_capacity(&mut self, cluster: &Cluster, now: Duration) {
        let current = capacity(cluster);
        let counts_replicas = now >= self.ignores_replicas_until;
        let is_new = |unit: &CapacityUnit| match &self.capacity {
            Some(previous) => {
                !previous.contains(unit) && (counts_replicas || !matches!(unit, CapacityUnit::Replica(..)))
            }
            // In the first round, only idle brokers count. The previous controller has already reacted to the other capacity.
            None => matches!(unit, CapacityUnit::Idle(_)),
        };
        let has_new_capacity = current.iter().any(is_new);
        self.is_spreading |= has_new_capacity;
        self.capacity = Some(current);
    }

    /// Returns the shards that should move because of load, with their new owners. Call it whenever [`Self::plan_assignments`] returns
    /// nothing, because it also closes the measurement windows.
    pub fn plan_load_moves(
        &mut self,
        cluster: &Cluster,
        policy: &Policy,
        now: Duration,
    ) -> Vec<(ShardId, BrokerId)> {
        let used = cluster.shards().filter(|(_, shard)| is_durable(shard.role) && shard.partitions > 0);
        let used: Vec<_> = used.map(|(id, _)| id).collect();
        if !self.meter.close_window(&used, policy.interval, now) {
            return Vec::new();
        }
        if !policy.is_enabled {
            return Vec::new();
        }
        // The copying of a moving partition looks like load, and would have to restart if its shard changed owners.
        if cluster.moves().next().is_some() {
            self.meter.discard_windows();
            return Vec::new();
        }
        let accepting = accepting_brokers(cluster);
        let candidate = |id: &ShardId| {
            let targets = match self.allowed_owners(cluster, *id) {
                _ if id.is_homed() => Vec::new(),
                any if any.is_empty() && cluster.replicas(*id).is_empty() => accepting.clone(),
                allowed => allowed,
            };
            Some(Candidate { id: *id, owner: cluster.owner(*id)?.0, loads: self.meter.loads(*id)?, targets })
        };
        let candidates: Option<Vec<_>> = used.iter().map(candidate).collect();
        let moves = relief::plan(&candidates.unwrap_or_default(), policy.bytes_per_s_min);
        if !moves.is_empty() {
            self.meter.discard_windows();
            self.ignores_replicas_until = now + policy.interval;
        }
        moves
    }
}
