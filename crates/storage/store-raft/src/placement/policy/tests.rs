//! Tests of when replicas move, and of how even the disks become.

use super::*;
use crate::placement::{NodeInfo, place_by_hash};

const GB: u64 = 1 << 30;
const HOUR: Duration = Duration::from_secs(3600);

/// A cluster whose moves complete at once. Disks have the ids of their brokers.
#[derive(Default)]
struct World {
    nodes: Nodes,
    table: PlacementTable,
    sizes: BTreeMap<u32, u64>,
    placed: BTreeMap<u32, BTreeSet<u64>>,
    capacities: BTreeMap<u64, u64>,
    down: BTreeSet<u64>,
}

impl World {
    /// Creates a cluster with a disk for each letter of `racks`. Its shards grow to their `sizes` after they are placed.
    fn new(racks: &str, sizes: impl IntoIterator<Item = u64>, is_placed_by_hashes: bool) -> Self {
        let (mut world, sizes) = (Self::default(), BTreeMap::from_iter((1..).zip(sizes)));
        racks.chars().for_each(|rack| world.join(rack));
        world.sizes = sizes.keys().map(|id| (*id, 0)).collect();
        if is_placed_by_hashes {
            world.placed = sizes.keys().map(|id| (*id, place_by_hash(&world.nodes, *id))).collect();
        } else {
            world.revise(&Occasion::Change);
        }
        Self { sizes, ..world }
    }

    fn join(&mut self, rack: char) {
        let id = self.nodes.len() as u64 + 1;
        self.nodes.insert(id, NodeInfo { broker: id as BrokerId, rack: rack.into(), ..NodeInfo::default() });
        self.capacities.insert(id, 10_000 * GB);
    }

    fn contents(&self, disk: u64) -> DiskContents {
        let held = self.placed.iter().filter(|(_, disks)| disks.contains(&disk));
        let contents = DiskContents {
            free_bytes: 0,
            replicas: held.map(|(id, _)| (*id, (self.sizes[id], true))).collect(),
        };
        DiskContents { free_bytes: self.capacities[&disk] - contents.bytes(), ..contents }
    }

    /// Returns the number of replicas that move.
    fn revise(&mut self, occasion: &Occasion) -> usize {
        let contents = self
            .nodes
            .keys()
            .filter(|id| !self.down.contains(id))
            .map(|id| (*id, self.contents(*id)))
            .collect();
        let survey =
            Survey { nodes: self.nodes.clone(), contents, founded: self.placed.keys().copied().collect() };
        let demand = |id: &u32| ShardDemand { id: ShardId(*id), partitions: Some(1), owner: None, pin: None };
        self.table = revise(&self.table, &survey, &Vec::from_iter(self.sizes.keys().map(demand)), occasion).0;
        self.table.version += 1;
        let before = std::mem::replace(&mut self.placed, self.table.groups.clone());
        assert!(self.placed.values().all(|disks| disks.len() == 3));
        before.iter().map(|(id, disks)| (&self.placed[id] - disks).len()).sum()
    }

    fn routine(&mut self, unchanged: Duration, repair_after: Option<Duration>) -> usize {
        let liveness =
            self.nodes.keys().map(|id| (*id as BrokerId, (!self.down.contains(id), unchanged))).collect();
        self.revise(&Occasion::Routine { liveness, repair_after })
    }

    fn fullest_to_mean(&self) -> f64 {
        let bytes = Vec::from_iter(self.nodes.keys().map(|id| self.contents(*id).bytes()));
        (bytes.iter().max().unwrap() * bytes.len() as u64) as f64 / bytes.iter().sum::<u64>() as f64
    }

    fn spans_three_racks(&self) -> bool {
        self.placed
            .values()
            .all(|disks| BTreeSet::from_iter(disks.iter().map(|id| &self.nodes[id].rack)).len() == 3)
    }
}

#[test]
fn the_fullest_disk_stays_within_15_percent_for_3_to_30_brokers() {
    for (brokers, per_broker) in (3..=30).flat_map(|brokers| [(brokers, 1), (brokers, 4)]) {
        let racks = if brokers % 3 == 0 { "abc".repeat(brokers / 3) } else { "a".repeat(brokers) };
        assert_eq!(World::new(&racks, vec![GB; brokers * per_broker], false).fullest_to_mean(), 1.0);
        let sizes = (0..(brokers * per_broker) as u64)
            .map(|index| (40 / per_broker as u64 + index * index * 7919 % 41) * GB);
        let mut world = World::new(&racks, sizes, false);
        world.routine(HOUR, None);
        assert!(world.fullest_to_mean() <= 1.15, "{brokers} x {per_broker}: {}", world.fullest_to_mean());
        assert_eq!((world.routine(HOUR, None), world.spans_three_racks()), (0, brokers % 3 == 0));
    }
}

#[test]
fn replicas_that_were_placed_by_hashes_are_balanced_and_repaired() {
    let mut world = World::new("aaaaaaa", [50 * GB; 7], true);
    assert!(world.fullest_to_mean() > 1.3);
    let surplus: usize =
        world.nodes.keys().map(|id| world.contents(*id).replicas.len().saturating_sub(3)).sum();
    assert_eq!((world.routine(HOUR, None), world.fullest_to_mean()), (surplus, 1.0));
    world.down.insert(1);
    assert_eq!(world.routine(HOUR, None), 3);
}

#[test]
fn only_the_share_of_a_joining_or_leaving_disk_moves() {
    let mut world = World::new("aaaaa", [GB; 10], false);
    world.join('a');
    world.down.insert(2);
    assert_eq!((world.revise(&Occasion::Change), world.table.covers(&world.nodes)), (0, false));
    world.down.clear();
    assert_eq!(world.revise(&Occasion::Change), 5);
    world.nodes.get_mut(&1).unwrap().is_leaving = true;
    assert_eq!((world.revise(&Occasion::Change), world.table.covers(&world.nodes)), (5, true));
}

#[test]
fn a_rolling_change_of_racks_moves_nothing_until_the_balance() {
    let mut world = World::new("xxxxxx", (1..=12).map(|size| size * size * GB), false);
    for (id, rack) in (1..).zip("aabbcc".chars()) {
        world.down = [id].into();
        assert_eq!(world.routine(HOUR / 60, None), 0);
        (world.nodes.get_mut(&id).unwrap().rack, world.down) = (rack.into(), [].into());
        assert_eq!(world.routine(HOUR, None), 0);
    }
    world.revise(&Occasion::Balance);
    assert!(world.spans_three_racks() && world.fullest_to_mean() <= 1.15);
}

#[test]
fn a_repair_needs_time_a_minority_a_rack_and_space() {
    // Columns: the racks, the brokers that are down, for how many minutes, each disk's gigabytes, and the replicas that move.
    let cases: [(&str, &[u64], u32, u64, usize); 5] = [
        ("aabbcc", &[1], 15, 99, 3),
        ("aabbcc", &[1], 14, 99, 0),
        ("aaaaaa", &[1, 2, 4], 15, 99, 0),
        ("aabbcc", &[1, 2], 15, 99, 0),
        ("aabbcc", &[1], 15, 5, 1),
    ];
    for case @ (racks, down, minutes, gigabytes, moves) in cases {
        let mut world = World::new(racks, [GB; 6], false);
        world.capacities.values_mut().for_each(|capacity| *capacity = gigabytes * GB);
        world.down.extend(down);
        assert_eq!([world.revise(&Occasion::Change), world.routine(HOUR, Some(Duration::ZERO))], [0, 0]);
        assert_eq!(world.routine(HOUR / 60 * minutes, None), moves, "{case:?}");
        world.down.clear();
        assert_eq!(
            [world.routine(Duration::ZERO, None), world.routine(RETURN_AFTER, None)],
            [0, moves],
            "{case:?}"
        );
    }
}

#[test]
fn disks_fill_in_proportion_to_their_space() {
    let mut world = World::new("aaaaaa", [GB; 21], false);
    world.capacities.insert(1, 20_000 * GB);
    world.revise(&Occasion::Balance);
    assert!((17..=19).contains(&world.contents(1).replicas.len()));
}

#[test]
fn groups_that_a_balance_left_out_are_spread_over_the_racks_later() {
    let mut world = World::new("xxxxxx", [GB / 100; 12], false);
    world.nodes.values_mut().zip("aabbcc".chars()).for_each(|(info, rack)| info.rack = rack.into());
    world.down.insert(1);
    world.revise(&Occasion::Balance);
    assert!(!world.spans_three_racks());
    world.down.clear();
    world.routine(HOUR, None);
    assert!(world.spans_three_racks());
    assert_eq!(world.routine(HOUR, None), 0);
}
