//! Prefetches the index and the first blocks of the segment part that a reader needs next. The block cache does its own read-ahead within a
//! blob. In retained journal entries, only the index shows where a partition continues.

use std::sync::Arc;

use klamm_model::Offset;
use klamm_store::{
    BatchAt, Extent, SegmentId, flatten,
    index::{block_bytes, check_block, decode_block},
};

use crate::{
    BlockCache, RemoteShard,
    blocks::ReadRequest,
    part_stores::PartStores,
    parts::{BATCH_GAP_BYTES_MAX, Part, byte_range},
    table::StoredSegment,
};

/// The bytes of one partition that are loaded ahead in a segment with retained entries.
const RETAINED_PREFETCH_BYTES: u64 = 12 << 20;
/// The most runs among those bytes. Each can take a get.
const RETAINED_PREFETCH_RUNS: usize = 12;
/// The number of runs that are loaded before a reader reaches such a segment.
const NEXT_SEGMENT_PREFETCH_RUNS: usize = 4;

/// Starts to load up to `runs_max` leading runs of adjacent batches, each from its part.
fn prefetch_runs(
    (cache, stores): (&Arc<BlockCache>, &PartStores),
    stored: &StoredSegment,
    batches: &[BatchAt],
    runs_max: usize,
) {
    let runs = batches.chunk_by(|batch, next| {
        let end = byte_range(batch).end;
        (end..=end + BATCH_GAP_BYTES_MAX).contains(&byte_range(next).start)
    });
    let mut bytes = 0;
    for run in runs.take(runs_max) {
        let (start, end) = (byte_range(&run[0]).start, byte_range(&run[run.len() - 1]).end);
        let Ok(part) = stored.part_at(start).map(|number| &stored.parts[number]) else { return };
        let range = start - part.start..part.bytes.min(end - part.start);
        let (store, name) = (stores.store(&part.blob_name), stores.name(&part.blob_name));
        if part.is_entry() {
            cache.prefetch_at_least(store, &name, (range, RETAINED_PREFETCH_BYTES - bytes), part.bytes);
        } else {
            cache.prefetch(store, &name, range, part.bytes);
        }
        bytes += end - start;
        if bytes >= RETAINED_PREFETCH_BYTES {
            return;
        }
    }
}

impl RemoteShard {
    /// Loads a whole part with one get. Errors are ignored, because the caller gets them again when it reads the batches.
    pub(crate) async fn load_into_cache(&self, Part { blob_name, bytes, .. }: &Part) {
        let request = ReadRequest { range: 0..*bytes, within: 0..*bytes, total: *bytes };
        let _ =
            self.cache.read(self.part_stores.store(blob_name), &self.segment_name(blob_name), request).await;
    }

    /// Starts to load the first of these batches of an extent. Returns false unless their segment has retained entries.
    pub(crate) fn prefetch_retained(&self, batches: &[BatchAt]) -> bool {
        let stored = batches.first().and_then(|first| self.table.lock().get(first.segment()?).ok());
        let Some(stored) = stored.filter(|stored| stored.has_retained_entries()) else { return false };
        prefetch_runs((&self.cache, &self.part_stores), &stored, batches, RETAINED_PREFETCH_RUNS);
        true
    }

    /// Starts the prefetch in the background. Errors are ignored, because the reader gets them again on its own read.
    pub(crate) fn spawn_prefetch(&self, id: SegmentId, extent: Extent, from: Offset) {
        let Ok(stored) = self.table.lock().get(id) else { return };
        if stored.parts.last().is_none_or(|part| self.log.is_local(&self.segment_name(&part.blob_name))) {
            return;
        }
        if let Some(batch) = self.locate_without_index(&stored, &extent) {
            return prefetch_runs((&self.cache, &self.part_stores), &stored, &[batch], 1);
        }
        let (cache, stores, index) =
            (Arc::clone(&self.cache), self.part_stores.clone(), Arc::clone(&self.index));
        let index_name = self.index_name(&stored.blob_name);
        tokio::spawn(async move {
            let range = extent.index_at..extent.index_at + block_bytes(&extent);
            let request = ReadRequest { within: range.clone(), range, total: stored.index_bytes };
            let block = flatten(cache.read(&index, &index_name, request).await.ok()?);
            check_block(&extent, &block, stored.data_bytes).ok()?;
            let batches = decode_block(id, &block);
            let batches = &batches[batches.partition_point(|batch| batch.last_offset < from)..];
            let runs_max = if stored.has_retained_entries() { NEXT_SEGMENT_PREFETCH_RUNS } else { 1 };
            prefetch_runs((&cache, &stores), &stored, batches, runs_max);
            Some(())
        });
    }
}
