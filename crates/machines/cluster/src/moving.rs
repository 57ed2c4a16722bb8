//! Which shard each partition belongs in, and moves between shards.
//!
//! The [pool](crate::Pool) of a topic says which shards its partitions can be in. A topic is **misplaced** while one of them is elsewhere
//! and does not move to such a shard, or moves away from one. [`Command::Place`] begins and gives up moves until that is settled.
//! [`Command::Reassign`] moves partitions between shards of the same pool, for the sake of their brokers. The broker copies the
//! records; [`Command::Moved`] ends a move.

use std::collections::BTreeMap;

use klamm_machine::Decision;
use klamm_model::{Epoch, Offset, PartitionId, ShardId, StorageClass, TopicId};

use crate::{Cluster, ClusterRecord, Effect, EffectKind, Reply, ShardRole, Topic};

/// Partitions that one record places.
pub(crate) const PLACED_AT_ONCE: usize = 1000;

/// A partition is on its way to another shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionMove {
    /// The shard that it moves to.
    pub to: ShardId,
    /// The number of the newest try. Later tries, moves and effects have higher ones.
    pub number: u64,
}

impl Cluster {
    /// The partitions that move, in order.
    pub fn moves(&self) -> impl Iterator<Item = (PartitionId, PartitionMove)> {
        self.moves.iter().map(|(id, one)| (*id, *one))
    }

    /// Where a partition moves to, if it does.
    pub fn move_of(&self, id: PartitionId) -> Option<PartitionMove> {
        self.moves.get(&id).copied()
    }

    /// The partitions that move within their storage class, from one broker to another.
    pub fn reassignments(&self) -> impl Iterator<Item = (PartitionId, PartitionMove)> {
        self.moves().filter(|(id, one)| {
            self.partition(*id).is_some_and(|place| self.class_of(place.shard) == self.class_of(one.to))
        })
    }

    /// Topics with partitions that [`Command::Place`](crate::Command::Place) has to look at.
    pub fn misplaced(&self) -> impl Iterator<Item = TopicId> {
        self.misplaced.iter().copied()
    }

    /// The storage class of a shard's partitions; None if it holds none.
    pub fn class_of(&self, shard: ShardId) -> Option<StorageClass> {
        match self.shards.get(&shard)?.role {
            ShardRole::Partitions(class) => Some(class),
            ShardRole::Groups => None,
        }
    }

    /// By how much a partition's leader epoch is above its shard's epoch.
    pub fn epoch_lead(&self, id: PartitionId) -> u32 {
        self.leads.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn set_lead(&mut self, id: PartitionId, lead: u32) {
        match lead {
            0 => drop(self.leads.remove(&id)),
            lead => drop(self.leads.insert(id, lead)),
        }
    }

    /// A shard in memory forgets in which epoch its partitions were when they came. It begins above this one.
    pub fn memory_epoch(&self) -> Epoch {
        self.memory_epoch
    }

    /// The partitions that are not on their way to where they belong, or leave it: with whether they have to move.
    fn misplaced_of(&self, topic: &Topic) -> impl Iterator<Item = (i32, bool)> {
        (0..).zip(&topic.partitions).filter_map(move |(index, partition)| {
            self.misplacement(topic, index, partition.shard).map(|must_move| (index, must_move))
        })
    }

    /// Whether a misplaced partition in this shard has to move; None if it is not misplaced.
    fn misplacement(&self, topic: &Topic, index: i32, shard: ShardId) -> Option<bool> {
        let to = self.moves.get(&PartitionId { topic: topic.id, index }).map(|one| one.to);
        let pool = topic.pool();
        let belongs = |shard| self.pool_of(shard) == Some(pool);
        let must_move = !belongs(shard);
        let is_right = to.map_or(!must_move, belongs);
        (!is_right).then_some(must_move)
    }

    /// [`Self::look_at`] after a change of one partition. Partitions change in order, so the next one mostly spares the scan of all.
    pub(crate) fn look_at_partition(&mut self, id: PartitionId) {
        let Some(topic) = self.topics.get(&id.topic) else { return };
        let is_misplaced = |index: i32| {
            let partition = topic.partitions.get(index as usize);
            partition.is_some_and(|partition| self.misplacement(topic, index, partition.shard).is_some())
        };
        if is_misplaced(id.index) || is_misplaced(id.index + 1) {
            self.misplaced.insert(id.topic);
        } else if self.misplaced.contains(&id.topic) {
            self.look_at(id.topic);
        }
    }

    /// Notes whether a topic is misplaced.
    pub(crate) fn look_at(&mut self, id: TopicId) {
        let is_misplaced =
            self.topics.get(&id).is_some_and(|topic| self.misplaced_of(topic).next().is_some());
        match is_misplaced {
            true => drop(self.misplaced.insert(id)),
            false => drop(self.misplaced.remove(&id)),
        }
    }

    pub(crate) fn decide_places(&self, id: TopicId) -> Decision<ClusterRecord, Reply> {
        let Some(topic) = self.topics.get(&id) else { return Decision::reply(Reply::Done) };
        let wrong: Vec<_> = self.misplaced_of(topic).take(PLACED_AT_ONCE).collect();
        if wrong.is_empty() {
            return Decision::reply(Reply::Done);
        }
        let movers = wrong.iter().filter(|(_, must_move)| *must_move).count();
        let pool = topic.pool();
        if let Some(home) = self.brokers_without_shard(pool).first() {
            return self.decide_homed_shard(pool, *home);
        }
        if self.shards_in(pool).next().is_none() {
            // No broker is live. The caller tries again later.
            return Decision::reply(Reply::Full);
        }
        let mut targets = self.place(pool, movers as i32).into_iter();
        let place = |(index, must_move): (i32, bool)| {
            let target = must_move.then(|| targets.next().expect("one for each").shard);
            (index, target.unwrap_or(topic.partitions[index as usize].shard))
        };
        let places = wrong.into_iter().map(place).collect();
        Decision::record(ClusterRecord::Placed { topic: id, places }, Reply::Done)
    }

    /// Partitions of a topic go to other shards of its pool; those whose own shard is named stay.
    pub(crate) fn decide_reassignment(
        &self,
        id: TopicId,
        mut places: Vec<(i32, ShardId)>,
    ) -> Decision<ClusterRecord, Reply> {
        let Some(topic) = self.topics.get(&id) else { return Decision::reply(Reply::Done) };
        places.retain(|(index, to)| {
            let partition = PartitionId { topic: id, index: *index };
            let now = self.partition(partition).map(|place| place.shard);
            let goes_to = self.move_of(partition).map(|one| one.to).or(now);
            self.pool_of(*to) == Some(topic.pool()) && now.is_some() && goes_to != Some(*to)
        });
        if places.is_empty() {
            return Decision::reply(Reply::Done);
        }
        Decision::record(ClusterRecord::Placed { topic: id, places }, Reply::Done)
    }

    pub(crate) fn replay_places(&mut self, topic: TopicId, places: &[(i32, ShardId)]) {
        let Some(known) = self.topics.get(&topic).cloned() else { return };
        let (mut stay, mut forget) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (index, _) in places {
            let (id, shard) = (PartitionId { topic, index: *index }, known.partitions[*index as usize].shard);
            if let Some(old) = self.moves.remove(&id) {
                self.unload(old.to);
                forget.entry(old.to).or_default().push(*index);
                stay.entry(shard).or_default().push(*index);
            }
        }
        let stay = stay.into_iter().map(|(shard, partitions)| (shard, EffectKind::Stay(partitions)));
        let forget = forget.into_iter().map(|(shard, partitions)| (shard, EffectKind::Forget(partitions)));
        stay.chain(forget).for_each(|(shard, kind)| self.owe(Effect { shard, topic, kind }));
        for (index, to) in places {
            if *to != known.partitions[*index as usize].shard {
                let number = self.next_number();
                self.begin_move(PartitionId { topic, index: *index }, PartitionMove { to: *to, number });
            }
        }
        self.look_at(topic);
    }

    pub(crate) fn begin_move(&mut self, id: PartitionId, one: PartitionMove) {
        self.load(one.to);
        self.moves.insert(id, one);
    }

    pub(crate) fn replay_try(&mut self, id: PartitionId) {
        let number = self.next_number();
        if let Some(one) = self.moves.get_mut(&id) {
            one.number = number;
        }
    }

    /// A shard in memory begins anew with each epoch, and so do the epochs of its partitions.
    pub(crate) fn forget_leads(&mut self, shard: ShardId) {
        let of_shard = |id: &PartitionId| self.partition(*id).is_some_and(|place| place.shard == shard);
        let all: Vec<_> = self.leads.keys().copied().filter(of_shard).collect();
        all.into_iter().for_each(|id| self.set_lead(id, 0));
    }

    pub(crate) fn decide_moved(
        &self,
        partition: PartitionId,
        number: u64,
        reserved_end: Offset,
        leader_epoch: Epoch,
        epoch_lead: u32,
    ) -> Decision<ClusterRecord, Reply> {
        let Some(one) = self.moves.get(&partition).filter(|one| one.number == number) else {
            return Decision::reply(Reply::Done);
        };
        // Replay derives the lead from the shard's recorded epoch. While the shard changes its owner, that is not the epoch in which it
        // took the partition over.
        let recorded = Epoch(self.shards.get(&one.to).map_or(0, |shard| shard.epoch.0) + epoch_lead);
        let leader_epoch = match self.class_of(one.to) {
            // A shard in memory loses its records and leads with its owner: the move has to begin again.
            Some(StorageClass::Memory) if recorded != leader_epoch && self.brokers.len() > 1 => {
                return Decision::reply(Reply::Done);
            }
            Some(StorageClass::Memory) => leader_epoch,
            _ => recorded,
        };
        Decision::record(ClusterRecord::Moved { partition, reserved_end, leader_epoch }, Reply::Done)
    }

    pub(crate) fn replay_moved(&mut self, id: PartitionId, reserved_end: Offset, leader_epoch: Epoch) {
        let PartitionMove { to, .. } = self.moves.remove(&id).expect("only a partition that moves has moved");
        if self.class_of(to) == Some(StorageClass::Memory) {
            self.memory_epoch = self.memory_epoch.max(leader_epoch);
        }
        let epoch = self.shards.get(&to).map_or(Epoch(0), |shard| shard.epoch);
        self.set_lead(id, leader_epoch.0.saturating_sub(epoch.0));
        let topic = self.topics.get_mut(&id.topic).map(std::sync::Arc::make_mut);
        let partition = &mut topic.expect("a topic that moves is there").partitions[id.index as usize];
        partition.reserved_end = reserved_end;
        // The new shard counts it since the move began.
        let from = std::mem::replace(&mut partition.shard, to);
        self.unload(from);
        self.owe(Effect { shard: from, topic: id.topic, kind: EffectKind::Forget(vec![id.index]) });
        self.look_at_partition(id);
    }
}
