//! Finds the chains of parts in an archive that an incremental backup can extend. This module does no I/O.
//!
//! Each part names its parent, the part that it continues. A chain therefore follows the order in which its parts were read. Parts from
//! concurrent runs, or from before and after a log's compaction, are never mixed.

use std::collections::{BTreeMap, BTreeSet};

use crate::part::Part;

/// The maximum number of candidate chains that are compared with the cluster's log.
const CANDIDATE_CHAINS_MAX: usize = 8;

/// Returns the gapless chains that start at or before offset `start` and end at or before offset `stable`. The chain that reaches furthest
/// comes first.
pub(super) fn gapless_part_chains(mut parts: Vec<Part>, start: i64, stable: i64) -> Vec<Vec<Part>> {
    parts.retain(|part| !part.is_provisional && part.end > part.from.max(start) && part.end <= stable);
    parts.sort_unstable_by_key(|part| part.from);
    let (mut reached, mut leaves) = (BTreeMap::<u64, Part>::new(), BTreeSet::<(i64, u64)>::new());
    for part in parts {
        let parent = parent_of(&reached, &part);
        if let Some(parent) = parent {
            leaves.remove(&(parent.end, parent.checksum));
        }
        if parent.is_some() || part.from <= start {
            reached.insert(part.checksum, part);
            leaves.insert((part.end, part.checksum));
        }
    }
    let chain = |&(_, leaf): &(i64, u64)| {
        let back = std::iter::successors(reached.get(&leaf).copied(), |part| parent_of(&reached, part));
        let mut chain: Vec<Part> = back.collect();
        chain.reverse();
        chain
    };
    leaves.iter().rev().take(CANDIDATE_CHAINS_MAX).map(chain).collect()
}

fn parent_of(parts: &BTreeMap<u64, Part>, part: &Part) -> Option<Part> {
    parts.get(&part.parent).copied().filter(|parent| parent.end == part.from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts which chains are found. Each part is `(from, end, parent, checksum)`, and each expected chain is a list of checksums.
    fn check(parts: &[(i64, i64, u64, u64)], start: i64, stable: i64, expected: &[&[u64]]) {
        let parts = parts.iter().map(|&(from, end, parent, checksum)| Part {
            from,
            end,
            parent,
            checksum,
            is_provisional: checksum >= 100,
            ..Part::default()
        });
        let found: Vec<Vec<u64>> = gapless_part_chains(parts.collect(), start, stable)
            .iter()
            .map(|chain| chain.iter().map(|part| part.checksum).collect())
            .collect();
        let expected: Vec<Vec<u64>> = expected.iter().map(|chain| chain.to_vec()).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn chains_follow_their_parents() {
        let parts = [(0, 10, 0, 1), (10, 20, 1, 2), (20, 30, 2, 3), (0, 10, 0, 4), (10, 25, 4, 5)];
        check(&parts, 0, 30, &[&[1, 2, 3], &[4, 5]]);
        check(&parts, 0, 29, &[&[4, 5], &[1, 2]]);
        check(&parts, 15, 30, &[&[2, 3], &[5]]);
        check(&parts, 30, 30, &[]);
    }

    #[test]
    fn a_gap_or_a_provisional_part_ends_a_chain() {
        check(&[(0, 10, 0, 1), (20, 30, 2, 3)], 0, 30, &[&[1]]);
        check(&[(10, 20, 1, 2)], 0, 30, &[]);
        check(&[(0, 10, 0, 1), (10, 20, 1, 100), (20, 30, 100, 3)], 0, 30, &[&[1]]);
    }
}
