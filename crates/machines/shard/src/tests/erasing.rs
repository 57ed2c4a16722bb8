//! Tests that an erasure pass loads the extent directories of only those segments in which something was deleted.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use klamm_model::{PartitionId, Slot};
use klamm_partition::Command;
use klamm_store::{
    BatchAt, CompressedSegment, Extent, Merge, MergeKind, SegmentId, SegmentInfo, Segments, ShardStore,
    StorageError, Value,
};

use super::{RunningShard, memory_store, partition, serve};

/// A file size at which a segment of two batches is neither full nor small enough to be joined.
const FILE_BYTES: u64 = 3000;

/// A segment store that counts the extent directories that [`Segments::list_except`] returns.
struct CountingSegments {
    inner: Arc<dyn Segments>,
    directories: AtomicUsize,
}

#[async_trait::async_trait]
impl Segments for CountingSegments {
    fn active_bytes(&self) -> u64 {
        self.inner.active_bytes()
    }
    fn room(&self) -> u64 {
        self.inner.room()
    }
    fn room_owed(&self) -> u64 {
        self.inner.room_owed()
    }
    async fn roll(&self, at: Slot) -> Result<(), StorageError> {
        self.inner.roll(at).await
    }
    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.inner.unsealed()
    }
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError> {
        self.inner.seal(slots, batches).await
    }
    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, StorageError> {
        let segments = self.inner.list_except(skipped).await?;
        self.directories.fetch_add(segments.len(), Ordering::Relaxed);
        Ok(segments)
    }
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError> {
        self.inner.index(id, extent).await
    }
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        self.inner.read(batches).await
    }
    async fn merge(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, StorageError> {
        self.inner.merge(merge, kind).await
    }
    fn replaced(&self) -> Vec<SegmentId> {
        self.inner.replaced()
    }
    async fn delete(&self, id: SegmentId) -> Result<(), StorageError> {
        self.inner.delete(id).await
    }
}

impl CountingSegments {
    /// Runs an erasure pass. Returns the number of segments that it rewrote, and the number of directories that it loaded.
    async fn erase(&self, running: &RunningShard) -> (usize, usize) {
        let rewritten = running.partitions.erase(&running.shard).await.unwrap();
        (rewritten, self.directories.swap(0, Ordering::Relaxed))
    }

    /// Returns the first offset of partition 0 that is still in the store.
    async fn first_stored(&self) -> Option<i64> {
        let extents = self.inner.list().await.unwrap().into_iter().flat_map(|info| info.extents);
        extents.filter(|extent| extent.partition == partition(0)).map(|extent| extent.base_offset).min()
    }
}

async fn delete_records(running: &RunningShard, to: i64) {
    running.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(to) }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn skips_intact_segments() {
    let store = memory_store();
    let counting =
        Arc::new(CountingSegments { inner: Arc::clone(&store.segments), directories: AtomicUsize::new(0) });
    let store = ShardStore { segments: Arc::clone(&counting) as Arc<dyn Segments>, ..store };
    let running = serve(&store, FILE_BYTES, 0).await;
    running.create(2).await;
    for number in 0..30 {
        for index in 0..2 {
            running.write(index, &format!("{number:0>200}")).await;
        }
        assert!(running.shard.checkpoint().await);
    }
    assert_eq!(counting.erase(&running).await, (0, 0));

    delete_records(&running, 3).await;
    assert_eq!(counting.erase(&running).await, (3, 3));
    assert_eq!(counting.first_stored().await, Some(3));
    assert_eq!(counting.erase(&running).await, (0, 0), "rewritten segments are intact");

    // The next owner learns of one deletion from the snapshot, and of one from the journal.
    delete_records(&running, 4).await;
    running.write(1, &format!("{:0>400}", 30)).await;
    assert!(running.shard.checkpoint().await);
    delete_records(&running, 5).await;
    running.shard.stop().await;
    let running = serve(&store, FILE_BYTES, 0).await;
    // The new owner has listed all segments.
    counting.directories.store(0, Ordering::Relaxed);
    assert_eq!(counting.erase(&running).await, (2, 2));
    assert_eq!(counting.first_stored().await, Some(5));
    assert_eq!(running.values(1, 0).await.len(), 31);
}
