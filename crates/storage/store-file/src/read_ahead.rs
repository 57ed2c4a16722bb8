//! Loads a partition's next batches from merged segments into the page cache, several chunks at a time. The kernel can't do this, because
//! a partition continues in the next file, and not in the bytes that follow.
//!
//! Invariant: read-ahead is only a hint. It ignores errors, which the consumer's own read reports, and keeps only verified index blocks.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_store::{BatchAt, Extent, Place, SegmentId, index};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{FileStore, read::ReadCaches, shared::Shared};

/// An extent is divided into chunks of this size, counted from its start.
const CHUNK_BYTES: u64 = 1 << 20;
/// The most chunks that a store loads at a time. Each needs a buffer.
const CONCURRENT_CHUNKS_MAX: usize = 4;
/// Hints are dropped while this many chunks are waiting or loading.
const QUEUED_CHUNKS_MAX: usize = 64;
/// The most requested chunks that are remembered. Consumers that stop leave some behind.
const REQUESTED_CHUNKS_MAX: usize = 4096;

/// The chunks that a store is reading ahead.
pub(crate) struct ReadAheadQueue {
    /// The segment and position of each chunk that was requested, and that its consumer has not reached yet.
    requested: Mutex<BTreeSet<(SegmentId, u64)>>,
    queued: Arc<Semaphore>,
    loading: Semaphore,
}

impl Default for ReadAheadQueue {
    fn default() -> Self {
        Self {
            requested: Mutex::default(),
            queued: Arc::new(Semaphore::new(QUEUED_CHUNKS_MAX)),
            loading: Semaphore::new(CONCURRENT_CHUNKS_MAX),
        }
    }
}

/// A part of an extent in a merged segment.
struct Chunk {
    id: SegmentId,
    extent: Extent,
    range: Range<u64>,
}

/// Divides an extent of a merged segment, whose batches directly precede its index block. The last chunk includes that block.
fn chunks(id: SegmentId, extent: Extent) -> impl Iterator<Item = Chunk> {
    let batches = extent.index_at.saturating_sub(extent.bytes)..extent.index_at;
    batches.step_by(CHUNK_BYTES as usize).map(move |start| {
        let is_last = start + CHUNK_BYTES >= extent.index_at;
        let end = if is_last { extent.index_at + index::block_bytes(&extent) } else { start + CHUNK_BYTES };
        Chunk { id, extent, range: start..end }
    })
}

impl Chunk {
    fn key(&self) -> (SegmentId, u64) {
        (self.id, self.range.start)
    }

    /// Reads the chunk, and caches its index block if it has one. Returns None if the chunk was skipped or can't be read.
    async fn load(&self, queue: &ReadAheadQueue, shared: &Shared, caches: &ReadCaches) -> Option<()> {
        let _permit = queue.loading.acquire().await.ok()?;
        if !queue.requested.lock().contains(&self.key()) {
            return None;
        }
        let (file, start) = shared.catalog.lock().locate(self.id, self.extent.index_at);
        let (file, range) = (
            caches.open(shared, file).await.ok()?,
            self.range.start.checked_sub(start)?..self.range.end - start,
        );
        let bytes = file.read_ranges(std::slice::from_ref(&range)).await.ok()?.pop()?;
        if self.range.end > self.extent.index_at {
            let block = bytes.get((self.extent.index_at - self.range.start) as usize..)?;
            index::check_block(&self.extent, block, self.extent.index_at - start).ok()?;
            // A slice would pin the whole chunk.
            caches.cache_index_block(self.id, &self.extent, Bytes::copy_from_slice(block));
        }
        Some(())
    }
}

impl FileStore {
    /// See [`klamm_store::Segments::read_ahead`].
    pub(crate) fn start_read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], mut bytes: u64) {
        let Place::Segment { id, position } = last.place else { return };
        let reached = (id, position + u64::from(last.bytes));
        let merged = extents.iter().take_while(|(id, _)| id.generation > 0);
        let mut requested = self.read_ahead_queue.requested.lock();
        if requested.len() >= REQUESTED_CHUNKS_MAX {
            requested.clear();
        }
        for chunk in merged.flat_map(|(id, extent)| chunks(*id, *extent)) {
            if chunk.key() < reached {
                requested.remove(&chunk.key());
                continue;
            }
            if bytes == 0 {
                return;
            }
            bytes = bytes.saturating_sub(chunk.range.end - chunk.range.start);
            let Ok(permit) = Arc::clone(&self.read_ahead_queue.queued).try_acquire_owned() else { return };
            if requested.insert(chunk.key()) {
                let (queue, shared, caches) =
                    (Arc::clone(&self.read_ahead_queue), Arc::clone(&self.shared), Arc::clone(&self.reader));
                tokio::spawn(async move {
                    let _permit = permit;
                    chunk.load(&queue, &shared, &caches).await;
                });
            }
        }
    }
}

#[test]
fn chunks_cover_an_extent_and_its_index_block() {
    use klamm_model::{PartitionId, Slot, TopicId};
    let ranges = |bytes: u64| -> Vec<(u64, u64)> {
        let extent = Extent {
            partition: PartitionId { topic: TopicId([1; 16]), index: 0 },
            base_offset: 0,
            last_offset: 0,
            max_timestamp: 0,
            age_from_ms: None,
            bytes,
            batches: 1,
            index_at: 7 + bytes,
        };
        let id = SegmentId { first: Slot(0), generation: 1 };
        chunks(id, extent).map(|chunk| (chunk.range.start - 7, chunk.range.end - 7)).collect()
    };
    assert_eq!(ranges(CHUNK_BYTES), [(0, CHUNK_BYTES + 68)]);
    assert_eq!(ranges(CHUNK_BYTES + 1), [(0, CHUNK_BYTES), (CHUNK_BYTES, CHUNK_BYTES + 69)]);
}
