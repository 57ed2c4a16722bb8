//! The state of a partition that readers share, behind its lock.
//!
//! Invariants: The log start is never above the high watermark, and neither goes back. The batches of `extents`, then
//! those of `open`, are contiguous up to the high watermark. `tail` holds the newest batches of `open` and `extents`, if
//! they are in memory.

use std::{
    collections::VecDeque,
    ops::{Range, RangeInclusive},
};

use klamm_model::{Epoch, Offset, PartitionId, Slot};
use klamm_partition::{EpochStart, Layer, MovePhase, StoredBatch, Transactions, epochs};
use klamm_store::{BatchAt, Extent, ExtentList, Place, SegmentId};

use super::held::Load;
use crate::Served;

/// A batch in memory.
pub(super) struct Resident {
    pub(super) base_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) served: Served,
}

/// Where a partition begins and ends, and where its batches lie.
pub(super) struct State {
    pub(super) log_start: Offset,
    pub(super) high_watermark: Offset,
    pub(super) epochs: Vec<EpochStart>,
    /// See [`klamm_partition::Partition::compacted`].
    pub(super) compacted: Offset,
    /// See [`klamm_partition::Mirrored::end`].
    pub(super) mirrored_end: Offset,
    /// Of a partition that arrives they are not known yet.
    pub(super) transactions: Transactions,
    /// See [`klamm_partition::Partition::epoch_lead`].
    pub(super) epoch_lead: u32,
    /// Whether it is on its way to another shard, or from one.
    pub(super) phase: MovePhase,
    /// Under which ids segments have its batches, oldest first; never empty.
    pub(super) layers: Vec<Layer>,
    /// The newest batches, in memory.
    pub(super) tail: VecDeque<Resident>,
    /// All batches that are not sealed.
    pub(super) open: VecDeque<BatchAt>,
    /// The sealed ones, by segment.
    pub(super) extents: ExtentList,
    /// What retention found at the log's start.
    pub(super) edge: Option<Edge>,
    /// The topic was deleted.
    pub(super) dropped: bool,
    /// Whether a segment with some of its records was missing when the shard was loaded.
    pub(super) has_lost_records: bool,
    /// Some of the offsets that checks have found damaged.
    pub(super) damaged: Vec<Range<Offset>>,
}

/// The first batch of a partition, as long as the log's start and the first segment are these.
#[derive(Debug, Clone, Copy)]
pub(super) struct Edge {
    pub(super) log_start: Offset,
    /// None if nothing is sealed.
    pub(super) segment: Option<SegmentId>,
    pub(super) first: BatchAt,
    /// Bytes of the segment's batches of the partition that lie before the log's start.
    pub(super) below_bytes: u64,
}

/// Where the batches from an offset on are to be had.
pub(super) enum Source {
    /// Beyond the log.
    OutOfRange,
    /// The topic was deleted.
    Dropped,
    /// At the high watermark.
    End,
    /// In memory, each with its last offset.
    Tail(Vec<(Offset, Served)>),
    /// In the journal's files.
    Open(Vec<BatchAt>),
    /// In a segment.
    Sealed(SegmentId, Extent),
}

/// [`State::is_cut`] for a partition with these layers.
pub(super) fn is_cut(layers: &[Layer], extent: &Extent) -> bool {
    layers.iter().any(|layer| layer.end == extent.last_offset + 1)
}

/// The slots in which these segments, which are neighbours, begin; and so does what they were merged into.
fn slots_of(segments: &[SegmentId]) -> RangeInclusive<Slot> {
    segments[0].first..=segments[segments.len() - 1].first
}

/// The numbers of the extents within [`slots_of`] these segments.
fn extents_in(extents: &[(SegmentId, Extent)], segments: &[SegmentId]) -> Range<usize> {
    let (first, last) = slots_of(segments).into_inner();
    extents.partition_point(|(id, _)| id.first < first)..extents.partition_point(|(id, _)| id.first <= last)
}

impl State {
    /// A partition without records, which begins at an offset.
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
            edge: None,
            dropped: false,
            has_lost_records: false,
            damaged: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, batch: BatchAt, stored: &StoredBatch, served: Served) {
        // A copy of a compacted log has gaps.
        let is_next = batch.base_offset == self.high_watermark;
        let is_copy =
            (self.phase == MovePhase::Arriving || stored.is_mirrored) && batch.base_offset > self.high_watermark;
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
        self.tail.push_back(Resident { base_offset: start, last_offset: end, served });
    }

    /// What a fork has from its source below an offset, in segments and in the journal.
    pub(super) fn fork(&self, layers: Vec<Layer>, end: Offset) -> Self {
        let mut fork = Self::new(self.log_start.min(end), layers);
        fork.high_watermark = end;
        fork.epochs = self.epochs.iter().copied().filter(|epoch| epoch.start_offset < end).collect();
        fork.epoch_lead = self.epoch_lead;
        fork.transactions = self.transactions.before(end);
        let open = self.open.range(self.open_from(fork.log_start)..);
        fork.open = open.copied().take_while(|batch| batch.base_offset < end).collect();
        let extents = self.extents.iter().filter_map(|(id, extent)| Some((id, fork.part(extent)?)));
        fork.extents = extents.collect();
        fork
    }

    /// What belongs to this partition of an extent that others may share.
    pub(super) fn part(&self, extent: Extent) -> Option<Extent> {
        let at = self.layers.iter().position(|layer| layer.stored_id == extent.partition)?;
        let (start, end) = (self.layer_start(at), self.layers[at].end);
        if start <= extent.base_offset && extent.last_offset < end {
            return Some(extent);
        }
        let (first, last) = (extent.base_offset.max(start), extent.last_offset.min(end - 1));
        (first <= last).then(|| {
            // Where batches end is in the index, which nobody reads for this: they are taken to be alike.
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

    /// Whether an extent of this partition may have batches behind those of this partition: what it says of all its batches
    /// says little of them then.
    pub(super) fn is_cut(&self, extent: &Extent) -> bool {
        is_cut(&self.layers, extent)
    }

    /// The batches that are neither sealed nor in a later file than `end`, with the ids under which segments have them.
    pub(super) fn unsealed(&self, end: Slot) -> impl Iterator<Item = (PartitionId, BatchAt)> {
        let inside =
            move |batch: &&BatchAt| matches!(batch.place, Place::Journal { key, .. } if key.slot < end);
        self.open.iter().take_while(inside).map(|batch| {
            let layer = self.layers.iter().find(|layer| batch.base_offset < layer.end);
            (layer.expect("the last layer has no end").stored_id, *batch)
        })
    }

    /// The batches of these slots are an extent now. Says how much of it is needed.
    pub(super) fn seal(&mut self, id: SegmentId, end: Slot, extent: Extent) -> Load {
        let is_in = |batch: &BatchAt| {
            let in_file = matches!(batch.place, Place::Journal { key, .. } if key.slot < end);
            in_file && batch.base_offset <= extent.last_offset
        };
        let sealed = self.open.partition_point(is_in);
        let is_whole = self.layers.last().is_some_and(|own| own.stored_id == extent.partition);
        assert!(
            sealed == extent.batches as usize || (sealed < extent.batches as usize && !is_whole),
            "a segment holds every batch of its slots"
        );
        self.open.drain(..sealed);
        self.restore(id, extent)
    }

    /// Takes the extent of a segment in, unless all of it lies before the log's start.
    pub(super) fn restore(&mut self, id: SegmentId, extent: Extent) -> Load {
        if extent.last_offset >= self.log_start {
            self.extents.push(id, extent);
        }
        Load::of(&extent, self.log_start)
    }

    /// Forgets the extents in these segments, which are neighbours.
    pub(super) fn remove_segments(&mut self, segments: &[SegmentId]) {
        let slots = slots_of(segments);
        if self.extents.iter_from_slot(*slots.start()).next().is_some_and(|(id, _)| slots.contains(&id.first))
        {
            self.extents.edit(slots, |extents| extents.retain(|(id, _)| segments.binary_search(id).is_err()));
        }
    }

    /// Takes in an extent of a segment that may lie before others. The extents of one segment come in the order of their offsets.
    pub(super) fn insert_extent(&mut self, id: SegmentId, extent: Extent) {
        self.extents.edit(id.first..=id.first, |extents| {
            let at = extents.partition_point(|(other, _)| other.first <= id.first);
            extents.insert(at, (id, extent));
        });
    }

    /// The offsets that are needed in these segments, which are neighbours, with the ids under which they have them.
    pub(super) fn needs(&self, segments: &[SegmentId]) -> Vec<(PartitionId, Range<Offset>)> {
        let (first, last) = slots_of(segments).into_inner();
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

    /// The extents of one layer in these segments, which are neighbours, became one. Gives how many they were.
    pub(super) fn merge(&mut self, inputs: &[SegmentId], id: SegmentId, extent: Extent) -> usize {
        let (layers, log_start) = (&self.layers[..], self.log_start);
        self.extents.edit(slots_of(inputs), |extents| {
            let Range { start, end } = extents_in(extents, inputs);
            let of_layer = |(_, old): &(SegmentId, Extent)| old.partition == extent.partition;
            let before = extents[start..end].iter().take_while(|old| !of_layer(old)).count();
            let count = extents[start + before..end].iter().take_while(|old| of_layer(old)).count();
            let replaced = start + before..start + before + count;
            if extent.last_offset < log_start {
                let mut old = extents[replaced].iter();
                assert!(
                    old.all(|(_, old)| is_cut(layers, old)),
                    "extents before the log's start are forgotten"
                );
                return 0;
            }
            // All that a fork has of it is a gap: see `forget_gaps`.
            if replaced.is_empty() && is_cut(layers, &extent) {
                return 0;
            }
            assert!(!replaced.is_empty(), "a merge adds nothing");
            let (first, last) = (extents[replaced.start].1, extents[replaced.end - 1].1);
            // A log may begin, and a fork's layer may end, in a gap that compaction left.
            assert!(
                last.last_offset == extent.last_offset || is_cut(layers, &last) || is_cut(layers, &extent),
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

    /// Forgets a fork's extents in merged segments if all their live offsets were a gap. Returns the load of each.
    pub(super) fn forget_gaps(&mut self, inputs: &[SegmentId]) -> Vec<(SegmentId, Load)> {
        let (layers, log_start) = (&self.layers[..], self.log_start);
        self.extents.edit(slots_of(inputs), |extents| {
            let gaps = extents.extract_if(.., |(id, extent)| inputs.contains(id) && is_cut(layers, extent));
            gaps.map(|(id, extent)| (id, Load::of(&extent, log_start))).collect()
        })
    }

    /// Forgets what lies before an offset; gives the segments of the extents that change, with what of each was needed
    /// and what still is.
    pub(super) fn move_log_start(&mut self, to: Offset) -> Vec<(SegmentId, Load, Load)> {
        assert!(
            to >= self.log_start && to <= self.high_watermark,
            "log start never goes back, nor past the end"
        );
        let from = std::mem::replace(&mut self.log_start, to);
        epochs::trim(&mut self.epochs, to);
        self.transactions.trim(to);
        self.compacted = self.compacted.max(to);
        // What is left of a layer in the journal is sealed for others, if they need it.
        if let Some(gone) = self.layers.extract_if(.., |layer| layer.end <= to).last() {
            self.open.drain(..self.open.partition_point(|batch| batch.base_offset < gone.end));
        }
        let changed = self.extents.iter().take_while(|(_, extent)| extent.base_offset < to);
        let changed =
            changed.map(|(id, extent)| (id, Load::of(&extent, from), Load::of(&extent, to))).collect();
        self.extents.remove_before(to);
        changed
    }

    /// The first offsets at or after `from` that no batch has, although neither retention nor compaction removed them, here or at a mirror's source.
    pub(super) fn first_gap(&self, from: Offset) -> Option<Range<Offset>> {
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

    /// The last stable offset (KIP-98).
    pub(super) fn last_stable_offset(&self) -> Offset {
        self.transactions.last_stable_offset(self.high_watermark).max(self.log_start)
    }

    /// Where to read from `offset` on, at most about `bytes_max`, and no batch from `end` on.
    pub(super) fn locate(&self, offset: Offset, end: Offset, bytes_max: usize) -> Source {
        if self.dropped {
            return Source::Dropped;
        }
        if offset < self.log_start || offset > self.high_watermark {
            return Source::OutOfRange;
        }
        if offset >= end.min(self.high_watermark) {
            return Source::End;
        }
        let mut bytes = 0;
        let mut within = |size: usize| {
            let first = bytes == 0;
            bytes += size;
            first || bytes <= bytes_max
        };
        // Of what was compacted, the tail still has the records that are gone.
        if offset >= self.compacted && self.tail.front().is_some_and(|first| first.base_offset <= offset) {
            let from = self.tail.partition_point(|batch| batch.last_offset < offset);
            let batches = self.tail.range(from..).take_while(|batch| batch.base_offset < end);
            let served = batches.map(|batch| (batch.last_offset, batch.served.clone()));
            return Source::Tail(
                served.take_while(|(_, s)| within(s.first.len() + s.second.len())).collect(),
            );
        }
        if let Some((id, extent)) = self.extents.iter_from_offset(offset).next() {
            return Source::Sealed(id, extent);
        }
        // Behind the last segment there may be a gap, too: copies of compacted logs have them.
        let from = self.open.partition_point(|batch| batch.last_offset < offset);
        let batches = self.open.range(from..).copied().take_while(|batch| batch.base_offset < end);
        Source::Open(batches.take_while(|batch| within(batch.bytes as usize)).collect())
    }

    /// The segment that the log begins in; None if nothing is sealed.
    pub(super) fn first_segment(&self) -> Option<SegmentId> {
        self.extents.first().map(|(id, _)| id)
    }

    /// The edge, if it is still known where it is.
    pub(super) fn known_edge(&self) -> Option<Edge> {
        self.edge.filter(|edge| (edge.log_start, edge.segment) == (self.log_start, self.first_segment()))
    }

    /// Bytes of the first segment that lie before the log's start, as far as its index was read.
    pub(super) fn below_bytes(&self) -> u64 {
        self.known_edge().map_or(0, |edge| edge.below_bytes)
    }

    /// The number of the first open batch that reaches to an offset.
    pub(super) fn open_from(&self, offset: Offset) -> usize {
        self.open.partition_point(|batch| batch.last_offset < offset)
    }
}
