//! Finds sets of brokers among which all links work.

use std::collections::{BTreeMap, BTreeSet};

use klamm_model::BrokerId;

/// The most sets that one search returns. The search is complete for up to 14 brokers with broken links.
const CLIQUES_MAX: usize = 1024;

/// Returns subsets of `brokers` without a broken link, among them all maximal ones. It drops the broker with the most broken links first,
/// so a search that reaches its limit has the greedy solution.
pub(super) fn cliques(
    brokers: BTreeSet<BrokerId>,
    broken: &BTreeSet<[BrokerId; 2]>,
) -> Vec<BTreeSet<BrokerId>> {
    let (mut found, mut open) = (Vec::new(), vec![brokers]);
    while found.len() < CLIQUES_MAX
        && let Some(mut set) = open.pop()
    {
        let mut unlinked = BTreeMap::<BrokerId, BTreeSet<BrokerId>>::new();
        for [one, other] in broken.iter().filter(|link| link.iter().all(|id| set.contains(id))) {
            unlinked.entry(*one).or_default().insert(*other);
            unlinked.entry(*other).or_default().insert(*one);
        }
        match unlinked.into_iter().max_by_key(|(_, others)| others.len()) {
            Some((worst, others)) => {
                open.push(&set - &others);
                set.remove(&worst);
                open.push(set);
            }
            None => found.push(set),
        }
    }
    found
}
