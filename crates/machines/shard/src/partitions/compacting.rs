//! Compacts partitions by merging their segments. A compaction pass goes through the shard's segments from the oldest on, and rewrites
//! those in which a batch changes. The cleaner runs the next step of the pass when no other job is due.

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

use super::{PartitionView, Partitions, ReadError, ReadLimits};

/// The number of bytes that one read requests while checking whether compaction changes an extent.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// The result of a compaction pass: for each partition, the exclusive end of its compacted offsets.
pub type Compacted = Vec<(PartitionId, Offset)>;

/// The clean (compacted) and dirty (not yet compacted) parts of a partition. The byte counts include only sealed segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DirtyStats {
    /// The exclusive end of the compacted offsets.
    pub compacted: Offset,
    /// The exclusive end of the offsets that are in sealed segments.
    pub sealed_end: Offset,
    /// The bytes of the batches before `compacted`.
    pub clean_bytes: u64,
    /// The bytes of the batches between `compacted` and `sealed_end`.
    pub dirty_bytes: u64,
    /// The wall-clock time of the first extent or unsealed batch that is not compacted, in milliseconds.
    pub dirty_since_ms: Option<i64>,
}

impl DirtyStats {
    /// Returns the dirty ratio: the dirty share of the sealed bytes, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.dirty_bytes + self.clean_bytes).max(1) as f64
    }
}

/// A partition's compaction rules, and the extents in which they change a batch.
pub struct CompactionPlan {
    rules: Arc<Compaction>,
    /// The offset ranges of the extents to rewrite, sorted.
    changed: Vec<Range<Offset>>,
}

impl CompactionPlan {
    /// Returns true if compaction changes no batch.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }

    /// Returns the first extent, from slot `at` on, that must be rewritten.
    fn next_extent_to_rewrite(&self, view: &PartitionView, at: Slot) -> Option<(SegmentId, Extent)> {
        let changes = |extent: &Extent| {
            let next = self.changed.partition_point(|offsets| offsets.end <= extent.base_offset);
            self.changed.get(next).is_some_and(|offsets| offsets.start <= extent.last_offset)
        };
        let state = view.state.lock();
        state.extents.iter_from_slot(at).find(|(_, extent)| changes(extent))
    }
}

fn changes_any_batch(rules: &Compaction, bytes: &Bytes) -> Result<bool, BatchError> {
    for raw in batches(bytes) {
        if rules.compact_batch(&validate(raw?, &Limits::broker())?)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A compaction pass in progress over a shard's segments.
pub(super) struct CompactionPass {
    partitions: BTreeMap<PartitionId, CompactionPlan>,
    /// The pass has processed all segments that start before this slot.
    at: Slot,
    done: oneshot::Sender<Compacted>,
}

/// Applies a partition's compaction rules to its batches during a merge.
struct CompactionRewriter(Arc<Compaction>);

impl Rewrite for CompactionRewriter {
    fn rewrite(&self, _: &BatchAt, bytes: &Bytes) -> Result<Option<Bytes>, Box<dyn std::error::Error>> {
        let batch = single(bytes).and_then(|raw| validate(raw, &Limits::broker()));
        Ok(self.0.compact_batch(&batch?)?)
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
    /// Returns the sizes and offsets of the partition's compacted and uncompacted parts.
    pub fn dirty_stats(&self) -> DirtyStats {
        let state = self.state.lock();
        let clean_bytes = state.extents.bytes_before(state.compacted);
        let mut stats = DirtyStats {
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
        let unsealed = state.open.get(state.unsealed_index_at(state.compacted));
        stats.dirty_since_ms = stats.dirty_since_ms.or(unsealed.and_then(|batch| batch.time.age_from_ms()));
        stats
    }
}

impl Partitions {
    /// Returns the partitions that share batches with a fork or with their source. They can't be compacted.
    pub fn ids_with_shared_batches(&self) -> BTreeSet<PartitionId> {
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

    /// Returns the forks that must get their own copy of their inherited batches, because they or another partition with these batches
    /// are to be compacted.
    pub fn forks_that_block_compaction(
        &self,
        is_compacted: impl Fn(PartitionId) -> bool,
    ) -> BTreeSet<PartitionId> {
        // For each stored id, the partitions that use it, and whether each has inherited it.
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for view in self.views.read().values() {
            let state = view.state.lock();
            for (position, layer) in state.layers.iter().rev().enumerate() {
                users.entry(layer.stored_id).or_default().push((view.id, position > 0));
            }
        }
        let blocked = users
            .into_values()
            .filter(|users| users.len() > 1 && users.iter().any(|(id, _)| is_compacted(*id)));
        blocked.flatten().filter_map(|(id, is_fork)| is_fork.then_some(id)).collect()
    }

    /// Finds the extents in which the rules change a batch. This reads the partition's batches only, while a rewrite also copies
    /// those of the partitions that share its part.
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
                let fetched = self
                    .read(view, at, ReadLimits { end, ..ReadLimits::from(READ_CHUNK_BYTES) }, true)
                    .await?;
                at = if fetched.bytes == 0 { end } else { fetched.end };
                let bytes = flatten(fetched.pieces);
                let changes = busy(|| changes_any_batch(&rules, &bytes));
                if changes.map_err(|error| ReadError::Storage(error.to_string()))? {
                    changed.push(extent.base_offset..end);
                    break;
                }
            }
        }
        Ok(CompactionPlan { rules, changed })
    }

    /// Starts a compaction pass. The receiver gets the offset up to which each partition was compacted. It fails if the shard is reloaded
    /// or a segment can't be rewritten. The caller must wake the shard, which may be idle.
    pub fn compact(&self, partitions: Vec<(PartitionId, CompactionPlan)>) -> oneshot::Receiver<Compacted> {
        let (done, receiver) = oneshot::channel();
        let partitions = partitions.into_iter().collect();
        *self.compaction_pass.lock() = Some(CompactionPass { partitions, at: Slot(0), done });
        receiver
    }

    /// Advances the compaction pass, and returns the next segment to rewrite. Segments that end after `below` are left alone. `mergeable_end_slot`
    /// returns a segment's end slot if the segment can be rewritten.
    pub(super) fn next_compaction_step(
        &self,
        below: Slot,
        end_of: impl Fn(SegmentId) -> Option<Slot>,
        is_shared: impl Fn(PartitionId) -> bool,
    ) -> Option<CompactionStep> {
        let mut pass = self.compaction_pass.lock();
        let current = pass.as_mut()?;
        let at = current.at;
        // Finds the next segment in which a partition has an extent to rewrite.
        let next_of = |id: PartitionId, plan: &CompactionPlan| {
            plan.next_extent_to_rewrite(&*self.get(id)?, at).map(|(segment, _)| segment)
        };
        // Drop the partitions that share batches with a fork, which must not change, and those whose next segment is damaged.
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
                && next.is_none_or(|(earliest, _)| segment.first < earliest.first)
            {
                next = Some((segment, end));
            }
        }
        let Some((segment, end)) = next else {
            let CompactionPass { partitions, at, done } = pass.take().expect("a pass is in progress");
            drop(pass);
            let _ = done.send(
                partitions
                    .iter()
                    .filter_map(|(id, partition_plan)| {
                        Some((*id, self.compacted_until(*id, partition_plan, at)?))
                    })
                    .collect(),
            );
            return None;
        };
        current.at = end;
        let mut rewrite = BTreeMap::<_, Arc<dyn Rewrite>>::new();
        for (id, compaction) in &current.partitions {
            if let Some(view) = self.get(*id).filter(|_| next_of(*id, compaction) == Some(segment)) {
                for layer in &view.state.lock().layers {
                    rewrite
                        .insert(layer.stored_id, Arc::new(CompactionRewriter(Arc::clone(&compaction.rules))));
                }
            }
        }
        Some(CompactionStep { segment, rewrite })
    }

    /// Returns the offset up to which a partition is compacted, once the pass has reached slot `at`.
    fn compacted_until(&self, id: PartitionId, plan: &CompactionPlan, at: Slot) -> Option<Offset> {
        let (left, until) = (plan.next_extent_to_rewrite(&*self.get(id)?, at), plan.rules.until());
        Some(left.map_or(until, |(_, extent)| extent.base_offset.min(until)))
    }

    /// Aborts the compaction pass in progress, if any.
    pub(super) fn abort_compaction(&self) {
        *self.compaction_pass.lock() = None;
    }
}

/// One step of a compaction pass: a segment, and the rewriter of each partition that changes in it.
pub(super) struct CompactionStep {
    pub(super) segment: SegmentId,
    pub(super) rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
}
