//! Chooses the shards of new partitions. The time grows with the shards plus the partitions, not with their product.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use klamm_model::{BrokerId, Offset, ShardId};

use crate::{Cluster, OFFSETS_RESERVED, Pool, TopicPartition};

/// The shards of one owner with their numbers of partitions, the emptiest on top.
type Shards = BinaryHeap<Reverse<(u32, ShardId)>>;

impl Cluster {
    /// The shards of a pool that take partitions, or else all of them. Those of three replicas stand in for a pool that has none yet.
    fn open_shards(&self, pool: Pool) -> Vec<ShardId> {
        let all: Vec<ShardId> = self.shards_in(pool).collect();
        if all.is_empty() {
            return self.shards_for(pool.class).collect();
        }
        let open: Vec<ShardId> = all.iter().copied().filter(|id| self.takes_partitions(*id)).collect();
        if open.is_empty() { all } else { open }
    }

    /// Shards for new partitions: each goes to the shard of the pool that has the fewest. Of those, it takes the one whose owner got the
    /// fewest of the new ones, so that a small topic does not end up in the shards of one broker.
    pub(crate) fn place(&self, pool: Pool, count: i32) -> Vec<TopicPartition> {
        let reserved_end = if pool.class.is_durable() { Offset::MAX } else { OFFSETS_RESERVED };
        let mut by_owner = BTreeMap::<Option<BrokerId>, Shards>::new();
        for id in self.open_shards(pool) {
            let shard = self.shards[&id];
            by_owner.entry(shard.owner).or_default().push(Reverse((shard.partitions, id)));
        }
        let mut owners: Vec<Shards> = by_owner.into_values().collect();
        // The emptiest shard of each owner: its partitions, the new ones of its owner, its id, and its owner's index.
        let mut candidates = BinaryHeap::new();
        for (owner, shards) in owners.iter_mut().enumerate() {
            let Reverse((partitions, shard)) = shards.pop().expect("an owner has a shard");
            candidates.push(Reverse((partitions, 0u32, shard, owner)));
        }
        let mut placed = Vec::new();
        for _ in 0..count {
            let Reverse((partitions, of_owner, shard, owner)) = candidates.pop().expect("checked before");
            placed.push(TopicPartition { shard, reserved_end });
            owners[owner].push(Reverse((partitions + 1, shard)));
            let Reverse((partitions, next)) = owners[owner].pop().expect("an owner has a shard");
            candidates.push(Reverse((partitions, of_owner + 1, next, owner)));
        }
        placed
    }

    /// [`Self::place`], but the first partitions go to the `chosen` shards, as far as those are of the pool.
    pub(crate) fn place_chosen(
        &self,
        pool: Pool,
        count: i32,
        chosen: &[Option<ShardId>],
    ) -> Vec<TopicPartition> {
        let mut placed = self.place(pool, count);
        for (partition, shard) in placed.iter_mut().zip(chosen) {
            if let Some(shard) = shard.filter(|shard| self.pool_of(*shard) == Some(pool)) {
                partition.shard = shard;
            }
        }
        placed
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::StorageClass;

    use super::*;
    use crate::{Shard, ShardRole};

    /// Shards are numbered from 1, and given with their partitions and their owner.
    fn place(shards: &[(u32, BrokerId)], count: i32) -> Vec<u32> {
        let mut cluster = Cluster::default();
        for (id, &(partitions, owner)) in (1u32..).zip(shards) {
            let empty = Shard::new(ShardRole::Partitions(StorageClass::Disk));
            cluster.shards.insert(ShardId(id), Shard { partitions, owner: Some(owner), ..empty });
        }
        cluster.place(StorageClass::Disk.into(), count).iter().map(|partition| partition.shard.0).collect()
    }

    #[test]
    fn emptiest_shards_first_and_owners_in_turn() {
        assert_eq!(place(&[(0, 1), (0, 1), (0, 2), (0, 2)], 6), [1, 3, 2, 4, 1, 3]);
        assert_eq!(place(&[(2, 1), (0, 1), (2, 2)], 5), [2, 2, 3, 1, 2]);
        assert!(place(&[], 0).is_empty());
    }
}
