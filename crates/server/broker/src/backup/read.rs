//! Reads batches for a backup. Unlike Fetch, it keeps batches without records, reads across segments, and reports how far the
//! log was compacted.

use std::sync::Arc;

use bytes::Bytes;
use klamm_api::backup::{self as api, Failure};
use klamm_shard::{ReadError, ReadLimits};

use super::{Caller, not_leader_failure, partition_id};
use crate::{Operation, Resource};

/// The maximum number of reads in one call. Each may be a request to a remote store.
const READS_PER_CALL_MAX: usize = 128;

pub(super) async fn read(
    caller: &Caller,
    request: api::ReadBatches,
) -> Result<(api::Batches, Vec<Bytes>), Failure> {
    let (service, id) = (&caller.service, partition_id(&request.partition)?);
    let topic = service.local_shards.image.load().topic(id.topic).cloned();
    let Some(topic) = topic else {
        return Ok((api::Batches { is_deleted: true, ..api::Batches::default() }, Vec::new()));
    };
    caller.require(Operation::Read, Resource::Topic(topic.name.as_str()))?;
    let delete_retention_ms = service.configs.tunables().log.with(&topic.configs).delete_retention_ms;
    let located = service.metadata.locate(Arc::clone(&topic), id.index).map_err(|_| not_leader_failure())?;
    let (view, epoch) = located.view_for_end_offset(-1).map_err(|_| not_leader_failure())?;

    let compacted = view.dirty_stats().compacted;
    let (offsets, transactions) = view.offsets_and_transactions();
    let stable = transactions.last_stable_offset(offsets.end).max(offsets.start);
    let from = request.offset.max(offsets.start);
    let end = if request.until < 0 { stable } else { request.until.min(offsets.end) };
    if let Some(lost) = view.lost_offsets(from).filter(|lost| lost.start < end) {
        return Err(Failure::fatal(format!(
            "{}[{}] has lost the offsets {} to {}, so the backup would be incomplete; put the missing segment back, or accept the \
                 loss with `klamm storage salvage`",
            topic.name,
            id.index,
            lost.start,
            lost.end - 1
        )));
    }
    let mut bytes_left = request.bytes_max.min(api::PAYLOAD_BYTES_MAX as u64) as usize;
    let (mut next, mut pieces) = (from, Vec::new());
    for _ in 0..READS_PER_CALL_MAX {
        let is_first = pieces.is_empty();
        if next >= end || (bytes_left == 0 && !is_first) {
            break;
        }
        let fetched = match located
            .shard
            .view
            .read(&view, next, ReadLimits { end, ..ReadLimits::from(bytes_left) }, is_first)
            .await
        {
            Ok(fetched) => fetched,
            Err(ReadError::Storage(reason)) => return Err(Failure::retriable(reason)),
            Err(ReadError::OutOfRange | ReadError::Dropped) => return Err(not_leader_failure()),
        };
        if fetched.bytes == 0 {
            break;
        }
        (next, bytes_left) = (fetched.end, bytes_left.saturating_sub(fetched.bytes));
        pieces.extend(fetched.pieces);
    }
    if view.dirty_stats().compacted != compacted {
        return Err(Failure::retriable("the partition was compacted while it was read"));
    }
    let aborted = if next > from { transactions.aborted(from, next) } else { Vec::new() };
    let aborted = aborted.into_iter().map(|aborted| api::AbortedTransaction {
        producer_id: aborted.producer,
        first_offset: aborted.first_offset,
        last_offset: aborted.last_offset,
    });
    let batches = api::Batches {
        is_deleted: false,
        log_start: offsets.start,
        stable,
        aborted: aborted.collect(),
        compacted,
        leader_epoch: epoch.0,
        delete_retention_ms,
    };
    Ok((batches, pieces))
}
