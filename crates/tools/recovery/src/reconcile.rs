//! Makes the shards consistent with each other after some have lost entries, using only record types that brokers write too. It also
//! reports the effect of each loss on topics, partitions and groups. This module does no I/O.

mod members;
mod metadata;
mod offsets;
mod placement;
mod share_groups;
mod transactions;

use klamm_env::Env;
use klamm_model::StorageClass;

use crate::{Report, chain::RepairOwner, shards::RecoveredShards};

/// Adds the records that make the shards consistent. Partition shards that are missing from the metadata get the storage class `class`.
pub(crate) fn reconcile(
    shards: &mut RecoveredShards,
    class: StorageClass,
    env: &Env,
    owner: &RepairOwner,
    report: &mut Report,
) {
    if let Some(window) = shards.metadata.loss {
        report.at_risk.push(format!(
            "shard 0: changes {window} to topics, configurations, schemas, users, ACLs and quotas; check them before clients connect"
        ));
        if shards.metadata.machine.registry().revision() > 0 {
            report.at_risk.push(
                "schema registry: the ids of lost schemas may be given to others; import them with their ids before clients connect"
                    .to_owned(),
            );
        }
        metadata::repair_lost_metadata(shards, class, owner, report);
    }
    for (shard, state) in &shards.partitions {
        if let Some(window) = state.loss {
            report.at_risk.push(format!(
                "shard {shard}: records written {window}, also parts of committed transactions; records deleted then may be back"
            ));
        }
    }
    let ends = placement::reconcile_partitions(shards, env, owner, report);
    transactions::end_open_transactions(shards, owner, report);
    members::remove_group_members(shards, owner, report);
    offsets::rewind_committed_offsets(shards, &ends, owner, report);
    share_groups::truncate_share_groups(shards, &ends, owner, report);
}
