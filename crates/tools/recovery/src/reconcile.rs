//! Makes the shards agree again after some have lost entries, with the records that brokers write, too. It reports what each loss
//! means for topics, partitions and groups. Pure.

mod members;
mod metadata;
mod offsets;
mod placement;
mod share_groups;
mod transactions;

use klamm_env::Env;
use klamm_model::StorageClass;

use crate::{Report, chain::Owner, shards::Shards};

/// Amends the shards. Those of partitions that the metadata does not know get the storage class `class`.
pub(crate) fn reconcile(
    shards: &mut Shards,
    class: StorageClass,
    env: &Env,
    owner: &Owner,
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
        metadata::catch_up(shards, class, owner, report);
    }
    for (shard, state) in &shards.partitions {
        if let Some(window) = state.loss {
            report.at_risk.push(format!(
                "shard {shard}: records written {window}, also parts of committed transactions; records deleted then may be back"
            ));
        }
    }
    let ends = placement::settle(shards, env, owner, report);
    transactions::end_all(shards, owner, report);
    members::remove(shards, owner, report);
    offsets::rewind(shards, &ends, owner, report);
    share_groups::rewind(shards, &ends, owner, report);
}
