//! Prefetches the index and the first blocks of the segment part that a reader needs next. The block cache does its own read-ahead within a
//! part.

use std::sync::Arc;

use klamm_model::Offset;
use klamm_store::{
    BatchAt, Extent, Place, SegmentId, flatten,
    index::{block_bytes, check_block, decode_block},
};

use crate::{RemoteShard, blocks::ReadRequest, segments::part_name};

fn position(batch: &BatchAt) -> Option<u64> {
    match batch.place {
        Place::Segment { position, .. } => Some(position),
        Place::Journal { .. } => None,
    }
}

impl RemoteShard {
    /// Starts the prefetch in the background. Errors are ignored, because the reader gets them again on its own read.
    pub(crate) fn spawn_prefetch(&self, id: SegmentId, extent: Extent, from: Offset) {
        let Ok(stored) = self.table.lock().get(id) else { return };
        if stored.parts.last().is_none_or(|part| self.log.is_local(&self.segment_name(&part.blob_name))) {
            return;
        }
        let (cache, log, index) = (Arc::clone(&self.cache), Arc::clone(&self.log), Arc::clone(&self.index));
        let (folder, index_name) = (self.folder.clone(), self.index_name(&stored.blob_name));
        tokio::spawn(async move {
            let range = extent.index_at..extent.index_at + block_bytes(&extent);
            let request = ReadRequest { within: range.clone(), range, total: stored.index_bytes };
            let block = flatten(cache.read(&index, &index_name, request).await.ok()?);
            check_block(&extent, &block, stored.data_bytes).ok()?;
            let batches = decode_block(id, &block);
            let batches = &batches[batches.partition_point(|batch| batch.last_offset < from)..];
            let start = position(batches.first()?)?;
            let part = &stored.parts[stored.part_at(start).ok()?];
            let inside = batches.iter().take_while(|batch| position(batch) < Some(part.end()));
            let bytes: u64 = inside.map(|batch| u64::from(batch.bytes)).sum();
            let range = start - part.start..part.bytes.min(start - part.start + bytes);
            cache.prefetch(&log, &part_name(&folder, &part.blob_name), range, part.bytes);
            Some(())
        });
    }
}
