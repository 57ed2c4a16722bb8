//! The state of a partition that readers share, behind its lock.
//!
//! Invariants: The log start offset is never above the high watermark, and neither decreases. The batches of `extents`, followed by those
//! of `open`, are contiguous up to the high watermark. `tail` holds the newest batches of `open` and `extents`, if they are in memory.

use std::{
    collections::VecDeque,
    ops::{Range, RangeInclusive},
};

use klamm_model::{Epoch, Offset, PartitionId, Slot};
use klamm_partition::{EpochStart, Layer, MovePhase, StoredBatch, Transactions, epochs};
use klamm_store::{BatchAt, Extent, ExtentList, Place, SegmentId};

use super::held::LiveSize;
use crate::ServedBytes;

/// A batch in a partition's in-memory tail.
pub(super) struct TailBatch {
    pub(super) base_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) served: ServedBytes,
}

/// A partition's offsets, epochs and transactions, and the locations of its batches.
pub(super) struct PartitionState {
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
    pub(super) epochs: Vec<EpochStart>,
    /// The exclusive end of the compacted offsets. See [`klamm_partition::Partition::compacted`].
    pub(super) compacted: Offset,
    /// The exclusive end of the offsets that a mirror has copied from another cluster.
    pub(super) mirrored_end: Offset,
    /// The open and aborted transactions. They are unknown while the partition is arriving from another shard.
    pub(super) transactions: Transactions,
    /// The partition's leader epoch minus its shard's epoch. See [`klamm_partition::Partition::epoch_lead`].
    pub(super) epoch_lead: u32,
    /// The partition's phase in a move between shards.
    pub(super) phase: MovePhase,
    /// The partition ids under which segments store the batches, oldest first; never empty.
    pub(super) layers: Vec<Layer>,
    /// The newest batches, in memory.
    pub(super) tail: VecDeque<TailBatch>,
    /// The locations of all batches that are not sealed yet.
    pub(super) open: VecDeque<BatchAt>,
    /// The sealed batches, as one extent for each segment.
    pub(super) extents: ExtentList,
    /// The first live batch, as retention last found it.
    pub(super) first_batch: Option<FirstBatch>,
    /// True if the topic was deleted, or the partition was moved to another shard.
    pub(super) dropped: bool,
    /// True if a segment with some of the partition's records was missing when the shard was loaded.
    pub(super) has_lost_records: bool,
    /// Some of the offset ranges that checks have found damaged.
    pub(super) damaged: Vec<Range<Offset>>,
}

/// A partition's first live batch. It is a cached value, valid as long as the log start offset and the first segment match these fields.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstBatch {
    pub(super) log_start: Offset,
    /// The partition's first segment; None if nothing is sealed.
    pub(super) segment: Option<SegmentId>,
    pub(super) first: BatchAt,
    /// The size of the partition's batches in that segment that lie before the log start offset.
    pub(super) below_bytes: u64,
}

/// The location from which the batches at an offset can be read.
pub(super) enum BatchSource {
    /// The offset is below the log start offset or above the high watermark.
    OutOfRange,
    /// The topic was deleted.
    Dropped,
    /// The offset is at the end of the readable range, so there is nothing to read.
    End,
    /// The batches are in memory. Each is paired with its last offset.
    Tail(Vec<(Offset, ServedBytes)>),
    /// The batches are in unsealed journal files.
    Open(Vec<BatchAt>),
    /// The batches are in this extent of a segment.
    Sealed(SegmentId, Extent),
}

/// Like [`PartitionState::ends_at_layer_boundary`], for a partition with these layers.
pub(super) fn ends_at_layer_boundary(layers: &[Layer], extent: &Extent) -> bool {
    layers.iter().any(|layer| layer.end == extent.last_offset + 1)
}

/// Returns the range of the first slots of these adjacent segments. A segment that they were merged into starts in this range too.
fn first_slot_range(segments: &[SegmentId]) -> RangeInclusive<Slot> {
    segments[0].first..=segments[segments.len() - 1].first
}

/// Returns the indexes of the extents whose segments start within [`first_slot_range`] these segments.
fn extent_indexes_in(extents: &[(SegmentId, Extent)], segments: &[SegmentId]) -> Range<usize> {
    let (first, last) = first_slot_range(segments).into_inner();
    extents.partition_point(|(id, _)| id.first < first)..extents.partition_point(|(id, _)| id.first <= last)
}

impl PartitionState {
    /// Creates the state of an empty partition that starts at offset `start`.
    pub(super) fn new(start: Offset, layers: Vec<Layer>) -> Self {
        Self {
            log_start: start,
            high_watermark: start,
            epochs: Vec::new(),
            compacted: start,
            mirrored_end: 0,
            transactions: Transactions::default(),
            epoch_lead: 0,
            phase: MovePhase::Serving,
            layers,
            tail: VecDeque::new(),
            open: VecDeque::new(),
            extents: ExtentList::default(),
            first_batch: None,
            dropped: false,
            has_lost_records: false,
            damaged: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, batch: BatchAt, stored: &StoredBatch, served: ServedBytes) {
        // A moved or mirrored copy of a compacted log has offset gaps.
        let is_next = batch.base_offset == self.high_watermark;
        let is_copy = (self.phase == MovePhase::Arriving || stored.is_mirrored)
            && batch.base_offset > self.high_watermark;
        assert!(is_next || is_copy, "published batches are contiguous");
        let epoch = Epoch(stored.header().partition_leader_epoch as u32);
        epochs::record_batch(&mut self.epochs, epoch, batch.base_offset);
        self.transactions.append(stored);
        self.high_watermark = batch.last_offset + 1;
        if stored.is_mirrored {
            self.mirrored_end = self.high_watermark;
        }
        self.open.push_back(batch);
        let Range { start, end } = batch.base_offset..batch.last_offset;
        self.tail.push_back(TailBatch { base_offset: start, last_offset: end, served });
    }

    /// Returns the state of a fork that inherits this partition's batches below `end`, both sealed and unsealed.
    pub(super) fn fork(&self, layers: Vec<Layer>, end: Offset) -> Self {
        let mut fork = Self::new(self.log_start.min(end), layers);
        fork.high_watermark = end;
        fork.epochs = self.epochs.iter().copied().filter(|epoch| epoch.start_offset < end).collect();
        fork.epoch_lead = self.epoch_lead;
        fork.transactions = self.transactions.before(end);
        let open = self.open.range(self.unsealed_index_at(fork.log_start)..);
        fork.open = open.copied().take_while(|batch| batch.base_offset < end).collect();
        let extents =
            self.extents.iter().filter_map(|(id, extent)| Some((id, fork.own_part_of_extent(extent)?)));
        fork.extents = extents.collect();
        fork
    }

    /// Returns this partition's part of an extent that it may share with forks, or None if it has no part of it.
    pub(super) fn own_part_of_extent(&self, extent: Extent) -> Option<Extent> {
        let at = self.layers.iter().position(|layer| layer.stored_id == extent.partition)?;
        let (start, end) = (self.layer_start(at), self.layers[at].end);
        if start <= extent.base_offset && extent.last_offset < end {
            return Some(extent);
        }
        let (first, last) = (extent.base_offset.max(start), extent.last_offset.min(end - 1));
        (first <= last).then(|| {
            // To avoid reading the index, assume that the bytes are spread evenly over the offsets.
            let offsets = |from: Offset, to: Offset| u128::from(to.abs_diff(from)) + 1;
            let all = offsets(extent.base_offset, extent.last_offset);
            let bytes = u128::from(extent.bytes) * offsets(first, last) / all;
            let bytes = u64::try_from(bytes).expect("a part is smaller than the whole");
            Extent { base_offset: first, last_offset: last, bytes, ..extent }
        })
    }

    fn layer_start(&self, at: usize) -> Offset {
        at.checked_sub(1).map_or(Offset::MIN, |before| self.layers[before].end)
    }

    /// Returns true if one of this partition's layers ends with the extent. The segment may then have further batches that belong to
    /// another partition, so the extent's totals and timestamps are unreliable.
    pub(super) fn ends_at_layer_boundary(&self, extent: &Extent) -> bool {
        ends_at_layer_boundary(&self.layers, extent)
    }

    /// Returns the unsealed batches below slot `end`, each with the partition id under which its segment will store it.
    pub(super) fn unsealed(&self, end: Slot) -> impl Iterator<Item = (PartitionId, BatchAt)> {
        let inside =
            move |batch: &&BatchAt| matches!(batch.place, Place::Journal { key, .. } if key.slot < end);
        self.open.iter().take_while(inside).map(|batch| {
            let layer = self.layers.iter().find(|layer| batch.base_offset < layer.end);
            (layer.expect("the last layer has no end").stored_id, *batch)
        })
    }

    /// Replaces the unsealed batches below slot `end` by their extent in a new segment. Returns the extent's live size.
    pub(super) fn seal(&mut self, id: SegmentId, end: Slot, extent: Extent) -> LiveSize {
        let is_in = |batch: &BatchAt| {
            let in_file = matches!(batch.place, Place::Journal { key, .. } if key.slot < end);
            in_file && batch.base_offset <= extent.last_offset
        };
        let sealed = self.open.partition_point(is_in);
        let is_own_layer = self.layers.last().is_some_and(|own| own.stored_id == extent.partition);
        assert!(
            sealed == extent.batches as usize || (sealed < extent.batches as usize && !is_own_layer),
            "a segment holds every batch of its slots"
        );
        self.open.drain(..sealed);
        self.restore(id, extent)
    }

    /// Appends a segment's extent, unless it lies entirely before the log start offset. Returns its live size.
    pub(super) fn restore(&mut self, id: SegmentId, extent: Extent) -> LiveSize {
        if extent.last_offset >= self.log_start {
            self.extents.push(id, extent);
        }
        LiveSize::of(&extent, self.log_start)
    }

    /// Removes the extents in these adjacent segments.
    pub(super) fn remove_segments(&mut self, segments: &[SegmentId]) {
        let slots = first_slot_range(segments);
        if self.extents.iter_from_slot(*slots.start()).next().is_some_and(|(id, _)| slots.contains(&id.first))
        {
            self.extents.edit(slots, |extents| extents.retain(|(id, _)| segments.binary_search(id).is_err()));
        }
    }

    /// Inserts the extent of a segment that may precede other segments. The extents of one segment must be inserted in offset order.
    pub(super) fn insert_extent(&mut self, id: SegmentId, extent: Extent) {
        self.extents.edit(id.first..=id.first, |extents| {
            let at = extents.partition_point(|(other, _)| other.first <= id.first);
            extents.insert(at, (id, extent));
        });
    }

    /// Returns the offset ranges that the partition needs from these adjacent segments, each with its stored partition id.
    pub(super) fn needed_offset_ranges(&self, segments: &[SegmentId]) -> Vec<(PartitionId, Range<Offset>)> {
        let (first, last) = first_slot_range(segments).into_inner();
        let extents = self.extents.iter_from_slot(first).take_while(|(id, _)| id.first <= last);
        let mut needs: Vec<(PartitionId, Range<Offset>)> = Vec::new();
        for (_, extent) in extents {
            if needs.last().is_none_or(|(stored, _)| *stored != extent.partition) {
                let at = self.layers.iter().position(|layer| layer.stored_id == extent.partition);
                let at = at.expect("extents are of the partition's layers");
                let from = self.layer_start(at).max(self.log_start);
                needs.push((extent.partition, from..self.layers[at].end));
            }
        }
        needs
    }

    /// Replaces one layer's extents in the adjacent segments `inputs` by the merged `extent`. Returns the number of replaced extents.
    pub(super) fn merge(&mut self, inputs: &[SegmentId], id: SegmentId, extent: Extent) -> usize {
        let (layers, log_start) = (&self.layers[..], self.log_start);
        self.extents.edit(first_slot_range(inputs), |extents| {
            let Range { start, end } = extent_indexes_in(extents, inputs);
            let of_layer = |(_, old): &(SegmentId, Extent)| old.partition == extent.partition;
            let before = extents[start..end].iter().take_while(|old| !of_layer(old)).count();
            let count = extents[start + before..end].iter().take_while(|old| of_layer(old)).count();
            let replaced = start + before..start + before + count;
            if extent.last_offset < log_start {
                let mut old = extents[replaced].iter();
                assert!(
                    old.all(|(_, old)| ends_at_layer_boundary(layers, old)),
                    "extents before the log's start are forgotten"
                );
                return 0;
            }
            // A fork's part of the merged extent is only an offset gap. See `remove_gap_extents`.
            if replaced.is_empty() && ends_at_layer_boundary(layers, &extent) {
                return 0;
            }
            assert!(!replaced.is_empty(), "a merge adds nothing");
            let (first, last) = (extents[replaced.start].1, extents[replaced.end - 1].1);
            // A log may start, and a fork's layer may end, in a gap that compaction left.
            assert!(
                last.last_offset == extent.last_offset
                    || ends_at_layer_boundary(layers, &last)
                    || ends_at_layer_boundary(layers, &extent),
                "a merged extent ends where its inputs end"
            );
            assert!(
                extent.base_offset <= first.base_offset || first.base_offset <= log_start,
                "a merged extent has all that is needed"
            );
            extents[replaced.start] = (id, extent);
            extents.drain(replaced.start + 1..replaced.end);
            replaced.len()
        })
    }

    /// Removes a fork's extents in merged segments if all their live offsets were a gap. Returns the live size of each.
    pub(super) fn remove_gap_extents(&mut self, inputs: &[SegmentId]) -> Vec<(SegmentId, LiveSize)> {
        let (layers, log_start) = (&self.layers[..], self.log_start);
        self.extents.edit(first_slot_range(inputs), |extents| {
            let gaps = extents
                .extract_if(.., |(id, extent)| inputs.contains(id) && ends_at_layer_boundary(layers, extent));
            gaps.map(|(id, extent)| (id, LiveSize::of(&extent, log_start))).collect()
        })
    }

    /// Advances the log start offset. Returns the segment of each affected extent, with the extent's live size before and after.
    pub(super) fn move_log_start(&mut self, to: Offset) -> Vec<(SegmentId, LiveSize, LiveSize)> {
        assert!(
            to >= self.log_start && to <= self.high_watermark,
            "log start never goes back, nor past the end"
        );
        let from = std::mem::replace(&mut self.log_start, to);
        epochs::trim(&mut self.epochs, to);
        self.transactions.trim(to);
        self.compacted = self.compacted.max(to);
        // Drop the unsealed batches of deleted layers. Other partitions that still need them list them for sealing.
        if let Some(gone) = self.layers.extract_if(.., |layer| layer.end <= to).last() {
            self.open.drain(..self.open.partition_point(|batch| batch.base_offset < gone.end));
        }
        let changed = self.extents.iter().take_while(|(_, extent)| extent.base_offset < to);
        let changed = changed
            .map(|(id, extent)| (id, LiveSize::of(&extent, from), LiveSize::of(&extent, to)))
            .collect();
        self.extents.remove_before(to);
        changed
    }

    /// Returns the first range of offsets at or after `from` that has no batches, although neither retention nor compaction removed them,
    /// here or at a mirror's source.
    pub(super) fn first_lost_range(&self, from: Offset) -> Option<Range<Offset>> {
        let sealed = self.extents.iter().map(|(_, extent)| (extent.base_offset, extent.last_offset));
        let open = self.open.iter().map(|batch| (batch.base_offset, batch.last_offset));
        let mut next = self.log_start.max(self.compacted).max(self.mirrored_end).max(from);
        for (first, last) in sealed.chain(open) {
            if first > next {
                return Some(next..first);
            }
            next = next.max(last + 1);
        }
        (next < self.high_watermark).then_some(next..self.high_watermark)
    }

    /// Returns the last stable offset (KIP-98).
    pub(super) fn last_stable_offset(&self) -> Offset {
        self.transactions.last_stable_offset(self.high_watermark).max(self.log_start)
    }

    /// Locates the batches in `offset..end`, up to about `bytes_max`.
    pub(super) fn locate(&self, offset: Offset, end: Offset, bytes_max: usize) -> BatchSource {
        if self.dropped {
            return BatchSource::Dropped;
        }
        if offset < self.log_start || offset > self.high_watermark {
            return BatchSource::OutOfRange;
        }
        if offset >= end.min(self.high_watermark) {
            return BatchSource::End;
        }
        let mut bytes = 0;
        let mut within = |size: usize| {
            let first = bytes == 0;
            bytes += size;
            first || bytes <= bytes_max
        };
        if let Some(batches) = self.tail_batches(offset, end) {
            let served = batches.take_while(|(_, served)| within(served.first.len() + served.second.len()));
            return BatchSource::Tail(served.collect());
        }
        if let Some((id, extent)) = self.extents.iter_from_offset(offset).next() {
            return BatchSource::Sealed(id, extent);
        }
        // The offset may also be in a gap after the last segment, because copies of compacted logs have gaps.
        let from = self.open.partition_point(|batch| batch.last_offset < offset);
        let batches = self.open.range(from..).copied().take_while(|batch| batch.base_offset < end);
        BatchSource::Open(batches.take_while(|batch| within(batch.bytes as usize)).collect())
    }

    /// Returns the batches from `offset` that start before `end`, each with its last offset. Returns None if the tail lacks `offset`.
    fn tail_batches(
        &self,
        offset: Offset,
        end: Offset,
    ) -> Option<impl Iterator<Item = (Offset, ServedBytes)>> {
        // The tail can't serve compacted offsets, because it still has the records that compaction removed.
        if offset < self.compacted || self.tail.front()?.base_offset > offset {
            return None;
        }
        // Most readers need only the newest batch, and a search would miss the CPU's cache at each step.
        let from = match self.tail.back()?.base_offset == offset {
            true => self.tail.len() - 1,
            false => self.tail.partition_point(|batch| batch.last_offset < offset),
        };
        let batches = self.tail.range(from..).take_while(move |batch| batch.base_offset < end);
        Some(batches.map(|batch| (batch.last_offset, batch.served.clone())))
    }

    /// Returns the segment in which the log starts, or None if nothing is sealed.
    pub(super) fn first_segment(&self) -> Option<SegmentId> {
        self.extents.first().map(|(id, _)| id)
    }

    /// Returns the cached first live batch, if the cache is still valid.
    pub(super) fn cached_first_batch(&self) -> Option<FirstBatch> {
        self.first_batch
            .filter(|cached| (cached.log_start, cached.segment) == (self.log_start, self.first_segment()))
    }

    /// Returns the bytes of the first segment that lie before the log start offset, or 0 if its index has not been read.
    pub(super) fn below_bytes(&self) -> u64 {
        self.cached_first_batch().map_or(0, |cached| cached.below_bytes)
    }

    /// Returns the index of the first unsealed batch that ends at or after `offset`.
    pub(super) fn unsealed_index_at(&self, offset: Offset) -> usize {
        self.open.partition_point(|batch| batch.last_offset < offset)
    }
}
