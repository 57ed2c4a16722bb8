//! The segments that the shard keeps, and how much of each is live. Invariant: a segment's load is the sum of the
//! loads of its extents. An extent's load counts only what lies at or above its partition's log start.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_model::{Offset, Slot};
use klamm_store::{CompressedSegment, Extent, SegmentId, SegmentInfo};

use super::{
    combining::{self, Size},
    policy::{self, Candidate},
};

/// About what a carrier's index takes, so that segments of tiny batches are not taken for garbage.
const INDEX_BYTES_A_BATCH: u64 = 36;
const INDEX_BYTES_AN_EXTENT: u64 = 96;

/// What segments take of the store, and how much of it is live.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SegmentFigures {
    /// How many segments there are.
    pub segments: usize,
    /// Their bytes in the store.
    pub bytes: u64,
    /// The bytes of the batches in them that are at or above their log's start; within an extent estimated by offsets.
    pub live_bytes: u64,
    /// Bytes of all segments that merging wrote since the shard was loaded.
    pub merged_bytes: u64,
}

/// What is live of an extent, or of a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Load {
    extents: u64,
    batches: u64,
    bytes: u64,
}

impl Load {
    /// Of an extent in a log that begins at an offset. Where batches end is in the index, which nobody reads for this:
    /// batches are taken to be alike.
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
        const WHY: &str = "a segment's load is the sum of its extents'";
        self.extents = self.extents.checked_sub(other.extents).expect(WHY);
        self.batches = self.batches.checked_sub(other.batches).expect(WHY);
        self.bytes = self.bytes.checked_sub(other.bytes).expect(WHY);
    }

    /// What it takes when it is written anew.
    fn needed(&self) -> u64 {
        self.bytes + self.batches * INDEX_BYTES_A_BATCH + self.extents * INDEX_BYTES_AN_EXTENT
    }
}

/// A segment that is kept.
struct Held {
    slots: Range<Slot>,
    bytes: u64,
    live: Load,
    /// What its index is like.
    size: Size,
    /// Damaged: merging it would fail again.
    barred: bool,
}

/// Sums over segments, so that a change of one segment needs no walk over all.
#[derive(Default, Clone, Copy)]
struct Totals {
    bytes: u64,
    live_bytes: u64,
    /// [`Candidate::bytes`] and [`Candidate::needed`] of the segments that are not barred.
    mergeable_bytes: u64,
    mergeable_needed: u64,
}

impl Totals {
    fn add(&mut self, held: &Held) {
        self.bytes += held.bytes;
        self.live_bytes += held.live.bytes;
        if !held.barred {
            self.mergeable_bytes += held.bytes;
            self.mergeable_needed += held.live.needed();
        }
    }

    fn subtract(&mut self, held: &Held) {
        self.bytes -= held.bytes;
        self.live_bytes -= held.live.bytes;
        if !held.barred {
            self.mergeable_bytes -= held.bytes;
            self.mergeable_needed -= held.live.needed();
        }
    }
}

/// All segments that are kept.
#[derive(Default)]
pub(super) struct Segments {
    held: BTreeMap<SegmentId, Held>,
    totals: Totals,
    /// Those of which nothing is live.
    dead: BTreeSet<SegmentId>,
    merged_bytes: u64,
    /// Up to where the last looks for dead segments and for something to merge went, if nothing changed since.
    swept: Option<Slot>,
    planned: Option<Slot>,
    /// The slot and file size for which no small segments can be joined, as long as no segment comes or goes, and no small one changes.
    nothing_to_join: Option<(Slot, u64)>,
    /// The slot below which no segments can be combined, as long as none comes or goes.
    nothing_to_combine: Option<Slot>,
    /// The most that a merge may write, while the disk is short of space.
    merge_bytes_max: Option<u64>,
    /// Somebody has the figures as they are.
    told: bool,
}

impl Segments {
    fn changed(&mut self) {
        (self.swept, self.planned, self.told) = (None, None, false);
    }

    pub(super) fn clear(&mut self) {
        *self = Self { merged_bytes: self.merged_bytes, ..Self::default() };
    }

    fn insert(&mut self, id: SegmentId, held: Held) {
        self.totals.add(&held);
        if held.live.extents == 0 {
            self.dead.insert(id);
        }
        (self.nothing_to_join, self.nothing_to_combine) = (None, None);
        assert!(self.held.insert(id, held).is_none(), "a segment is held once");
    }

    fn remove(&mut self, id: SegmentId) -> Option<Held> {
        let held = self.held.remove(&id)?;
        self.totals.subtract(&held);
        self.dead.remove(&id);
        (self.nothing_to_join, self.nothing_to_combine) = (None, None);
        Some(held)
    }

    /// Holds a segment; of it `live` is needed.
    pub(super) fn hold(&mut self, info: &SegmentInfo, live: impl Iterator<Item = Load>) {
        let mut sum = Load::default();
        live.for_each(|load| sum.add(load));
        let (slots, size) = (info.slots.clone(), Size::of(info));
        self.insert(info.id, Held { slots, bytes: info.bytes, live: sum, size, barred: false });
        self.changed();
    }

    /// Forgets all segments but these, which are sorted. Returns the forgotten ones of which something was live, in runs of
    /// neighbours.
    pub(super) fn retain(&mut self, segments: &[CompressedSegment]) -> Vec<Vec<SegmentId>> {
        let is_listed = |id: SegmentId, held: &Held| {
            let found = segments.binary_search_by_key(&id, |info| info.id);
            found.is_ok_and(|at| segments[at].slots == held.slots && segments[at].bytes == held.bytes)
        };
        let all: Vec<_> = self.held.iter().map(|(id, held)| (*id, is_listed(*id, held))).collect();
        let mut gone = Vec::new();
        for run in all.split(|(_, stays)| *stays) {
            let mut ids: Vec<SegmentId> = run.iter().map(|(id, _)| *id).collect();
            ids.retain(|id| self.remove(*id).is_some_and(|held| held.live.extents > 0));
            gone.extend((!ids.is_empty()).then_some(ids));
        }
        self.changed();
        gone
    }

    pub(super) fn contains(&self, id: SegmentId) -> bool {
        self.held.contains_key(&id)
    }

    /// The segment with the highest slots.
    pub(super) fn newest(&self) -> Option<SegmentId> {
        self.held.last_key_value().map(|(id, _)| *id)
    }

    /// So much of a segment was live, and so much is now.
    pub(super) fn recount(&mut self, id: SegmentId, was: Load, is: Load) {
        let held = self.held.get_mut(&id).expect("extents are of held segments");
        self.totals.subtract(held);
        held.live.subtract(was);
        held.live.add(is);
        self.totals.add(held);
        if held.live.extents == 0 {
            self.dead.insert(id);
        } else {
            self.dead.remove(&id);
        }
        if self.nothing_to_join.is_some_and(|(_, file_bytes)| policy::is_joinable(held.bytes, file_bytes)) {
            self.nothing_to_join = None;
        }
        self.changed();
    }

    /// A merge is done: `merged`, with the loads of its extents, took the place of so many live extents of the inputs.
    /// None if nothing of them was needed: then they are dead.
    pub(super) fn replaced(
        &mut self,
        inputs: &[SegmentId],
        merged: Option<(&SegmentInfo, Vec<Load>)>,
        extents: u64,
    ) {
        let live: u64 = inputs.iter().map(|id| self.held[id].live.extents).sum();
        assert_eq!(live, extents, "what was live is in the merged segment");
        if let Some((info, loads)) = merged {
            for id in inputs {
                self.remove(*id);
            }
            self.hold(info, loads.into_iter());
        }
        self.changed();
    }

    /// See [`SegmentFigures::merged_bytes`].
    pub(super) fn count_merged(&mut self, bytes: u64) {
        self.merged_bytes += bytes;
    }

    /// A merge failed; it is tried again, without the segment that is damaged.
    pub(super) fn merge_failed(&mut self, damaged: Option<SegmentId>) {
        if let Some(id) = damaged
            && let Some(held) = self.remove(id)
        {
            self.insert(id, Held { barred: true, ..held });
        }
        self.changed();
    }

    /// Segments below a slot of which nothing is live, forgotten by this call.
    pub(super) fn take_dead(&mut self, below: Slot) -> Vec<SegmentId> {
        if self.swept == Some(below) {
            return Vec::new();
        }
        self.swept = Some(below);
        let dead: Vec<_> = self.dead.iter().copied().filter(|id| self.held[id].slots.end <= below).collect();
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

    /// The segments below a slot to merge next.
    pub(super) fn plan(&mut self, below: Slot, file_bytes: u64) -> Option<Vec<SegmentId>> {
        if self.planned == Some(below) {
            return None;
        }
        let mut free = self.totals;
        for held in self.held.values().rev().take_while(|held| held.slots.end > below) {
            free.subtract(held);
        }
        let has_garbage = policy::has_too_much_garbage(free.mergeable_bytes, free.mergeable_needed);
        if has_garbage || self.merge_bytes_max.is_some() || self.nothing_to_join != Some((below, file_bytes))
        {
            let free = self.held.iter().take_while(|(_, held)| held.slots.end <= below);
            let (ids, candidates): (Vec<_>, Vec<_>) = free.map(|(id, held)| (*id, held.candidate())).unzip();
            let run = match self.merge_bytes_max {
                Some(bytes_max) => policy::choose_under_pressure(&candidates, file_bytes, bytes_max),
                None => policy::choose(&candidates, file_bytes),
            };
            if let Some(run) = run {
                return Some(ids[run].to_vec());
            }
            self.nothing_to_join =
                (!has_garbage && self.merge_bytes_max.is_none()).then_some((below, file_bytes));
        }
        self.planned = Some(below);
        None
    }

    /// The segments below a slot to combine next. `is_allowed` is asked only if there are some.
    pub(super) fn plan_combination(
        &mut self,
        below: Slot,
        file_bytes: u64,
        is_allowed: impl FnOnce() -> bool,
    ) -> Option<Vec<SegmentId>> {
        if self.nothing_to_combine == Some(below) {
            return None;
        }
        let free = || self.held.iter().take_while(|(_, held)| held.slots.end <= below);
        let sizes = free().map(|(_, held)| (!held.barred).then_some(held.size));
        let bytes_max = combining::bytes_max(file_bytes, self.totals.live_bytes);
        match combining::choose(sizes, bytes_max).filter(|_| is_allowed()) {
            Some(run) => Some(free().skip(run.start).take(run.len()).map(|(id, _)| *id).collect()),
            None => {
                self.nothing_to_combine = Some(below);
                None
            }
        }
    }

    /// The segment that has a slot, if it ends by `below`, and whether it is damaged.
    pub(super) fn holder(&self, slot: Slot, below: Slot) -> Option<(SegmentId, bool)> {
        let (id, held) = self.held.range(..=SegmentId { first: slot, generation: u32::MAX }).next_back()?;
        (slot < held.slots.end && held.slots.end <= below).then_some((*id, held.barred))
    }

    /// The slot after a segment that can be merged; None if it is not there any more, or damaged.
    pub(super) fn end_of(&self, id: SegmentId) -> Option<Slot> {
        self.held.get(&id).filter(|held| !held.barred).map(|held| held.slots.end)
    }

    /// See [`SegmentFigures::live_bytes`].
    pub(super) fn live_bytes(&self) -> u64 {
        self.totals.live_bytes
    }

    /// What changed since the last call.
    pub(super) fn new_figures(&mut self) -> Option<SegmentFigures> {
        if std::mem::replace(&mut self.told, true) {
            return None;
        }
        let Totals { bytes, live_bytes, .. } = self.totals;
        Some(SegmentFigures { segments: self.held.len(), bytes, live_bytes, merged_bytes: self.merged_bytes })
    }
}

impl Held {
    fn candidate(&self) -> Candidate {
        Candidate { bytes: self.bytes, needed: self.live.needed(), barred: self.barred }
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn totals_follow_changes() {
        let id = |first: u64| SegmentId::sealed(Slot(first));
        let load = |bytes: u64| Load { extents: 1, batches: 1, bytes };
        let mut segments = Segments::default();
        for first in 0..4 {
            let slots = Slot(first)..Slot(first + 1);
            let info = SegmentInfo { id: id(first), slots, bytes: 10_000, extents: Vec::new() };
            segments.hold(&info, std::iter::once(load(10_000)));
        }
        assert_eq!(segments.plan(Slot(3), 10_000), None);

        segments.recount(id(3), load(10_000), Load::default());
        segments.recount(id(1), load(10_000), load(9_000));
        assert_eq!(segments.take_dead(Slot(3)), [], "the journal needs it");
        assert_eq!(segments.plan(Slot(3), 10_000), None, "garbage that the journal needs does not count");
        assert_eq!(segments.nothing_to_join, Some((Slot(3), 10_000)));

        segments.recount(id(1), load(9_000), load(100));
        assert_eq!(segments.plan(Slot(3), 10_000), Some(vec![id(1)]));
        segments.merge_failed(Some(id(1)));
        assert_eq!(segments.plan(Slot(3), 10_000), None);

        assert_eq!(segments.take_dead(Slot(4)), [id(3)]);
        let expected = SegmentFigures { segments: 3, bytes: 30_000, live_bytes: 20_100, merged_bytes: 0 };
        assert_eq!(segments.new_figures(), Some(expected));
    }

    #[test]
    fn the_load_of_an_extent() {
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
            let Load { extents, batches, bytes } = Load::of(extent, log_start);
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
