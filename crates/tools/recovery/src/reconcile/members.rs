//! Removes the members of consumer, share and streams groups in shards that have lost entries. Membership records are deltas, so after a
//! hole in the journal a partition or task may be assigned to no member or to two, and a share group may lack a member's topic.

use klamm_coordinators::GroupOrTransaction;
use klamm_group::GroupRecord;

use crate::{Report, chain::RepairOwner, shards::RecoveredShards};

pub(super) fn remove_group_members(shards: &mut RecoveredShards, owner: &RepairOwner, report: &mut Report) {
    for state in shards.groups.values_mut().filter(|state| state.loss.is_some()) {
        let groups = state.machine.groups.clone();
        let mut removals = Vec::new();
        for (id, group) in groups.iter().filter(|(_, group)| group.has_members()) {
            let record = match (group.consumer(), group.streams()) {
                (Some(consumer), _) => {
                    GroupRecord::ConsumerChanged { group: id.clone(), change: consumer.remove_all() }
                }
                (_, Some(streams)) => {
                    GroupRecord::StreamsChanged { group: id.clone(), change: streams.remove_all() }
                }
                (None, None) => continue,
            };
            removals.push((id, record));
        }
        for (id, group) in groups.share_groups().filter(|(_, group)| group.members().next().is_some()) {
            removals.push((id, GroupRecord::ShareChanged { group: id.clone(), change: group.remove_all() }));
        }
        for (id, record) in removals {
            report.changes.push(format!("the members of group {} join again", id.as_str().escape_debug()));
            state.apply_repair_record(&GroupOrTransaction::Group(record), owner);
        }
    }
}
