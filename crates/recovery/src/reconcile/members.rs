//! Removes the members of consumer groups in shards that have lost entries. Their records are differences, so after a gap
//! partitions may have no owner, or two.

use klamm_broker::Either;
use klamm_group::GroupRecord;

use crate::{Report, chain::Owner, shards::Shards};

pub(super) fn remove(shards: &mut Shards, owner: &Owner, report: &mut Report) {
    for state in shards.groups.values_mut().filter(|state| state.loss.is_some()) {
        let groups = state.machine.groups.clone();
        for (id, group) in groups.iter().filter(|(_, group)| group.has_members()) {
            let Some(change) = group.consumer().map(|group| group.remove_all()) else { continue };
            report.changes.push(format!("the members of group {} join again", id.as_str().escape_debug()));
            state.amend(&Either::Group(GroupRecord::ConsumerChanged { group: id.clone(), change }), owner);
        }
    }
}
