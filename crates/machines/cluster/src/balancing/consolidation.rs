//! Keeps the shards of an object store on one broker while their load is light (`docs/adr/0081`). Each broker that writes pays for its own
//! puts, so one writer costs a third of three, at the same latency.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use klamm_model::{BrokerId, ShardId, StorageClass};

use super::{MEASUREMENT_WINDOWS, meter::WriteRateMeter};
use crate::{Cluster, ShardRole};

/// After a window above the limit, the shards stay spread for this many windows, so that periodic jobs do not move them back and forth.
const COOLDOWN_WINDOWS: u64 = 120;

/// The settings of consolidation. The default disables it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConsolidationPolicy {
    /// The total write rate above which the shards are spread (`klamm.consolidate.bytes`). With 0, they always are.
    pub bytes_per_s_max: u64,
    /// Whether the shards of groups are in an object store too.
    pub includes_groups: bool,
}

impl ConsolidationPolicy {
    fn covers(&self, cluster: &Cluster, id: ShardId) -> bool {
        let is_in_object_store = cluster.shards.get(&id).is_some_and(|shard| match shard.role {
            ShardRole::Partitions(class) => class == StorageClass::Object,
            ShardRole::Groups => self.includes_groups,
        });
        is_in_object_store && cluster.pin_of(id).is_none()
    }
}

/// The controller's decision on consolidation. It is not stored: a new controller infers it from the shards' owners.
#[derive(Debug, Default)]
pub(super) struct Consolidation {
    policy: ConsolidationPolicy,
    /// The broker that gets the shards; None while they are spread.
    owner: Option<BrokerId>,
    /// The number of the window at which the cooldown ends.
    cooldown_end: u64,
}

impl Consolidation {
    /// Decides for this round, in which the `accepting` brokers take shards. Returns true if a consolidation has just ended.
    pub(super) fn update(
        &mut self,
        cluster: &Cluster,
        policy: ConsolidationPolicy,
        meter: &WriteRateMeter,
        accepting: &[BrokerId],
    ) -> bool {
        if policy != self.policy {
            self.cooldown_end = 0;
        }
        let was_enabled = std::mem::replace(&mut self.policy, policy).bytes_per_s_max > 0;
        let was_active = self.owner.take().is_some();
        if policy.bytes_per_s_max == 0 {
            return was_active;
        }
        let (mut counts, mut rate, mut windows) = (BTreeMap::new(), 0, Some([0; MEASUREMENT_WINDOWS]));
        for (id, shard) in cluster.shards().filter(|(id, _)| policy.covers(cluster, *id)) {
            if let Some(owner) = shard.owner.filter(|owner| accepting.contains(owner)) {
                *counts.entry(owner).or_insert(0usize) += 1;
            }
            rate += meter.measured_rate(id);
            windows = windows
                .zip(meter.loads(id))
                .map(|(sums, loads)| std::array::from_fn(|at| sums[at] + loads[at]));
        }
        let is_consolidated = was_active || !was_enabled && counts.len() <= 1;
        if rate > policy.bytes_per_s_max {
            self.cooldown_end = meter.windows_closed() + COOLDOWN_WINDOWS;
        }
        let has_been_light =
            windows.is_some_and(|rates| rates.iter().all(|rate| *rate <= policy.bytes_per_s_max / 2));
        let is_light = (is_consolidated || has_been_light) && meter.windows_closed() >= self.cooldown_end;
        if is_light {
            let pinned: BTreeSet<_> = cluster.pins.values().collect();
            let rank = |id: &BrokerId| (counts.get(id), !pinned.contains(id), Reverse(*id));
            self.owner = accepting.iter().copied().max_by_key(rank);
        }
        was_active && !is_light
    }

    /// Returns the broker that must own a shard, if the shard is consolidated.
    pub(super) fn owner_of(&self, cluster: &Cluster, id: ShardId) -> Option<BrokerId> {
        self.owner.filter(|_| self.policy.covers(cluster, id))
    }
}
