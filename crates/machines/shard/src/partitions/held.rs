//! Tracks the shard's segments, and the amount of live data in each. Invariant: a segment's live size is the sum of the live sizes of its
//! extents. An extent's live size counts only the batches at or above its partition's log start offset.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_model::{Offset, Slot};
use klamm_store::{CompressedSegment, Extent, SegmentId, SegmentInfo};

use super::{
    combining::{self, SegmentSize},
    policy::{self, MergeCandidate},
};

/// The approximate size of a batch's index entry. It counts as needed, so that segments of tiny batches are not mistaken for garbage.
const INDEX_BYTES_PER_BATCH: u64 = 36;
const INDEX_BYTES_PER_EXTENT: u64 = 96;

/// The space that a shard's segments use in the store, and how much of it is live.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SegmentMetrics {
    /// The number of segments.
    pub segments: usize,
    /// The total size of the segments in the store.
    pub bytes: u64,
    /// The size of the batches at or above their partition's log start offset. For a partly deleted extent, it is estimated from the
    /// offsets.
    pub live_bytes: u64,
    /// The total size of the segments that merges have written since the shard was loaded.
    pub merged_bytes: u64,
}

/// The amount of live data in an extent or a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LiveSize {
    extents: u64,
    batches: u64,
    bytes: u64,
}

impl LiveSize {
    /// Estimates the live part of an extent whose log starts at `log_start`. To avoid reading the index, it assumes that all batches have
    /// the same size.
    pub(super) fn of(extent: &Extent, log_start: Offset) -> Self {
        if extent.last_offset < log_start {
            return Self::default();
        }
        if log_start <= extent.base_offset {
            return Self { extents: 1, batches: u64::from(extent.batches), bytes: extent.bytes };
        }
        let offsets = |from: Offset| u128::from(extent.last_offset.abs_diff(from)) + 1;
        let (live, all) = (offsets(log_start.max(extent.base_offset)), offsets(extent.base_offset));
        let batches = (u128::from(extent.batches) * live).div_ceil(all);
        let bytes = u128::from(extent.bytes) * batches / u128::from(extent.batches);
        let part = |value: u128| u64::try_from(value).expect("a part is smaller than the whole");
        Self { extents: 1, batches: part(batches), bytes: part(bytes) }
    }

    fn add(&mut self, other: Self) {
        self.extents += other.extents;
        self.batches += other.batches;
        self.bytes += other.bytes;
    }

    fn subtract(&mut self, other: Self) {
        const INVARIANT: &str = "a segment's live size is the sum of its extents'";
        self.extents = self.extents.checked_sub(other.extents).expect(INVARIANT);
        self.batches = self.batches.checked_sub(other.batches).expect(INVARIANT);
        self.bytes = self.bytes.checked_sub(other.bytes).expect(INVARIANT);
    }

    /// Estimates the bytes that the live data would need if it were rewritten, including its index.
    fn needed(&self) -> u64 {
        self.bytes + self.batches * INDEX_BYTES_PER_BATCH + self.extents * INDEX_BYTES_PER_EXTENT
    }
}

/// The size and live data of one of the shard's segments.
struct TrackedSegment {
    slots: Range<Slot>,
    bytes: u64,
    live: LiveSize,
    /// The segment's byte and batch counts, which limit how it can be combined.
    size: SegmentSize,
    /// True if a merge found the segment damaged, so that another merge of it would fail too.
    is_damaged: bool,
    /// True if a merge has freed all that it could, and nothing was deleted since. What the estimate leaves out is then no garbage.
    is_settled: bool,
}

/// Running totals over all segments, so that a change to one segment needs no scan of the others.
#[derive(Default, Clone, Copy)]
struct SegmentTotals {
    bytes: u64,
    live_bytes: u64,
    /// The sums of [`MergeCandidate::bytes`] and [`MergeCandidate::needed`] over the segments that are not damaged.
    mergeable_bytes: u64,
    mergeable_needed: u64,
}

impl SegmentTotals {
    fn add(&mut self, segment: &TrackedSegment) {
        self.bytes += segment.bytes;
        self.live_bytes += segment.live.bytes;
        if !segment.is_damaged {
            self.mergeable_bytes += segment.bytes;
            self.mergeable_needed += segment.needed();
        }
    }

    fn subtract(&mut self, segment: &TrackedSegment) {
        self.bytes -= segment.bytes;
        self.live_bytes -= segment.live.bytes;
        if !segment.is_damaged {
            self.mergeable_bytes -= segment.bytes;
            self.mergeable_needed -= segment.needed();
        }
    }
}

/// Tracks the live data of all of a shard's segments, and plans their deletion, merging and combination.
#[derive(Default)]
pub(super) struct SegmentTracker {
    tracked: BTreeMap<SegmentId, TrackedSegment>,
    totals: SegmentTotals,
    /// The segments without live data.
    dead: BTreeSet<SegmentId>,
    merged_bytes: u64,
    /// The inputs of the merge that [`Self::plan`] has chosen. Empty once data in them was deleted, which the merge may still copy.
    unchanged_inputs: Vec<SegmentId>,
    /// The slot below which the last check for dead segments searched; None if anything has changed since. `planned` is the same for
    /// merges.
    swept: Option<Slot>,
    planned: Option<Slot>,
    /// The slot and file size for which no small segments can be joined. It is reset when a segment is added or removed, or a small one
    /// changes.
    nothing_to_join: Option<(Slot, u64)>,
    /// The slot below which no segments can be combined. It is reset when a segment is added or removed.
    nothing_to_combine: Option<Slot>,
    /// The maximum size of a merge's result. It is set only while the disk is short of space.
    merge_bytes_max: Option<u64>,
    /// True if the metrics have not changed since they were last taken.
    are_metrics_current: bool,
}

impl SegmentTracker {
    fn invalidate_caches(&mut self) {
        (self.swept, self.planned, self.are_metrics_current) = (None, None, false);
    }

    pub(super) fn clear(&mut self) {
        *self = Self { merged_bytes: self.merged_bytes, ..Self::default() };
    }

    fn insert(&mut self, id: SegmentId, segment: TrackedSegment) {
        self.totals.add(&segment);
        if segment.live.extents == 0 {
            self.dead.insert(id);
        }
        (self.nothing_to_join, self.nothing_to_combine) = (None, None);
        assert!(self.tracked.insert(id, segment).is_none(), "a segment is tracked only once");
    }

    fn remove(&mut self, id: SegmentId) -> Option<TrackedSegment> {
        let segment = self.tracked.remove(&id)?;
        self.totals.subtract(&segment);
        self.dead.remove(&id);
        (self.nothing_to_join, self.nothing_to_combine) = (None, None);
        Some(segment)
    }

    /// Starts tracking a segment. `live` yields the live size of each of its extents.
    pub(super) fn track(&mut self, info: &SegmentInfo, live: impl Iterator<Item = LiveSize>) {
        self.track_as(info, live, false);
    }

    fn track_as(&mut self, info: &SegmentInfo, live: impl Iterator<Item = LiveSize>, is_settled: bool) {
        let mut sum = LiveSize::default();
        live.for_each(|load| sum.add(load));
        let (slots, size) = (info.slots.clone(), SegmentSize::of(info));
        self.insert(
            info.id,
            TrackedSegment { slots, bytes: info.bytes, live: sum, size, is_damaged: false, is_settled },
        );
        self.invalidate_caches();
    }

    /// Stops tracking all segments except `segments`, which must be sorted. Returns the removed ones that had live data, grouped into runs
    /// of adjacent segments.
    pub(super) fn retain(&mut self, segments: &[CompressedSegment]) -> Vec<Vec<SegmentId>> {
        let is_listed = |id: SegmentId, segment: &TrackedSegment| {
            let found = segments.binary_search_by_key(&id, |info| info.id);
            found.is_ok_and(|at| segments[at].slots == segment.slots && segments[at].bytes == segment.bytes)
        };
        let all: Vec<_> = self.tracked.iter().map(|(id, segment)| (*id, is_listed(*id, segment))).collect();
        let mut gone = Vec::new();
        for run in all.split(|(_, is_retained)| *is_retained) {
            let mut ids: Vec<SegmentId> = run.iter().map(|(id, _)| *id).collect();
            ids.retain(|id| self.remove(*id).is_some_and(|segment| segment.live.extents > 0));
            gone.extend((!ids.is_empty()).then_some(ids));
        }
        self.invalidate_caches();
        gone
    }

    pub(super) fn contains(&self, id: SegmentId) -> bool {
        self.tracked.contains_key(&id)
    }

    /// Returns the segment with the highest slots.
    pub(super) fn newest(&self) -> Option<SegmentId> {
        self.tracked.last_key_value().map(|(id, _)| *id)
    }

    /// Updates a segment's live size after that of one of its extents changed from `before` to `after`.
    pub(super) fn update_live_size(&mut self, id: SegmentId, before: LiveSize, after: LiveSize) {
        let segment = self.tracked.get_mut(&id).expect("an extent belongs to a tracked segment");
        self.totals.subtract(segment);
        segment.live.subtract(before);
        segment.live.add(after);
        segment.is_settled = false;
        self.totals.add(segment);
        if self.unchanged_inputs.contains(&id) {
            self.unchanged_inputs.clear();
        }
        if segment.live.extents == 0 {
            self.dead.insert(id);
        } else {
            self.dead.remove(&id);
        }
        if self.nothing_to_join.is_some_and(|(_, file_bytes)| policy::is_joinable(segment.bytes, file_bytes))
        {
            self.nothing_to_join = None;
        }
        self.invalidate_caches();
    }

    /// Replaces the `inputs` of a finished merge, which had `extents` live extents, by the `merged` segment with the live sizes of its
    /// extents. `merged` is None if the inputs had no live data, in which case they remain as dead segments.
    pub(super) fn replaced(
        &mut self,
        inputs: &[SegmentId],
        merged: Option<(&SegmentInfo, Vec<LiveSize>)>,
        extents: u64,
    ) {
        let live: u64 = inputs.iter().map(|id| self.tracked[id].live.extents).sum();
        assert_eq!(live, extents, "the merged segment has all live extents");
        let is_settled = std::mem::take(&mut self.unchanged_inputs) == inputs;
        if let Some((info, loads)) = merged {
            for id in inputs {
                self.remove(*id);
            }
            self.track_as(info, loads.into_iter(), is_settled);
        }
        self.invalidate_caches();
    }

    /// Adds to [`SegmentMetrics::merged_bytes`].
    pub(super) fn add_merged_bytes(&mut self, bytes: u64) {
        self.merged_bytes += bytes;
    }

    /// Allows a failed merge to be planned again, and excludes the `damaged` segment from future merges.
    pub(super) fn merge_failed(&mut self, damaged: Option<SegmentId>) {
        if let Some(id) = damaged
            && let Some(segment) = self.remove(id)
        {
            self.insert(id, TrackedSegment { is_damaged: true, ..segment });
        }
        self.invalidate_caches();
    }

    /// Removes and returns the segments that end at or before `below` and have no live data.
    pub(super) fn take_dead(&mut self, below: Slot) -> Vec<SegmentId> {
        if self.swept == Some(below) {
            return Vec::new();
        }
        self.swept = Some(below);
        let dead: Vec<_> =
            self.dead.iter().copied().filter(|id| self.tracked[id].slots.end <= below).collect();
        for id in &dead {
            self.remove(*id);
        }
        dead
    }

    /// Limits the size of merges, and makes them eager, while the disk is short of space.
    pub(super) fn set_merge_bytes_max(&mut self, bytes_max: Option<u64>) {
        if std::mem::replace(&mut self.merge_bytes_max, bytes_max) != bytes_max {
            self.planned = None;
        }
    }

    /// Returns the next segments to merge, among those that end at or before `below`.
    pub(super) fn plan(&mut self, below: Slot, file_bytes: u64) -> Option<Vec<SegmentId>> {
        if self.planned == Some(below) {
            return None;
        }
        let mut eligible = self.totals;
        for segment in self.tracked.values().rev().take_while(|segment| segment.slots.end > below) {
            eligible.subtract(segment);
        }
        let candidates = || {
            let eligible = self.tracked.iter().take_while(|(_, segment)| segment.slots.end <= below);
            eligible.map(|(id, segment)| (*id, segment.candidate(*id)))
        };
        let expiring = policy::expiring_garbage(candidates().map(|(_, candidate)| candidate));
        let has_garbage =
            policy::has_too_much_garbage(eligible.mergeable_bytes - expiring, eligible.mergeable_needed);
        if has_garbage || self.merge_bytes_max.is_some() || self.nothing_to_join != Some((below, file_bytes))
        {
            let (ids, candidates): (Vec<_>, Vec<_>) = candidates().unzip();
            let run = match self.merge_bytes_max {
                Some(bytes_max) => {
                    policy::choose_run_under_space_pressure(&candidates, file_bytes, bytes_max)
                }
                None => policy::choose(&candidates, file_bytes),
            };
            if let Some(run) = run {
                self.unchanged_inputs = ids[run].to_vec();
                return Some(self.unchanged_inputs.clone());
            }
            self.nothing_to_join =
                (!has_garbage && self.merge_bytes_max.is_none()).then_some((below, file_bytes));
        }
        self.planned = Some(below);
        None
    }

    /// Returns the next segments to combine, among those that end at or before `below`.
    pub(super) fn plan_combination(&mut self, below: Slot, file_bytes: u64) -> Option<Vec<SegmentId>> {
        if self.nothing_to_combine == Some(below) {
            return None;
        }
        let eligible = || self.tracked.iter().take_while(|(_, segment)| segment.slots.end <= below);
        let sizes = eligible().map(|(_, segment)| (!segment.is_damaged).then_some(segment.size));
        let bytes_max = combining::bytes_max(file_bytes, self.totals.live_bytes);
        match combining::choose(sizes, bytes_max) {
            Some(run) => Some(eligible().skip(run.start).take(run.len()).map(|(id, _)| *id).collect()),
            None => {
                self.nothing_to_combine = Some(below);
                None
            }
        }
    }

    /// Returns the segment that contains `slot`, if it ends at or before `below`, and whether it is damaged.
    pub(super) fn holder(&self, slot: Slot, below: Slot) -> Option<(SegmentId, bool)> {
        let (id, segment) =
            self.tracked.range(..=SegmentId { first: slot, generation: u32::MAX }).next_back()?;
        (slot < segment.slots.end && segment.slots.end <= below).then_some((*id, segment.is_damaged))
    }

    /// Returns the end slot of a segment that can be merged, or None if the segment is gone or damaged.
    pub(super) fn mergeable_end_slot(&self, id: SegmentId) -> Option<Slot> {
        self.tracked.get(&id).filter(|segment| !segment.is_damaged).map(|segment| segment.slots.end)
    }

    /// Returns [`SegmentMetrics::live_bytes`].
    pub(super) fn live_bytes(&self) -> u64 {
        self.totals.live_bytes
    }

    /// Returns the segment metrics if they may have changed since the last call.
    pub(super) fn take_changed_metrics(&mut self) -> Option<SegmentMetrics> {
        if std::mem::replace(&mut self.are_metrics_current, true) {
            return None;
        }
        let SegmentTotals { bytes, live_bytes, .. } = self.totals;
        Some(SegmentMetrics {
            segments: self.tracked.len(),
            bytes,
            live_bytes,
            merged_bytes: self.merged_bytes,
        })
    }
}

impl TrackedSegment {
    fn needed(&self) -> u64 {
        if self.is_settled { self.bytes } else { self.live.needed() }
    }

    fn candidate(&self, id: SegmentId) -> MergeCandidate {
        MergeCandidate {
            bytes: self.bytes,
            needed: self.needed(),
            is_damaged: self.is_damaged,
            is_merged: id.generation > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn totals_follow_changes() {
        let id = |first: u64| SegmentId::sealed(Slot(first));
        let load = |bytes: u64| LiveSize { extents: 1, batches: 1, bytes };
        let mut segments = SegmentTracker::default();
        for first in 0..4 {
            let slots = Slot(first)..Slot(first + 1);
            let info = SegmentInfo { id: id(first), slots, bytes: 10_000, extents: Vec::new() };
            segments.track(&info, std::iter::once(load(10_000)));
        }
        assert_eq!(segments.plan(Slot(3), 10_000), None);

        segments.update_live_size(id(3), load(10_000), LiveSize::default());
        segments.update_live_size(id(1), load(10_000), load(9_000));
        assert_eq!(segments.take_dead(Slot(3)), [], "the journal needs it");
        assert_eq!(segments.plan(Slot(3), 10_000), None, "garbage that the journal needs does not count");
        assert_eq!(segments.nothing_to_join, Some((Slot(3), 10_000)));

        segments.update_live_size(id(1), load(9_000), load(100));
        assert_eq!(segments.plan(Slot(3), 10_000), Some(vec![id(1)]));
        segments.merge_failed(Some(id(1)));
        assert_eq!(segments.plan(Slot(3), 10_000), None);

        assert_eq!(segments.take_dead(Slot(4)), [id(3)]);
        let expected = SegmentMetrics { segments: 3, bytes: 30_000, live_bytes: 20_100, merged_bytes: 0 };
        assert_eq!(segments.take_changed_metrics(), Some(expected));
    }

    #[test]
    fn a_segment_is_merged_again_only_after_a_deletion() {
        let load = |bytes: u64| LiveSize { extents: 1, batches: 1, bytes };
        let info = |generation: u32| {
            let id = SegmentId { first: Slot(0), generation };
            SegmentInfo { id, slots: Slot(0)..Slot(1), bytes: 1000, extents: Vec::new() }
        };
        let mut segments = SegmentTracker::default();
        segments.track(&info(0), std::iter::once(load(90)));
        // Each merge leaves a segment that is mostly overhead.
        let merge = |segments: &mut SegmentTracker, generation: u32, before: u64, after: u64| {
            let inputs = segments.plan(Slot(1), 10_000).unwrap();
            if after < before {
                segments.update_live_size(inputs[0], load(before), load(after));
            }
            segments.replaced(&inputs, Some((&info(generation), vec![load(after)])), 1);
        };
        merge(&mut segments, 1, 90, 80);
        merge(&mut segments, 2, 80, 80);
        assert_eq!(segments.plan(Slot(1), 10_000), None);
        segments.update_live_size(info(2).id, load(80), load(70));
        merge(&mut segments, 3, 70, 70);
        assert_eq!(segments.plan(Slot(1), 10_000), None);
    }

    #[test]
    fn estimates_the_live_size_of_an_extent() {
        let partition = PartitionId { topic: TopicId([1; 16]), index: 0 };
        let extent = |base_offset, last_offset, batches| Extent {
            partition,
            base_offset,
            last_offset,
            max_timestamp: 0,
            age_from_ms: None,
            bytes: 1000,
            batches,
            index_at: 0,
        };
        let load = |extent: &Extent, log_start| {
            let LiveSize { extents, batches, bytes } = LiveSize::of(extent, log_start);
            (extents, batches, bytes)
        };
        let ten = extent(100, 109, 10);
        for (log_start, expected) in [
            (0, (1, 10, 1000)),
            (100, (1, 10, 1000)),
            (101, (1, 9, 900)),
            (109, (1, 1, 100)),
            (110, (0, 0, 0)),
            (i64::MAX, (0, 0, 0)),
        ] {
            assert_eq!(load(&ten, log_start), expected, "{log_start}");
        }
        assert_eq!(load(&extent(0, 99, 1), 99), (1, 1, 1000), "a batch stays whole");
        assert_eq!(load(&extent(0, 99, 2), 10), (1, 2, 1000));
        assert_eq!(load(&extent(0, i64::MAX, 4), i64::MAX / 2 + 1), (1, 2, 500));
    }
}
