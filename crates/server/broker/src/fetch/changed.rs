//! Waits for changes in a consumer's partitions, and reads only the partitions that are not idle.
//!
//! The read authorizes and locates these partitions again, so records are never returned on the strength of a cached lookup.

use std::{pin::pin, sync::Arc, time::Duration};

use klamm_protocol::ErrorCode;
use klamm_shard::PartitionView;

use crate::{
    auth::authorizer::Operation,
    fetch::{
        derived,
        lookup_context::LookupInputs,
        partition_set::PartitionSet,
        racks::{self, PreferredReplicas},
        requested::{FetchParams, PartitionKey, RequestedPartition},
        result::PartitionResult,
    },
    request::context::Incoming,
};

/// Returns the results of the listed partitions that are not idle, in the order in which they are served. Positions refer to `partitions`.
pub(crate) async fn fetch(
    incoming: &Incoming,
    rack: &str,
    partitions: &mut PartitionSet,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    // Filters, read replicas and derived partitions have their own rules for waiting, which need all partitions.
    let is_tracked = matches!(incoming.client.selection(), Ok(None))
        && !racks::may_use_replicas(incoming, rack)
        && !partitions.may_have_derived();
    let (positions, wait) = if is_tracked {
        wait_for_data(incoming, partitions, params).await;
        (partitions.take_pending(), Duration::ZERO)
    } else {
        (partitions.take_listed(), params.wait)
    };
    let (requested, params) = (partitions.requested(&positions), FetchParams { wait, ..*params });
    let (mut results, preferred) = derived::fetch(incoming, rack, &requested, &params).await;
    for result in &mut results {
        result.position = positions[result.position];
    }
    (results, preferred.into_iter().map(|(index, broker)| (positions[index], broker)).collect())
}

/// Waits until the partitions have `min_bytes`, one of them has an error, or the time is up.
async fn wait_for_data(incoming: &Incoming, partitions: &mut PartitionSet, params: &FetchParams) {
    let inputs = LookupInputs {
        local_shards: &incoming.broker.local_shards,
        principal: &incoming.principal,
        address: incoming.peer.ip(),
        read_committed: params.read_committed,
    };
    let find_view = |key: &PartitionKey, requested: &RequestedPartition| find_view(incoming, key, requested);
    let mut timer = pin!(tokio::time::sleep(params.wait));
    let mut timed_out = params.wait.is_zero();
    while !partitions.refresh(&inputs, &find_view, params).ends_wait(params) && !timed_out {
        let change_or_timeout = async {
            tokio::select! { biased;
                () = &mut timer => true,
                () = partitions.changed() => false,
            }
        };
        timed_out = incoming.wait_for(change_or_timeout).await;
    }
}

/// Authorizes and locates a partition that this broker leads.
fn find_view(
    incoming: &Incoming,
    key: &PartitionKey,
    requested: &RequestedPartition,
) -> Result<Arc<PartitionView>, ErrorCode> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    Ok(incoming.broker.locate(topic, key.index)?.view(requested.leader_epoch)?.0)
}
