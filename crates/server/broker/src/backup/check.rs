//! Verifies a range of a partition for `klamm cluster check`. No records leave the broker.

use std::{ops::Range, time::Duration};

use klamm_api::backup::{self as api, Failure};
use klamm_shard::ReadError;

use super::{Caller, not_leader_failure};
use crate::{Operation, Resource};

/// A call starts no further step after this time, or after `FINDINGS_MAX` findings.
const CALL_TIME_BUDGET: Duration = Duration::from_secs(1);
const FINDINGS_MAX: usize = 100;

pub(super) async fn check(caller: &Caller, request: api::Check) -> Result<api::CheckReply, Failure> {
    let service = &caller.service;
    caller.require(Operation::Describe, Resource::Topic(&request.topic))?;
    let topic = service
        .local_shards
        .image
        .load()
        .topic_named(&request.topic)
        .cloned()
        .ok_or_else(not_leader_failure)?;
    let located = service.metadata.locate(topic, request.partition).map_err(|_| not_leader_failure())?;
    let (view, _) = located.view_for_end_offset(-1).map_err(|_| not_leader_failure())?;
    let end = request.end.min(view.watermarks().high_watermark);
    let mut checked = api::CheckReply { next: request.offset, end, ..api::CheckReply::default() };
    let range =
        |offsets: Range<i64>| api::InclusiveOffsetRange { first: offsets.start, last: offsets.end - 1 };
    let deadline = service.env.clock.monotonic() + CALL_TIME_BUDGET;
    while checked.next < end && checked.damaged.len() + checked.lost.len() < FINDINGS_MAX {
        let step = match located.shard.view.check(&view, checked.next).await {
            Ok(step) => step,
            // Return the progress so far. The next call starts at this offset, hits the error again, and reports it.
            Err(_) if checked.next > request.offset => break,
            Err(ReadError::Storage(reason)) => return Err(Failure::retriable(reason)),
            Err(ReadError::OutOfRange | ReadError::Dropped) => return Err(not_leader_failure()),
        };
        checked.next = step.next;
        checked.bytes += step.bytes;
        checked.lost.extend(step.lost.map(range));
        checked.damaged.extend(step.damaged.into_iter().map(range));
        if service.env.clock.monotonic() >= deadline {
            break;
        }
    }
    Ok(checked)
}
