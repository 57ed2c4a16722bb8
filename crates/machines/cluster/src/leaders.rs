//! Chooses the shards of new partitions whose leaders a client has named. The caller pins them, which brings each to its leader.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::{BrokerId, ShardId};

use crate::{Cluster, Pool};

impl Cluster {
    /// The broker of a list that is to lead. As in Kafka, one that is down or leaving is passed over.
    pub fn leader_among(&self, brokers: &[BrokerId]) -> Option<BrokerId> {
        brokers.iter().copied().find(|broker| self.takes_shards(*broker))
    }

    /// A shard for each of these brokers: the emptiest of its own, or else the emptiest that can be pinned to it. A broker that can
    /// have neither is left out.
    pub fn shards_of_leaders(&self, pool: Pool, leaders: &BTreeSet<BrokerId>) -> BTreeMap<BrokerId, ShardId> {
        let mut shards: Vec<ShardId> = self.shards_in(pool).collect();
        shards.sort_by_key(|id| self.shards[id].partitions);
        let mut chosen = BTreeMap::<BrokerId, ShardId>::new();
        for id in &shards {
            // A homed shard that was just added has no owner yet.
            let home = || leaders.iter().copied().find(|leader| id.has_home(*leader));
            if let Some(owner) = self.pin_of(*id).or(self.shards[id].owner).or_else(home)
                && leaders.contains(&owner)
                && self.may_own(*id, owner)
            {
                chosen.entry(owner).or_insert(*id);
            }
        }
        for leader in leaders {
            let is_free = |id: &ShardId| {
                self.is_pinnable(*id)
                    && !id.is_homed()
                    && self.pin_of(*id).is_none()
                    && self.may_own(*id, *leader)
                    && chosen.values().all(|taken| taken != id)
            };
            let found = chosen.get(leader).copied().or_else(|| shards.iter().copied().find(is_free));
            chosen.extend(found.map(|shard| (*leader, shard)));
        }
        chosen
    }
}
