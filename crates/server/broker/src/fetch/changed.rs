//! Waits for changes in a consumer's partitions, and reads only the partitions that are not idle.
//!
//! The read authorizes and locates these partitions again, so records are never returned on the strength of a cached lookup.

use std::{future::ready, pin::pin, sync::Arc, time::Duration};

use klamm_protocol::ErrorCode;
use klamm_shard::{PartitionView, ReadLimits};

use crate::{
    FetchService,
    auth::authorizer::Operation,
    fetch::{
        available::AvailableData,
        batches::without_empty_batches,
        derived,
        local::apply_quota,
        long_poll::{self, Polled},
        lookup_context::LookupInputs,
        partition_set::PartitionSet,
        proxied,
        racks::{self, ConsumerRack, PreferredReplicas},
        read::{ReadOutput, StateBeforeRead},
        requested::{FetchParams, PartitionKey, RequestedPartition},
        result::PartitionResult,
    },
    request::context::Routed,
};

/// Returns the results of the listed partitions that are not idle, in the order in which they are served. Positions refer to `partitions`.
pub(crate) async fn fetch(
    incoming: &Routed<'_, FetchService>,
    rack: &str,
    partitions: &mut PartitionSet,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    if incoming.may_proxy() {
        Box::pin(proxied::catch_up_new_partitions(incoming, partitions)).await;
    }
    // Filters and derived partitions have their own rules for waiting, which need all partitions.
    let is_tracked = matches!(incoming.client.selection(), Ok(None)) && !partitions.may_have_derived();
    let (positions, wait) = if is_tracked {
        let rack = ConsumerRack::of(incoming, rack);
        let timer = pin!(tokio::time::sleep(params.wait));
        long_poll::wait(incoming, &mut TrackedPartitions { incoming, rack, partitions }, params, timer).await;
        let positions = partitions.take_pending();
        let recipient = incoming.recipient();
        let shrunk = FetchParams { bytes_max: params.bytes_max.min(recipient.allowance()), ..*params };
        if let Some(output) = read_in_memory(incoming, rack, partitions, &positions, &shrunk)
            && recipient.has_room(output.volumes.iter().map(|volume| volume.bytes).sum())
        {
            return (apply_quota(incoming, output), PreferredReplicas::new());
        }
        // An error has ended the wait. With a rack, another broker may have to serve the partition, and the wait continues there.
        if rack != ConsumerRack::None
            && positions.iter().any(|at| !is_servable(incoming, rack, partitions, *at))
        {
            (partitions.take_listed(), params.wait.saturating_sub(incoming.waited()))
        } else {
            (positions, Duration::ZERO)
        }
    } else {
        (partitions.take_listed(), params.wait)
    };
    let (requested, params) = (partitions.requested(&positions), FetchParams { wait, ..*params });
    let (mut results, preferred) =
        if partitions.may_have_derived() && derived::is_requested(incoming, &requested) {
            Box::pin(derived::fetch(incoming, rack, &requested, &params)).await
        } else {
            Box::pin(racks::fetch(incoming, rack, &requested, &params)).await
        };
    for result in &mut results {
        result.position = positions[result.position];
    }
    (results, preferred.into_iter().map(|(index, broker)| (positions[index], broker)).collect())
}

/// A consumer's partitions, of which only the changed ones are looked up.
struct TrackedPartitions<'a> {
    incoming: &'a Routed<'a, FetchService>,
    rack: ConsumerRack<'a>,
    partitions: &'a mut PartitionSet,
}

impl Polled for TrackedPartitions<'_> {
    fn refresh(&mut self, params: &FetchParams) -> impl Future<Output = AvailableData> + Send {
        let (incoming, rack) = (self.incoming, self.rack);
        let inputs = LookupInputs {
            local_shards: &incoming.service.local_shards,
            principal: &incoming.principal,
            address: incoming.peer.ip(),
            read_committed: params.read_committed,
            rack: rack.state(incoming.service),
        };
        ready(self.partitions.refresh(
            &inputs,
            &|key, requested| find_view(incoming, rack, key, requested),
            params,
        ))
    }

    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        self.partitions.changed()
    }
}

/// Serves a consumer at the end of its partitions, which needs no read plan. Returns None if a partition needs the store or has an error.
fn read_in_memory(
    incoming: &Routed<'_, FetchService>,
    rack: ConsumerRack<'_>,
    partitions: &PartitionSet,
    positions: &[usize],
    params: &FetchParams,
) -> Option<ReadOutput> {
    let (mut output, mut remaining) = (ReadOutput::with_capacity(positions.len()), params.bytes_max);
    for &position in positions {
        let requested = partitions.requested_at(position);
        let view = find_view(incoming, rack, partitions.key(position), requested).ok()?;
        let before = StateBeforeRead::capture(position, &view, params);
        let bytes = remaining.min(requested.bytes_max.max(0).unsigned_abs() as usize);
        let limits = ReadLimits { end: before.end(), ..bytes.into() };
        let fetched = view.read_in_memory(requested.offset, limits, output.volumes.is_empty())?;
        let fetched = without_empty_batches(fetched);
        remaining = remaining.saturating_sub(fetched.bytes);
        output.add_volume(&view, requested.offset, &fetched);
        output.results.push(before.into_result(&view, requested.offset, fetched));
    }
    Some(output)
}

/// Whether this broker can serve a partition at the requested offset.
fn is_servable(
    incoming: &Routed<'_, FetchService>,
    rack: ConsumerRack<'_>,
    partitions: &PartitionSet,
    position: usize,
) -> bool {
    let requested = partitions.requested_at(position);
    find_view(incoming, rack, partitions.key(position), requested).is_ok_and(|view| {
        let marks = view.watermarks();
        (marks.log_start..=marks.high_watermark).contains(&requested.offset)
    })
}

/// Authorizes and locates a partition that this broker serves to the consumer.
fn find_view(
    incoming: &Routed<'_, FetchService>,
    rack: ConsumerRack<'_>,
    key: &PartitionKey,
    requested: &RequestedPartition,
) -> Result<Arc<PartitionView>, ErrorCode> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    rack.locate_view(incoming.service, &topic, key.index, requested.leader_epoch)
}
