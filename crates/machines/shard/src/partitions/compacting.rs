//! Compacts partitions while segments are merged. One walk over the shard's segments, from the oldest on, rewrites those in which
//! a batch changes. The cleaner takes a step of the walk when nothing else is due.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::busy;
use klamm_model::{Offset, PartitionId, Slot};
use klamm_partition::Compaction;
use klamm_records::{BatchError, Limits, batches, single, validate};
use klamm_store::{BatchAt, BatchTime, Extent, Rewrite, SegmentId, flatten};
use tokio::sync::oneshot;

use super::{PartitionView, Partitions, ReadError, Room};

/// Read at once to find out whether an extent changes.
const PIECE_BYTES: usize = 1 << 20;

/// Of each partition, up to where it was compacted.
pub type Compacted = Vec<(PartitionId, Offset)>;

/// How much of a partition is new since its last compaction. Only what is in segments counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dirt {
    /// The end of the last compaction.
    pub compacted: Offset,
    /// The end of what is in segments.
    pub sealed_end: Offset,
    /// Bytes before the first of them.
    pub clean_bytes: u64,
    /// Bytes between them.
    pub dirty_bytes: u64,
    /// The time of the first extent or unsealed batch that is not compacted, wall clock.
    pub dirty_since_ms: Option<i64>,
}

impl Dirt {
    /// The part that is new, 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.dirty_bytes + self.clean_bytes).max(1) as f64
    }
}

/// The rules for a partition, and where they change something.
pub struct CompactionPlan {
    rules: Arc<Compaction>,
    /// The offsets of the extents to rewrite, sorted.
    changed: Vec<Range<Offset>>,
}

impl CompactionPlan {
    /// Whether all batches stay as they are.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    /// The first extent from a slot on that has to be rewritten.
    fn next_extent(&self, view: &PartitionView, at: Slot) -> Option<(SegmentId, Extent)> {
        let changes = |extent: &Extent| {
            let next = self.changed.partition_point(|offsets| offsets.end <= extent.base_offset);
            self.changed.get(next).is_some_and(|offsets| offsets.start <= extent.last_offset)
        };
        let state = view.state.lock();
        state.extents.iter_from_slot(at).find(|(_, extent)| changes(extent))
    }
}

fn changes_any(rules: &Compaction, bytes: &Bytes) -> Result<bool, BatchError> {
    for raw in batches(bytes) {
        if rules.compact_batch(&validate(raw?, &Limits::broker())?)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A walk.
pub(super) struct Walk {
    partitions: BTreeMap<PartitionId, CompactionPlan>,
    /// Segments that begin before this slot were looked at.
    at: Slot,
    done: oneshot::Sender<Compacted>,
}

/// Rewrites the batches of a partition.
struct Rewriter(Arc<Compaction>);

impl Rewrite for Rewriter {
    fn rewrite(&self, _: &BatchAt, bytes: &Bytes) -> Result<Option<Bytes>, String> {
        let batch = single(bytes).and_then(|raw| validate(raw, &Limits::broker()));
        batch.and_then(|batch| self.0.compact_batch(&batch)).map_err(|error| error.to_string())
    }

    fn is_empty(&self, bytes: &Bytes) -> bool {
        single(bytes).is_ok_and(|raw| raw.header().record_count == 0)
    }

    /// ListOffsets must not find the timestamps of removed records. An empty batch keeps its age for retention.
    fn time(&self, batch: &BatchAt, bytes: &Bytes) -> BatchTime {
        match (single(bytes), batch.time.age_from_ms()) {
            (Ok(raw), Some(age_ms)) if raw.header().record_count == 0 => BatchTime::of(-1, age_ms),
            (Ok(raw), Some(age_ms)) => BatchTime::of(raw.header().max_timestamp, age_ms),
            _ => batch.time,
        }
    }
}

impl PartitionView {
    /// How much there is to compact.
    pub fn dirt(&self) -> Dirt {
        let state = self.state.lock();
        let clean_bytes = state.extents.bytes_before(state.compacted);
        let mut dirt = Dirt {
            compacted: state.compacted,
            sealed_end: state
                .open
                .front()
                .map_or(state.high_watermark, |batch| batch.base_offset.max(state.log_start)),
            clean_bytes,
            dirty_bytes: state.extents.bytes() - clean_bytes,
            dirty_since_ms: state
                .extents
                .iter_from_offset(state.compacted)
                .find_map(|(_, extent)| extent.age_from_ms),
        };
        let unsealed = state.open.get(state.open_from(state.compacted));
        dirt.dirty_since_ms = dirt.dirty_since_ms.or(unsealed.and_then(|batch| batch.time.age_from_ms()));
        dirt
    }
}

impl Partitions {
    /// The partitions that share batches with a fork or with their source. They can't be compacted.
    pub fn forked(&self) -> BTreeSet<PartitionId> {
        let (mut users, mut forked) = (BTreeMap::new(), BTreeSet::new());
        for view in self.views.read().values() {
            for layer in &view.state.lock().layers {
                if let Some(other) = users.insert(layer.stored_id, view.id) {
                    forked.extend([other, view.id]);
                }
            }
        }
        forked
    }

    /// Finds the extents in which the rules change a batch. This reads the partition's batches only, while a rewrite also copies
    /// those of all other partitions in the segment.
    pub async fn plan_compaction(
        &self,
        view: &PartitionView,
        rules: Arc<Compaction>,
    ) -> Result<CompactionPlan, ReadError> {
        let extents = view.state.lock().extents.clone();
        let mut changed = Vec::new();
        for (_, extent) in extents.iter() {
            let end = rules.until().min(extent.last_offset + 1);
            let mut at = extent.base_offset.max(view.watermarks().log_start);
            while at < end {
                let fetched = self.read(view, at, Room { end, ..Room::from(PIECE_BYTES) }, true).await?;
                at = if fetched.bytes == 0 { end } else { fetched.end };
                let bytes = flatten(fetched.pieces);
                let changes = busy(|| changes_any(&rules, &bytes));
                if changes.map_err(|error| ReadError::Storage(error.to_string()))? {
                    changed.push(extent.base_offset..end);
                    break;
                }
            }
        }
        Ok(CompactionPlan { rules, changed })
    }

    /// Compacts partitions. Gives up to where each was compacted; nothing if the shard was loaded again meanwhile, or a segment
    /// could not be rewritten. Whoever asks wakes the shard, which may be idle.
    pub fn compact(&self, partitions: Vec<(PartitionId, CompactionPlan)>) -> oneshot::Receiver<Compacted> {
        let (done, told) = oneshot::channel();
        let partitions = partitions.into_iter().collect();
        *self.walk.lock() = Some(Walk { partitions, at: Slot(0), done });
        told
    }

    /// The next segments to rewrite, and how. What is in later files than `below` is not touched.
    /// `end_of` gives the end of a segment, if it can be rewritten.
    pub(super) fn next_step(
        &self,
        below: Slot,
        end_of: impl Fn(SegmentId) -> Option<Slot>,
        is_shared: impl Fn(PartitionId) -> bool,
    ) -> Option<Step> {
        let mut walk = self.walk.lock();
        let current = walk.as_mut()?;
        let at = current.at;
        // The next segment of a partition that has something left.
        let next_of = |id: PartitionId, plan: &CompactionPlan| {
            plan.next_extent(&*self.get(id)?, at).map(|(segment, _)| segment)
        };
        // What a fork has, too, must stay as it is. Behind a damaged segment it does not go on.
        current.partitions.retain(|id, compaction| {
            let is_own = |view: Arc<PartitionView>| {
                !view.state.lock().layers.iter().any(|layer| is_shared(layer.stored_id))
            };
            self.get(*id).is_some_and(is_own)
                && next_of(*id, compaction).is_none_or(|segment| end_of(segment).is_some())
        });
        let mut next: Option<(SegmentId, Slot)> = None;
        for (id, compaction) in &current.partitions {
            if let Some(segment) = next_of(*id, compaction)
                && let Some(end) = end_of(segment).filter(|end| *end <= below)
                && next.is_none_or(|(known, _)| segment.first < known.first)
            {
                next = Some((segment, end));
            }
        }
        let Some((segment, end)) = next else {
            let Walk { partitions, at, done } = walk.take().expect("it is there");
            drop(walk);
            let _ = done.send(
                partitions.iter().filter_map(|(id, one)| Some((*id, self.reached(*id, one, at)?))).collect(),
            );
            return None;
        };
        current.at = end;
        let mut rewrite = BTreeMap::<_, Arc<dyn Rewrite>>::new();
        for (id, compaction) in &current.partitions {
            if let Some(view) = self.get(*id) {
                for layer in &view.state.lock().layers {
                    rewrite.insert(layer.stored_id, Arc::new(Rewriter(Arc::clone(&compaction.rules))));
                }
            }
        }
        Some(Step { segment, rewrite })
    }

    /// Up to where a partition was compacted by a walk that came to a slot.
    fn reached(&self, id: PartitionId, plan: &CompactionPlan, at: Slot) -> Option<Offset> {
        let (left, until) = (plan.next_extent(&*self.get(id)?, at), plan.rules.until());
        Some(left.map_or(until, |(_, extent)| extent.base_offset.min(until)))
    }

    /// The walk can't go on.
    pub(super) fn break_off(&self) {
        *self.walk.lock() = None;
    }
}

/// What a walk does next.
pub(super) struct Step {
    pub(super) segment: SegmentId,
    pub(super) rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
}
