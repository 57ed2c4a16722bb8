//! Finds the offsets of a log that no file has any more, and the batches that stand in for them. Pure.
//!
//! A gap gets a batch without records at its first and its last offset, as compaction leaves them. So a consumer reaches the end of the
//! log, and the gap does not look like a missing segment. An abort marker in a gap is written anew.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

use bytes::Bytes;
use klamm_model::{Offset, PartitionId};
use klamm_partition::{MovePhase, Partition, Partitions, layers};
use klamm_records::{BatchBuilder, Compression, EndTxnMarker, PatchedHead};

use crate::segment::Segment;

/// Lost offsets within a log.
pub(super) struct Gap {
    pub(super) partition: PartitionId,
    pub(super) offsets: Range<Offset>,
    /// Whether the log had all of them.
    pub(super) is_certain: bool,
    /// Whether a damaged file explains it.
    pub(super) is_near_damage: bool,
}

/// The offsets that the files have, in order, each with the number of its file; by the id under which segments have them.
#[derive(Default)]
pub(super) struct Coverage(BTreeMap<PartitionId, Vec<(Range<Offset>, usize)>>);

impl Coverage {
    /// The offset after the last one so far.
    pub(super) fn end(&self, stored: PartitionId) -> Offset {
        self.0.get(&stored).and_then(|spans| spans.last()).map_or(Offset::MIN, |(offsets, _)| offsets.end)
    }

    pub(super) fn add(&mut self, stored: PartitionId, offsets: Range<Offset>, file: usize) {
        let spans = self.0.entry(stored).or_default();
        match spans.last_mut() {
            Some((last, of)) if *of == file && last.end == offsets.start => last.end = offsets.end,
            _ => spans.push((offsets, file)),
        }
    }

    /// The gaps in `wanted`, each with the files that may get batches for it without breaking the order of offsets.
    fn gaps(
        &self,
        stored: PartitionId,
        wanted: Range<Offset>,
        last_file: usize,
    ) -> Vec<(Range<Offset>, RangeInclusive<usize>)> {
        let (mut gaps, mut start, mut first_file) = (Vec::new(), wanted.start, 0);
        let end = (Offset::MAX..Offset::MAX, last_file);
        for (offsets, file) in self.0.get(&stored).into_iter().flatten().chain([&end]) {
            let gap = start..offsets.start.min(wanted.end);
            if !gap.is_empty() {
                gaps.push((gap, first_file..=*file));
            }
            (start, first_file) = (start.max(offsets.end), *file);
        }
        gaps
    }

    /// Finds the gaps of all partitions, and adds their fillers to the files. Without `has_log_starts`, the state may not know of
    /// retention and compaction.
    pub(super) fn fill(&self, machine: &Partitions, has_log_starts: bool, files: &mut [Segment]) -> Vec<Gap> {
        let mut found = Vec::new();
        for (id, partition) in machine.iter() {
            let all = layers::all(&partition.layers, id);
            // A fork or a moved partition may have the gaps of a compaction that it does not know of.
            let is_original =
                partition.phase == MovePhase::Serving && all.iter().all(|layer| layer.stored_id == id);
            // A mirror copies the gaps of its source.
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
                    // The choice depends only on the files, so a fork and its source agree on it.
                    let chosen =
                        between.clone().find(|file| files[*file].batches.is_some()).unwrap_or(*between.end());
                    add_fillers(&mut files[chosen], layer.stored_id, partition, &offsets);
                    let is_certain = has_log_starts && is_original && offsets.start >= dense_from;
                    found.push(Gap { partition: id, offsets, is_certain, is_near_damage });
                }
                from = from.max(to);
            }
        }
        found
    }
}

fn add_fillers(file: &mut Segment, stored: PartitionId, partition: &Partition, gap: &Range<Offset>) {
    for offset in [gap.start, gap.end - 1] {
        file.fillers
            .entry((stored, offset))
            .or_insert_with(|| empty_batch(offset, leader_epoch(partition, offset)));
    }
    // A `read_committed` consumer skips a producer's records until it meets the marker.
    for aborted in partition.transactions.aborted(gap.start, gap.end) {
        let offset = aborted.last_offset;
        if gap.contains(&offset) {
            let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 }.batch(aborted.producer, 0, 0);
            let marker = marker.expect("a transaction has a producer");
            let (head, rest) = PatchedHead::assign_offset(&marker, offset, leader_epoch(partition, offset));
            file.fillers.insert((stored, offset), head.join(&rest));
        }
    }
}

/// An epoch that is neither below that of the batch before this offset, nor above that of the one after it.
fn leader_epoch(partition: &Partition, offset: Offset) -> i32 {
    let current = partition.epochs.iter().rfind(|epoch| epoch.start_offset <= offset);
    current.or(partition.epochs.first()).map_or(0, |start| start.epoch.leader_epoch())
}

fn empty_batch(offset: Offset, leader_epoch: i32) -> Bytes {
    let builder = BatchBuilder::new(Compression::default()).base_offset(offset).leader_epoch(leader_epoch);
    builder.last_offset_delta(0).build().expect("a batch may be empty")
}
