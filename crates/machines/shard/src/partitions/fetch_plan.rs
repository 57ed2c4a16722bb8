//! Chooses the batches of a fetch response across its partitions, before any of them is read.
//!
//! Partitions are served in the order of the request, and the first batch of the first partition that has one always fits (KIP-74).
//! A store that interleaves partitions gives each of them a small share only. The rest of the response goes to the batches that are
//! first in the store's files, so that a consumer of many partitions moves through the files once, in large reads.

use std::{cmp::Reverse, collections::BinaryHeap};

use klamm_model::{Offset, Slot};
use klamm_store::{BatchAt, Place, SegmentError};

use super::{
    PartitionView, Partitions,
    read::{Fetched, Located, ReadError, Room, fitting, unreadable},
};

/// The shares of all partitions together are this part of what a response may have from stores.
const SHARES_DIVISOR: usize = 4;
/// Once there are enough batches to fill the response, no more index entries than these are decoded to have a choice.
const INDEX_ENTRIES_MAX: usize = 32 << 10;
/// A look-up counts as at least so many entries.
const INDEX_ENTRIES_MIN: usize = 128;

/// What a fetch asks of one partition.
pub struct PartitionRead<'a> {
    /// The shard that has the partition.
    pub partitions: &'a Partitions,
    /// The partition.
    pub view: &'a PartitionView,
    /// The first batch is the one that contains this offset.
    pub offset: Offset,
    /// No batch from this offset on.
    pub end: Offset,
    /// The partition's limit (`partition_max_bytes`).
    pub bytes_max: usize,
}

/// What is left of a response's limits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub(super) bytes: usize,
    pub(super) stored_bytes: usize,
    /// Whether the first batch is exempt from the limits.
    pub(super) at_least_one: bool,
}

/// The stored batches of one partition that may be in the response.
pub(super) struct Candidates {
    /// The partition's index in the fetch.
    pub(super) number: usize,
    batches: Vec<BatchAt>,
    /// How many of them are chosen; at least one.
    count: usize,
}

/// What is read with one call of a store.
pub(super) struct StoreRead<'a> {
    pub(super) partitions: &'a Partitions,
    pub(super) candidates: Vec<Candidates>,
}

/// The batches of a response.
pub(super) struct Plan<'a> {
    /// For each partition; None if its batches are still to be read, or if there was no room for them.
    pub(super) results: Vec<Option<Result<Fetched, ReadError>>>,
    pub(super) store_reads: Vec<StoreRead<'a>>,
    /// The partition whose first batch is exempt from the limits.
    pub(super) first: Option<usize>,
}

impl PartitionRead<'_> {
    pub(super) fn room(&self, left: Budget) -> Room {
        Room { bytes: left.bytes.min(self.bytes_max), stored_bytes: left.stored_bytes, end: self.end }
    }
}

impl Budget {
    pub(super) fn spend(&mut self, bytes: usize, stored_bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.stored_bytes = self.stored_bytes.saturating_sub(stored_bytes);
    }

    /// How much may still come from stores.
    fn for_stores(self) -> usize {
        self.bytes.min(self.stored_bytes)
    }
}

impl Candidates {
    pub(super) fn chosen(&self) -> &[BatchAt] {
        &self.batches[..self.count]
    }

    /// Where the first batch that is not chosen lies. It sorts in the order of the store's files.
    fn next_position(&self) -> Option<(Slot, u64)> {
        self.batches.get(self.count).map(|batch| match batch.place {
            Place::Segment { id, position } => (id.first, position),
            Place::Journal { key, at } => (key.slot, u64::from(at)),
        })
    }
}

impl<'a> Plan<'a> {
    /// Takes what is in memory, and looks the rest up in indexes.
    pub(super) async fn new(reads: &[PartitionRead<'a>], budget: Budget) -> Self {
        let share = budget.for_stores() / SHARES_DIVISOR / reads.len().max(1);
        let mut plan =
            Self { results: Vec::with_capacity(reads.len()), store_reads: Vec::new(), first: None };
        let mut interleaved: Vec<StoreRead<'a>> = Vec::new();
        let (mut left, mut is_full) = (budget, false);
        let (mut spare_bytes, mut index_entries) = (0_usize, 0_usize);
        for (number, read) in reads.iter().enumerate() {
            let (partitions, view, offset) = (read.partitions, read.view, read.offset);
            let at_least_one = budget.at_least_one && plan.first.is_none();
            let room = read.room(if is_full { Budget { stored_bytes: 0, ..left } } else { left });
            let result = match partitions.locate(view, offset, room, at_least_one).await {
                Ok(Located::Done(result)) => result,
                Ok(Located::Stored { batches, .. }) if batches.is_empty() => {
                    // A response that is nearly full is not worth an index read for each further partition.
                    is_full |= left.for_stores() < budget.for_stores() / SHARES_DIVISOR;
                    plan.results.push(None);
                    continue;
                }
                Ok(Located::Stored { batches, decoded }) => {
                    let is_interleaved = partitions.segments.is_interleaved();
                    let count = if is_interleaved { fitting(&batches, share).max(1) } else { batches.len() };
                    let bytes = total_bytes(&batches[..count]);
                    left.spend(bytes, bytes);
                    spare_bytes += total_bytes(&batches[count..]);
                    index_entries += decoded.max(INDEX_ENTRIES_MIN);
                    is_full |= spare_bytes >= left.for_stores() && index_entries >= INDEX_ENTRIES_MAX;
                    let candidates = Candidates { number, batches, count };
                    let same_shard =
                        interleaved.iter().position(|other| std::ptr::eq(other.partitions, partitions));
                    match same_shard {
                        Some(at) => interleaved[at].candidates.push(candidates),
                        None => {
                            let list = if is_interleaved { &mut interleaved } else { &mut plan.store_reads };
                            list.push(StoreRead { partitions, candidates: vec![candidates] });
                        }
                    }
                    plan.first = plan.first.or(Some(number));
                    plan.results.push(None);
                    continue;
                }
                Err(error @ SegmentError::Io(_)) => Err(unreadable(view, offset, &error)),
                // The segment was replaced, or may be healed.
                Err(_) => partitions.read(view, offset, room, at_least_one).await,
            };
            if let Ok(fetched) = &result
                && fetched.bytes > 0
            {
                left.spend(fetched.bytes, fetched.stored_bytes);
                plan.first = plan.first.or(Some(number));
            }
            plan.results.push(Some(result));
        }
        distribute(&mut interleaved, left.for_stores());
        plan.store_reads.append(&mut interleaved);
        plan
    }
}

fn total_bytes(batches: &[BatchAt]) -> usize {
    batches.iter().map(|batch| batch.bytes as usize).sum()
}

/// Divides `bytes` among shards by their numbers of partitions: positions in different shards can't be compared.
fn distribute(shards: &mut [StoreRead<'_>], mut bytes: usize) {
    let mut partitions: usize = shards.iter().map(|shard| shard.candidates.len()).sum();
    for shard in shards {
        let own = shard.candidates.len();
        let bytes_max = bytes - bytes / partitions * (partitions - own);
        bytes -= choose_in_file_order(&mut shard.candidates, bytes_max);
        partitions -= own;
    }
}

/// Chooses more batches, those first that are first in the files. Returns their bytes, at most `bytes_max`.
fn choose_in_file_order(all: &mut [Candidates], bytes_max: usize) -> usize {
    let entry = |at: usize, candidates: &Candidates| Some(Reverse((candidates.next_position()?, at)));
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
