//! Rewinds committed offsets that are beyond the end of their log. Otherwise the groups would skip the new records that reuse those
//! offsets.

use klamm_coordinators::GroupOrTransaction;
use klamm_group::{CommittedOffset, GroupRecord};
use klamm_model::PartitionId;

use super::placement::PossiblyTruncatedEnds;
use crate::{Report, chain::RepairOwner, report, shards::RecoveredShards};

pub(super) fn rewind_committed_offsets(
    shards: &mut RecoveredShards,
    ends: &PossiblyTruncatedEnds,
    owner: &RepairOwner,
    report: &mut Report,
) {
    let cluster = &shards.metadata.machine;
    for (shard, state) in &mut shards.groups {
        let groups = state.machine.groups.clone();
        if let Some(window) = state.loss {
            report.at_risk.push(format!("shard {shard}: groups that were created {window}"));
            for (group, _) in groups.iter() {
                let group = group.as_str().escape_debug();
                report
                    .at_risk
                    .push(format!("group {group}: offsets committed {window}; it may read records again"));
            }
        }
        for (group, _) in groups.iter() {
            let mut offsets = Vec::new();
            for (name, index, committed) in groups.offsets(group.as_str()) {
                let topic = cluster.topic_named(name.as_str()).filter(|topic| committed.is_of(topic.id));
                let end = topic.and_then(|topic| ends.get(&PartitionId { topic: topic.id, index })).copied();
                let Some(end) = end.filter(|end| *end < committed.offset) else { continue };
                let (lost, group) =
                    (report::format_offset_range(&(end..committed.offset)), group.as_str().escape_debug());
                report.lost.push(format!("{name}-{index}: {lost}, which group {group} has read"));
                report.changes.push(format!("group {group} goes back to offset {end} of {name}-{index}"));
                offsets.push((
                    name.clone(),
                    index,
                    CommittedOffset { offset: end, leader_epoch: -1, ..committed.clone() },
                ));
            }
            if !offsets.is_empty() {
                state.apply_repair_record(
                    &GroupOrTransaction::Group(GroupRecord::Committed { group: group.clone(), offsets }),
                    owner,
                );
            }
        }
    }
}
