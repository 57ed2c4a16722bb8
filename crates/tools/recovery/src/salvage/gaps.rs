//! Finds the offsets of a log that are missing from all files, and creates filler batches for them. This module does no I/O.
//!
//! Each gap gets an empty batch at its first and at its last offset, like those that compaction leaves. Consumers can then reach the end of
//! the log, and the gap does not look like a missing segment. An abort marker that was in a gap is recreated.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

use bytes::Bytes;
use klamm_model::{Offset, PartitionId};
use klamm_partition::{MovePhase, Partition, Partitions, layers};
use klamm_records::{BatchBuilder, Compression, EndTxnMarker, PatchedHead};

use crate::segment::SalvagedSegment;

/// A range of lost offsets within a partition's log.
pub(super) struct LostOffsetRange {
    pub(super) partition: PartitionId,
    pub(super) offsets: Range<Offset>,
    /// True if the offsets are certainly lost. Otherwise retention or compaction may already have removed them.
    pub(super) is_certain: bool,
    /// True if a damaged file next to the gap explains it.
    pub(super) is_near_damage: bool,
}

/// The offset ranges that a shard's files contain, by the partition id under which segments store them. The ranges are in order, each with
/// the index of its file.
#[derive(Default)]
pub(super) struct OffsetCoverage(BTreeMap<PartitionId, Vec<(Range<Offset>, usize)>>);

impl OffsetCoverage {
    /// Returns the end of the last offset range that was added for a partition.
    pub(super) fn end(&self, stored_id: PartitionId) -> Offset {
        self.0.get(&stored_id).and_then(|spans| spans.last()).map_or(Offset::MIN, |(offsets, _)| offsets.end)
    }

    pub(super) fn add(&mut self, stored_id: PartitionId, offsets: Range<Offset>, file: usize) {
        let spans = self.0.entry(stored_id).or_default();
        match spans.last_mut() {
            Some((last, last_file)) if *last_file == file && last.end == offsets.start => {
                last.end = offsets.end
            }
            _ => spans.push((offsets, file)),
        }
    }

    /// Returns the gaps within `range`. Each comes with the indexes of the files that can take its filler batches without breaking the
    /// offset order.
    fn gaps(
        &self,
        stored_id: PartitionId,
        range: Range<Offset>,
        last_file: usize,
    ) -> Vec<(Range<Offset>, RangeInclusive<usize>)> {
        let (mut gaps, mut start, mut first_file) = (Vec::new(), range.start, 0);
        let end = (Offset::MAX..Offset::MAX, last_file);
        for (offsets, file) in self.0.get(&stored_id).into_iter().flatten().chain([&end]) {
            let gap = start..offsets.start.min(range.end);
            if !gap.is_empty() {
                gaps.push((gap, first_file..=*file));
            }
            (start, first_file) = (start.max(offsets.end), *file);
        }
        gaps
    }

    /// Finds the gaps of all partitions, and adds their filler batches to `files`. If `has_log_starts` is false, the state may not reflect
    /// what retention and compaction removed.
    pub(super) fn fill_gaps(
        &self,
        machine: &Partitions,
        has_log_starts: bool,
        files: &mut [SalvagedSegment],
    ) -> Vec<LostOffsetRange> {
        let mut found = Vec::new();
        for (id, partition) in machine.iter() {
            let all = layers::all(&partition.layers, id);
            // A forked or moved partition may have inherited gaps from a compaction that its state does not record.
            let is_original =
                partition.phase == MovePhase::Serving && all.iter().all(|layer| layer.stored_id == id);
            // A mirror copies the gaps of its source, so only offsets after the mirrored and compacted ranges must be contiguous.
            let dense_from = partition.compacted.max(partition.mirrored.end);
            let mut from = partition.log_start_offset;
            for layer in all {
                let to = layer.end.min(partition.next_offset);
                for (mut offsets, between) in self.gaps(layer.stored_id, from..to, files.len() - 1) {
                    let is_near_damage = files[between.clone()].iter().any(|file| file.has_loss);
                    if !is_near_damage {
                        offsets.start = if is_original { offsets.start.max(dense_from) } else { offsets.end };
                    }
                    if offsets.is_empty() {
                        continue;
                    }
                    // The choice depends only on the files, so a fork and its source choose the same file.
                    let chosen =
                        between.clone().find(|file| files[*file].batches.is_some()).unwrap_or(*between.end());
                    add_filler_batches(&mut files[chosen], layer.stored_id, partition, &offsets);
                    let is_certain = has_log_starts && is_original && offsets.start >= dense_from;
                    found.push(LostOffsetRange { partition: id, offsets, is_certain, is_near_damage });
                }
                from = from.max(to);
            }
        }
        found
    }
}

fn add_filler_batches(
    file: &mut SalvagedSegment,
    stored_id: PartitionId,
    partition: &Partition,
    gap: &Range<Offset>,
) {
    for offset in [gap.start, gap.end - 1] {
        file.fillers
            .entry((stored_id, offset))
            .or_insert_with(|| empty_batch(offset, filler_leader_epoch(partition, offset)));
    }
    // Recreate lost abort markers, because a `read_committed` consumer skips a producer's records until it reads the marker.
    for aborted in partition.transactions.aborted(gap.start, gap.end) {
        let offset = aborted.last_offset;
        if gap.contains(&offset) {
            let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 }.batch(aborted.producer, 0, 0);
            let marker = marker.expect("a transaction has a producer");
            let (head, rest) =
                PatchedHead::assign_offset(&marker, offset, filler_leader_epoch(partition, offset));
            file.fillers.insert((stored_id, offset), head.join(&rest));
        }
    }
}

/// Returns a leader epoch for a filler at `offset`: at least that of the previous batch, and at most that of the next.
fn filler_leader_epoch(partition: &Partition, offset: Offset) -> i32 {
    let current = partition.epochs.iter().rfind(|epoch| epoch.start_offset <= offset);
    current.or(partition.epochs.first()).map_or(0, |start| start.epoch.leader_epoch())
}

fn empty_batch(offset: Offset, leader_epoch: i32) -> Bytes {
    let builder = BatchBuilder::new(Compression::default()).base_offset(offset).leader_epoch(leader_epoch);
    builder.last_offset_delta(0).build().expect("a batch may be empty")
}
