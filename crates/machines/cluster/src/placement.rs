//! Chooses the shards of new partitions. The running time grows with the sum of the shards and the partitions, not with their product.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use klamm_model::{BrokerId, Offset, ShardId};

use crate::{Cluster, OFFSETS_PER_RESERVATION, Pool, TopicPartition};

/// The shards of one owner with their partition counts, as a min-heap.
type ShardHeap = BinaryHeap<Reverse<(u32, ShardId)>>;

impl Cluster {
    /// Returns the pool's shards that accept partitions, or all its shards if none does. For a pool that has no shards yet, returns the
    /// default pool of its storage class, which has three replicas.
    fn candidate_shards(&self, pool: Pool) -> Vec<ShardId> {
        let all: Vec<ShardId> = self.shards_in(pool).collect();
        if all.is_empty() {
            return self.unhomed_shards(pool.class).collect();
        }
        let open: Vec<ShardId> = all.iter().copied().filter(|id| self.accepts_partitions(*id)).collect();
        if open.is_empty() { all } else { open }
    }

    /// Chooses shards for new partitions. Each goes to the pool's shard with the fewest partitions. Ties go to the owner that has received
    /// the fewest of the new partitions, so that a small topic does not end up on one broker.
    pub(crate) fn place_partitions(&self, pool: Pool, count: i32) -> Vec<TopicPartition> {
        let reserved_end = if pool.class.is_durable() { Offset::MAX } else { OFFSETS_PER_RESERVATION };
        let mut by_owner = BTreeMap::<Option<BrokerId>, ShardHeap>::new();
        for id in self.candidate_shards(pool) {
            let shard = self.shards[&id];
            by_owner.entry(shard.owner).or_default().push(Reverse((shard.partitions, id)));
        }
        let mut owners: Vec<ShardHeap> = by_owner.into_values().collect();
        // The emptiest shard of each owner, as (partition count, new partitions of its owner, shard id, index of its owner).
        let mut candidates = BinaryHeap::new();
        for (owner, shards) in owners.iter_mut().enumerate() {
            let Reverse((partitions, shard)) = shards.pop().expect("an owner has a shard");
            candidates.push(Reverse((partitions, 0u32, shard, owner)));
        }
        let mut placed = Vec::new();
        for _ in 0..count {
            let Reverse((partitions, owner_added, shard, owner)) = candidates.pop().expect("checked before");
            placed.push(TopicPartition { shard, reserved_end });
            owners[owner].push(Reverse((partitions + 1, shard)));
            let Reverse((partitions, next)) = owners[owner].pop().expect("an owner has a shard");
            candidates.push(Reverse((partitions, owner_added + 1, next, owner)));
        }
        placed
    }

    /// Does the same as [`Self::place_partitions`], but puts the first partitions in the `chosen` shards, where those belong to the pool.
    pub(crate) fn place_partitions_in_chosen_shards(
        &self,
        pool: Pool,
        count: i32,
        chosen: &[Option<ShardId>],
    ) -> Vec<TopicPartition> {
        let mut placed = self.place_partitions(pool, count);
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

    /// Places `count` partitions in shards that are numbered from 1, and given as (partition count, owner).
    fn place_partitions(shards: &[(u32, BrokerId)], count: i32) -> Vec<u32> {
        let mut cluster = Cluster::default();
        for (id, &(partitions, owner)) in (1u32..).zip(shards) {
            let empty = Shard::new(ShardRole::Partitions(StorageClass::Disk));
            cluster.shards.insert(ShardId(id), Shard { partitions, owner: Some(owner), ..empty });
        }
        cluster
            .place_partitions(StorageClass::Disk.into(), count)
            .iter()
            .map(|partition| partition.shard.0)
            .collect()
    }

    #[test]
    fn fills_emptiest_shards_first_and_alternates_owners() {
        assert_eq!(place_partitions(&[(0, 1), (0, 1), (0, 2), (0, 2)], 6), [1, 3, 2, 4, 1, 3]);
        assert_eq!(place_partitions(&[(2, 1), (0, 1), (2, 2)], 5), [2, 2, 3, 1, 2]);
        assert!(place_partitions(&[], 0).is_empty());
    }
}
