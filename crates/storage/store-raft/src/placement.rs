//! Replica placement: the disks of a cluster, and which of them hold each group's replicas. Pure.
//!
//! A stored `table` names the disks. `policy` revises it, with the search in `layout`. The hash in this file
//! places the metadata's voters, single replicas, and all groups of a cluster at an earlier level.

mod layout;
pub(crate) mod policy;
pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet};

use klamm_machine::codec;
use klamm_model::{BrokerId, Bug, ShardId, planted};
use openraft::ChangeMembers;
use twox_hash::XxHash3_64;

use crate::codec::RaftFormat;

/// The placeholder id of a broker that has not been assigned one yet.
pub(crate) const NO_BROKER_ID: BrokerId = -1;

/// The cluster's information about one disk. Each disk is a Raft node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeInfo {
    /// The id of the broker that owns the disk.
    pub(crate) broker: BrokerId,
    /// The address at which the other brokers reach the disk's broker.
    pub(crate) address: String,
    pub(crate) rack: String,
    /// Whether the disk is being retired. It is removed from the cluster once its replicas have moved to other disks.
    pub(crate) is_leaving: bool,
}

/// A set of disks, keyed by their random numbers.
pub(crate) type Nodes = BTreeMap<u64, NodeInfo>;

/// The voters and learners of a group.
pub(crate) type Membership = openraft::Membership<u64, NodeInfo>;

codec! { in RaftFormat; struct NodeInfo { broker, address, rack, is_leaving } }

/// Returns the disks that should hold a group's replicas, spread over as many racks as possible. Each group ranks the disks by its own
/// hash, so adding or removing a disk affects few groups. A homed shard ranks its home first, and a single replica is placed nowhere else.
pub(crate) fn place_by_hash(nodes: &Nodes, group: u32) -> BTreeSet<u64> {
    top_ranked_disks(nodes, group, ShardId(group).replicas(), &BTreeSet::new())
}

/// Returns the voters of the metadata group. No shard is served without that group, so it tolerates as many failures as a group with
/// `replicas_max` replicas.
pub(crate) fn place_metadata_voters(
    nodes: &Nodes,
    replicas_max: usize,
    lost: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    let staying = nodes.values().filter(|info| !info.is_leaving).count();
    let count = replicas_max.min(staying).max(ShardId::REPLICAS_DEFAULT);
    // Round down to an odd count, because an even number of voters tolerates no more failures.
    top_ranked_disks(nodes, ShardId::CLUSTER.0, (count - 1) | 1, lost)
}

/// A `lost` disk is chosen only if its rack has no other one.
fn top_ranked_disks(nodes: &Nodes, group: u32, count: usize, lost: &BTreeSet<u64>) -> BTreeSet<u64> {
    let shard = ShardId(group);
    let rank = |disk: u64| XxHash3_64::oneshot_with_seed(disk, &group.to_be_bytes());
    let mut candidates: Vec<_> = nodes.iter().filter(|(_, info)| !info.is_leaving).collect();
    candidates.retain(|(_, info)| !shard.is_single() || shard.has_home(info.broker));
    candidates.sort_by_key(|(disk, info)| (lost.contains(disk), !shard.has_home(info.broker), rank(**disk)));
    let (mut placed, mut racks) = (BTreeSet::new(), BTreeMap::<&str, usize>::new());
    while placed.len() < count && !candidates.is_empty() {
        let used = |info: &NodeInfo| racks.get(info.rack.as_str()).copied().unwrap_or_default();
        let next =
            (0..candidates.len()).min_by_key(|index| used(candidates[*index].1)).expect("some are left");
        let (disk, info) = candidates.remove(next);
        placed.insert(*disk);
        *racks.entry(&info.rack).or_default() += 1;
    }
    placed
}

/// Returns the next membership change toward the voters in `wanted`. New disks are added one at a time, and catch up as learners before
/// they vote. Unwanted members are removed last, unless `keep_learners` is set.
pub(crate) fn next_membership_change(
    members: &Membership,
    wanted: &Nodes,
    keep_learners: bool,
    has_caught_up: impl Fn(u64) -> bool,
) -> Option<ChangeMembers<u64, NodeInfo>> {
    if let Some((disk, info)) = wanted.iter().find(|(disk, _)| members.get_node(disk).is_none()) {
        return Some(ChangeMembers::AddNodes([(*disk, info.clone())].into()));
    }
    let (configs, voters) = (members.get_joint_config(), wanted.keys().copied().collect::<BTreeSet<_>>());
    if configs.len() != 1 || configs[0] != voters {
        let is_voter = |disk: &u64| configs.last().is_some_and(|config| config.contains(disk));
        let are_ready = voters.iter().all(|disk| is_voter(disk) || has_caught_up(*disk));
        return are_ready.then_some(ChangeMembers::ReplaceAllVoters(voters));
    }
    let learners: BTreeSet<_> = members.non_write_voter_ids().collect();
    (!keep_learners && !learners.is_empty()).then_some(ChangeMembers::RemoveNodes(learners))
}

/// Returns whether a group still takes the writes that it takes now, with the voters `next`. `working` are the disks that have just completed one.
pub(crate) fn may_replace_voters(
    current: &BTreeSet<u64>,
    next: &BTreeSet<u64>,
    working: &BTreeSet<u64>,
) -> bool {
    (next - current).is_subset(working) && 2 * (next & working).len() > next.len()
        || planted(Bug::MoveWithoutProof)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(racks: &[&str]) -> Nodes {
        let info = |rack: &&str| NodeInfo { rack: (*rack).to_owned(), ..NodeInfo::default() };
        (1..).zip(racks.iter().map(info)).collect()
    }

    #[test]
    fn groups_are_spread_over_disks_and_racks() {
        assert_eq!(place_by_hash(&nodes(&["", ""]), 7), [1, 2].into());
        let racks = nodes(&["a", "a", "a", "b", "c"]);
        let (mut uses, mut moved) = (BTreeMap::<u64, usize>::new(), 0);
        let mut more = racks.clone();
        more.insert(6, NodeInfo { rack: "a".to_owned(), ..NodeInfo::default() });
        for group in 0..300 {
            let placed = place_by_hash(&racks, group);
            assert!(placed.len() == 3 && placed.contains(&4) && placed.contains(&5), "{placed:?}");
            placed.iter().for_each(|disk| *uses.entry(*disk).or_default() += 1);
            moved += usize::from(place_by_hash(&more, group) != placed);
        }
        assert!((1..4).all(|disk| (60..140).contains(&uses[&disk])), "{uses:?}");
        assert!((40..110).contains(&moved), "a quarter of the groups moves: {moved}");
        let mut leaving = racks;
        leaving.get_mut(&4).unwrap().is_leaving = true;
        assert!((0..50).all(|group| !place_by_hash(&leaving, group).contains(&4)));
    }

    #[test]
    fn homed_groups_get_their_replica_count_and_include_their_home() {
        let mut all = nodes(&["a", "a", "a", "a", "b", "b", "c"]);
        all.iter_mut().for_each(|(disk, info)| info.broker = *disk as BrokerId);
        let id = |replicas, home| ShardId::homed(replicas, home).next().unwrap().0;
        for (replicas, expected) in [(1, 1), (3, 3), (4, 4), (5, 5), (9, 7)] {
            for home in 1..=7 {
                let placed = place_by_hash(&all, id(replicas, home));
                assert!(placed.len() == expected && placed.contains(&(home as u64)), "{placed:?}");
            }
        }
        assert_eq!(
            [1, 3, 4, 5, 6, 9].map(|most| place_metadata_voters(&all, most, &[].into()).len()),
            [3, 3, 3, 5, 5, 7]
        );
        assert_eq!(place_metadata_voters(&all, 3, &[].into()), place_by_hash(&all, 0));
        assert_eq!(place_metadata_voters(&nodes(&["", "", "", ""]), 5, &[].into()).len(), 3);
        all.get_mut(&2).unwrap().is_leaving = true;
        assert_eq!((place_by_hash(&all, id(1, 2)).len(), place_by_hash(&all, id(5, 2)).len()), (0, 5));
    }

    #[test]
    fn a_learner_catches_up_before_it_votes() {
        let mut all = nodes(&["", "", "", ""]);
        let members = |voters: &[&[u64]], nodes: &[u64]| {
            let nodes: Nodes = nodes.iter().map(|disk| (*disk, NodeInfo::default())).collect();
            Membership::new(voters.iter().map(|set| set.iter().copied().collect()).collect(), nodes).unwrap()
        };
        let all_but_two: Nodes = all.extract_if(.., |disk, _| *disk != 2).collect();
        let next = |members, is_ready| next_membership_change(&members, &all_but_two, false, |_| is_ready);
        let voters = Some(ChangeMembers::ReplaceAllVoters([1, 3, 4].into()));
        let add = Some(ChangeMembers::AddNodes([(4, NodeInfo::default())].into()));
        assert_eq!(next(members(&[&[1, 2, 3]], &[1, 2, 3]), true), add);
        assert_eq!(next(members(&[&[1, 2, 3]], &[1, 2, 3, 4]), false), None);
        assert_eq!(next(members(&[&[1, 2, 3]], &[1, 2, 3, 4]), true), voters);
        assert_eq!(next(members(&[&[1, 2, 3], &[1, 3, 4]], &[1, 2, 3, 4]), false), voters, "half-way");
        let gone = Some(ChangeMembers::RemoveNodes([2].into()));
        assert_eq!(next(members(&[&[1, 3, 4]], &[1, 2, 3, 4]), true), gone);
        assert_eq!(next(members(&[&[1, 3, 4]], &[1, 3, 4]), true), None);
        let learner = members(&[&[1, 3, 4]], &[1, 2, 3, 4]);
        assert_eq!(next_membership_change(&learner, &all_but_two, true, |_| true), None);
    }
}
