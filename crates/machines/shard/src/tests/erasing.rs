//! A pass of erasure loads the directories of only those segments in which something was deleted.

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
    BatchAt, CompressedSegment, Extent, Merge, SegmentError, SegmentId, SegmentInfo, Segments, ShardStore,
    Value,
};

use super::{Served, memory, partition, serve};

/// A segment of two batches is neither full nor small enough to be joined.
const FILE_BYTES: u64 = 3000;

/// Counts the directories that [`Segments::list_except`] returns.
struct Counting {
    inner: Arc<dyn Segments>,
    directories: AtomicUsize,
}

#[async_trait::async_trait]
impl Segments for Counting {
    fn active_bytes(&self) -> u64 {
        self.inner.active_bytes()
    }
    fn room(&self) -> u64 {
        self.inner.room()
    }
    fn room_owed(&self) -> u64 {
        self.inner.room_owed()
    }
    async fn roll(&self, at: Slot) -> Result<(), SegmentError> {
        self.inner.roll(at).await
    }
    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.inner.unsealed()
    }
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, SegmentError> {
        self.inner.seal(slots, batches).await
    }
    async fn list(&self) -> Result<Vec<SegmentInfo>, SegmentError> {
        self.inner.list().await
    }
    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, SegmentError> {
        let segments = self.inner.list_except(skipped).await?;
        self.directories.fetch_add(segments.len(), Ordering::Relaxed);
        Ok(segments)
    }
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, SegmentError> {
        self.inner.index(id, extent).await
    }
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, SegmentError> {
        self.inner.read(batches).await
    }
    async fn merge(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError> {
        self.inner.merge(merge).await
    }
    fn replaced(&self) -> Vec<SegmentId> {
        self.inner.replaced()
    }
    async fn delete(&self, id: SegmentId) -> Result<(), SegmentError> {
        self.inner.delete(id).await
    }
}

impl Counting {
    /// Runs a pass. Returns how many segments it rewrote, and how many directories it loaded.
    async fn erase(&self, served: &Served) -> (usize, usize) {
        let rewritten = served.partitions.erase(&served.shard).await.unwrap();
        (rewritten, self.directories.swap(0, Ordering::Relaxed))
    }

    /// The first offset of partition 0 that the store has.
    async fn first_stored(&self) -> Option<i64> {
        let extents = self.list().await.unwrap().into_iter().flat_map(|info| info.extents);
        extents.filter(|extent| extent.partition == partition(0)).map(|extent| extent.base_offset).min()
    }
}

async fn delete_records(served: &Served, to: i64) {
    served.shard.submit_one(Command::MoveLogStart { partition: partition(0), to: Some(to) }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn skips_intact_segments() {
    let store = memory();
    let counting =
        Arc::new(Counting { inner: Arc::clone(&store.segments), directories: AtomicUsize::new(0) });
    let store = ShardStore { segments: Arc::clone(&counting) as Arc<dyn Segments>, ..store };
    let served = serve(&store, FILE_BYTES, 0).await;
    served.create(2).await;
    for number in 0..30 {
        for index in 0..2 {
            served.write(index, &format!("{number:0>200}")).await;
        }
        assert!(served.shard.checkpoint().await);
    }
    assert_eq!(counting.erase(&served).await, (0, 0));

    delete_records(&served, 3).await;
    assert_eq!(counting.erase(&served).await, (3, 3));
    assert_eq!(counting.first_stored().await, Some(3));
    assert_eq!(counting.erase(&served).await, (0, 0), "rewritten segments are intact");

    // The next owner learns of one deletion from the snapshot, and of one from the journal.
    delete_records(&served, 4).await;
    served.write(1, &format!("{:0>400}", 30)).await;
    assert!(served.shard.checkpoint().await);
    delete_records(&served, 5).await;
    served.shard.stop().await;
    let served = serve(&store, FILE_BYTES, 0).await;
    assert_eq!(counting.erase(&served).await, (2, 2));
    assert_eq!(counting.first_stored().await, Some(5));
    assert_eq!(served.values(1, 0).await.len(), 31);
}
