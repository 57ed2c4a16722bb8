//! Physically removes the bytes of deleted batches from the store, however little space that frees.
//!
//! Invariant: a segment with deleted batches has an index entry that no partition needs. So no erasure state has to survive a restart, and
//! a segment without deleted batches is never rewritten here. An intact segment has no such entry, so an erasure pass skips it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_model::{Offset, PartitionId, Slot, TopicId};
use klamm_partition::{Layer, Partitions as Machine, layers};
use klamm_store::{BatchAt, CompressedSegment, Place, SegmentId, StorageError};
use tokio::sync::oneshot;

use super::Partitions;
use crate::Shard;

/// The placeholder id under which an index lists a batch of a deleted partition. No real topic has this id.
const DELETED_PARTITION_ID: PartitionId = PartitionId { topic: TopicId([0; 16]), index: i32::MAX };

/// The reason that deleted records could not be erased from the store.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// A checkpoint that the erasure needs has failed. See [`Shard::checkpoint`].
    #[error("no checkpoint was made: the store is full or does not respond, or the shard changed its owner")]
    Checkpoint,
    /// A segment could not be rewritten. The shard logs the cause.
    #[error("a segment was not rewritten")]
    Merge,
    /// A segment's index can't be read.
    #[error(transparent)]
    Segment(#[from] StorageError),
}

/// The offset ranges that partitions and their forks still need, keyed by the partition id under which segments store them.
#[derive(Default)]
pub struct LiveOffsets(BTreeMap<PartitionId, Vec<Range<Offset>>>);

impl LiveOffsets {
    /// Returns the offsets that the partitions of a shard need.
    pub fn of(machine: &Machine) -> Self {
        let mut live = Self::default();
        for (id, partition) in machine.iter() {
            live.add(&layers::all(&partition.layers, id), partition.log_start_offset);
        }
        live
    }

    fn add(&mut self, layers: &[Layer], log_start: Offset) {
        let mut start = log_start;
        for layer in layers {
            self.0.entry(layer.stored_id).or_default().push(start..layer.end);
            start = layer.end;
        }
    }

    fn overlaps(&self, stored: PartitionId, first: Offset, last: Offset) -> bool {
        self.0.get(&stored).into_iter().flatten().any(|live| live.start <= last && first < live.end)
    }

    fn covers(&self, stored: PartitionId, first: Offset, last: Offset) -> bool {
        self.0.get(&stored).into_iter().flatten().any(|live| live.start <= first && last < live.end)
    }

    /// Returns true if a segment has any of these offsets.
    pub fn needs(&self, segment: &CompressedSegment) -> bool {
        let mut extents = segment.extents.iter();
        extents.any(|(_, extent)| self.overlaps(extent.partition, extent.base_offset, extent.last_offset))
    }
}

/// The erasure state that the shard's task and [`Partitions::erase`] share.
#[derive(Default)]
pub(super) struct ErasureState {
    /// Unsealed batches that their partition has deleted, with their stored ids. A fork may still use them.
    pub(super) orphans: Vec<(PartitionId, BatchAt)>,
    /// The segments in which every extent is completely needed by some partition. A segment leaves this set as soon as any partition
    /// deletes an offset in it, under that partition's lock.
    pub(super) intact: BTreeSet<SegmentId>,
    /// True if no segment was replaced since the last erasure pass. A remote store retains replaced segments until the next checkpoint.
    pub(super) is_checkpointed: bool,
    pub(super) queue: Option<RewriteQueue>,
}

/// The segments that an erasure pass still has to rewrite.
pub(super) struct RewriteQueue {
    /// The queued segments, sorted.
    segments: Vec<SegmentId>,
    is_damaged: bool,
    /// Signaled when all segments are rewritten, and dropped if one of them can't be.
    done: oneshot::Sender<()>,
}

fn is_below_slot(batch: &BatchAt, end: Slot) -> bool {
    matches!(batch.place, Place::Journal { key, .. } if key.slot < end)
}

impl ErasureState {
    /// Adds one orphaned batch below `end`, if there is one, to a journal file's sorted batches. This marks the segment for erasure.
    pub(super) fn mark_orphans(&self, end: Slot, batches: &mut Vec<(PartitionId, BatchAt)>) {
        let key = |(id, batch): &(PartitionId, BatchAt)| (*id, batch.base_offset);
        let mut orphans = self.orphans.iter().filter(|(_, batch)| is_below_slot(batch, end));
        let unlisted = orphans.find(|orphan| batches.binary_search_by_key(&key(orphan), key).is_err());
        if let Some((_, batch)) = unlisted {
            let at = batches.partition_point(|(id, _)| *id < DELETED_PARTITION_ID);
            batches.insert(at, (DELETED_PARTITION_ID, *batch));
        }
    }

    pub(super) fn sealed(&mut self, end: Slot) {
        self.orphans.retain(|(_, batch)| !is_below_slot(batch, end));
    }

    /// Returns the next segment to rewrite, once the previous one is done. A merge may have replaced a segment since it was queued, so
    /// `holder` returns the segment that now contains a slot, and whether it is damaged.
    pub(super) fn next_segment_to_rewrite(
        &mut self,
        holder: impl Fn(Slot) -> Option<(SegmentId, bool)>,
    ) -> Option<SegmentId> {
        let queue = self.queue.as_mut()?;
        while let Some(queued) = queue.segments.pop() {
            let Some((id, is_damaged)) = holder(queued.first) else { continue };
            queue.segments.truncate(queue.segments.partition_point(|other| other.first < id.first));
            if !is_damaged {
                return Some(id);
            }
            queue.is_damaged = true;
        }
        if let Some(queue) = self.queue.take().filter(|queue| !queue.is_damaged) {
            let _ = queue.done.send(());
        }
        None
    }
}

impl Partitions {
    /// Removes from the store of `shard` all batches that were deleted before the call. Returns the number of segments that had any.
    ///
    /// # Errors
    /// If deleted batches may remain in the store. The call can be retried.
    pub async fn erase(&self, shard: &Shard<Machine>) -> Result<usize, EraseError> {
        if self.journal_has_deleted_batches() && !shard.checkpoint().await {
            return Err(EraseError::Checkpoint);
        }
        let intact: Vec<SegmentId> = self.erasure.lock().intact.iter().copied().collect();
        let (segments, mut damage) = (self.segments.list_except(&intact).await?, None);
        let (live, mut queue) = (self.live_offsets(), Vec::new());
        for segment in &segments {
            match self.has_deleted_batches(segment, &live).await {
                Ok(true) => queue.push(segment.id),
                Ok(false) | Err(StorageError::Absent(_)) => {}
                Err(error @ (StorageError::Damaged(..) | StorageError::TooNew(..))) => damage = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        let count = queue.len();
        if count > 0 {
            // The newest segment can't be rewritten while the journal needs it, so make a checkpoint first.
            let newest = segments.last().map(|segment| &segment.id).max(intact.last());
            if queue.last() == newest && !shard.checkpoint().await {
                return Err(EraseError::Checkpoint);
            }
            let (done, rewritten) = oneshot::channel();
            self.erasure.lock().queue = Some(RewriteQueue { segments: queue, is_damaged: false, done });
            shard.wait_until_durable().await.map_err(|_| EraseError::Merge)?;
            tokio::select! { biased;
                rewritten = rewritten => rewritten.map_err(|_| EraseError::Merge)?,
                () = shard.terminated() => return Err(EraseError::Merge),
            }
        }
        let is_checkpointed = std::mem::replace(&mut self.erasure.lock().is_checkpointed, true);
        if shard.is_remote() && !is_checkpointed && !shard.checkpoint().await {
            self.erasure.lock().is_checkpointed = false;
            return Err(EraseError::Checkpoint);
        }
        damage.map_or(Ok(count), |error| Err(error.into()))
    }

    /// Returns true if the store rejects records for lack of space.
    pub fn is_disk_full(&self) -> bool {
        self.segments.pressure().is_some_and(|pressure| pressure.is_full)
    }

    /// Seals the journal of `shard` if it has deleted batches, so that merges can free their space. Returns false if sealing failed.
    pub async fn seal_if_deleted_batches(&self, shard: &Shard<Machine>) -> bool {
        !self.journal_has_deleted_batches() || shard.checkpoint().await
    }

    fn journal_has_deleted_batches(&self) -> bool {
        let has_orphans = !self.erasure.lock().orphans.is_empty();
        has_orphans
            || self.views.read().values().any(|view| {
                let state = view.state.lock();
                state.unsealed_index_at(state.log_start) > 0
            })
    }

    fn live_offsets(&self) -> LiveOffsets {
        let mut live = LiveOffsets::default();
        for view in self.views.read().values() {
            let state = view.state.lock();
            live.add(&state.layers, state.log_start);
        }
        live
    }

    /// Returns true if a segment has deleted batches. It reads an index only for an extent in which a log starts or a fork's layer ends.
    async fn has_deleted_batches(
        &self,
        segment: &CompressedSegment,
        live: &LiveOffsets,
    ) -> Result<bool, StorageError> {
        for (_, extent) in segment.extents.iter() {
            let (stored, first, last) = (extent.partition, extent.base_offset, extent.last_offset);
            if live.covers(stored, first, last) {
                continue;
            }
            if !live.overlaps(stored, first, last) {
                return Ok(true);
            }
            let batches = self.segments.index(segment.id, &extent).await?;
            if batches.iter().any(|batch| !live.overlaps(stored, batch.base_offset, batch.last_offset)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[test]
fn a_pass_follows_replaced_segments_and_reports_damaged_ones() {
    let merged = SegmentId { first: Slot(10), generation: 1 };
    for is_damaged in [false, true] {
        let segments = [0, 10, 20, 30].map(|first| SegmentId::sealed(Slot(first))).to_vec();
        let (done, mut receiver) = oneshot::channel();
        let mut erasure = ErasureState {
            queue: Some(RewriteQueue { segments, is_damaged: false, done }),
            ..ErasureState::default()
        };
        let holder = |slot: Slot| match slot.0 {
            0 => Some((SegmentId::sealed(slot), is_damaged)),
            10 | 20 => Some((merged, false)),
            _ => None,
        };
        let rewritten: Vec<_> = std::iter::from_fn(|| erasure.next_segment_to_rewrite(holder)).collect();
        assert_eq!(rewritten, [merged, SegmentId::sealed(Slot(0))][..if is_damaged { 1 } else { 2 }]);
        assert_eq!(receiver.try_recv().is_ok(), !is_damaged);
    }
}
