//! Which broker owns which shard: the controller's rules. Pure: the same cluster gives the same answer.
//!
//! - A shard whose owner is gone or leaves gets another one at once.
//! - Apart from that, a shard moves only for a better balance: if its broker is clearly fuller than another one, even without
//!   it. So a balanced cluster is left alone, and repeated calls come to an end.
//! - Among brokers that are about as full, the emptier rack is preferred, so that a few shards lie in as many racks. A shard
//!   also moves for this, if that makes no broker fuller than its old one was.
//! - A shard's preference decides between places that are about as good. It never causes a move.
//! - [`Place::OneOf`] is a constraint: the shard goes to one of those brokers and stays among them, as long as one of them takes shards.
//!
//! Loads should be averages over minutes: a load that jumps moves shards.

#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use klamm_model::{BrokerId, ShardId};

/// Brokers count as equally full if they differ by less than a tenth of the mean.
const TOLERANCE: i128 = 10;
/// An idle shard counts as a quarter of the mean shard: it may become busy.
const IDLE: i128 = 4;
/// A larger load counts as this one; sums and products stay small enough.
const LOAD_MAX: u64 = 1 << 40;

/// A live broker.
#[derive(Debug, Clone)]
pub struct Broker {
    /// Its id.
    pub id: BrokerId,
    /// Where it stands (`broker.rack`).
    pub rack: Option<Arc<str>>,
    /// Whether it gives its shards away.
    pub is_leaving: bool,
}

/// A shard. [`ShardId::CLUSTER`] counts for the load of its owner, but is never assigned here.
#[derive(Debug, Clone)]
pub struct Shard {
    /// Its id.
    pub id: ShardId,
    /// How much work it is, in any unit.
    pub load: u64,
    /// Its owner, live or not.
    pub owner: Option<BrokerId>,
    /// Where it would rather be.
    pub prefers: Option<Place>,
}

/// Where a shard would rather be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// On a broker of this rack.
    Rack(Arc<str>),
    /// On this broker, which owned it before.
    Broker(BrokerId),
    /// Only on these brokers, unless none of them takes shards.
    OneOf(Vec<BrokerId>),
}

/// The shards that get another owner, by id. At most `moves_max` of them move for the balance alone.
///
/// If all brokers are leaving, they keep what they have. The time grows with shards * brokers * moves: 1,000 shards on 100
/// brokers take about half a millisecond for each move, and 2 ms in all if none has an owner.
pub fn assign(brokers: &[Broker], shards: &[Shard], moves_max: usize) -> Vec<(ShardId, BrokerId)> {
    let all_leave = brokers.iter().all(|broker| broker.is_leaving);
    let seats: Vec<_> = brokers.iter().filter(|broker| all_leave || !broker.is_leaving).collect();
    if seats.is_empty() {
        return Vec::new();
    }
    let mut plan = Plan::new(seats, shards);
    plan.give_owners();
    if !all_leave {
        plan.balance(moves_max);
    }
    plan.changes()
}

/// A broker that can own shards.
struct Seat<'a> {
    broker: &'a Broker,
    rack: usize,
    load: i128,
}

#[derive(Default)]
struct Rack {
    brokers: i128,
    load: i128,
}

struct Item<'a> {
    shard: &'a Shard,
    weight: i128,
    seat: Option<usize>,
    /// The seats that it may have; all if this is empty.
    allowed: Vec<usize>,
}

impl Item<'_> {
    fn allows(&self, seat: usize) -> bool {
        self.allowed.is_empty() || self.allowed.contains(&seat)
    }
}

struct Plan<'a> {
    seats: Vec<Seat<'a>>,
    racks: Vec<Rack>,
    items: Vec<Item<'a>>,
    /// A smaller difference between two brokers does not matter.
    slack: i128,
}

impl<'a> Plan<'a> {
    fn new(mut brokers: Vec<&'a Broker>, shards: &'a [Shard]) -> Self {
        brokers.sort_by_key(|broker| broker.id);
        let mut names = BTreeMap::new();
        let mut racks = Vec::new();
        let mut seats: Vec<Seat<'a>> = Vec::new();
        for broker in brokers {
            let rack = *names.entry(&broker.rack).or_insert_with(|| {
                racks.push(Rack::default());
                racks.len() - 1
            });
            racks[rack].brokers += 1;
            seats.push(Seat { broker, rack, load: 0 });
        }
        let load = |shard: &Shard| i128::from(shard.load.min(LOAD_MAX));
        let least = shards.iter().map(load).sum::<i128>() / (shards.len().max(1) as i128 * IDLE);
        let item = |shard: &'a Shard| {
            let allowed = match &shard.prefers {
                Some(Place::OneOf(ids)) if !ids.is_empty() => {
                    (0..seats.len()).filter(|seat| ids.contains(&seats[*seat].broker.id)).collect()
                }
                _ => Vec::new(),
            };
            Item { shard, weight: load(shard).max(least).max(1), seat: None, allowed }
        };
        let mut items: Vec<_> = shards.iter().map(item).collect();
        items.sort_by_key(|item| item.shard.id);
        let slack = items.iter().map(|item| item.weight).sum::<i128>() / (seats.len() as i128 * TOLERANCE);
        let mut plan = Self { seats, racks, items, slack };
        for item in 0..plan.items.len() {
            let owner = plan.items[item].shard.owner;
            let seat = plan.seats.binary_search_by_key(&owner, |seat| Some(seat.broker.id)).ok();
            if let Some(seat) = seat.filter(|seat| plan.items[item].allows(*seat)) {
                plan.put(item, seat);
            }
        }
        plan
    }

    fn put(&mut self, item: usize, to: usize) {
        let weight = self.items[item].weight;
        let from = self.items[item].seat.replace(to);
        for (seat, weight) in from.map(|from| (from, -weight)).into_iter().chain([(to, weight)]) {
            self.seats[seat].load += weight;
            self.racks[self.seats[seat].rack].load += weight;
        }
    }

    /// Whether the shard would rather be there.
    fn prefers(&self, item: usize, seat: usize) -> bool {
        let broker = self.seats[seat].broker;
        match &self.items[item].shard.prefers {
            Some(Place::Rack(rack)) => broker.rack.as_ref() == Some(rack),
            Some(Place::Broker(id)) => broker.id == *id,
            Some(Place::OneOf(_)) | None => false,
        }
    }

    /// Shards without an owner go to one of the emptiest brokers: first those without a choice, then the largest.
    fn give_owners(&mut self) {
        let is_free = |item: &usize| self.items[*item].seat.is_none() && self.may_move(*item);
        let mut free: Vec<_> = (0..self.items.len()).filter(is_free).collect();
        free.sort_by_key(|item| (self.items[*item].allowed.len() != 1, Reverse(self.items[*item].weight)));
        for item in free {
            let allowed: Vec<_> =
                (0..self.seats.len()).filter(|seat| self.items[item].allows(*seat)).collect();
            let emptiest =
                allowed.iter().map(|seat| self.seats[*seat].load).min().expect("there are brokers");
            let good = |seat: &usize| self.seats[*seat].load <= emptiest + self.slack;
            let rank = |seat: &usize| {
                let Seat { rack, load, .. } = self.seats[*seat];
                let Rack { brokers, load: rack_load } = self.racks[rack];
                (!self.prefers(item, *seat), rack_load / brokers, load)
            };
            let best = allowed.into_iter().filter(good).min_by_key(rank);
            self.put(item, best.expect("the emptiest is good"));
        }
    }

    fn may_move(&self, item: usize) -> bool {
        self.items[item].shard.id != ShardId::CLUSTER
    }

    /// Makes the best move, as long as there is a good one.
    fn balance(&mut self, moves_max: usize) {
        for _ in 0..moves_max {
            let Some((item, to)) = self.best_move() else { return };
            self.put(item, to);
        }
    }

    fn best_move(&self) -> Option<(usize, usize)> {
        let mut best = None;
        for item in (0..self.items.len()).filter(|item| self.may_move(*item)) {
            for to in 0..self.seats.len() {
                let gain = self.gain(item, to);
                if gain.is_some() && best.is_none_or(|(most, _)| gain > most) {
                    best = Some((gain, (item, to)));
                }
            }
        }
        best.map(|(_, best)| best)
    }

    /// What a move is worth; None if it is not good enough. First come moves that make brokers more equal, then those that only
    /// make racks more equal. The sums of the squares of the loads fall with each move, in this order: so there is an end.
    fn gain(&self, item: usize, to: usize) -> Option<(bool, i128)> {
        let Item { weight, seat, .. } = self.items[item];
        let from = seat?;
        let [a, b] = [from, to].map(|seat| &self.seats[seat]);
        let difference = a.load - b.load - weight;
        if difference < 0 || from == to || !self.items[item].allows(to) {
            return None;
        }
        let liking = 2 + i128::from(self.prefers(item, to)) - i128::from(self.prefers(item, from));
        if difference > self.slack {
            return Some((true, difference * weight * liking));
        }
        let [a, b] = [a, b].map(|seat| &self.racks[seat.rack]);
        let both = a.brokers * b.brokers;
        // The load of a broker in the mean, there and here, with half of the move done.
        let difference = 2 * (a.load * b.brokers - b.load * a.brokers) - weight * (a.brokers + b.brokers);
        (difference > 2 * both * self.slack).then(|| (false, difference / both * weight * liking))
    }

    fn changes(&self) -> Vec<(ShardId, BrokerId)> {
        let owners = self.items.iter().filter_map(|item| {
            let owner = self.seats[item.seat?].broker.id;
            (item.shard.owner != Some(owner)).then_some((item.shard.id, owner))
        });
        owners.collect()
    }
}
