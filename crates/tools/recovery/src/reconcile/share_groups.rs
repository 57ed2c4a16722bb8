//! Truncates the state of share groups to the topics and logs that remain. Otherwise a group would skip new records at offsets that it has
//! marked as done.

use klamm_cluster::Cluster;
use klamm_coordinators::GroupOrTransaction;
use klamm_group::{GroupId, GroupRecord, ShareChange, ShareGroup};
use klamm_model::{PartitionId, TopicId};

use super::placement::PossiblyTruncatedEnds;
use crate::{
    Report,
    chain::RepairOwner,
    report,
    shards::{RecoveredShards, partition_name},
};

pub(super) fn truncate_share_groups(
    shards: &mut RecoveredShards,
    ends: &PossiblyTruncatedEnds,
    owner: &RepairOwner,
    report: &mut Report,
) {
    let cluster = &shards.metadata.machine;
    for state in shards.groups.values_mut() {
        let groups = state.machine.groups.clone();
        for (id, group) in groups.share_groups() {
            if let Some(window) = state.loss {
                let name = id.as_str().escape_debug();
                report
                    .at_risk
                    .push(format!("share group {name}: acknowledgements {window}; it may get records again"));
            }
            let mut changes = truncations(id, group, cluster, ends, report);
            changes.extend(drop_deleted_topics_change(group, cluster));
            for change in changes {
                state.apply_repair_record(
                    &GroupOrTransaction::Group(GroupRecord::ShareChanged { group: id.clone(), change }),
                    owner,
                );
            }
        }
    }
}

fn truncations(
    id: &GroupId,
    group: &ShareGroup,
    cluster: &Cluster,
    ends: &PossiblyTruncatedEnds,
    report: &mut Report,
) -> Vec<ShareChange> {
    let (name, mut changes) = (id.as_str().escape_debug().to_string(), Vec::new());
    for (topic, topic_state) in group.topics() {
        for (index, _) in topic_state.windows() {
            let partition = PartitionId { topic, index };
            let Some(&end) = ends.get(&partition) else { continue };
            let Some(change) = group.change_for_truncation(partition, end) else { continue };
            let lost = report::format_offset_range(&(end..group.first_new_offset(partition).unwrap_or(end)));
            let label = partition_name(cluster, partition);
            report.lost.push(format!("{label}: {lost}, which share group {name} has taken"));
            report
                .changes
                .push(format!("share group {name} takes the records of {label} from offset {end} on as new"));
            changes.push(change);
        }
    }
    changes
}

/// Returns the change that drops a group's state for deleted topics. It is needed because start offsets, unlike committed offsets, never
/// expire.
fn drop_deleted_topics_change(group: &ShareGroup, cluster: &Cluster) -> Option<ShareChange> {
    let deleted: Vec<TopicId> =
        group.topics().map(|(id, _)| id).filter(|id| cluster.topic(*id).is_none()).collect();
    (!deleted.is_empty()).then(|| group.forget_topics(&deleted))
}
