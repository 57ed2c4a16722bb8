//! Decides when replicas move, and computes the next [`PlacementTable`] (`docs/adr/0086`). Pure.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_model::{BrokerId, ShardId};

use super::{
    Nodes,
    layout::{Disk, Group, Layout},
    table::PlacementTable,
};

/// The default of `klamm.repair.after.ms`.
const REPAIR_AFTER: Duration = Duration::from_secs(15 * 60);
/// A lost disk gets replicas again when its broker has been back for this long.
const RETURN_AFTER: Duration = Duration::from_secs(60);
/// A cluster balances itself when a disk differs from its share by both this fraction and these bytes.
const IMBALANCE_MAX: (f64, f64) = (0.15, (1 << 30) as f64);
/// The weight of an empty partition. A shard for partitions weighs four more, so that empty ones are spread evenly too.
const PARTITION_WEIGHT: u64 = 16 << 10;

/// A replicated shard, as the metadata describes it.
#[derive(Debug, Clone, Copy)]
pub struct ShardDemand {
    /// The shard's id.
    pub id: ShardId,
    /// The number of its partitions, or None if it holds groups.
    pub partitions: Option<u32>,
    /// The broker to which it is assigned.
    pub owner: Option<BrokerId>,
    /// The broker to which it is pinned.
    pub pin: Option<BrokerId>,
}

/// The reason for a revision of the placement. Each one places new shards, and adapts to disks that join or leave.
#[derive(Debug, Clone)]
pub enum Occasion {
    /// There is no other reason.
    Change,
    /// An operator asks to balance the disks, and to apply their current racks.
    Balance,
    /// An operator asks to leave the replicas where they are.
    Cancel,
    /// The controller looks for lost brokers and for uneven disks.
    Routine {
        /// Whether each broker is live, and for how long that has been so.
        liveness: BTreeMap<BrokerId, (bool, Duration)>,
        /// The value of `klamm.repair.after.ms`.
        repair_after: Option<Duration>,
    },
}

/// A disk's response to a survey.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskContents {
    pub(crate) free_bytes: u64,
    /// For each replica: its bytes, and whether it votes.
    pub(crate) replicas: BTreeMap<u32, (u64, bool)>,
}

impl DiskContents {
    pub(crate) fn bytes(&self) -> u64 {
        self.replicas.values().map(|(bytes, _)| bytes).sum()
    }
}

/// The state of the disks.
pub(crate) struct Survey {
    pub(crate) nodes: Nodes,
    /// The disks that work, and have responded.
    pub(crate) contents: BTreeMap<u64, DiskContents>,
    /// The groups that have been used.
    pub(crate) founded: BTreeSet<u32>,
}

impl Survey {
    pub(crate) fn bytes_of(&self, group: u32) -> u64 {
        self.contents.values().filter_map(|disk| Some(disk.replicas.get(&group)?.0)).max().unwrap_or_default()
    }

    pub(crate) fn holders_of(&self, group: u32) -> BTreeSet<u64> {
        let votes = |disk: &DiskContents| disk.replicas.get(&group).is_some_and(|(_, is_voter)| *is_voter);
        self.contents.iter().filter(|(_, disk)| votes(disk)).map(|(id, _)| *id).collect()
    }

    fn staying_disk(&self, is_wanted: impl Fn(BrokerId) -> bool) -> Option<u64> {
        self.nodes.iter().find(|(_, info)| !info.is_leaving && is_wanted(info.broker)).map(|(id, _)| *id)
    }
}

impl Occasion {
    /// Returns the disks that count as lost, and those of them whose replicas should be rebuilt now.
    pub(crate) fn lost_disks(&self, table: &PlacementTable, nodes: &Nodes) -> [BTreeSet<u64>; 2] {
        let staying = || nodes.iter().filter(|(_, info)| !info.is_leaving);
        let lost = BTreeSet::from_iter(staying().map(|(id, _)| *id).filter(|id| table.lost.contains(id)));
        let Self::Routine { liveness, repair_after } = self else { return [lost, BTreeSet::new()] };
        let disks_that_are = |is_live: bool, time: Duration| {
            let is_so =
                |broker| liveness.get(broker).is_some_and(|state| state.0 == is_live && state.1 >= time);
            BTreeSet::from_iter(staying().filter(|(_, info)| is_so(&info.broker)).map(|(id, _)| *id))
        };
        let is_minority = 2 * disks_that_are(false, Duration::ZERO).len() < staying().count();
        let after = repair_after.or(Some(REPAIR_AFTER)).filter(|time| !time.is_zero() && is_minority);
        let gone = after.map(|after| disks_that_are(false, after)).unwrap_or_default();
        [&(&lost - &disks_that_are(true, RETURN_AFTER)) | &gone, gone]
    }

    fn is_down(&self, broker: BrokerId) -> bool {
        matches!(self, Self::Routine { liveness, .. } if liveness.get(&broker).is_some_and(|(is_live, _)| !is_live))
    }
}

/// Returns the next table, with the same version, and the number of lost replicas that can't be rebuilt.
pub(crate) fn revise(
    table: &PlacementTable,
    survey: &Survey,
    shards: &[ShardDemand],
    occasion: &Occasion,
) -> (PlacementTable, usize) {
    let [mut lost, gone] = occasion.lost_disks(table, &survey.nodes);
    let is_requested = matches!(occasion, Occasion::Balance);
    lost.retain(|disk| !is_requested || !survey.contents.contains_key(disk));
    let mut next = PlacementTable { lost, is_original: true, is_self_balancing: true, ..table.clone() };
    let mut layout = model(&next, survey, shards, occasion);
    layout.complete(|id| ShardId(id).replicas());
    let stranded = layout.rebuild(&gone);

    next.racks.retain(|id, _| layout.disks.contains_key(id));
    // No replica moves while its group lacks a disk, so a new disk waits for its share until then.
    let are_all_up = layout.disks.values().all(|disk| disk.is_up || disk.is_lost);
    let mut has_grown = table.lost.difference(&next.lost).any(|id| layout.disks.contains_key(id));
    for (id, disk) in &layout.disks {
        let has_joined = table.version > 0 && are_all_up && !next.racks.contains_key(id);
        if table.version == 0 || has_joined || is_requested {
            next.racks.insert(*id, disk.rack.clone());
        }
        has_grown |= has_joined;
    }
    // Racks change one broker at a time, so only an operator knows when they are final.
    let are_racks_final = next.racks.iter().all(|(id, rack)| layout.disks[id].rack == *rack);
    let is_settled = matches!(occasion, Occasion::Routine { .. }) && are_racks_final && are_all_up;
    let is_due = is_settled
        && layout
            .groups
            .iter()
            .all(|group| group.disks.iter().all(|id| group.holders.contains(id) || next.lost.contains(id)))
        && layout
            .deviations()
            .iter()
            .any(|(_, share, bytes)| share.abs() > IMBALANCE_MAX.0 && bytes.abs() > IMBALANCE_MAX.1);
    let should_balance = is_requested || has_grown || is_due;
    // A balance leaves out the groups that lack a disk at that time.
    if should_balance || is_settled {
        layout.restore_constraints(are_racks_final);
    }
    if should_balance {
        layout.balance();
    }
    let placed = layout.groups.into_iter().filter(|group| !group.disks.is_empty());
    next.groups.extend(placed.map(|group| (group.id, group.disks)));
    (next, stranded)
}

fn model(table: &PlacementTable, survey: &Survey, shards: &[ShardDemand], occasion: &Occasion) -> Layout {
    let capacity = |disk: &DiskContents| disk.bytes().saturating_add(disk.free_bytes).max(1);
    let smallest = survey.contents.values().map(capacity).min().unwrap_or(u64::MAX);
    let disks = survey.nodes.iter().filter(|(_, info)| !info.is_leaving).map(|(id, info)| {
        let (contents, is_lost) = (survey.contents.get(id), table.lost.contains(id));
        let replicas = contents.iter().flat_map(|disk| &disk.replicas);
        let singles = replicas.clone().filter(|(group, _)| ShardId(**group).is_single());
        let disk = Disk {
            rack: info.rack.clone(),
            capacity: contents.map_or(smallest, capacity),
            reserved: replicas.filter(|(_, (_, is_voter))| *is_voter).map(|(_, (bytes, _))| bytes).sum(),
            is_up: contents.is_some() && !is_lost && !occasion.is_down(info.broker),
            is_lost,
            weight: singles.map(|(_, (bytes, _))| bytes).sum(),
        };
        (*id, disk)
    });
    let groups = shards.iter().filter(|shard| !shard.id.is_single()).map(|shard| {
        let (id, bytes) = (shard.id.0, survey.bytes_of(shard.id.0));
        let is_placed = table.groups.contains_key(&id) || survey.founded.contains(&id);
        let (pin, holders) = (survey.staying_disk(|broker| shard.pin == Some(broker)), survey.holders_of(id));
        let are_complete =
            holders.len() == shard.id.replicas() && holders.iter().all(|id| !survey.nodes[id].is_leaving);
        Group {
            id,
            bytes,
            weight: bytes
                + shard
                    .partitions
                    .map_or(PARTITION_WEIGHT / 4, |count| (u64::from(count) + 4) * PARTITION_WEIGHT),
            disks: match occasion {
                Occasion::Cancel if are_complete => holders.clone(),
                _ if is_placed => table.disks_of(&survey.nodes, id),
                _ => BTreeSet::new(),
            },
            holders,
            anchor: survey.staying_disk(|broker| shard.id.has_home(broker)).or(pin),
            owner: survey.staying_disk(|broker| shard.owner == Some(broker)),
        }
    });
    Layout::new(disks.collect(), groups.collect())
}
