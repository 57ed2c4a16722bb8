//! The long poll of a fetch: it waits until the partitions have `min_bytes`, one of them has an error, or the time is up.
//!
//! Each round looks the partitions up again, because leadership and access rights can change during a wait.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use klamm_filter::FilterError;
use klamm_model::ShardId;
use klamm_protocol::ErrorCode;
use klamm_shard::Waiter;

use crate::{
    PartitionShard,
    auth::authorizer::Operation,
    fetch::{
        availability::AvailableData,
        read::{FetchReader, PartitionLookup, ReadOutput, ReadablePartition},
        requested::{FetchParams, PartitionKey, RequestedPartition, RequestedPartitions},
        result::PartitionResult,
    },
    observability::traffic::Direction,
    request::context::Incoming,
};

/// Returns a result for each requested partition, in order. Records that the client's filter rejects do not end the wait.
pub(super) async fn fetch(
    incoming: &Incoming,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> Vec<PartitionResult> {
    let selection = match incoming.client.selection() {
        Ok(selection) => selection,
        Err(error) => return reject_invalid_filter(incoming, error, requested.len()),
    };
    let clock = &incoming.broker.env.clock;
    let timer = tokio::time::sleep(params.wait);
    tokio::pin!(timer);
    let deadline = clock.monotonic() + params.wait;
    let mut timed_out = params.wait.is_zero();
    let mut waiter = Waiter::default();
    // The offsets to read from. They advance beyond the requested ones when a filter skips records.
    let mut cursors = Cow::Borrowed(requested);
    let mut confirmed_shards = BTreeSet::new();
    loop {
        let found = find_partitions(incoming, &cursors);
        if confirm_log_ends(&found, &cursors, &mut confirmed_shards).await {
            continue;
        }
        let available = availability(&found, &cursors, params);
        if timed_out || available.ends_wait(params) {
            let reader =
                FetchReader { found: &found, requested, cursors: &cursors, params, selection, incoming };
            let output = reader.read().await;
            timed_out |= clock.monotonic() >= deadline;
            if available.must_respond || timed_out || !output.scan.skipped_everything() {
                drop(waiter);
                return apply_quota(incoming, output);
            }
            for (position, end) in output.scan.ends {
                cursors.to_mut()[position].1.offset = end;
            }
        } else if !waiter.watches(found.iter().flatten().map(|readable| &readable.view)) {
            // The next round checks the partitions again after they are watched, so no append is missed.
            waiter = Waiter::default();
            found.into_iter().flatten().for_each(|readable| waiter.watch(readable.view));
        } else {
            let change_or_timeout = async {
                tokio::select! { biased;
                    () = waiter.changed() => false,
                    () = &mut timer => true,
                }
            };
            timed_out = incoming.wait_for(change_or_timeout).await;
        }
    }
}

/// Returns INVALID_REQUEST for all partitions, because the filter in the client id can't be parsed.
fn reject_invalid_filter(
    incoming: &Incoming,
    error: &FilterError,
    partitions: usize,
) -> Vec<PartitionResult> {
    let (broker, client) = (&incoming.broker, &incoming.client.name);
    broker.request_log.log_invalid_filter(broker.env.clock.monotonic(), error, client, incoming.peer);
    (0..partitions).map(|position| PartitionResult::error(position, ErrorCode::INVALID_REQUEST)).collect()
}

/// Authorizes and locates each partition.
fn find_partitions(incoming: &Incoming, partitions: &RequestedPartitions) -> Vec<PartitionLookup> {
    let mut shards = Vec::new();
    partitions.iter().map(|(key, partition)| find_partition(incoming, key, partition, &mut shards)).collect()
}

/// Authorizes and locates one partition. `shards` caches the shards found so far: a shard's handle is large, so its partitions share one.
fn find_partition(
    incoming: &Incoming,
    key: &PartitionKey,
    partition: &RequestedPartition,
    shards: &mut Vec<Arc<PartitionShard>>,
) -> PartitionLookup {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    let located = match partition.from_replica {
        true => incoming.broker.locate_in_read_replica(&topic, key.index)?,
        false => incoming.broker.locate(topic, key.index)?,
    };
    let (view, _) = located.view(partition.leader_epoch)?;
    let cached_index = shards.iter().position(|shard| Arc::ptr_eq(&shard.view, &located.shard.view));
    let shard_index = cached_index.unwrap_or_else(|| {
        shards.push(Arc::new(located.shard));
        shards.len() - 1
    });
    Ok(ReadablePartition { shard_id: located.shard_id, shard: Arc::clone(&shards[shard_index]), view })
}

/// Prevents a false OFFSET_OUT_OF_RANGE, which would make the client reset its position. An offset beyond the high watermark is valid if
/// its records were acknowledged with `acks=1` and are not durable yet, or if another broker has become the leader. So this waits, once
/// for each such shard, until its writes are durable and its ownership is confirmed. Returns whether it waited for any.
async fn confirm_log_ends(
    found: &[PartitionLookup],
    cursors: &RequestedPartitions,
    confirmed_shards: &mut BTreeSet<ShardId>,
) -> bool {
    let mut waited = false;
    for (lookup, (_, cursor)) in found.iter().zip(cursors) {
        let Ok(readable) = lookup else { continue };
        let is_ahead = cursor.offset > readable.view.watermarks().high_watermark;
        if is_ahead && confirmed_shards.insert(readable.shard_id) {
            waited = true;
            // If the shard has stopped, the next lookup reports that.
            let _ = readable.shard.shard.prove_ownership().await;
        }
    }
    waited
}

fn availability(
    found: &[PartitionLookup],
    cursors: &RequestedPartitions,
    params: &FetchParams,
) -> AvailableData {
    let mut available = AvailableData { bytes: 0, must_respond: cursors.is_empty() };
    for (lookup, (_, cursor)) in found.iter().zip(cursors) {
        let Ok(readable) = lookup else {
            available.must_respond = true;
            continue;
        };
        let partition = AvailableData::of(&readable.view, readable.view.watermarks(), cursor, params);
        available.must_respond |= partition.must_respond;
        available.bytes += partition.bytes;
    }
    available
}

/// Charges the records to the client's quota and adds them to the metrics. If the quota is exceeded, the results are returned without
/// records.
pub(super) fn apply_quota(incoming: &Incoming, output: ReadOutput) -> Vec<PartitionResult> {
    let ReadOutput { mut results, volumes, .. } = output;
    if incoming.try_charge_fetched_bytes(volumes.iter().map(|volume| volume.bytes).sum()) {
        for volume in &volumes {
            incoming.broker.traffic.count(volume.topic, Direction::Out, volume.bytes, volume.offsets);
        }
    } else {
        results.iter_mut().for_each(PartitionResult::drop_records);
    }
    results
}
