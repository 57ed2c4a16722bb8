//! Reads batches from segments on this broker's own disk, bypassing the block cache. The page cache serves repeated reads, so the block
//! cache would only copy more, and read whole blocks for single batches.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_store::{
    BatchAt, Extent, Place, Value, flatten,
    index::{block_bytes, check_block},
};

use crate::{RemoteShard, parts::BlobName, table::StoredSegment};

/// An index of up to this size is read whole. Of a larger one, an index block of up to this size is read alone.
const SMALL_INDEX_BYTES_MAX: u64 = 128 << 10;

/// The byte ranges to read from one part of a segment.
#[derive(Default)]
struct PartRead {
    /// For each range, the index of its batch in the caller's list.
    indexes: Vec<usize>,
    ranges: Vec<Range<u64>>,
}

impl RemoteShard {
    /// Reads and verifies one partition's block of the large index `name` from the local disk. With many partitions, the whole index is
    /// larger than one partition's batches. Returns `None` if the caller should read through the block cache.
    pub(crate) async fn read_local_index_block(
        &self,
        stored: &StoredSegment,
        name: &Arc<str>,
        extent: &Extent,
    ) -> Option<Bytes> {
        let bytes = block_bytes(extent);
        if stored.index_bytes <= SMALL_INDEX_BYTES_MAX || bytes > SMALL_INDEX_BYTES_MAX {
            return None;
        }
        if let Some(block) = self.cache.excerpt(name, extent.index_at) {
            return Some(block);
        }
        let range = extent.index_at..extent.index_at + bytes;
        let value = self.index.read_local(name, std::slice::from_ref(&range)).await?.pop()?;
        // A slice would pin the read buffer.
        let block = Bytes::copy_from_slice(&flatten(value));
        check_block(extent, &block, stored.data_bytes).ok()?;
        self.cache.insert_excerpt(name, extent.index_at, block.clone());
        Some(block)
    }

    /// Reads batches from the local disk, with one call for each part. Returns `None` if any batch can't be read this way. The caller then
    /// reads through the block cache, and that path repairs or reports the problem.
    pub(crate) async fn read_local(&self, batches: &[BatchAt]) -> Option<Vec<Value>> {
        let mut requests = BTreeMap::<BlobName, PartRead>::new();
        let mut last: Option<Arc<StoredSegment>> = None;
        for (index, batch) in batches.iter().enumerate() {
            if let Place::Segment { id, position } = batch.place {
                let known = last.take().filter(|stored| stored.info.id == id);
                let stored = last.insert(known.or_else(|| self.table.lock().get(id).ok())?);
                let part = &stored.parts[stored.part_at(position).ok()?];
                let (request, start) =
                    (requests.entry(part.blob_name.clone()).or_default(), position - part.start);
                request.indexes.push(index);
                request.ranges.push(start..start + u64::from(batch.bytes));
            }
        }
        if requests.is_empty() {
            return None;
        }
        let mut values = vec![Value::new(); batches.len()];
        for (part, request) in requests {
            let read = self.log.read_local(&self.segment_name(&part), &request.ranges).await?;
            for (index, value) in request.indexes.into_iter().zip(read) {
                values[index] = value;
            }
        }
        let mut entries = BTreeMap::new();
        for (batch, value) in batches.iter().zip(&mut values) {
            if batch.segment().is_none() {
                *value = self.read_from_journal(batch, &mut entries).await.ok()?;
            }
        }
        Some(values)
    }
}
