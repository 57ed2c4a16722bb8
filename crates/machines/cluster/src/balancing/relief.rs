//! Chooses the shards to move off busy brokers.
//!
//! A shard moves only if, in every window, the new owner's load including the shard would have been at most four fifths of the old owner's
//! load. So even if measurements are off by up to a tenth, each move lowers the sum of the squares of the brokers' true loads, and the
//! assignment can't oscillate.

use std::collections::BTreeMap;

use klamm_model::{BrokerId, ShardId};

use super::{MEASUREMENT_WINDOWS, WindowRates};

/// The most shards that move at a time. Afterwards the load is measured again.
const MOVES_MAX: usize = 4;
/// A shard moves only if it has at least its owner's load divided by this number. A smaller one is not worth its clients' retries.
const MOVABLE_LOAD_DIVISOR: u64 = 50;

/// A shard that has partitions, with its measured load.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) id: ShardId,
    pub(super) owner: BrokerId,
    pub(super) loads: WindowRates,
    /// The brokers that the shard may move to.
    pub(super) targets: Vec<BrokerId>,
}

/// Returns the moves, best first. A broker whose load is below `busy_min` in any window keeps its shards.
pub(super) fn plan(shards: &[Candidate], busy_min: u64) -> Vec<(ShardId, BrokerId)> {
    let mut moves = Vec::<(ShardId, BrokerId)>::new();
    while moves.len() < MOVES_MAX {
        let moved_to = |shard: &Candidate| moves.iter().find(|(id, _)| *id == shard.id).map(|(_, to)| *to);
        let mut totals = BTreeMap::<BrokerId, WindowRates>::new();
        for shard in shards {
            let total = totals.entry(moved_to(shard).unwrap_or(shard.owner)).or_default();
            total.iter_mut().zip(shard.loads).for_each(|(total, load)| *total += load);
        }
        let total = |broker: BrokerId| totals.get(&broker).copied().unwrap_or_default();
        let mut best: Option<(u128, ShardId, BrokerId)> = None;
        for shard in shards.iter().filter(|shard| moved_to(shard).is_none()) {
            for &to in &shard.targets {
                if let Some(gain) = worst_window_gain(shard.loads, total(shard.owner), total(to), busy_min)
                    && best.is_none_or(|(best_gain, ..)| gain > best_gain)
                {
                    best = Some((gain, shard.id, to));
                }
            }
        }
        let Some((_, id, to)) = best else { break };
        moves.push((id, to));
    }
    moves
}

/// Returns half of the amount by which a move lowers the sum of the squared loads, in its worst window. None if the move is not worthwhile
/// in every window.
fn worst_window_gain(shard: WindowRates, from: WindowRates, to: WindowRates, busy_min: u64) -> Option<u128> {
    let in_window = |window: usize| {
        let (shard, from, to) = (shard[window], from[window], to[window]);
        let is_worthwhile =
            from >= busy_min.max(1) && MOVABLE_LOAD_DIVISOR * shard >= from && 5 * (to + shard) <= 4 * from;
        is_worthwhile.then(|| u128::from(shard) * u128::from(from - to - shard))
    };
    (0..MEASUREMENT_WINDOWS).map(in_window).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the planned moves. Shards are numbered from 1 and written `LOAD@OWNER`, optionally with a load for each window. A move is
    /// `SHARD>BROKER`.
    fn check(case: &str, brokers: BrokerId, shards: &str, expected: &str) {
        let parse = |(id, word): (u32, &str)| {
            let (loads, owner) = word.split_once('@').expect("an owner");
            let loads: Vec<u64> = loads.split(',').map(|load| load.parse().expect("a load")).collect();
            Candidate {
                id: ShardId(id),
                owner: owner.parse().expect("an id"),
                loads: std::array::from_fn(|window| loads[window % loads.len()]),
                targets: (1..=brokers).collect(),
            }
        };
        let shards: Vec<_> = (1u32..).zip(shards.split(' ')).map(parse).collect();
        let moves: Vec<_> = plan(&shards, 10).iter().map(|(shard, to)| format!("{}>{to}", shard.0)).collect();
        assert_eq!(moves.join(" "), expected, "{case}");
    }

    #[test]
    fn a_move_needs_a_clear_and_lasting_gain() {
        check("two busy shards part", 2, "50@1 50@1 0@2", "1>2");
        check("three brokers", 3, "50@1 50@1 50@1", "1>2 2>3");
        check("the best fit", 2, "10@1 20@1 30@1 40@1 20@2", "4>2");
        check("a lone busy shard stays", 2, "500@1 0@1 0@2", "");
        check("as even as can be", 2, "50@1 50@1 50@2", "");
        check("a small gain", 2, "50@1 50@1 35@2", "");
        check("little load", 2, "4@1 4@1 0@2", "");
        check("a burst", 2, "0,0,90,90@1 0,0,90,90@1 0@2", "");
        check("shards that take turns", 2, "90,0@1 0,90@1 0@2", "");
        check("a target that was busy once", 2, "50@1 50@1 0,80,0,0@2", "");
        check("a limit", 9, "50@1 50@1 50@1 50@1 50@1 50@1", "1>2 2>3 3>4 4>5");
    }

    /// A seeded random number generator (linear congruential).
    struct Rng(u64);

    impl Rng {
        fn below(&mut self, end: u64) -> u64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.0 >> 33) % end
        }
    }

    #[test]
    fn noisy_load_converges_and_never_oscillates() {
        const ROUNDS: usize = 60;
        for seed in 0..100 {
            let mut rng = Rng(seed);
            let brokers = 2 + rng.below(5);
            let (count, crowded) = (1 + rng.below(20), 1 + rng.below(brokers));
            // The true loads differ widely, and start out on a subset of the brokers.
            let loads: Vec<u64> = (0..count).map(|_| (100 * (1 + rng.below(9))) << rng.below(6)).collect();
            let mut owners: Vec<BrokerId> = (0..count).map(|_| rng.below(crowded) as BrokerId).collect();
            let total = |owners: &[BrokerId], broker: BrokerId| -> u64 {
                loads.iter().zip(owners).filter(|(_, owner)| **owner == broker).map(|(load, _)| *load).sum()
            };
            let all = || 0..brokers as BrokerId;
            let squares =
                |owners: &[BrokerId]| -> u64 { all().map(|broker| total(owners, broker).pow(2)).sum() };
            let mut busy_rounds = 0;
            for _ in 0..ROUNDS {
                let measure = |at: usize| Candidate {
                    id: ShardId(at as u32),
                    owner: owners[at],
                    loads: std::array::from_fn(|_| loads[at] / 100 * (90 + rng.below(21))),
                    targets: all().collect(),
                };
                let shards: Vec<_> = (0..loads.len()).map(measure).collect();
                let moves = plan(&shards, 1);
                if moves.is_empty() {
                    // Any remaining gain must be within the required margin plus the measurement noise.
                    let least = all().map(|broker| total(&owners, broker)).min().expect("there are brokers");
                    for (&load, &owner) in loads.iter().zip(&owners) {
                        let from = total(&owners, owner);
                        assert!(
                            40 * load < from || 100 * (least + load) > 65 * from,
                            "seed {seed}: {owners:?}"
                        );
                    }
                }
                busy_rounds += usize::from(!moves.is_empty());
                for (shard, to) in moves {
                    let before = squares(&owners);
                    owners[shard.0 as usize] = to;
                    assert!(squares(&owners) < before, "seed {seed}: a move that does not pay");
                }
            }
            assert!(busy_rounds < ROUNDS / 3, "seed {seed}: shards moved in {busy_rounds} rounds");
        }
    }
}
