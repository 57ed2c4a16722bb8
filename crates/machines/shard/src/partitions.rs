//! The published state of a partition shard. Fetches read it and never enter the shard's queue. Each partition has its own lock, which is
//! held only for lookups, never across I/O.

mod check;
mod combining;
mod compacting;
mod erasure;
mod fetch;
mod fetch_plan;
mod file_size;
mod held;
mod memory;
mod partition;
mod policy;
mod read;
mod retention;
pub(crate) mod scatter;
mod state;
mod tail_size;
mod view;
mod waiters;

use std::sync::Arc;

use foldhash::HashMap;
use klamm_model::{PartitionId, Slot, TopicId};
use klamm_partition::ProducerCounts;
use klamm_store::{KeepOf, Segments, Tiering};
use parking_lot::{Mutex, RwLock};

pub use check::DamageCheckStep;
pub use compacting::{Compacted, CompactionPlan, DirtyStats};
pub use erasure::EraseError;
pub use erasure::LiveOffsets;
pub use fetch::{read_partitions, reserve_and_read_partitions};
pub use fetch_plan::PartitionRead;
pub use file_size::grown_file_bytes;
pub use held::SegmentMetrics;
pub use memory::{PRODUCER_BYTES, RecordsMemory};
pub use partition::{PartitionView, Watermarks};
pub use read::{Fetched, ReadError, ReadLimits, TimestampQuery, are_batches_intact};
pub use view::PartitionsView;
pub use waiters::{ChangeTracker, Waiter};

/// The partitions of a shard as readers see them. They contain only durable records.
pub struct Partitions {
    views: RwLock<HashMap<PartitionId, Arc<PartitionView>>>,
    segments: Arc<dyn Segments>,
    segment_metrics: Mutex<SegmentMetrics>,
    /// The compaction pass in progress, if any.
    compaction_pass: Mutex<Option<compacting::CompactionPass>>,
    erasure: Mutex<erasure::ErasureState>,
    /// They include the producers whose first batch is not durable yet.
    producer_counts: Mutex<ProducerCounts>,
    tail_size: Mutex<tail_size::TailSize>,
    share: Mutex<Option<memory::ShareWatch>>,
    /// The oldest slot that a fetch has gathered from scattered places of a file, since [`crate::Reorderer`] last asked.
    scattered_read: Mutex<Option<Slot>>,
}

impl Partitions {
    /// Creates an empty set of partitions, and the view through which a shard updates it. Up to `tail_bytes` of the newest batches stay in
    /// memory.
    pub fn new(segments: Arc<dyn Segments>, tail_bytes: usize) -> (Arc<Self>, PartitionsView) {
        let (views, segment_metrics, compaction_pass, erasure, producer_counts) = Default::default();
        let (tail_size, share, scattered_read) = Default::default();
        let partitions = Arc::new(Self {
            views,
            segments,
            segment_metrics,
            compaction_pass,
            erasure,
            producer_counts,
            tail_size,
            share,
            scattered_read,
        });
        (Arc::clone(&partitions), PartitionsView::new(partitions, tail_bytes))
    }

    /// Returns a partition, or None if the shard has no partition with this id.
    pub fn get(&self, id: PartitionId) -> Option<Arc<PartitionView>> {
        self.views.read().get(&id).cloned()
    }

    /// Returns the number of producers that the shard has state for in a topic, once for each partition.
    pub fn producer_count(&self, topic: TopicId) -> usize {
        self.producer_counts.lock().of(topic)
    }

    /// Copies sealed segments to the far (remote) tier, and deletes from the near tier the segments that `keep` does not retain there. Only
    /// the storage class `tiered` has two tiers.
    pub async fn tier(&self, cluster: [u8; 16], keep: &KeepOf<'_>) -> Result<(), ReadError> {
        let tiering = Tiering { cluster, keep, check: read::is_batch_intact };
        self.segments.tier(tiering).await.map_err(|error| ReadError::Storage(error.to_string()))
    }

    /// Has the `shard` of these partitions shrink its tail, if that grew for lagging consumers and is no longer written, or if
    /// other shards now need a part of its memory.
    pub fn shrink_idle_tail(&self, shard: &crate::Shard<klamm_partition::Partitions>, steady_ms: i64) {
        let has_less_memory = self.share.lock().as_mut().is_some_and(memory::ShareWatch::has_shrunk);
        if self.tail_size.lock().expire(steady_ms) || has_less_memory {
            // The empty request wakes the shard.
            shard.expedite();
        }
    }

    /// Returns and forgets the oldest slot that a fetch has gathered from scattered places of a file.
    pub(crate) fn take_scattered_read(&self) -> Option<Slot> {
        self.scattered_read.lock().take()
    }

    /// Returns the size of the segments and of their live data, as of the cleaner's last check.
    pub fn segment_metrics(&self) -> SegmentMetrics {
        *self.segment_metrics.lock()
    }
}
