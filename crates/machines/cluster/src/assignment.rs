//! The controller's rules for assigning shards to brokers. They are pure: the same cluster always gives the same assignment.
//!
//! - A shard whose owner is gone or is leaving gets a new owner immediately.
//! - Otherwise a shard moves only to improve the balance: its broker must have clearly more load than another broker, even without this
//!   shard. So a balanced cluster does not change, and repeated calls converge.
//! - Among brokers with about the same load, one in a less loaded rack is preferred, so that even a few shards are spread over the racks. A
//!   shard also moves to balance the racks, if its new broker ends up with no more load than its old broker had.
//! - A shard's preference breaks ties between brokers that are about equally good. It never causes a move.
//! - [`OwnerPreference::OneOf`] is a constraint: the shard is assigned only to those brokers, as long as one of them accepts shards.
//!
//! Loads should be averages over minutes, because a fluctuating load moves shards.

#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use klamm_model::{BrokerId, ShardId};

/// Brokers count as equally loaded if their loads differ by less than the mean load divided by this number.
const LOAD_TOLERANCE_DIVISOR: i128 = 10;
/// A shard weighs at least the mean shard load divided by this number, because an idle shard may become busy.
const IDLE_WEIGHT_DIVISOR: i128 = 4;
/// Loads are capped at this value, so that their sums and products can't overflow.
const LOAD_MAX: u64 = 1 << 40;

/// A live broker.
#[derive(Debug, Clone)]
pub struct Broker {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<Arc<str>>,
    /// True if the broker is handing its shards over to other brokers.
    pub is_leaving: bool,
}

/// A shard to assign. [`ShardId::CLUSTER`] counts toward the load of its owner, but is never assigned here.
#[derive(Debug, Clone)]
pub struct Shard {
    /// The shard's id.
    pub id: ShardId,
    /// The shard's load, in any unit that is the same for all shards.
    pub load: u64,
    /// The shard's current owner, which may no longer be live.
    pub owner: Option<BrokerId>,
    /// The rack or brokers that the shard prefers.
    pub prefers: Option<OwnerPreference>,
}

/// A shard's preference for, or constraint on, its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnerPreference {
    /// Prefers any broker in this rack.
    Rack(Arc<str>),
    /// Prefers this broker, which owned the shard before.
    Broker(BrokerId),
    /// Allows only these brokers, unless none of them accepts shards.
    OneOf(Vec<BrokerId>),
}

/// Returns the shards that get a new owner, sorted by id. At most `moves_max` of them move only to improve the balance; a chain of
/// moves toward an idle broker counts as one.
///
/// If all brokers are leaving, they keep their shards. The running time is proportional to shards * brokers * moves: 1,000 shards on 100
/// brokers take about half a millisecond for each move, and 2 ms in total if no shard has an owner.
pub fn assign(brokers: &[Broker], shards: &[Shard], moves_max: usize) -> Vec<(ShardId, BrokerId)> {
    let all_leaving = brokers.iter().all(|broker| broker.is_leaving);
    let nodes: Vec<_> = brokers.iter().filter(|broker| all_leaving || !broker.is_leaving).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(nodes, shards);
    plan.assign_unowned();
    if !all_leaving {
        plan.balance(moves_max);
    }
    plan.changes()
}

/// A broker that can own shards, with the index of its rack and its load in the plan.
struct PlannedBroker<'a> {
    broker: &'a Broker,
    rack: usize,
    load: i128,
}

#[derive(Default)]
struct Rack {
    brokers: i128,
    load: i128,
}

struct WeightedShard<'a> {
    shard: &'a Shard,
    weight: i128,
    node: Option<usize>,
    /// The indexes of the nodes that may own the shard. Empty if any node may.
    allowed: Vec<usize>,
}

impl WeightedShard<'_> {
    fn allows(&self, node: usize) -> bool {
        self.allowed.is_empty() || self.allowed.contains(&node)
    }
}

struct Plan<'a> {
    nodes: Vec<PlannedBroker<'a>>,
    racks: Vec<Rack>,
    items: Vec<WeightedShard<'a>>,
    /// The largest difference in load at which two brokers still count as equally loaded.
    slack: i128,
}

impl<'a> Plan<'a> {
    fn new(mut brokers: Vec<&'a Broker>, shards: &'a [Shard]) -> Self {
        brokers.sort_by_key(|broker| broker.id);
        let mut rack_indexes = BTreeMap::new();
        let mut racks = Vec::new();
        let mut nodes: Vec<PlannedBroker<'a>> = Vec::new();
        for broker in brokers {
            let rack = *rack_indexes.entry(&broker.rack).or_insert_with(|| {
                racks.push(Rack::default());
                racks.len() - 1
            });
            racks[rack].brokers += 1;
            nodes.push(PlannedBroker { broker, rack, load: 0 });
        }
        let load = |shard: &Shard| i128::from(shard.load.min(LOAD_MAX));
        let weight_min =
            shards.iter().map(load).sum::<i128>() / (shards.len().max(1) as i128 * IDLE_WEIGHT_DIVISOR);
        let item = |shard: &'a Shard| {
            let allowed = match &shard.prefers {
                Some(OwnerPreference::OneOf(ids)) if !ids.is_empty() => {
                    (0..nodes.len()).filter(|node| ids.contains(&nodes[*node].broker.id)).collect()
                }
                _ => Vec::new(),
            };
            WeightedShard { shard, weight: load(shard).max(weight_min).max(1), node: None, allowed }
        };
        let mut items: Vec<_> = shards.iter().map(item).collect();
        items.sort_by_key(|item| item.shard.id);
        let slack = items.iter().map(|item| item.weight).sum::<i128>()
            / (nodes.len() as i128 * LOAD_TOLERANCE_DIVISOR);
        let mut plan = Self { nodes, racks, items, slack };
        for item in 0..plan.items.len() {
            let owner = plan.items[item].shard.owner;
            let node = plan.nodes.binary_search_by_key(&owner, |node| Some(node.broker.id)).ok();
            if let Some(node) = node.filter(|node| plan.items[item].allows(*node)) {
                plan.assign_to(item, node);
            }
        }
        plan
    }

    fn assign_to(&mut self, item: usize, to: usize) {
        let weight = self.items[item].weight;
        let from = self.items[item].node.replace(to);
        for (node, weight) in from.map(|from| (from, -weight)).into_iter().chain([(to, weight)]) {
            self.nodes[node].load += weight;
            self.racks[self.nodes[node].rack].load += weight;
        }
    }

    /// Returns true if the shard prefers this node's broker or rack.
    fn prefers(&self, item: usize, node: usize) -> bool {
        let broker = self.nodes[node].broker;
        match &self.items[item].shard.prefers {
            Some(OwnerPreference::Rack(rack)) => broker.rack.as_ref() == Some(rack),
            Some(OwnerPreference::Broker(id)) => broker.id == *id,
            Some(OwnerPreference::OneOf(_)) | None => false,
        }
    }

    /// Assigns each shard without an owner to one of the least loaded brokers. Shards with only one allowed broker go first, then the
    /// others by descending weight.
    fn assign_unowned(&mut self) {
        let is_unowned = |item: &usize| self.items[*item].node.is_none() && self.may_move(*item);
        let mut unowned: Vec<_> = (0..self.items.len()).filter(is_unowned).collect();
        unowned.sort_by_key(|item| (self.items[*item].allowed.len() != 1, Reverse(self.items[*item].weight)));
        for item in unowned {
            let allowed: Vec<_> =
                (0..self.nodes.len()).filter(|node| self.items[item].allows(*node)).collect();
            let load_min =
                allowed.iter().map(|node| self.nodes[*node].load).min().expect("there are brokers");
            let is_near_min = |node: &usize| self.nodes[*node].load <= load_min + self.slack;
            let rank = |node: &usize| {
                let PlannedBroker { rack, load, .. } = self.nodes[*node];
                let Rack { brokers, load: rack_load } = self.racks[rack];
                (!self.prefers(item, *node), rack_load / brokers, load)
            };
            let best = allowed.into_iter().filter(is_near_min).min_by_key(rank);
            self.assign_to(item, best.expect("the least loaded broker qualifies"));
        }
    }

    fn may_move(&self, item: usize) -> bool {
        self.items[item].shard.id != ShardId::CLUSTER
    }

    /// Applies the best move repeatedly, until no move is worthwhile or `moves_max` is reached.
    fn balance(&mut self, moves_max: usize) {
        for _ in 0..moves_max {
            let Some((item, to)) = self.best_move() else { return self.shift_toward_idle_broker() };
            self.assign_to(item, to);
        }
    }

    /// Gives a shard to a broker without one, by the shortest chain of allowed moves that starts at a broker with several.
    fn shift_toward_idle_broker(&mut self) {
        let mut queue = VecDeque::from_iter((0..self.nodes.len()).filter(|node| self.nodes[*node].load == 0));
        let mut handed_on = BTreeMap::new();
        while let Some(to) = queue.pop_front() {
            for (item, shard) in
                self.items.iter().enumerate().filter(|(_, shard)| shard.allowed.contains(&to))
            {
                let Some(mut from) = shard.node.filter(|from| !handed_on.contains_key(from)) else {
                    continue;
                };
                handed_on.insert(from, (item, to));
                if self.nodes[from].load > shard.weight + self.slack {
                    while let Some(&(item, to)) = handed_on.get(&from) {
                        self.assign_to(item, to);
                        from = to;
                    }
                    return;
                }
                queue.push_back(from);
            }
        }
    }

    fn best_move(&self) -> Option<(usize, usize)> {
        let mut best = None;
        for item in (0..self.items.len()).filter(|item| self.may_move(*item)) {
            for to in 0..self.nodes.len() {
                let gain = self.move_gain(item, to);
                if gain.is_some() && best.is_none_or(|(best_gain, _)| gain > best_gain) {
                    best = Some((gain, (item, to)));
                }
            }
        }
        best.map(|(_, best)| best)
    }

    /// Returns the rank of a move, or None if the move is not worthwhile. Moves that balance brokers (`true`) rank above those that only
    /// balance racks. Each move lowers the sum of the squared loads, of the brokers or else of the racks, so balancing terminates.
    fn move_gain(&self, item: usize, to: usize) -> Option<(bool, i128)> {
        let WeightedShard { weight, node, .. } = self.items[item];
        let from = node?;
        let [a, b] = [from, to].map(|node| &self.nodes[node]);
        let difference = a.load - b.load - weight;
        if difference < 0 || from == to || !self.items[item].allows(to) {
            return None;
        }
        let preference_factor = 2 + i128::from(self.prefers(item, to)) - i128::from(self.prefers(item, from));
        if difference > self.slack {
            return Some((true, difference * weight * preference_factor));
        }
        let [a, b] = [a, b].map(|node| &self.racks[node.rack]);
        let broker_product = a.brokers * b.brokers;
        // Compare the mean load per broker in the two racks, as if half of the shard had already moved.
        let difference = 2 * (a.load * b.brokers - b.load * a.brokers) - weight * (a.brokers + b.brokers);
        (difference > 2 * broker_product * self.slack)
            .then(|| (false, difference / broker_product * weight * preference_factor))
    }

    fn changes(&self) -> Vec<(ShardId, BrokerId)> {
        let owners = self.items.iter().filter_map(|item| {
            let owner = self.nodes[item.node?].broker.id;
            (item.shard.owner != Some(owner)).then_some((item.shard.id, owner))
        });
        owners.collect()
    }
}
