//! Locates and reads partitions on this broker. If the client's filter rejects all records, the fetch waits for more.

use std::{borrow::Cow, collections::BTreeSet, pin::pin, sync::Arc};

use klamm_filter::FilterError;
use klamm_model::ShardId;
use klamm_protocol::ErrorCode;
use klamm_shard::Waiter;

use crate::{
    FetchService, PartitionShard,
    auth::authorizer::Operation,
    fetch::{
        available::AvailableData,
        long_poll::{self, Polled},
        read::{FetchReader, PartitionLookup, ReadOutput, ReadablePartition},
        requested::{FetchParams, PartitionKey, RequestedPartition, RequestedPartitions},
        result::PartitionResult,
    },
    observability::traffic::Direction,
    request::context::Routed,
};

/// Returns a result for each requested partition, in order. Records that the client's filter rejects do not end the wait.
pub(super) async fn fetch(
    incoming: &Routed<'_, FetchService>,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> Vec<PartitionResult> {
    let selection = match incoming.client.selection() {
        Ok(selection) => selection,
        Err(error) => return reject_invalid_filter(incoming, error, requested.len()),
    };
    let clock = &incoming.service.env.clock;
    let mut timer = pin!(tokio::time::sleep(params.wait));
    let deadline = clock.monotonic() + params.wait;
    let mut partitions = LocatedPartitions {
        incoming,
        cursors: Cow::Borrowed(requested),
        found: Vec::new(),
        confirmed_shards: BTreeSet::new(),
        waiter: Waiter::default(),
    };
    loop {
        let must_respond = long_poll::wait(incoming, &mut partitions, params, timer.as_mut()).await;
        let (found, cursors) = (&partitions.found, &partitions.cursors);
        let output = FetchReader { found, requested, cursors, params, selection, incoming }.read().await;
        if must_respond || clock.monotonic() >= deadline || !output.scan.skipped_everything() {
            drop(partitions);
            return apply_quota(incoming, output);
        }
        for (position, end) in output.scan.ends {
            partitions.cursors.to_mut()[position].1.offset = end;
        }
    }
}

/// The partitions of one read, all of which are looked up after each change.
struct LocatedPartitions<'a> {
    incoming: &'a Routed<'a, FetchService>,
    /// The offsets to read from. They advance beyond the requested ones when a filter skips records.
    cursors: Cow<'a, RequestedPartitions>,
    found: Vec<PartitionLookup>,
    confirmed_shards: BTreeSet<ShardId>,
    waiter: Waiter,
}

impl Polled for LocatedPartitions<'_> {
    async fn refresh(&mut self, params: &FetchParams) -> AvailableData {
        self.found = find_partitions(self.incoming, &self.cursors);
        while confirm_log_ends(&self.found, &self.cursors, &mut self.confirmed_shards).await {
            self.found = find_partitions(self.incoming, &self.cursors);
        }
        availability(&self.found, &self.cursors, params)
    }

    async fn changed(&mut self) {
        if self.waiter.watches(self.found.iter().flatten().map(|readable| &readable.view)) {
            return self.waiter.changed().await;
        }
        // The next refresh checks the partitions again after they are watched, so no append is missed.
        self.waiter = Waiter::default();
        self.found.drain(..).flatten().for_each(|readable| self.waiter.watch(readable.view));
    }
}

/// Returns INVALID_REQUEST for all partitions, because the filter in the client id can't be parsed.
fn reject_invalid_filter(
    incoming: &Routed<'_, FetchService>,
    error: &FilterError,
    partitions: usize,
) -> Vec<PartitionResult> {
    let (service, client) = (&incoming.service, &incoming.client.name);
    service.requests.request_log.log_invalid_filter(
        service.env.clock.monotonic(),
        error,
        client,
        incoming.peer,
    );
    (0..partitions).map(|position| PartitionResult::error(position, ErrorCode::INVALID_REQUEST)).collect()
}

/// Authorizes and locates each partition.
fn find_partitions(
    incoming: &Routed<'_, FetchService>,
    partitions: &RequestedPartitions,
) -> Vec<PartitionLookup> {
    let mut shards = Vec::new();
    partitions.iter().map(|(key, partition)| find_partition(incoming, key, partition, &mut shards)).collect()
}

/// Authorizes and locates one partition. `shards` caches the shards found so far: a shard's handle is large, so its partitions share one.
fn find_partition(
    incoming: &Routed<'_, FetchService>,
    key: &PartitionKey,
    partition: &RequestedPartition,
    shards: &mut Vec<Arc<PartitionShard>>,
) -> PartitionLookup {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    let located = match partition.from_replica {
        true => incoming.service.metadata.locate_in_read_replica(&topic, key.index)?,
        false => incoming.service.metadata.locate(topic, key.index)?,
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
    let mut proofs = Vec::new();
    for (lookup, (_, cursor)) in found.iter().zip(cursors) {
        let Ok(readable) = lookup else { continue };
        let is_ahead = cursor.offset > readable.view.watermarks().high_watermark;
        if is_ahead && confirmed_shards.insert(readable.shard_id) {
            proofs.push(readable.shard.shard.prove_ownership());
        }
    }
    let waits = !proofs.is_empty();
    // If a shard has stopped, the next lookup reports that.
    futures_util::future::join_all(proofs).await;
    waits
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
pub(super) fn apply_quota(incoming: &Routed<'_, FetchService>, output: ReadOutput) -> Vec<PartitionResult> {
    let ReadOutput { mut results, volumes, .. } = output;
    if incoming.try_charge_fetched_bytes(volumes.iter().map(|volume| volume.bytes).sum()) {
        for volume in &volumes {
            incoming.activity.note_fetched(volume.topic);
            incoming.service.requests.traffic.count(
                volume.topic,
                Direction::Out,
                volume.bytes,
                volume.offsets,
            );
        }
    } else {
        results.iter_mut().for_each(PartitionResult::drop_records);
    }
    results
}
