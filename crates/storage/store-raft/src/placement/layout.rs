//! The search for good disks: a model of the replicas, and the steps that improve it. Pure.
//!
//! Invariants: an optional move never spreads a group over fewer racks, never fills a disk beyond [`FILL_MAX`], and involves only disks that
//! are up. Each balancing step lowers the variance of the disks' fill, so balancing ends.

use std::collections::{BTreeMap, BTreeSet};

/// A move is skipped if it would fill its disk beyond this share.
const FILL_MAX: f64 = 0.9;
/// Balancing stops when each disk's fill is within this share of the mean.
const BALANCED_DEVIATION: f64 = 0.1;
/// A step must narrow the gap between two disks by this share of the bytes that it copies.
const STEP_BENEFIT_MIN: f64 = 0.05;

#[derive(Debug, Clone)]
pub(super) struct Disk {
    pub(super) rack: String,
    /// The bytes of its replicas, plus its free bytes.
    pub(super) capacity: u64,
    /// The bytes that it has or will receive. A replica that moves away is deleted only later, so it still counts.
    pub(super) reserved: u64,
    pub(super) is_up: bool,
    pub(super) is_lost: bool,
    pub(super) weight: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) id: u32,
    pub(super) bytes: u64,
    /// Its bytes, plus an allowance for its growth.
    pub(super) weight: u64,
    pub(super) disks: BTreeSet<u64>,
    /// The disks that have its bytes now.
    pub(super) holders: BTreeSet<u64>,
    /// The disk that must keep its replica, because the shard is homed or pinned there.
    pub(super) anchor: Option<u64>,
    /// The disk of the shard's owner. Moving that replica costs a takeover.
    pub(super) owner: Option<u64>,
}

/// A group's index, the disk that loses a replica, and the disk that gets it.
type Move = (usize, u64, u64);

/// The disks that stay in the cluster, and the groups on them.
pub(super) struct Layout {
    pub(super) disks: BTreeMap<u64, Disk>,
    pub(super) groups: Vec<Group>,
}

impl Disk {
    fn fill_with(&self, weight: u64) -> f64 {
        (self.weight + weight) as f64 / self.capacity as f64
    }
}

impl Layout {
    /// Creates the model. Replicas on other disks than these are dropped.
    pub(super) fn new(disks: BTreeMap<u64, Disk>, mut groups: Vec<Group>) -> Self {
        groups.sort_by_key(|group| std::cmp::Reverse(group.weight));
        let mut layout = Self { disks, groups };
        for index in 0..layout.groups.len() {
            for disk in std::mem::take(&mut layout.groups[index].disks) {
                layout.add(index, disk);
            }
        }
        layout
    }

    fn add(&mut self, index: usize, id: u64) {
        let (group, Some(disk)) = (&mut self.groups[index], self.disks.get_mut(&id)) else { return };
        group.disks.insert(id);
        disk.weight += group.weight;
        disk.reserved += if group.holders.contains(&id) { 0 } else { group.bytes };
    }

    fn apply(&mut self, (index, from, to): Move) {
        self.groups[index].disks.remove(&from);
        self.disks.get_mut(&from).expect("it had a replica").weight -= self.groups[index].weight;
        self.add(index, to);
    }

    /// Returns the number of a group's other replicas in the rack of `disk`, not counting the one on `without`.
    fn rack_mates(&self, group: &Group, disk: u64, without: u64) -> usize {
        let others = group.disks.iter().filter(|other| ![disk, without].contains(other));
        others.filter(|other| self.disks[other].rack == self.disks[&disk].rack).count()
    }

    fn fits(&self, group: &Group, id: u64) -> bool {
        let disk = &self.disks[&id];
        group.holders.contains(&id) || (disk.reserved + group.bytes) as f64 <= disk.capacity as f64 * FILL_MAX
    }

    fn is_possible(&self, (index, from, to): Move) -> bool {
        let group = &self.groups[index];
        self.disks[&to].is_up
            && !group.disks.contains(&to)
            && self.fits(group, to)
            && self.rack_mates(group, to, from) <= self.rack_mates(group, from, from)
    }

    /// Returns whether a replica may move without need. A group that lacks a disk is left alone.
    fn is_movable(&self, group: &Group, from: u64) -> bool {
        group.disks.contains(&from)
            && group.anchor != Some(from)
            && group.disks.iter().all(|id| self.disks[id].is_up)
    }

    /// Returns the best disk for a further replica, or for the one that leaves `without`.
    fn best_disk(&self, group: &Group, without: u64, is_allowed: impl Fn(u64) -> bool) -> Option<u64> {
        let candidates = self.disks.iter().filter(|(id, _)| !group.disks.contains(id) && is_allowed(**id));
        let best = candidates.min_by_key(|(id, disk)| {
            let musts = (disk.is_lost, group.anchor != Some(**id), self.rack_mates(group, **id, without));
            // Positive floats sort like their bits.
            (
                musts,
                !self.fits(group, **id),
                !disk.is_up,
                !group.holders.contains(id),
                disk.fill_with(group.weight).to_bits(),
            )
        });
        best.map(|(id, _)| *id)
    }

    /// Gives each group its number of replicas, or one on every disk.
    pub(super) fn complete(&mut self, replicas: impl Fn(u32) -> usize) {
        for index in 0..self.groups.len() {
            while self.groups[index].disks.len() < replicas(self.groups[index].id)
                && let Some(disk) = self.best_disk(&self.groups[index], 0, |_| true)
            {
                self.add(index, disk);
            }
        }
    }

    /// Moves the replicas of these disks to others, and returns the number for which that is not possible.
    pub(super) fn rebuild(&mut self, lost: &BTreeSet<u64>) -> usize {
        let mut stranded = 0;
        for index in 0..self.groups.len() {
            let Group { disks, holders, .. } = self.groups[index].clone();
            // Only a quorum can change a group's members.
            let has_quorum = 2 * holders.len() > disks.len();
            for from in &disks & lost {
                match self.best_disk(&self.groups[index], from, |to| {
                    has_quorum && self.is_possible((index, from, to))
                }) {
                    Some(to) => self.apply((index, from, to)),
                    None => stranded += 1,
                }
            }
        }
        stranded
    }

    /// Gives each group a replica on its anchor and, with `spreads_racks`, spreads it over as many racks as possible.
    pub(super) fn restore_constraints(&mut self, spreads_racks: bool) {
        for index in 0..self.groups.len() {
            while let Some(step) = self.constraint_step(index, spreads_racks) {
                self.apply(step);
            }
        }
    }

    fn constraint_step(&self, index: usize, spreads_racks: bool) -> Option<Move> {
        let group = &self.groups[index];
        let steps =
            group.disks.iter().copied().filter(|from| self.is_movable(group, *from)).filter_map(|from| {
                let spreads = |to| {
                    spreads_racks && self.rack_mates(group, to, from) < self.rack_mates(group, from, from)
                };
                let helps =
                    |to| self.is_possible((index, from, to)) && (group.anchor == Some(to) || spreads(to));
                Some((index, from, self.best_disk(group, from, helps)?))
            });
        steps.max_by_key(|(_, from, _)| self.disks[from].fill_with(0).to_bits())
    }

    /// Returns each working disk's weight above its share, as a fraction of that share and in bytes.
    pub(super) fn deviations(&self) -> Vec<(u64, f64, f64)> {
        let up = || self.disks.iter().filter(|(_, disk)| disk.is_up);
        let total = |of: fn(&Disk) -> u64| up().map(|(_, disk)| of(disk) as f64).sum::<f64>().max(1.0);
        let mean = total(|disk| disk.weight) / total(|disk| disk.capacity);
        up().map(|(id, disk)| {
            (*id, disk.fill_with(0) / mean - 1.0, disk.weight as f64 - mean * disk.capacity as f64)
        })
        .collect()
    }

    /// Evens out the disks' fill. Two replicas change places only if no single move helps.
    pub(super) fn balance(&mut self) {
        loop {
            let mut outliers = self.deviations();
            outliers.retain(|(_, deviation, _)| deviation.abs() > BALANCED_DEVIATION);
            outliers.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
            let single = outliers
                .iter()
                .find_map(|(disk, ..)| self.best_step(self.moves_of(*disk).map(|one| (one, None))));
            let mut too_full = outliers.iter().filter(|(_, deviation, _)| *deviation > 0.0);
            let step =
                single.or_else(|| too_full.find_map(|(disk, ..)| self.best_step(self.swaps_of(*disk))));
            let Some((forth, back)) = step else { return };
            [forth].into_iter().chain(back).for_each(|one| self.apply(one));
        }
    }

    /// Returns the allowed moves from and to a disk.
    fn moves_of(&self, disk: u64) -> impl Iterator<Item = Move> {
        let all = self.groups.iter().enumerate().flat_map(move |(index, group)| {
            match group.disks.contains(&disk) {
                true => Vec::from_iter(self.disks.keys().map(|to| (index, disk, *to))),
                false => Vec::from_iter(group.disks.iter().map(|from| (index, *from, disk))),
            }
        });
        all.filter(|one| self.is_movable(&self.groups[one.0], one.1) && self.is_possible(*one))
    }

    fn swaps_of(&self, disk: u64) -> impl Iterator<Item = (Move, Option<Move>)> {
        let (away, back): (Vec<_>, Vec<_>) = self.moves_of(disk).partition(|(_, from, _)| *from == disk);
        away.into_iter().flat_map(move |forth| {
            Vec::from_iter(back.iter().filter(|back| back.1 == forth.2).map(|back| (forth, Some(*back))))
        })
    }

    fn best_step(&self, steps: impl Iterator<Item = (Move, Option<Move>)>) -> Option<(Move, Option<Move>)> {
        let rated = steps.filter_map(|step @ ((index, from, to), back)| {
            let (group, source, target) = (&self.groups[index], &self.disks[&from], &self.disks[&to]);
            let returned = back.map_or(0, |(other, ..)| self.groups[other].weight);
            let (net, copied) =
                (group.weight.checked_sub(returned)? as f64, (group.weight + returned) as f64);
            // The weight whose move would leave both disks equally full.
            let even = (source.fill_with(0) - target.fill_with(0))
                / (1.0 / source.capacity as f64 + 1.0 / target.capacity as f64);
            let benefit = even - (even - net).abs();
            let preference = if group.owner == Some(from) { 0.5 } else { 1.0 };
            (benefit > copied * STEP_BENEFIT_MIN).then_some((net * (2.0 * even - net) * preference, step))
        });
        rated.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, step)| step)
    }
}
