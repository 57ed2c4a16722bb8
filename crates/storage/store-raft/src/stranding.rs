//! Finds the groups that have lost their quorum, and their best surviving replicas (`docs/adr/0105`). Pure.

use std::collections::{BTreeMap, BTreeSet};

use klamm_machine::codec;
use klamm_model::{Bug, planted};

use crate::{codec::RaftFormat, types::LogId};

/// A rescue raises the group's term and index by `1 << GENERATION_SHIFT`, which puts them above all that the lost replicas had.
pub(crate) const GENERATION_SHIFT: u32 = 32;

/// Returns the number of rescues before a term.
pub(crate) fn generation(term: u64) -> u64 {
    term >> GENERATION_SHIFT
}

/// A disk's report on one of its replicas.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSummary {
    pub(crate) group: u32,
    pub(crate) last: Option<LogId>,
    /// The sets of voters, each of which must have a majority. There are two while the membership changes.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

/// Tells `disk` to make its replica the group's only one.
#[derive(Debug, Clone)]
pub(crate) struct RescueRequest {
    pub(crate) group: u32,
    pub(crate) disk: u64,
    /// The disks that are not lost.
    pub(crate) survivors: BTreeSet<u64>,
    /// The shard's epoch in the metadata, or 0 if that is not known.
    pub(crate) recorded_epoch: u32,
    pub(crate) is_preview: bool,
}

codec! {
    in RaftFormat;
    struct ReplicaSummary { group, last, voters }
    struct RescueRequest { group, disk, survivors, recorded_epoch, is_preview }
}

impl ReplicaSummary {
    pub(crate) fn was_rescued(&self) -> bool {
        self.last.is_some_and(|last| generation(**last.committed_leader_id()) > 0)
    }

    pub(crate) fn has_quorum(&self, survivors: &BTreeSet<u64>) -> bool {
        !self.voters.is_empty()
            && self.voters.iter().all(|voters| 2 * voters.intersection(survivors).count() > voters.len())
    }
}

/// Returns, for each group of which a surviving disk has entries, the disk to rescue it from, or None if it has a quorum. The longest log
/// has every committed entry of the others, and the newest membership.
pub(crate) fn rescuers(survivors: &BTreeMap<u64, Vec<ReplicaSummary>>) -> BTreeMap<u32, Option<u64>> {
    let mut best = BTreeMap::<u32, (u64, &ReplicaSummary)>::new();
    for (disk, replicas) in survivors {
        for replica in replicas.iter().filter(|replica| replica.last.is_some()) {
            let known = best.entry(replica.group).or_insert((*disk, replica));
            if (replica.last > known.1.last) != planted(Bug::RescueShortestLog) {
                *known = (*disk, replica);
            }
        }
    }
    let disks = survivors.keys().copied().collect();
    best.into_iter()
        .map(|(group, (disk, replica))| (group, (!replica.has_quorum(&disks)).then_some(disk)))
        .collect()
}

#[test]
fn the_longest_log_decides() {
    let replica = |group, term, index, voters: &[&[u64]]| ReplicaSummary {
        group,
        last: Some(LogId::new_term_index(term, index)),
        voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
    };
    let first = vec![
        replica(1, 1, 9, &[&[1, 2, 7]]),
        replica(2, 1, 9, &[&[1, 7, 8]]),
        replica(3, 1, 9, &[&[1, 2, 7], &[1, 7, 8]]),
    ];
    let second = vec![replica(1, 2, 5, &[&[2, 7, 8]]), replica(2, 1, 10, &[&[1, 2, 8]])];
    assert_eq!(rescuers(&[(1, first), (2, second)].into()), [(1, Some(2)), (2, None), (3, Some(1))].into());
}
