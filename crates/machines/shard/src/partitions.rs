//! The published state of a partition shard. Fetches read it and never enter the shard's queue. Each partition has
//! its own lock, which is held only for look-ups, never across I/O.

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
mod state;
mod view;
mod waiters;

use std::{collections::HashMap, sync::Arc};

use klamm_model::PartitionId;
use klamm_store::{KeepOf, Segments, Tiering};
use parking_lot::{Mutex, RwLock};

pub use check::CheckStep;
pub use compacting::{Compacted, CompactionPlan, Dirt};
pub use erasure::EraseError;
pub(crate) use erasure::LiveOffsets;
pub use fetch::read_partitions;
pub use fetch_plan::PartitionRead;
pub use file_size::grown_file_bytes;
pub use held::SegmentFigures;
pub use memory::RecordsMemory;
pub use partition::{PartitionView, Watermarks};
pub use read::{Fetched, ReadError, Room, TimestampQuery, are_batches_intact};
pub use view::PartitionsView;
pub use waiters::Waiter;

/// The readers' side of a partition shard.
pub struct Partitions {
    views: RwLock<HashMap<PartitionId, Arc<PartitionView>>>,
    segments: Arc<dyn Segments>,
    figures: Mutex<SegmentFigures>,
    /// What is being compacted.
    walk: Mutex<Option<compacting::Walk>>,
    erasure: Mutex<erasure::Erasure>,
}

impl Partitions {
    /// The readers' side and the view that fills it. `tail_bytes`: how much of the newest data stays in memory.
    pub fn new(segments: Arc<dyn Segments>, tail_bytes: usize) -> (Arc<Self>, PartitionsView) {
        let (views, figures, walk, erasure) = Default::default();
        let partitions = Arc::new(Self { views, segments, figures, walk, erasure });
        (Arc::clone(&partitions), PartitionsView::new(partitions, tail_bytes))
    }

    /// A partition; None if the shard has none of that id.
    pub fn get(&self, id: PartitionId) -> Option<Arc<PartitionView>> {
        self.views.read().get(&id).cloned()
    }

    /// Brings complete segments to the far store, and lets the near one forget what `keep` does not want there. Only the storage
    /// class `tiered` has two stores.
    pub async fn tier(&self, cluster: [u8; 16], keep: &KeepOf<'_>) -> Result<(), ReadError> {
        let tiering = Tiering { cluster, keep, check: read::is_whole };
        self.segments.tier(tiering).await.map_err(|error| ReadError::Storage(error.to_string()))
    }

    /// What the segments take, and how much of it is live, as of the last look for something to clean up.
    pub fn figures(&self) -> SegmentFigures {
        *self.figures.lock()
    }
}
