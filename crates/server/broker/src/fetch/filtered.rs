//! Reads the records that match a client's filter, and skips the others.
//!
//! Records keep their offsets and transactions. A client advances even if nothing matches: skipped offsets at the end of a read are
//! returned as a batch with only a transaction marker, which clients don't show. An empty batch would not do, because librdkafka treats
//! ten responses of only empty batches as an error, and kafkajs advances only past a record.

use bytes::Bytes;
use klamm_env::offload;
use klamm_filter::{Filter, Picked};
use klamm_model::Offset;
use klamm_records::{BatchError, BatchHeader, ControlType, DecompressCap, RecordIter, decompress};
use klamm_shard::{Fetched, PartitionView, Partitions, ReadError, ReadLimits};

use crate::fetch::{
    batches::{StoredBatch, batches, gap_batch},
    filter_pools::FilterMemoryPools,
};

/// The number of bytes that are read at a time. The task yields between two reads.
const SCAN_STEP_BYTES: usize = 1 << 20;

/// A client's record filter, and how it is applied to batches.
pub(crate) struct FetchFilter {
    filter: Filter,
    /// Whether a batch with a matching record is returned whole.
    whole_batches: bool,
}

/// The result of a filtered read.
pub(crate) struct FilteredRead {
    /// The matching batches. `fetched.end` is the first offset that was not scanned.
    pub(crate) fetched: Fetched,
    /// Whether any record matched.
    pub(crate) has_records: bool,
}

/// The part of a partition that a filtered read scans.
pub(crate) struct ScanRange {
    /// The first offset that was not scanned yet.
    pub(crate) from: Offset,
    /// The offset that the client asked for. It is below `from` if an earlier read of the same fetch found no match.
    pub(crate) requested: Offset,
    pub(crate) room: ReadLimits,
    /// Whether the first match is returned even if it exceeds `room`.
    pub(crate) at_least_one: bool,
}

impl FetchFilter {
    pub(crate) fn new(filter: Filter, whole_batches: bool) -> Self {
        Self { filter, whole_batches }
    }

    /// Reads until the response is full, the log ends, or `budget` uncompressed bytes were scanned.
    pub(crate) async fn read(
        &self,
        pools: &FilterMemoryPools,
        partitions: &Partitions,
        view: &PartitionView,
        range: ScanRange,
        mut budget: usize,
    ) -> Result<FilteredRead, ReadError> {
        let ScanRange { from, requested, room, at_least_one } = range;
        let mut selected = Fetched { end: from, ..Fetched::default() };
        let (mut returned_end, mut has_records, mut unyielded_bytes) = (requested, false, 0);
        while budget > 0 {
            let step = ReadLimits {
                bytes: room.bytes.saturating_sub(selected.bytes).min(SCAN_STEP_BYTES),
                stored_bytes: room.stored_bytes.saturating_sub(selected.stored_bytes).min(SCAN_STEP_BYTES),
                ..room
            };
            let read = match partitions.read(view, selected.end, step, at_least_one && !has_records).await {
                Ok(read) if read.bytes > 0 => read,
                // An error after the first step stops the read, which returns the records found so far.
                Err(error) if selected.end == from => return Err(error),
                _ => break,
            };
            for batch in batches(read.pieces) {
                let Some(header) = batch.header() else { continue };
                let (whole_bytes, before) = (header.batch_bytes(), budget);
                let picked = self.filtered_pieces(pools, &header, batch, requested, &mut budget).await;
                unyielded_bytes += before - budget;
                if unyielded_bytes > self.filter.inline_bytes_max() {
                    unyielded_bytes = 0;
                    tokio::task::yield_now().await;
                }
                selected.end = header.next_offset();
                let bytes = picked.iter().map(Bytes::len).sum::<usize>();
                if bytes > 0 {
                    returned_end = selected.end;
                    has_records |= !header.attributes.is_control();
                    selected.bytes += bytes;
                    let is_new = read.stored_bytes > 0 || bytes < whole_bytes;
                    selected.stored_bytes += if is_new { bytes } else { 0 };
                    // A read from a store is one allocation. Copy a small part of it, so that the response does not pin the whole
                    // allocation.
                    let is_part = read.stored_bytes > 0 && bytes < read.bytes / 2;
                    let detach = |piece: Bytes| if is_part { Bytes::copy_from_slice(&piece) } else { piece };
                    selected.pieces.extend(picked.into_iter().map(detach));
                }
                if budget == 0 {
                    break;
                }
            }
            tokio::task::yield_now().await;
        }
        add_gap_batches(&mut selected, returned_end);
        Ok(FilteredRead { fetched: selected, has_records })
    }

    /// Filters a batch that is not stored in a partition. Returns its matching records, or else a marker at its last offset.
    pub(crate) async fn filter_batch(&self, pools: &FilterMemoryPools, batch: Bytes) -> Vec<Bytes> {
        let batch = StoredBatch::whole(batch);
        let Some(header) = batch.header() else { return Vec::new() };
        let mut pieces = self.filtered_pieces(pools, &header, batch, header.base_offset, &mut 0).await;
        if pieces.is_empty() {
            pieces.push(gap_batch(header.last_offset(), header.next_offset(), header.partition_leader_epoch));
        }
        pieces
    }

    /// Returns the pieces of a batch that the client gets, from offset `from` on. A large batch is filtered off the I/O threads.
    async fn filtered_pieces(
        &self,
        pools: &FilterMemoryPools,
        header: &BatchHeader,
        batch: StoredBatch,
        from: Offset,
        budget: &mut usize,
    ) -> Vec<Bytes> {
        let payload = batch.payload();
        *budget = budget.saturating_sub(payload.len().max(1));
        if header.record_count == 0 {
            return vec![];
        }
        if header.attributes.is_control() {
            // Readers need to know where an aborted transaction ends.
            let mut markers = RecordIter::new(&payload, header.record_count).flatten();
            let ends_aborted = |key| ControlType::read(key) == Some(ControlType::Abort);
            return match markers.any(|marker| marker.key.is_some_and(ends_aborted)) {
                true => batch.pieces(),
                false => vec![],
            };
        }
        let Ok(codec) = header.attributes.codec() else { return batch.pieces() };
        let inline_bytes_max = self.filter.inline_bytes_max();
        let small = (payload.len() <= inline_bytes_max)
            .then(|| decompress(codec, &payload, DecompressCap::of_bytes(inline_bytes_max)));
        let (plain_bytes, picked) = match small {
            Some(Ok(plain)) => (plain.len(), self.select(header, &plain, from)),
            _ => match Box::pin(pools.decompress(codec, &payload)).await {
                Ok((plain, _memory)) => (plain.len(), self.filter_large_batch(header, &plain, from).await),
                // The batch may have been decompressed up to the cap before the error, so charge that size to the budget.
                Err(error) => (DecompressCap::default().limit_bytes(payload.len()), Err(error)),
            },
        };
        *budget = budget.saturating_sub(plain_bytes.saturating_sub(payload.len()));
        match picked {
            Ok(Picked::Nothing) => vec![],
            Ok(Picked::Some(matching)) => vec![matching],
            // A batch that can't be decoded is returned unfiltered, so that the client reports the error.
            Ok(Picked::All) | Err(_) => batch.pieces(),
        }
    }

    /// Filters a large batch in steps, off the I/O threads. Other clients' jobs run between the steps, and the remaining steps are dropped
    /// if the connection closes.
    async fn filter_large_batch(
        &self,
        header: &BatchHeader,
        plain: &[u8],
        from: Offset,
    ) -> Result<Picked, BatchError> {
        let mut picking = self.filter.pick_in_steps(header, plain, from, self.whole_batches);
        loop {
            if let Some(picked) = offload(|| picking.step()).await {
                return picked;
            }
            tokio::task::yield_now().await;
        }
    }

    fn select(&self, header: &BatchHeader, plain: &[u8], from: Offset) -> Result<Picked, BatchError> {
        match self.whole_batches {
            true if self.filter.is_in(header, plain, from)? => Ok(Picked::All),
            true => Ok(Picked::Nothing),
            false => self.filter.pick(header, plain, from),
        }
    }
}

/// Covers the skipped offsets from `from` to the end of a read with batches that have no data.
fn add_gap_batches(fetched: &mut Fetched, mut from: Offset) {
    while from < fetched.end {
        let end = fetched.end.min(from + i64::from(i32::MAX));
        let gap = gap_batch(from, end, -1);
        fetched.bytes += gap.len();
        fetched.pieces.push(gap);
        from = end;
    }
}
