//! Shards that a manual assignment or a reassignment has pinned to a broker (`docs/adr/0030`). The controller moves a pinned shard to its
//! broker, and never moves it for balance. A pin lapses when its broker stops or is drained, or when its shard is empty.

use std::collections::{BTreeMap, BTreeSet};

use klamm_machine::Decision;
use klamm_model::{BrokerId, PartitionId, ShardId, StorageClass};

use crate::{Cluster, ClusterRecord, Reply};

/// Shards with the broker that each is pinned to; None removes a pin.
pub(crate) type PinChanges = Vec<(ShardId, Option<BrokerId>)>;

impl Cluster {
    /// Returns the broker that a shard is pinned to. None if it has no pin, or the pin has lapsed.
    pub fn pin_of(&self, shard: ShardId) -> Option<BrokerId> {
        self.pins.get(&shard).copied().filter(|broker| self.may_pin(shard, *broker))
    }

    /// Returns true if there are lapsed pins for [`Command::RemoveLapsedPins`](crate::Command::RemoveLapsedPins) to remove.
    pub fn has_lapsed_pins(&self) -> bool {
        self.pins.keys().any(|shard| self.pin_of(*shard).is_none())
    }

    /// Returns the only brokers that may own a shard. An empty result means that any broker may.
    pub fn allowed_owners(&self, shard: ShardId) -> Vec<BrokerId> {
        self.pin_of(shard).map_or_else(|| self.eligible_owners(shard), |broker| vec![broker])
    }

    /// Returns the number of shards that a storage class needs so that each live broker can own one, given the pins.
    pub fn shards_needed(&self, class: StorageClass) -> usize {
        let pins: Vec<_> = self.unhomed_shards(class).filter_map(|shard| self.pin_of(shard)).collect();
        let live = self.brokers().filter(|broker| broker.is_live());
        pins.len() + live.filter(|broker| !pins.contains(&broker.registration.id)).count()
    }

    /// Returns the shards that can be handed to another broker as a whole, without copying records, to give partitions these leaders.
    pub fn transferable_shards(
        &self,
        leaders: &BTreeMap<PartitionId, BrokerId>,
    ) -> BTreeMap<ShardId, BrokerId> {
        let (mut by_shard, mut moving) = (BTreeMap::<ShardId, Vec<BrokerId>>::new(), BTreeSet::new());
        for (id, leader) in leaders {
            let Some(partition) = self.partition(*id) else { continue };
            by_shard.entry(partition.shard).or_default().push(*leader);
            if self.moves.contains_key(id) {
                moving.insert(partition.shard);
            }
        }
        let owner = |shard: ShardId| self.shards.get(&shard).and_then(|existing| existing.owner);
        let mut transfers = BTreeMap::<ShardId, BrokerId>::new();
        for (shard, leaders) in &by_shard {
            let is_whole =
                self.shards.get(shard).is_some_and(|existing| existing.partitions as usize == leaders.len());
            let to = leaders[0];
            if is_whole
                && leaders.iter().all(|leader| *leader == to)
                && !moving.contains(shard)
                && self.may_pin(*shard, to)
            {
                transfers.insert(*shard, to);
            }
        }
        // A broker that will receive copied partitions must keep its shards to hold them. Each shard that stays may in turn need its
        // partitions copied, so repeat until nothing changes.
        loop {
            let mut targets = BTreeSet::<BrokerId>::new();
            for (shard, leaders) in by_shard.iter().filter(|(shard, _)| !transfers.contains_key(*shard)) {
                targets.extend(leaders.iter().copied().filter(|leader| owner(*shard) != Some(*leader)));
            }
            let before = transfers.len();
            transfers
                .retain(|shard, to| owner(*shard).is_none_or(|from| from == *to || !targets.contains(&from)));
            if transfers.len() == before {
                return transfers;
            }
        }
    }

    fn may_pin(&self, shard: ShardId, broker: BrokerId) -> bool {
        self.is_pinnable(shard)
            && self.shards.get(&shard).is_some_and(|existing| existing.partitions > 0)
            && self.may_own_shard(shard, broker)
    }

    /// Returns true if a shard can be pinned once it has partitions.
    pub(crate) fn is_pinnable(&self, shard: ShardId) -> bool {
        self.class_of(shard).is_some_and(StorageClass::is_durable)
    }

    pub(crate) fn may_own_shard(&self, shard: ShardId, broker: BrokerId) -> bool {
        self.accepts_shards(broker)
            && (self.replicas(shard).is_empty() || self.eligible_owners(shard).contains(&broker))
    }

    pub(crate) fn decide_pins(&self, pins: Vec<(ShardId, BrokerId)>) -> Decision<ClusterRecord, Reply> {
        let pins = pins
            .into_iter()
            .filter(|(shard, to)| self.may_pin(*shard, *to) && self.pins.get(shard) != Some(to));
        pins_decision(pins.map(|(shard, to)| (shard, Some(to))).collect())
    }

    pub(crate) fn decide_remove_lapsed_pins(&self) -> Decision<ClusterRecord, Reply> {
        let lapsed = self.pins.keys().copied().filter(|shard| self.pin_of(*shard).is_none());
        pins_decision(lapsed.map(|shard| (shard, None)).collect())
    }

    pub(crate) fn replay_pins(&mut self, pins: &[(ShardId, Option<BrokerId>)]) {
        for (shard, broker) in pins {
            match broker {
                Some(broker) => self.pins.insert(*shard, *broker),
                None => self.pins.remove(shard),
            };
        }
    }
}

fn pins_decision(pins: PinChanges) -> Decision<ClusterRecord, Reply> {
    match pins.is_empty() {
        true => Decision::reply(Reply::Done),
        false => Decision::record(ClusterRecord::Pinned(pins), Reply::Done),
    }
}
