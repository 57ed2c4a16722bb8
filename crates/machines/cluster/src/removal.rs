//! The end of a shard with a single replica, which never leaves its disk (`docs/adr/0040`). If that disk leaves the cluster, the partitions
//! move to other shards first. If it is lost, they begin again without records, in a new shard.
//!
//! Invariant: the id of a removed shard is never used again.

use std::{collections::BTreeMap, sync::Arc};

use klamm_machine::Decision;
use klamm_model::{Epoch, Offset, PartitionId, ShardId, TopicId};

use crate::{Cluster, ClusterRecord, Command, Effect, EffectKind, Reply, Shard, moving::PLACED_AT_ONCE};

/// Takeovers of a lost shard that shard 0 may not have heard of.
const EPOCH_MARGIN: u32 = 1000;

impl Cluster {
    /// The shards that were removed.
    pub fn removed_shards(&self) -> impl Iterator<Item = ShardId> {
        // A recovery adds each shard that its disk has.
        self.removed.keys().copied().filter(move |id| !self.shards.contains_key(id))
    }

    /// Shards with a single replica are served above this epoch. Clients would ignore the new leader of a lost partition otherwise.
    pub fn epoch_floor(&self) -> Epoch {
        self.removed.values().copied().max().unwrap_or_default()
    }

    /// The next step in emptying and removing a shard whose broker is drained. None while its partitions move, or have nowhere to go.
    pub fn evacuation(&self, id: ShardId) -> Option<Command> {
        let pool = self.pool_of(id)?;
        if self.shard(id)?.partitions == 0 {
            return Some(Command::RemoveShard { shard: id, is_lost: false });
        }
        if self.takes_partitions(id) || !self.shards_in(pool).any(|other| self.takes_partitions(other)) {
            return None;
        }
        // Topics of other pools are misplaced here, and move anyway.
        for topic in self.topics.values().filter(|topic| topic.pool() == pool) {
            let mut indexes = self.indexes_in(topic.id, id);
            indexes.retain(|index| self.move_of(PartitionId { topic: topic.id, index: *index }).is_none());
            indexes.truncate(PLACED_AT_ONCE);
            if !indexes.is_empty() {
                let targets = self.place(pool, indexes.len() as i32).into_iter().map(|target| target.shard);
                return Some(Command::Reassign {
                    topic: topic.id,
                    places: indexes.into_iter().zip(targets).collect(),
                });
            }
        }
        None
    }

    /// The partitions of a topic that are in a shard.
    fn indexes_in(&self, topic: TopicId, shard: ShardId) -> Vec<i32> {
        let partitions = (0i32..).zip(&self.topics[&topic].partitions);
        partitions.filter(|(_, partition)| partition.shard == shard).map(|(index, _)| index).collect()
    }

    pub(crate) fn decide_removal(&self, id: ShardId, is_lost: bool) -> Decision<ClusterRecord, Reply> {
        let removed =
            |successor| Decision::record(ClusterRecord::ShardRemoved { shard: id, successor }, Reply::Done);
        match self.shard(id).filter(|_| id.is_single()) {
            Some(shard) if shard.partitions == 0 => removed(None),
            Some(_) if is_lost => {
                // Another broker if there is one: the one that lost its disk may never return.
                let holder = self.replicas(id).first().map_or(0, |replica| replica.broker);
                let home = self.live_brokers_from(holder.saturating_add(1)).find(|broker| self.accepts_shards(*broker));
                match home.and_then(|home| self.free_homed_id(1, home)) {
                    Some(successor) => removed(Some(successor)),
                    None => Decision::reply(Reply::Done),
                }
            }
            _ => Decision::reply(Reply::Done),
        }
    }

    pub(crate) fn replay_removal(&mut self, id: ShardId, successor: Option<ShardId>) {
        let Some(shard) = self.shard(id) else { return };
        self.cancel_moves(id);
        let void = self.outbox().filter(|(_, effect)| effect.shard == id);
        let void: Vec<u64> = void.map(|(sequence, _)| sequence).collect();
        for sequence in void {
            self.outbox.remove(&sequence);
        }
        let mut floor = Epoch(0);
        if let Some(successor) = successor {
            let lead = self.leads.values().copied().max().unwrap_or_default();
            floor = Epoch(self.epoch_floor().max(shard.epoch).0 + lead + EPOCH_MARGIN);
            self.shards.insert(successor, Shard::new(shard.role));
            let topics: Vec<TopicId> = self.topics.keys().copied().collect();
            for topic in topics {
                self.begin_again(topic, id, successor);
            }
            // Producers go on with their sequences.
            self.forgotten_below = self.next_producer_id;
        }
        self.shards.remove(&id);
        self.replicas.remove(&id);
        self.pins.remove(&id);
        self.removed.insert(id, floor);
    }

    /// Gives up the moves into and out of a shard.
    fn cancel_moves(&mut self, id: ShardId) {
        let mut by_topic = BTreeMap::<TopicId, Vec<(i32, ShardId)>>::new();
        for (partition, one) in self.moves() {
            if let Some(place) = self.partition(partition).filter(|place| place.shard == id || one.to == id) {
                by_topic.entry(partition.topic).or_default().push((partition.index, place.shard));
            }
        }
        for (topic, places) in by_topic {
            self.replay_places(topic, &places);
        }
    }

    /// The partitions of a topic that were in a lost shard begin at offset 0 in its successor.
    fn begin_again(&mut self, topic: TopicId, lost: ShardId, successor: ShardId) {
        let indexes = self.indexes_in(topic, lost);
        if indexes.is_empty() {
            return;
        }
        for &index in &indexes {
            let known = self.topics.get_mut(&topic).expect("it has these partitions");
            Arc::make_mut(known).partitions[index as usize].shard = successor;
            self.set_lead(PartitionId { topic, index }, 0);
            self.load(successor);
        }
        let partitions = indexes.into_iter().map(|index| (index, 0, Offset::MAX)).collect();
        self.owe(Effect { shard: successor, topic, kind: EffectKind::Create(partitions) });
    }
}
