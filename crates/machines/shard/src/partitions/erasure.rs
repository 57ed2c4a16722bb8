//! Removes the bytes of deleted batches from the store, however little space that frees.
//!
//! Invariant: a segment with deleted batches has an index entry that no partition needs. So nothing has to be remembered across a
//! restart, and a segment without deleted batches is never rewritten here. An intact segment has no such entry, so a pass skips it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_model::{Offset, PartitionId, Slot, TopicId};
use klamm_partition::{Layer, Partitions as Machine};
use klamm_store::{BatchAt, CompressedSegment, Place, SegmentError, SegmentId};
use tokio::sync::oneshot;

use super::Partitions;
use crate::Shard;

/// Indexes list a batch of a deleted partition under this id. No topic has it.
const ORPHANED: PartitionId = PartitionId { topic: TopicId([0; 16]), index: i32::MAX };

/// Why deleted records are still in the store.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// See [`Shard::checkpoint`].
    #[error("no checkpoint was made: the store is full or does not respond, or the shard changed its owner")]
    Checkpoint,
    /// The shard logs the cause.
    #[error("a segment was not rewritten")]
    Merge,
    /// An index can't be read.
    #[error(transparent)]
    Segment(#[from] SegmentError),
}

/// The offsets that partitions and their forks need, by the id under which segments have them.
#[derive(Default)]
pub(crate) struct LiveOffsets(BTreeMap<PartitionId, Vec<Range<Offset>>>);

impl LiveOffsets {
    pub(crate) fn add(&mut self, layers: &[Layer], log_start: Offset) {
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

    pub(crate) fn needs(&self, segment: &CompressedSegment) -> bool {
        let mut extents = segment.extents.iter();
        extents.any(|(_, extent)| self.overlaps(extent.partition, extent.base_offset, extent.last_offset))
    }
}

/// What the shard's task and [`Partitions::erase`] share.
#[derive(Default)]
pub(super) struct Erasure {
    /// Unsealed batches that their partition gave up, with their stored ids. A fork may still have them.
    pub(super) orphans: Vec<(PartitionId, BatchAt)>,
    /// Segments in which each extent is wholly needed by some partition. A segment leaves this set as soon as any partition gives up
    /// an offset in it, under that partition's lock.
    pub(super) intact: BTreeSet<SegmentId>,
    /// Whether no segment was replaced since the last pass. A remote store keeps replaced segments until a checkpoint.
    pub(super) is_checkpointed: bool,
    pub(super) queue: Option<Queue>,
}

/// The rewrites of a pass.
pub(super) struct Queue {
    /// Sorted.
    segments: Vec<SegmentId>,
    is_damaged: bool,
    /// Dropped if one of them is not rewritten.
    done: oneshot::Sender<()>,
}

fn is_below(batch: &BatchAt, end: Slot) -> bool {
    matches!(batch.place, Place::Journal { key, .. } if key.slot < end)
}

impl Erasure {
    /// Adds one orphan below `end` to the sorted batches of a journal file, if there is one.
    pub(super) fn mark_orphans(&self, end: Slot, batches: &mut Vec<(PartitionId, BatchAt)>) {
        let key = |(id, batch): &(PartitionId, BatchAt)| (*id, batch.base_offset);
        let mut orphans = self.orphans.iter().filter(|(_, batch)| is_below(batch, end));
        let unlisted = orphans.find(|orphan| batches.binary_search_by_key(&key(orphan), key).is_err());
        if let Some((_, batch)) = unlisted {
            let at = batches.partition_point(|(id, _)| *id < ORPHANED);
            batches.insert(at, (ORPHANED, *batch));
        }
    }

    pub(super) fn sealed(&mut self, end: Slot) {
        self.orphans.retain(|(_, batch)| !is_below(batch, end));
    }

    /// The next segment to rewrite. The one before it is done. A merge may have replaced a segment since it was queued, so `holder`
    /// gives the one that has a slot now, and whether it is damaged.
    pub(super) fn next_segment(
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
    /// Removes all batches from the store of `shard` that were deleted before the call. Returns how many segments had some.
    ///
    /// # Errors
    /// If some may be left. The call can be repeated.
    pub async fn erase(&self, shard: &Shard<Machine>) -> Result<usize, EraseError> {
        if self.journal_has_deleted() && !shard.checkpoint().await {
            return Err(EraseError::Checkpoint);
        }
        let intact: Vec<SegmentId> = self.erasure.lock().intact.iter().copied().collect();
        let (segments, mut damage) = (self.segments.list_except(&intact).await?, None);
        let (live, mut queue) = (self.live_offsets(), Vec::new());
        for segment in &segments {
            match self.has_deleted(segment, &live).await {
                Ok(true) => queue.push(segment.id),
                Ok(false) | Err(SegmentError::Gone(_)) => {}
                Err(error @ SegmentError::Damaged { .. }) => damage = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        let count = queue.len();
        if count > 0 {
            // The journal may still need the newest segment.
            let newest = segments.last().map(|segment| &segment.id).max(intact.last());
            if queue.last() == newest && !shard.checkpoint().await {
                return Err(EraseError::Checkpoint);
            }
            let (done, rewritten) = oneshot::channel();
            self.erasure.lock().queue = Some(Queue { segments: queue, is_damaged: false, done });
            shard.settled().await.map_err(|_| EraseError::Merge)?;
            tokio::select! { biased;
                rewritten = rewritten => rewritten.map_err(|_| EraseError::Merge)?,
                () = shard.ended() => return Err(EraseError::Merge),
            }
        }
        let is_checkpointed = std::mem::replace(&mut self.erasure.lock().is_checkpointed, true);
        if shard.is_remote() && !is_checkpointed && !shard.checkpoint().await {
            self.erasure.lock().is_checkpointed = false;
            return Err(EraseError::Checkpoint);
        }
        damage.map_or(Ok(count), |error| Err(error.into()))
    }

    /// Whether the store refuses records for lack of space.
    pub fn is_disk_full(&self) -> bool {
        self.segments.pressure().is_some_and(|pressure| pressure.is_full)
    }

    /// Seals the journal of `shard` if it has deleted batches, so that merges can free their space. False if that failed.
    pub async fn seal_deleted(&self, shard: &Shard<Machine>) -> bool {
        !self.journal_has_deleted() || shard.checkpoint().await
    }

    fn journal_has_deleted(&self) -> bool {
        let has_orphans = !self.erasure.lock().orphans.is_empty();
        has_orphans
            || self.views.read().values().any(|view| {
                let state = view.state.lock();
                state.open_from(state.log_start) > 0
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

    /// Reads an index only where a log begins or a fork ends.
    async fn has_deleted(
        &self,
        segment: &CompressedSegment,
        live: &LiveOffsets,
    ) -> Result<bool, SegmentError> {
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
        let (done, mut told) = oneshot::channel();
        let mut erasure =
            Erasure { queue: Some(Queue { segments, is_damaged: false, done }), ..Erasure::default() };
        let holder = |slot: Slot| match slot.0 {
            0 => Some((SegmentId::sealed(slot), is_damaged)),
            10 | 20 => Some((merged, false)),
            _ => None,
        };
        let rewritten: Vec<_> = std::iter::from_fn(|| erasure.next_segment(holder)).collect();
        assert_eq!(rewritten, [merged, SegmentId::sealed(Slot(0))][..if is_damaged { 1 } else { 2 }]);
        assert_eq!(told.try_recv().is_ok(), !is_damaged);
    }
}
