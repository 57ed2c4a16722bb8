//! Evens out the bytes that the brokers lead, for when whole shards are too unequal to balance the disks. Pure.

use std::collections::BTreeMap;

use klamm_client::TopicPartition;

use super::PartitionLeaders;

/// The search considers this many of the fullest broker's partitions, over the whole range of their sizes.
const CANDIDATES_MAX: usize = 32;

/// Swaps pairs of partitions until no broker leads a tenth more bytes than the mean, or no swap helps. The brokers' numbers of partitions
/// stay, and each topic stays spread. Returns the partitions that move.
pub(super) fn plan_swaps(
    leaders: &PartitionLeaders,
    sizes: &BTreeMap<TopicPartition, u64>,
) -> PartitionLeaders {
    let sized =
        leaders.iter().filter_map(|(partition, leader)| Some((*sizes.get(partition)?, partition, *leader)));
    let mut all = Vec::from_iter(sized);
    all.sort_by(|a, b| b.cmp(a));
    while let Some((one, other)) = best_swap(&all) {
        (all[one].2, all[other].2) = (all[other].2, all[one].2);
    }
    let moved = all.into_iter().filter(|(_, partition, leader)| leaders[*partition] != *leader);
    moved.map(|(_, partition, leader)| (partition.clone(), leader)).collect()
}

fn best_swap(all: &[(u64, &TopicPartition, i32)]) -> Option<(usize, usize)> {
    let (mut bytes, mut counts) = (BTreeMap::<i32, u64>::new(), BTreeMap::<(i32, &str), usize>::new());
    for (size, partition, leader) in all {
        *bytes.entry(*leader).or_default() += size;
        *counts.entry((*leader, &partition.topic)).or_default() += 1;
    }
    let mean = bytes.values().sum::<u64>().checked_div(bytes.len() as u64)?;
    let stays_spread = |topic: &str, from, to| counts.get(&(from, topic)) > counts.get(&(to, topic));
    let benefit = |(one, other): (usize, usize)| {
        let ((large, forth, from), (small, back, to)) = (all[one], all[other]);
        let net = large.checked_sub(small)?;
        let benefit = net.min(bytes[&from].checked_sub(bytes[&to] + net)?);
        let is_allowed = || {
            forth.topic == back.topic
                || stays_spread(&forth.topic, from, to) && stays_spread(&back.topic, to, from)
        };
        (benefit > (large + small) / 10 && is_allowed()).then_some((benefit, (one, other)))
    };
    bytes.iter().filter(|(_, led)| **led > mean + mean / 10).find_map(|(broker, _)| {
        let own = Vec::from_iter((0..all.len()).filter(|index| all[*index].2 == *broker));
        let sampled = own.iter().step_by(own.len().div_ceil(CANDIDATES_MAX));
        let pairs = sampled.flat_map(|one| (*one..all.len()).map(move |other| (*one, other)));
        pairs.filter_map(benefit).max().map(|(_, pair)| pair)
    })
}

#[test]
fn large_partitions_are_separated_and_a_single_giant_stays() {
    let moves = |sizes: [u64; 6]| {
        let partitions = (0..6).map(|index| TopicPartition::new("t".to_owned(), index));
        let swaps = plan_swaps(
            &partitions.clone().zip([1, 1, 2, 2, 3, 3]).collect(),
            &partitions.zip(sizes).collect(),
        );
        Vec::from_iter(swaps.into_iter().map(|(moved, to)| (moved.partition, to)))
    };
    assert_eq!(moves([90, 90, 90, 1, 1, 1]), [(0, 3), (4, 1)]);
    assert_eq!(moves([900, 1, 1, 1, 1, 1]), []);
    assert_eq!(moves([50, 52, 49, 50, 51, 48]), []);
}
