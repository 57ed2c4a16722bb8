//! Chooses the batches of a fetch response across its partitions, before any of them is read.
//!
//! Partitions are served in the order of the request, and the first batch of the first partition that has one always fits (KIP-74). If a
//! store interleaves partitions in its files, each partition is guaranteed only a small share. The rest of the response goes to the batches
//! that come first in the files, so that a consumer of many partitions passes through the files once, in large reads. A merged segment
//! is sorted by partition, so a partition takes all that fits from it.

use std::{cmp::Reverse, collections::BinaryHeap};

use klamm_model::{Offset, Slot};
use klamm_store::{BatchAt, Place, StorageError};

use super::{
    PartitionView, Partitions,
    read::{Fetched, LocatedBatches, ReadError, ReadLimits, count_fitting_batches, report_unreadable},
};

/// The guaranteed shares of all partitions add up to the response's budget for stored bytes, divided by this.
const GUARANTEED_SHARES_DIVISOR: usize = 4;
/// Once there are enough candidate batches to fill the response, planning stops reading indexes after this many decoded entries.
const DECODED_INDEX_ENTRIES_MAX: usize = 32 << 10;
/// The minimum number of entries that each index lookup counts toward `DECODED_INDEX_ENTRIES_MAX`.
const CHARGED_ENTRIES_PER_LOOKUP_MIN: usize = 128;

/// The part of a fetch request that concerns one partition.
pub struct PartitionRead<'a> {
    /// The partitions of the shard that has this partition.
    pub partitions: &'a Partitions,
    /// The partition to read.
    pub view: &'a PartitionView,
    /// The fetch offset. The first batch returned is the one that contains it.
    pub offset: Offset,
    /// The exclusive end of the read: no batch that starts at or after this offset is returned.
    pub end: Offset,
    /// The partition's limit (`partition_max_bytes`).
    pub bytes_max: usize,
}

/// The remaining byte limits of a fetch response.
#[derive(Debug, Clone, Copy)]
pub(super) struct FetchBudget {
    pub(super) bytes: usize,
    pub(super) stored_bytes: usize,
    /// Whether the first batch is exempt from the limits.
    pub(super) at_least_one: bool,
}

/// The stored batches of one partition that may be in the response.
pub(super) struct CandidateBatches {
    /// The partition's index in the fetch.
    pub(super) read_index: usize,
    batches: Vec<BatchAt>,
    /// The number of leading `batches` that are chosen for the response; at least one.
    count: usize,
}

/// The batches that one call to a store reads, for one or more partitions of a shard.
pub(super) struct StoreRead<'a> {
    pub(super) partitions: &'a Partitions,
    pub(super) candidates: Vec<CandidateBatches>,
}

/// The batches that were chosen for a fetch response.
pub(super) struct FetchPlan<'a> {
    /// Each partition's result; None if its batches must still be read, or did not fit into the response.
    pub(super) results: Vec<Option<Result<Fetched, ReadError>>>,
    pub(super) store_reads: Vec<StoreRead<'a>>,
    /// The index of the partition whose first batch is exempt from the limits.
    pub(super) first: Option<usize>,
}

impl PartitionRead<'_> {
    pub(super) fn limits(&self, remaining: FetchBudget) -> ReadLimits {
        ReadLimits {
            bytes: remaining.bytes.min(self.bytes_max),
            stored_bytes: remaining.stored_bytes,
            end: self.end,
        }
    }
}

impl FetchBudget {
    pub(super) fn spend(&mut self, bytes: usize, stored_bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.stored_bytes = self.stored_bytes.saturating_sub(stored_bytes);
    }

    /// Returns the number of bytes that may still be read from stores.
    fn store_bytes_left(self) -> usize {
        self.bytes.min(self.stored_bytes)
    }
}

impl CandidateBatches {
    pub(super) fn chosen(&self) -> &[BatchAt] {
        &self.batches[..self.count]
    }

    /// Returns the position of the first batch that is not chosen yet.
    fn next_position(&self) -> Option<(Slot, u64)> {
        self.batches.get(self.count).map(position_of)
    }
}

/// Returns a batch's position. Positions sort in the order of the store's files.
pub(super) fn position_of(batch: &BatchAt) -> (Slot, u64) {
    match batch.place {
        Place::Segment { id, position } => (id.first, position),
        Place::Journal { key, at } => (key.slot, u64::from(at)),
    }
}

impl<'a> FetchPlan<'a> {
    /// Plans a response. Batches in memory are taken at once, and the others are looked up in indexes.
    pub(super) async fn new(reads: &[PartitionRead<'a>], budget: FetchBudget) -> Self {
        let share = budget.store_bytes_left() / GUARANTEED_SHARES_DIVISOR / reads.len().max(1);
        let mut plan =
            Self { results: Vec::with_capacity(reads.len()), store_reads: Vec::new(), first: None };
        let mut interleaved: Vec<StoreRead<'a>> = Vec::new();
        let (mut remaining, mut is_full) = (budget, false);
        let (mut spare_bytes, mut index_entries) = (0_usize, 0_usize);
        for (read_index, read) in reads.iter().enumerate() {
            let (partitions, view, offset) = (read.partitions, read.view, read.offset);
            let at_least_one = budget.at_least_one && plan.first.is_none();
            let limits =
                read.limits(if is_full { FetchBudget { stored_bytes: 0, ..remaining } } else { remaining });
            let result = match partitions.locate(view, offset, limits, at_least_one).await {
                Ok(LocatedBatches::Done(result)) => result,
                Ok(LocatedBatches::Stored { batches, .. }) if batches.is_empty() => {
                    // A response that is nearly full is not worth an index read for each further partition.
                    is_full |=
                        remaining.store_bytes_left() < budget.store_bytes_left() / GUARANTEED_SHARES_DIVISOR;
                    plan.results.push(None);
                    continue;
                }
                Ok(LocatedBatches::Stored { batches, decoded }) => {
                    let is_interleaved = partitions.segments.is_interleaved();
                    let is_merged = batches[0].segment().is_some_and(|id| id.generation > 0);
                    if is_interleaved && is_merged {
                        partitions.read_ahead(view, &batches, reads.len());
                    }
                    let count = if is_interleaved && !is_merged {
                        count_fitting_batches(&batches, share).max(1)
                    } else {
                        batches.len()
                    };
                    let bytes = total_bytes(&batches[..count]);
                    remaining.spend(bytes, bytes);
                    spare_bytes += total_bytes(&batches[count..]);
                    index_entries += decoded.max(CHARGED_ENTRIES_PER_LOOKUP_MIN);
                    is_full |= spare_bytes >= remaining.store_bytes_left()
                        && index_entries >= DECODED_INDEX_ENTRIES_MAX;
                    let candidates = CandidateBatches { read_index, batches, count };
                    let same_shard =
                        interleaved.iter().position(|other| std::ptr::eq(other.partitions, partitions));
                    match same_shard {
                        Some(at) => interleaved[at].candidates.push(candidates),
                        None => {
                            let list = if is_interleaved { &mut interleaved } else { &mut plan.store_reads };
                            list.push(StoreRead { partitions, candidates: vec![candidates] });
                        }
                    }
                    plan.first = plan.first.or(Some(read_index));
                    plan.results.push(None);
                    continue;
                }
                Err(error @ StorageError::Unavailable(_)) => Err(report_unreadable(view, offset, &error)),
                // The segment was replaced or may be repairable, which a full read handles.
                Err(_) => partitions.read(view, offset, limits, at_least_one).await,
            };
            if let Ok(fetched) = &result
                && fetched.bytes > 0
            {
                remaining.spend(fetched.bytes, fetched.stored_bytes);
                plan.first = plan.first.or(Some(read_index));
            }
            plan.results.push(Some(result));
        }
        distribute_bytes(&mut interleaved, remaining.store_bytes_left());
        plan.store_reads.append(&mut interleaved);
        plan
    }
}

fn total_bytes(batches: &[BatchAt]) -> usize {
    batches.iter().map(|batch| batch.bytes as usize).sum()
}

/// Divides `bytes` among shards in proportion to their numbers of partitions, because positions in different shards can't be compared.
fn distribute_bytes(shards: &mut [StoreRead<'_>], mut bytes: usize) {
    let mut partitions: usize = shards.iter().map(|shard| shard.candidates.len()).sum();
    for shard in shards {
        let own = shard.candidates.len();
        let bytes_max = bytes - bytes / partitions * (partitions - own);
        bytes -= choose_in_file_order(&mut shard.candidates, bytes_max);
        partitions -= own;
    }
}

/// Chooses further batches in the order of their file positions. Returns their total size, which is at most `bytes_max`.
fn choose_in_file_order(all: &mut [CandidateBatches], bytes_max: usize) -> usize {
    let entry = |at: usize, candidates: &CandidateBatches| Some(Reverse((candidates.next_position()?, at)));
    let mut heap: BinaryHeap<_> =
        all.iter().enumerate().filter_map(|(at, candidates)| entry(at, candidates)).collect();
    let mut bytes = 0;
    while let Some(Reverse((_, at))) = heap.pop() {
        let candidates = &mut all[at];
        let next_bytes = candidates.batches[candidates.count].bytes as usize;
        if bytes + next_bytes <= bytes_max {
            bytes += next_bytes;
            candidates.count += 1;
            heap.extend(entry(at, candidates));
        }
    }
    bytes
}
