//! Serves a fetch that names partitions of the derived `__consumer_offsets` topic. These are read from their derived logs, and only from
//! the leader.
//!
//! Stored partitions in the same fetch take the normal path, with half of the byte limit so that they can't starve the derived ones. The
//! fetch completes when either kind has `min_bytes`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::select_all};
use klamm_model::Offset;
use klamm_protocol::ErrorCode;
use tokio::time::timeout;

use crate::{
    FetchService, GroupShard,
    auth::authorizer::Operation,
    fetch::{
        filtered::RequestFilter,
        racks::{self, PreferredReplicas},
        requested::{FetchParams, PartitionKey, RequestedPartition, RequestedPartitions},
        result::PartitionResult,
    },
    offsets_topic::{self, partitions::DerivedLog},
    request::{context::Routed, errors},
};

/// A derived partition, with its fetch position and limit.
struct DerivedPartitionReader {
    position: usize,
    shard: GroupShard,
    log: Arc<DerivedLog>,
    offset: Offset,
    bytes_max: u32,
}

/// Returns whether a fetch reads a derived partition. If the client's filter is invalid, the path for stored partitions fails them all.
pub(super) fn is_requested(incoming: &Routed<'_, FetchService>, requested: &RequestedPartitions) -> bool {
    requested.iter().any(|(key, _)| is_derived(incoming, key)) && incoming.client.selection().is_ok()
}

fn is_derived(incoming: &Routed<'_, FetchService>, key: &PartitionKey) -> bool {
    key.may_be_derived()
        && incoming.service.metadata.topic(&key.name, key.id).is_ok_and(|topic| topic.id == offsets_topic::ID)
}

/// Like [`racks::fetch`], but serves derived partitions as well as stored ones.
pub(super) async fn fetch(
    incoming: &Routed<'_, FetchService>,
    rack: &str,
    requested: &RequestedPartitions,
    params: &FetchParams,
) -> (Vec<PartitionResult>, PreferredReplicas) {
    let (mut readers, mut results) = (Vec::new(), Vec::new());
    let (mut positions, mut stored) = (Vec::new(), RequestedPartitions::new());
    for (position, (key, requested)) in requested.iter().enumerate() {
        if is_derived(incoming, key) {
            match open(incoming, position, key, requested).await {
                Ok(reader) => readers.push(reader),
                Err(error) => results.push(PartitionResult::error(position, error)),
            }
        } else {
            positions.push(position);
            stored.push((key.clone(), *requested));
        }
    }
    let wait = if results.is_empty() { params.wait } else { Duration::ZERO };
    let waited = incoming.wait_for(timeout(wait, await_records(&readers, params.bytes_min)));
    let half = FetchParams { bytes_max: params.bytes_max / 2, ..*params };
    let no_wait = FetchParams { wait: Duration::ZERO, ..half };
    let fetched = tokio::select! { biased;
        _ = waited => None,
        fetched = racks::fetch(incoming, rack, &stored, &half), if !stored.is_empty() => Some(fetched),
    };
    let (stored_results, preferred) = match fetched {
        Some(fetched) => fetched,
        None => racks::fetch(incoming, rack, &stored, &no_wait).await,
    };
    let stored_bytes = stored_results.iter().flat_map(|result| &result.pieces).map(Bytes::len).sum();
    results.extend(read(incoming, &readers, params.bytes_max, stored_bytes).await);
    results.extend(
        stored_results
            .into_iter()
            .map(|result| PartitionResult { position: positions[result.position], ..result }),
    );
    results.sort_unstable_by_key(|result| result.position);
    (results, preferred.into_iter().map(|(position, broker)| (positions[position], broker)).collect())
}

async fn open(
    incoming: &Routed<'_, FetchService>,
    position: usize,
    key: &PartitionKey,
    requested: &RequestedPartition,
) -> Result<DerivedPartitionReader, ErrorCode> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    let partition = incoming.service.locate_derived_partition(&topic, key.index, requested.leader_epoch)?;
    let log = incoming.service.derived_log(&partition).await?;
    if !(0..=log.end()).contains(&requested.offset) {
        // The offset may come from a newer owner, and this error makes the client reset its position. So confirm ownership first.
        partition.shard.shard.prove_ownership().await.map_err(|error| errors::shard_error_code(&error))?;
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let bytes_max = requested.bytes_max.max(0).unsigned_abs();
    Ok(DerivedPartitionReader { position, shard: partition.shard, log, offset: requested.offset, bytes_max })
}

/// Waits until the logs have `bytes_min` bytes for their readers, or until one of the shards stops.
async fn await_records(readers: &[DerivedPartitionReader], bytes_min: u64) {
    while !readers.is_empty() {
        let (mut available, mut events) = (0, Vec::with_capacity(readers.len()));
        for reader in readers {
            // Subscribe before checking the available bytes, so that no append is missed in between.
            let mut appends = reader.log.watch_appends();
            available +=
                reader.log.available_bytes(reader.offset, bytes_min.min(u64::from(reader.bytes_max)));
            let has_stopped = async move {
                tokio::select! { biased;
                    () = reader.shard.shard.terminated() => true,
                    _ = appends.changed() => false,
                }
            };
            events.push(has_stopped.boxed());
        }
        if available >= bytes_min || select_all(events).await.0 {
            return;
        }
    }
}

/// Reads the derived partitions into a response of at most `bytes_max` bytes, of which stored partitions already use `stored_bytes`.
async fn read(
    incoming: &Routed<'_, FetchService>,
    readers: &[DerivedPartitionReader],
    bytes_max: usize,
    stored_bytes: usize,
) -> Vec<PartitionResult> {
    let selection =
        incoming.client.selection().ok().flatten().map(|selection| RequestFilter::new(selection, incoming));
    let (mut results, mut bytes) = (Vec::with_capacity(readers.len()), stored_bytes);
    for reader in readers {
        let bytes_left = bytes_max.saturating_sub(bytes).min(reader.bytes_max as usize);
        let pieces = match (reader.log.read(reader.offset, bytes_left, bytes == 0), &selection) {
            (Some(batch), Some(selection)) => match selection.filter_batch(offsets_topic::ID, batch).await {
                Ok(pieces) => pieces,
                Err(failure) => {
                    results.push(PartitionResult::error(reader.position, failure.error_code()));
                    continue;
                }
            },
            (batch, _) => batch.into_iter().collect(),
        };
        bytes += pieces.iter().map(Bytes::len).sum::<usize>();
        // Get the end offset after the read, so that no returned record lies beyond it.
        let end = reader.log.end();
        results.push(PartitionResult {
            position: reader.position,
            error: ErrorCode::NONE,
            high_watermark: end,
            last_stable_offset: end,
            log_start: 0,
            aborted: Box::default(),
            pieces,
        });
    }
    if !incoming.try_charge_fetched_bytes(bytes - stored_bytes) {
        results.iter_mut().for_each(|result| result.pieces.clear());
    }
    results
}
