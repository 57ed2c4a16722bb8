//! Finds the parts in an archive that a backup can build on. Pure.
//!
//! Each part names the one that it continues. So parts form chains as single runs read them, and those of concurrent runs, or of a
//! log before and after its compaction, are never mixed.

use std::collections::{BTreeMap, BTreeSet};

use crate::part::Part;

/// The most chains that are compared with the cluster.
const CHAINS_MAX: usize = 8;

/// The chains without a hole that begin at or before `start`, and end at or before `stable`. The longest comes first.
pub(super) fn chains(mut parts: Vec<Part>, start: i64, stable: i64) -> Vec<Vec<Part>> {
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
    leaves.iter().rev().take(CHAINS_MAX).map(chain).collect()
}

fn parent_of(parts: &BTreeMap<u64, Part>, part: &Part) -> Option<Part> {
    parts.get(&part.parent).copied().filter(|parent| parent.end == part.from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parts as from, end, parent and checksum; chains as checksums.
    fn check(parts: &[(i64, i64, u64, u64)], start: i64, stable: i64, expected: &[&[u64]]) {
        let parts = parts.iter().map(|&(from, end, parent, checksum)| Part {
            from,
            end,
            parent,
            checksum,
            is_provisional: checksum >= 100,
            ..Part::default()
        });
        let found: Vec<Vec<u64>> = chains(parts.collect(), start, stable)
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
    fn a_hole_or_a_provisional_part_ends_a_chain() {
        check(&[(0, 10, 0, 1), (20, 30, 2, 3)], 0, 30, &[&[1]]);
        check(&[(10, 20, 1, 2)], 0, 30, &[]);
        check(&[(0, 10, 0, 1), (10, 20, 1, 100), (20, 30, 100, 3)], 0, 30, &[&[1]]);
    }
}
