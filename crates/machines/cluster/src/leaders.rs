//! Chooses the shards for new partitions whose leaders a client has specified. The caller pins these shards, which moves each to its
//! leader.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::{BrokerId, ShardId};

use crate::{Cluster, Pool};

impl Cluster {
    /// Returns the broker of a replica list that should lead: as in Kafka, the first one that is neither down nor leaving.
    pub fn leader_among(&self, brokers: &[BrokerId]) -> Option<BrokerId> {
        brokers.iter().copied().find(|broker| self.accepts_shards(*broker))
    }

    /// Chooses a shard for each of these brokers: the one with the fewest partitions among those that it owns, or else among those that can
    /// be pinned to it. A broker that has neither is omitted.
    pub fn shards_of_leaders(&self, pool: Pool, leaders: &BTreeSet<BrokerId>) -> BTreeMap<BrokerId, ShardId> {
        let mut shards: Vec<ShardId> = self.shards_in(pool).collect();
        shards.sort_by_key(|id| self.shards[id].partitions);
        let mut chosen = BTreeMap::<BrokerId, ShardId>::new();
        for id in &shards {
            // A homed shard that was just added has no owner yet.
            let home = || leaders.iter().copied().find(|leader| id.has_home(*leader));
            if let Some(owner) = self.pin_of(*id).or(self.shards[id].owner).or_else(home)
                && leaders.contains(&owner)
                && self.may_own_shard(*id, owner)
            {
                chosen.entry(owner).or_insert(*id);
            }
        }
        for leader in leaders {
            let is_free = |id: &ShardId| {
                self.is_pinnable(*id)
                    && !id.is_homed()
                    && self.pin_of(*id).is_none()
                    && self.may_own_shard(*id, *leader)
                    && chosen.values().all(|taken| taken != id)
            };
            let found = chosen.get(leader).copied().or_else(|| shards.iter().copied().find(is_free));
            chosen.extend(found.map(|shard| (*leader, shard)));
        }
        chosen
    }
}
