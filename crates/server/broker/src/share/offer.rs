//! Reads the records that a leader offers to a member. It also finds the offsets to skip: control batches, aborted transactions and
//! compaction gaps.

use std::ops::Range;

use bytes::Bytes;
use klamm_model::Offset;
use klamm_partition::AbortedTransaction;
use klamm_records::BatchHeader;
use klamm_shard::{Fetched, ReadError, ReadLimits};

use super::{cursor::OfferCandidates, leading::LeaderPartition};
use crate::fetch::batches::batches;

/// The maximum number of reads of a partition for one offer. The available records may be scattered over the log.
const READS_PER_OFFER_MAX: usize = 64;

/// The number of records and bytes that still fit into the response.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseBudget {
    pub(super) records: i64,
    pub(super) bytes: usize,
    pub(super) stored_bytes: usize,
    /// Whether the acquired records may end inside a batch (KIP-1206). Otherwise the whole last batch is offered.
    pub(super) splits_batches: bool,
    /// True until the first record is offered. The first batch is returned even if it exceeds the budget.
    pub(super) is_first_batch: bool,
}

#[derive(Default)]
pub(super) struct Offer {
    pub(super) offered: Vec<Range<Offset>>,
    pub(super) skipped: Vec<Range<Offset>>,
    /// The batches that contain the offered records, each with its offsets.
    pub(super) batches: Vec<(Range<Offset>, Vec<Bytes>)>,
}

fn intersect(ranges: &[Range<Offset>], with: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
    let first = ranges.partition_point(|offsets| offsets.end <= with.start);
    let parts =
        ranges[first..].iter().map(move |offsets| offsets.start.max(with.start)..offsets.end.min(with.end));
    parts.take_while(|part| !part.is_empty())
}

fn is_deliverable_batch(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let is_of = |transaction: &AbortedTransaction| {
        transaction.producer == header.producer_id
            && (transaction.first_offset..transaction.last_offset).contains(&header.base_offset)
    };
    let is_aborted = header.attributes.is_transactional() && aborted.iter().any(is_of);
    header.record_count > 0 && !header.attributes.is_control() && !is_aborted
}

/// Reads the batches that cover `offsets`, within the budget.
async fn read(
    leading: &LeaderPartition,
    offsets: Range<Offset>,
    log_end: Offset,
    budget: &ResponseBudget,
) -> Result<Fetched, ReadError> {
    let LeaderPartition { partitions, view, .. } = leading;
    let room = ReadLimits { bytes: budget.bytes, stored_bytes: budget.stored_bytes, end: offsets.end };
    let fetched = partitions.read(view, offsets.start, room, budget.is_first_batch).await?;
    if fetched.bytes > 0 || !budget.is_first_batch {
        return Ok(fetched);
    }
    // Compaction has removed all of these offsets. Read the next batch to find where the gap ends.
    partitions.read(view, offsets.start, ReadLimits { end: log_end, ..ReadLimits::from(0) }, true).await
}

impl Offer {
    pub(super) async fn read(
        leading: &LeaderPartition,
        candidates: &OfferCandidates,
        (log_end, reads_committed): (Offset, bool),
        budget: &mut ResponseBudget,
    ) -> Result<Self, ReadError> {
        let transactions = reads_committed.then(|| leading.view.transactions());
        let (mut offer, mut at, mut left) = (Self::default(), 0, budget.records.min(candidates.locks_free));
        for _ in 0..READS_PER_OFFER_MAX {
            let Some(next) = intersect(&candidates.ranges, at..log_end).next().filter(|_| left > 0) else {
                break;
            };
            at = next.start;
            let fetched =
                match read(leading, at..next.end.min(at.saturating_add(left)), log_end, budget).await {
                    Ok(fetched) if fetched.bytes > 0 => fetched,
                    // Retention has advanced the log start offset, or the partition has moved away. The next round finds out which.
                    Ok(_) | Err(ReadError::OutOfRange) => break,
                    Err(error) if offer.offered.is_empty() && offer.skipped.is_empty() => return Err(error),
                    Err(_) => break,
                };
            budget.bytes = budget.bytes.saturating_sub(fetched.bytes);
            budget.stored_bytes = budget.stored_bytes.saturating_sub(fetched.stored_bytes);
            let aborted = transactions.as_ref().map(|all| all.aborted(at, fetched.end)).unwrap_or_default();
            for batch in batches(fetched.pieces) {
                let Some(header) = batch.header().filter(|_| left > 0) else { break };
                let offsets = header.base_offset.max(at)..header.next_offset();
                let is_wanted = is_deliverable_batch(&header, &aborted);
                offer.skip(intersect(
                    &candidates.ranges,
                    at..if is_wanted { offsets.start } else { offsets.end },
                ));
                at = offsets.end;
                if is_wanted {
                    let count = offer.add(
                        intersect(&candidates.ranges, offsets.clone()),
                        left,
                        budget.splits_batches,
                    );
                    offer.batches.extend((count > 0).then(|| (offsets, batch.pieces())));
                    (left, budget.records) = (left - count, budget.records - count);
                    budget.is_first_batch &= count == 0;
                }
            }
        }
        Ok(offer)
    }

    fn skip(&mut self, ranges: impl Iterator<Item = Range<Offset>>) {
        for offsets in ranges {
            match self.skipped.last_mut() {
                Some(last) if last.end == offsets.start => last.end = offsets.end,
                _ => self.skipped.push(offsets),
            }
        }
    }

    /// Adds offset ranges of one batch to the offer. Returns the number of offsets added.
    fn add(&mut self, parts: impl Iterator<Item = Range<Offset>>, left: i64, splits_batches: bool) -> i64 {
        let mut count = 0;
        for mut part in parts {
            if splits_batches {
                part.end = part.end.min(part.start.saturating_add(left - count));
            }
            count += part.end - part.start;
            self.offered.extend(Some(part).filter(|part| !part.is_empty()));
        }
        count
    }

    /// Returns the size of the batches that contain the offered records.
    pub(super) fn bytes(&self) -> usize {
        self.batches.iter().flat_map(|(_, pieces)| pieces).map(Bytes::len).sum()
    }

    /// Returns the bytes of the batches that contain at least one acquired record.
    pub(super) fn into_acquired_batches(self, acquired: &[(Range<Offset>, i16)]) -> Vec<Bytes> {
        let acquired: Vec<_> = acquired.iter().map(|(offsets, _)| offsets.clone()).collect();
        let wanted = self
            .batches
            .into_iter()
            .filter(|(offsets, _)| intersect(&acquired, offsets.clone()).next().is_some());
        wanted.flat_map(|(_, pieces)| pieces).collect()
    }
}
