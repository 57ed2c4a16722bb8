//! When shards get other owners (`docs/adr/0030`). Pure: the controller passes the cluster, the brokers' reports and the time.
//!
//! A shard of durable partitions moves for one of three reasons, and for no other:
//! - Its owner may not keep it: that broker is gone, leaves, or has no replica; or the shard is pinned to another one.
//! - The cluster has gained a broker or an in-sync replica, or a broker is left without a shard. Then [`assign`] spreads the shards.
//! - Its owner has been clearly busier than another broker in each of the last windows ([`Balancer::relieve`]).
//!
//! So neither the end of the load nor a new controller, which has measured nothing, undoes a move.
//!
//! A homed shard follows none of this. It is with its home broker whenever that can serve it (`docs/adr/0040`).

mod meter;
mod relief;

use std::{collections::BTreeSet, time::Duration};

use klamm_model::{BrokerId, FormatLevel, ShardId, StorageClass};
pub use meter::Reading;

use self::{meter::Meter, relief::Candidate};
use crate::{
    Cluster, ShardRole, Standing,
    assignment::{self, Place, assign},
};

/// A move must pay in so many windows in a row.
const WINDOWS: usize = 4;

/// The bytes per second that were written to a shard or a broker, in each window; the newest is last.
type Loads = [u64; WINDOWS];

/// How shards move for load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Whether they do (`auto.leader.rebalance.enable`).
    pub is_enabled: bool,
    /// The length of a window (`klamm.balance.interval.ms`).
    pub interval: Duration,
    /// A broker that is written less to keeps its shards (`klamm.balance.min.bytes`).
    pub bytes_per_s_min: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { is_enabled: true, interval: Duration::from_secs(30), bytes_per_s_min: 4 << 20 }
    }
}

/// A reason to spread the shards, when it is new.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Capacity {
    /// A broker takes shards.
    Broker(BrokerId),
    /// It has none with durable partitions.
    Idle(BrokerId),
    /// It could take this replicated one.
    Replica(ShardId, BrokerId),
}

/// What a controller remembers between two looks at the cluster.
#[derive(Debug, Default)]
pub struct Balancer {
    meter: Meter,
    /// As of the last look; None before the first.
    capacity: Option<BTreeSet<Capacity>>,
    is_spreading: bool,
    /// After a move for load, replicas seem to fall behind and to return while the new leader meets them.
    ignores_replicas_until: Duration,
}

fn is_durable(role: ShardRole) -> bool {
    matches!(role, ShardRole::Partitions(class) if class.is_durable())
}

fn capacity(cluster: &Cluster) -> BTreeSet<Capacity> {
    let (mut capacity, mut owners) = (BTreeSet::new(), BTreeSet::new());
    for (id, shard) in cluster.shards().filter(|(id, shard)| is_durable(shard.role) && !id.is_homed()) {
        owners.insert(shard.owner);
        capacity.extend(cluster.eligible_owners(id).into_iter().map(|broker| Capacity::Replica(id, broker)));
    }
    for broker in takers(cluster) {
        capacity.insert(Capacity::Broker(broker));
        if !owners.contains(&Some(broker)) {
            capacity.insert(Capacity::Idle(broker));
        }
    }
    capacity
}

/// The brokers that take shards.
fn takers(cluster: &Cluster) -> Vec<BrokerId> {
    cluster.brokers().map(|broker| broker.registration.id).filter(|id| cluster.takes_shards(*id)).collect()
}

impl Balancer {
    /// Takes in a broker's report of a shard. One of an earlier ownership is ignored.
    pub fn report(&mut self, cluster: &Cluster, from: BrokerId, shard: ShardId, reading: Reading) {
        if cluster.owner(shard) == Some((from, reading.epoch)) {
            self.meter.report(shard, reading);
        }
    }

    /// The shards that need another owner, and the next step of spreading them.
    pub fn place(&mut self, cluster: &Cluster, policy: &Policy, now: Duration) -> Vec<(ShardId, BrokerId)> {
        self.notice_capacity(cluster, now);
        let live = cluster.brokers().filter(|broker| broker.is_live());
        let brokers: Vec<_> = live
            .map(|broker| assignment::Broker {
                id: broker.registration.id,
                rack: broker.registration.rack.as_deref().map(Into::into),
                is_leaving: broker.standing == Standing::Leaving,
            })
            .collect();
        let is_weighted = policy.is_enabled && self.meter.total() >= policy.bytes_per_s_min;
        let of_kind = |is_of_kind: &dyn Fn(ShardRole) -> bool| -> Vec<assignment::Shard> {
            let shards = cluster.shards().filter(|(id, shard)| is_of_kind(shard.role) && !id.is_homed());
            shards
                .map(|(id, shard)| assignment::Shard {
                    id,
                    load: if is_weighted && is_durable(shard.role) { self.meter.latest(id) } else { 1 },
                    owner: shard
                        .owner
                        .filter(|owner| brokers.binary_search_by_key(owner, |broker| broker.id).is_ok()),
                    prefers: Some(Place::OneOf(cluster.allowed_owners(id))),
                })
                .collect()
        };
        // Each kind is spread by itself: partitions are more work than groups. What is in memory is lost with a move, so it moves only
        // if it must.
        let durable = of_kind(&is_durable);
        let groups = of_kind(&|role| role == ShardRole::Groups);
        let in_memory = of_kind(&|role| role == ShardRole::Partitions(StorageClass::Memory));
        self.is_spreading |= cluster.format_level() < FormatLevel::SCALE_OUT;
        let mut changes = assign(&brokers, &durable, usize::from(self.is_spreading));
        self.is_spreading &= !changes.is_empty();
        changes.extend(assign(&brokers, &groups, 1));
        changes.extend(assign(&brokers, &in_memory, 0));
        for (id, shard) in cluster.shards().filter(|(id, _)| id.is_homed()) {
            let next = cluster.homed_owner(id).filter(|next| Some(*next) != shard.owner);
            changes.extend(next.map(|next| (id, next)));
        }
        changes
    }

    fn notice_capacity(&mut self, cluster: &Cluster, now: Duration) {
        let current = capacity(cluster);
        let counts_replicas = now >= self.ignores_replicas_until;
        let is_news = |one: &Capacity| match &self.capacity {
            Some(known) => !known.contains(one) && (counts_replicas || !matches!(one, Capacity::Replica(..))),
            // The controller before this one has seen the rest.
            None => matches!(one, Capacity::Idle(_)),
        };
        let has_news = current.iter().any(is_news);
        self.is_spreading |= has_news;
        self.capacity = Some(current);
    }

    /// The shards that move for load. Call it whenever [`Self::place`] has nothing to do; it ends the windows.
    pub fn relieve(&mut self, cluster: &Cluster, policy: &Policy, now: Duration) -> Vec<(ShardId, BrokerId)> {
        let used = cluster.shards().filter(|(_, shard)| is_durable(shard.role) && shard.partitions > 0);
        let used: Vec<_> = used.map(|(id, _)| id).collect();
        if !self.meter.end_window(&used, policy.interval, now) {
            return Vec::new();
        }
        // A copy looks like load, and would have to begin again.
        if !policy.is_enabled
            || cluster.format_level() < FormatLevel::SCALE_OUT
            || cluster.moves().next().is_some()
        {
            self.meter.restart();
            return Vec::new();
        }
        let takers = takers(cluster);
        let candidate = |id: &ShardId| {
            let targets = match cluster.allowed_owners(*id) {
                _ if id.is_homed() => Vec::new(),
                any if any.is_empty() && cluster.replicas(*id).is_empty() => takers.clone(),
                allowed => allowed,
            };
            Some(Candidate { id: *id, owner: cluster.owner(*id)?.0, loads: self.meter.loads(*id)?, targets })
        };
        let candidates: Option<Vec<_>> = used.iter().map(candidate).collect();
        let moves = relief::plan(&candidates.unwrap_or_default(), policy.bytes_per_s_min);
        if !moves.is_empty() {
            self.meter.restart();
            self.ignores_replicas_until = now + policy.interval;
        }
        moves
    }
}
