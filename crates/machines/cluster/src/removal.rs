//! Removal of a shard with a single replica, which can never move off its disk (`docs/adr/0040`). If that disk is leaving the cluster, the
//! partitions first move to other shards. If the disk is lost, they are recreated empty in a new shard.
//!
//! Invariant: the id of a removed shard is never reused.

use std::{collections::BTreeMap, sync::Arc};

use klamm_machine::Decision;
use klamm_model::{Epoch, Offset, PartitionId, ShardId, TopicId};

use crate::{
    Cluster, ClusterRecord, Command, Effect, EffectKind, Reply, Shard, moving::PLACEMENTS_PER_RECORD_MAX,
};

/// A margin added to a lost shard's epoch, to cover takeovers that were never reported to shard 0.
const LOST_SHARD_EPOCH_MARGIN: u32 = 1000;

impl Cluster {
    /// Returns the ids of the removed shards.
    pub fn removed_shards(&self) -> impl Iterator<Item = ShardId> {
        // A recovery adds every shard that it finds on its disk, even one that was removed.
        self.removed.keys().copied().filter(move |id| !self.shards.contains_key(id))
    }

    /// Returns the epoch above which shards with a single replica must be served. Otherwise clients would ignore the new leader of a lost
    /// partition.
    pub fn epoch_floor(&self) -> Epoch {
        self.removed.values().copied().max().unwrap_or_default()
    }

    /// Returns the next command for emptying and removing a shard whose broker is drained. None while its partitions are moving, or have no
    /// other shard to move to.
    pub fn next_evacuation_step(&self, id: ShardId) -> Option<Command> {
        let pool = self.pool_of(id)?;
        if self.shard(id)?.partitions == 0 {
            return Some(Command::RemoveShard { shard: id, is_lost: false });
        }
        if self.accepts_partitions(id) || !self.shards_in(pool).any(|other| self.accepts_partitions(other)) {
            return None;
        }
        // Skip topics of other pools: they are misplaced in this shard, so they move anyway.
        for topic in self.topics.values().filter(|topic| topic.pool() == pool) {
            let mut indexes = self.partition_indexes_in_shard(topic.id, id);
            indexes.retain(|index| self.move_of(PartitionId { topic: topic.id, index: *index }).is_none());
            indexes.truncate(PLACEMENTS_PER_RECORD_MAX);
            if !indexes.is_empty() {
                let targets =
                    self.place_partitions(pool, indexes.len() as i32).into_iter().map(|target| target.shard);
                return Some(Command::Reassign {
                    topic: topic.id,
                    placements: indexes.into_iter().zip(targets).collect(),
                });
            }
        }
        None
    }

    /// Returns the indexes of a topic's partitions that are in a shard.
    fn partition_indexes_in_shard(&self, topic: TopicId, shard: ShardId) -> Vec<i32> {
        let partitions = (0i32..).zip(&self.topics[&topic].partitions);
        partitions.filter(|(_, partition)| partition.shard == shard).map(|(index, _)| index).collect()
    }

    pub(crate) fn decide_shard_removal(&self, id: ShardId, is_lost: bool) -> Decision<ClusterRecord, Reply> {
        let removed =
            |successor| Decision::record(ClusterRecord::ShardRemoved { shard: id, successor }, Reply::Done);
        match self.shard(id).filter(|_| id.is_single()) {
            Some(shard) if shard.partitions == 0 => removed(None),
            Some(_) if is_lost => {
                // Prefer another broker, because the one that lost its disk may never return.
                let holder = self.replicas(id).first().map_or(0, |replica| replica.broker);
                let home = self
                    .live_brokers_from(holder.saturating_add(1))
                    .find(|broker| self.accepts_shards(*broker));
                match home.and_then(|home| self.unused_homed_shard_id(1, home)) {
                    Some(successor) => removed(Some(successor)),
                    None => Decision::reply(Reply::Done),
                }
            }
            _ => Decision::reply(Reply::Done),
        }
    }

    pub(crate) fn replay_shard_removal(&mut self, id: ShardId, successor: Option<ShardId>) {
        let Some(shard) = self.shard(id) else { return };
        self.cancel_moves(id);
        let obsolete = self.outbox().filter(|(_, effect)| effect.shard == id);
        let obsolete: Vec<u64> = obsolete.map(|(sequence, _)| sequence).collect();
        for sequence in obsolete {
            self.outbox.remove(&sequence);
        }
        let mut floor = Epoch(0);
        if let Some(successor) = successor {
            let lead = self.epoch_leads.values().copied().max().unwrap_or_default();
            floor = Epoch(self.epoch_floor().max(shard.epoch).0 + lead + LOST_SHARD_EPOCH_MARGIN);
            self.shards.insert(successor, Shard::new(shard.role));
            let topics: Vec<TopicId> = self.topics.keys().copied().collect();
            for topic in topics {
                self.recreate_partitions(topic, id, successor);
            }
            // Existing producers continue with their sequence numbers in the recreated partitions.
            self.forgotten_below = self.next_producer_id;
        }
        self.shards.remove(&id);
        self.replicas.remove(&id);
        self.pins.remove(&id);
        self.removed.insert(id, floor);
    }

    /// Cancels the moves into and out of a shard.
    fn cancel_moves(&mut self, id: ShardId) {
        let mut by_topic = BTreeMap::<TopicId, Vec<(i32, ShardId)>>::new();
        for (partition, pending) in self.moves() {
            if let Some(current) =
                self.partition(partition).filter(|current| current.shard == id || pending.to == id)
            {
                by_topic.entry(partition.topic).or_default().push((partition.index, current.shard));
            }
        }
        for (topic, places) in by_topic {
            self.replay_placements(topic, &places);
        }
    }

    /// Recreates a topic's partitions of a lost shard in the successor shard, starting at offset 0.
    fn recreate_partitions(&mut self, topic: TopicId, lost: ShardId, successor: ShardId) {
        let indexes = self.partition_indexes_in_shard(topic, lost);
        if indexes.is_empty() {
            return;
        }
        for &index in &indexes {
            let existing = self.topics.get_mut(&topic).expect("it has these partitions");
            Arc::make_mut(existing).partitions[index as usize].shard = successor;
            self.set_epoch_lead(PartitionId { topic, index }, 0);
            self.increment_partition_count(successor);
        }
        let partitions = indexes.into_iter().map(|index| (index, 0, Offset::MAX)).collect();
        self.add_to_outbox(Effect { shard: successor, topic, kind: EffectKind::Create(partitions) });
    }
}
