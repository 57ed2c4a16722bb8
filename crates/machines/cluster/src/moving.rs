//! Tracks which shards each partition belongs in, and the moves of partitions between shards.
//!
//! A topic's [pool](crate::Pool) determines which shards may hold its partitions. A topic is **misplaced** while one of its partitions is
//! outside the pool and is not moving into it, or is moving to a shard outside the pool. `Command::PlacePartitions` starts and cancels
//! moves until the topic is no longer misplaced. [`Command::Reassign`] moves partitions between shards of the same pool, to change their
//! brokers. The broker copies the records, and [`Command::Moved`] completes a move.

use std::collections::BTreeMap;

use klamm_machine::Decision;
use klamm_model::{Epoch, Offset, PartitionId, ShardId, StorageClass, TopicId};

use crate::{Cluster, ClusterRecord, Effect, EffectKind, Reply, ShardRole, Topic};

/// The most partitions that one record assigns to shards.
pub(crate) const PLACEMENTS_PER_RECORD_MAX: usize = 1000;

/// A pending move of a partition to another shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionMove {
    /// The target shard.
    pub to: ShardId,
    /// The number of the latest attempt. Later attempts, moves and effects have higher numbers.
    pub number: u64,
}

impl Cluster {
    /// Returns all pending moves, sorted by partition.
    pub fn moves(&self) -> impl Iterator<Item = (PartitionId, PartitionMove)> {
        self.moves.iter().map(|(id, pending)| (*id, *pending))
    }

    /// Returns a partition's pending move, if it has one.
    pub fn move_of(&self, id: PartitionId) -> Option<PartitionMove> {
        self.moves.get(&id).copied()
    }

    /// Returns the pending moves that stay within a storage class, and so only change a partition's brokers.
    pub fn reassignments(&self) -> impl Iterator<Item = (PartitionId, PartitionMove)> {
        self.moves().filter(|(id, pending)| {
            self.partition(*id)
                .is_some_and(|partition| self.class_of(partition.shard) == self.class_of(pending.to))
        })
    }

    /// Returns the misplaced topics, which need a [`Command::PlacePartitions`](crate::Command::PlacePartitions).
    pub fn misplaced(&self) -> impl Iterator<Item = TopicId> {
        self.misplaced.iter().copied()
    }

    /// Returns the storage class of a shard's partitions. None if the shard is unknown or holds groups.
    pub fn class_of(&self, shard: ShardId) -> Option<StorageClass> {
        match self.shards.get(&shard)?.role {
            ShardRole::Partitions(class) => Some(class),
            ShardRole::Groups => None,
        }
    }

    /// Returns the amount by which a partition's leader epoch exceeds its shard's epoch.
    pub fn epoch_lead(&self, id: PartitionId) -> u32 {
        self.epoch_leads.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn set_epoch_lead(&mut self, id: PartitionId, lead: u32) {
        match lead {
            0 => drop(self.epoch_leads.remove(&id)),
            lead => drop(self.epoch_leads.insert(id, lead)),
        }
    }

    /// Returns the epoch above which an in-memory shard must start, because such a shard does not persist the leader epochs that its
    /// partitions had when they moved in.
    pub fn memory_epoch(&self) -> Epoch {
        self.memory_epoch
    }

    /// Returns the indexes of a topic's misplaced partitions, each with true if it must move, or false if its pending move must only be
    /// canceled.
    fn misplaced_partitions(&self, topic: &Topic) -> impl Iterator<Item = (i32, bool)> {
        (0..).zip(&topic.partitions).filter_map(move |(index, partition)| {
            self.must_move_if_misplaced(topic, index, partition.shard).map(|must_move| (index, must_move))
        })
    }

    /// Returns whether a misplaced partition must move out of `shard`, its current shard. None if the partition is not misplaced.
    fn must_move_if_misplaced(&self, topic: &Topic, index: i32, shard: ShardId) -> Option<bool> {
        let to = self.moves.get(&PartitionId { topic: topic.id, index }).map(|pending| pending.to);
        let pool = topic.pool();
        let is_in_pool = |shard| self.pool_of(shard) == Some(pool);
        let must_move = !is_in_pool(shard);
        let is_correct = to.map_or(!must_move, is_in_pool);
        (!is_correct).then_some(must_move)
    }

    /// Does the same as [`Self::update_misplaced`] after only one partition has changed. Partitions usually change in order, so checking
    /// the next one mostly avoids a scan of the whole topic.
    pub(crate) fn update_misplaced_for_partition(&mut self, id: PartitionId) {
        let Some(topic) = self.topics.get(&id.topic) else { return };
        let is_misplaced = |index: i32| {
            let partition = topic.partitions.get(index as usize);
            partition
                .is_some_and(|partition| self.must_move_if_misplaced(topic, index, partition.shard).is_some())
        };
        if is_misplaced(id.index) || is_misplaced(id.index + 1) {
            self.misplaced.insert(id.topic);
        } else if self.misplaced.contains(&id.topic) {
            self.update_misplaced(id.topic);
        }
    }

    /// Recomputes whether a topic is misplaced.
    pub(crate) fn update_misplaced(&mut self, id: TopicId) {
        let is_misplaced =
            self.topics.get(&id).is_some_and(|topic| self.misplaced_partitions(topic).next().is_some());
        match is_misplaced {
            true => drop(self.misplaced.insert(id)),
            false => drop(self.misplaced.remove(&id)),
        }
    }

    pub(crate) fn decide_placements(&self, id: TopicId) -> Decision<ClusterRecord, Reply> {
        let Some(topic) = self.topics.get(&id) else { return Decision::reply(Reply::Done) };
        let misplaced: Vec<_> = self.misplaced_partitions(topic).take(PLACEMENTS_PER_RECORD_MAX).collect();
        if misplaced.is_empty() {
            return Decision::reply(Reply::Done);
        }
        let move_count = misplaced.iter().filter(|(_, must_move)| *must_move).count();
        let pool = topic.pool();
        if let Some(home) = self.brokers_without_shard(pool).first() {
            return self.decide_homed_shard(pool, *home);
        }
        if self.shards_in(pool).next().is_none() {
            // The pool has no shard and can't get one, because no broker is live. The caller retries later.
            return Decision::reply(Reply::Full);
        }
        let mut targets = self.place_partitions(pool, move_count as i32).into_iter();
        let placement = |(index, must_move): (i32, bool)| {
            let target = must_move.then(|| targets.next().expect("each moving partition has a target").shard);
            (index, target.unwrap_or(topic.partitions[index as usize].shard))
        };
        let placements = misplaced.into_iter().map(placement).collect();
        Decision::record(ClusterRecord::PartitionsPlaced { topic: id, placements }, Reply::Done)
    }

    /// Decides moves of a topic's partitions to other shards of its pool. A partition that is assigned its current shard stays there.
    pub(crate) fn decide_reassignment(
        &self,
        id: TopicId,
        mut placements: Vec<(i32, ShardId)>,
    ) -> Decision<ClusterRecord, Reply> {
        let Some(topic) = self.topics.get(&id) else { return Decision::reply(Reply::Done) };
        placements.retain(|(index, to)| {
            let partition = PartitionId { topic: id, index: *index };
            let current_shard = self.partition(partition).map(|current| current.shard);
            let destination = self.move_of(partition).map(|pending| pending.to).or(current_shard);
            self.pool_of(*to) == Some(topic.pool()) && current_shard.is_some() && destination != Some(*to)
        });
        if placements.is_empty() {
            return Decision::reply(Reply::Done);
        }
        Decision::record(ClusterRecord::PartitionsPlaced { topic: id, placements }, Reply::Done)
    }

    pub(crate) fn replay_placements(&mut self, topic: TopicId, places: &[(i32, ShardId)]) {
        let Some(existing) = self.topics.get(&topic).cloned() else { return };
        let (mut canceled, mut dropped) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (index, _) in places {
            let (id, shard) =
                (PartitionId { topic, index: *index }, existing.partitions[*index as usize].shard);
            if let Some(old) = self.moves.remove(&id) {
                self.decrement_partition_count(old.to);
                dropped.entry(old.to).or_default().push(*index);
                canceled.entry(shard).or_default().push(*index);
            }
        }
        let canceled =
            canceled.into_iter().map(|(shard, partitions)| (shard, EffectKind::CancelMoves(partitions)));
        let dropped =
            dropped.into_iter().map(|(shard, partitions)| (shard, EffectKind::DropPartitions(partitions)));
        canceled.chain(dropped).for_each(|(shard, kind)| self.add_to_outbox(Effect { shard, topic, kind }));
        for (index, to) in places {
            if *to != existing.partitions[*index as usize].shard {
                let number = self.take_sequence_number();
                self.start_move(PartitionId { topic, index: *index }, PartitionMove { to: *to, number });
            }
        }
        self.update_misplaced(topic);
    }

    pub(crate) fn start_move(&mut self, id: PartitionId, pending: PartitionMove) {
        self.increment_partition_count(pending.to);
        self.moves.insert(id, pending);
    }

    pub(crate) fn replay_move_attempt(&mut self, id: PartitionId) {
        let number = self.take_sequence_number();
        if let Some(pending) = self.moves.get_mut(&id) {
            pending.number = number;
        }
    }

    /// Clears the epoch leads of a shard's partitions. An in-memory shard starts empty in each epoch, which resets their leader epochs.
    pub(crate) fn clear_epoch_leads(&mut self, shard: ShardId) {
        let is_in_shard =
            |id: &PartitionId| self.partition(*id).is_some_and(|partition| partition.shard == shard);
        let all: Vec<_> = self.epoch_leads.keys().copied().filter(is_in_shard).collect();
        all.into_iter().for_each(|id| self.set_epoch_lead(id, 0));
    }

    pub(crate) fn decide_moved(
        &self,
        partition: PartitionId,
        number: u64,
        reserved_end: Offset,
        leader_epoch: Epoch,
        epoch_lead: u32,
    ) -> Decision<ClusterRecord, Reply> {
        let Some(pending) = self.moves.get(&partition).filter(|pending| pending.number == number) else {
            return Decision::reply(Reply::Done);
        };
        // Replay derives the epoch lead from the shard's recorded epoch. While the shard is changing owners, that differs from the epoch in
        // which the shard took the partition over.
        let recorded = Epoch(self.shards.get(&pending.to).map_or(0, |shard| shard.epoch.0) + epoch_lead);
        let leader_epoch = match self.class_of(pending.to) {
            // An in-memory shard loses its records and epoch leads when its owner changes, so the move has to restart.
            Some(StorageClass::Memory) if recorded != leader_epoch && self.brokers.len() > 1 => {
                return Decision::reply(Reply::Done);
            }
            Some(StorageClass::Memory) => leader_epoch,
            _ => recorded,
        };
        Decision::record(ClusterRecord::Moved { partition, reserved_end, leader_epoch }, Reply::Done)
    }

    pub(crate) fn replay_moved(&mut self, id: PartitionId, reserved_end: Offset, leader_epoch: Epoch) {
        let PartitionMove { to, .. } = self.moves.remove(&id).expect("a moved partition has a pending move");
        if self.class_of(to) == Some(StorageClass::Memory) {
            self.memory_epoch = self.memory_epoch.max(leader_epoch);
        }
        let epoch = self.shards.get(&to).map_or(Epoch(0), |shard| shard.epoch);
        self.set_epoch_lead(id, leader_epoch.0.saturating_sub(epoch.0));
        let topic = self.topics.get_mut(&id.topic).map(std::sync::Arc::make_mut);
        let partition =
            &mut topic.expect("the topic of a moving partition exists").partitions[id.index as usize];
        partition.reserved_end = reserved_end;
        // The new shard has counted the partition since the move started, so only the old shard's count changes.
        let from = std::mem::replace(&mut partition.shard, to);
        self.decrement_partition_count(from);
        self.add_to_outbox(Effect {
            shard: from,
            topic: id.topic,
            kind: EffectKind::DropPartitions(vec![id.index]),
        });
        self.update_misplaced_for_partition(id);
    }
}
