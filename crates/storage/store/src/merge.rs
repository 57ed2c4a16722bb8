//! Segment merges, which rewrite segments without the data that is no longer needed. This file contains the parts that all carriers share:
//! the description of a merge, and the loop over its inputs. The loop copies one partition at a time, in small chunks, so that its memory
//! is bounded. The carrier's [`MergeSink`] stores the chunks.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Offset, PartitionId, Slot};

use crate::{BatchAt, BatchTime, Extent, Item, SegmentId, SegmentInfo, Segments, StorageError, flatten};

/// The approximate number of bytes that a merge reads, checks and writes at a time.
const COPY_CHUNK_BYTES: u64 = 256 << 10;

/// Returns true if the bytes are the given batch, intact. The caller supplies this check, because the store does not parse batches.
pub type BatchCheck = fn(&BatchAt, &Bytes) -> bool;

/// Rewrites the contents of batches while a merge copies them. Log compaction uses this.
pub trait Rewrite: Send + Sync {
    /// Returns the batch's new bytes, with the same offsets, or `None` if the batch is unchanged.
    ///
    /// # Errors
    /// Returns the reason if the batch can't be decoded.
    fn rewrite(&self, batch: &BatchAt, bytes: &Bytes) -> Result<Option<Bytes>, Box<dyn std::error::Error>>;
    /// Returns true if a rewritten batch has no records left, so that the merge may drop it.
    fn is_empty(&self, bytes: &Bytes) -> bool;
    /// Returns the time to store in the index for a batch with these bytes.
    fn time(&self, batch: &BatchAt, bytes: &Bytes) -> BatchTime {
        let _ = bytes;
        batch.time
    }
}

/// The description of a merge: its input segments, and the offsets to retain.
#[derive(Clone)]
pub struct Merge {
    /// The segments to merge, in slot order. They must be adjacent: no other segment may hold slots between them.
    pub inputs: Vec<SegmentId>,
    /// The offset ranges to retain for each partition. The ranges may overlap. A partition that is not listed is dropped.
    pub keep: BTreeMap<PartitionId, Vec<Range<Offset>>>,
    /// Partitions whose batches are rewritten.
    pub rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
    /// Verifies each batch while it is copied, so that damaged data is not stored again under a new, valid checksum.
    pub check: BatchCheck,
}

impl fmt::Debug for Merge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Merge").field("inputs", &self.inputs).field("keep", &self.keep.len()).finish()
    }
}

/// The destination of a merge's batches.
#[async_trait]
pub trait MergeSink: Send {
    /// Stores the next batches of a partition, with their bytes. Batches arrive sorted by partition and offset.
    async fn put(
        &mut self,
        partition: PartitionId,
        batches: &[BatchAt],
        values: Vec<Bytes>,
    ) -> Result<(), StorageError>;
}

/// The way in which a merge is carried out. A store without a special way treats each kind as `Copy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeKind {
    /// Copies the retained batches into a new segment.
    Copy,
    /// Produces a multipart segment (`docs/adr/0036`): one new index over the inputs' existing blobs. A blob is rewritten only if it
    /// contains batches that are no longer needed.
    Combine,
    /// Only sorts a segment by partition (`docs/adr/0071`). It is not urgent, so it runs slowly, and fails with [`StorageError::Full`] as
    /// soon as the disk is short of space.
    Reorder,
}

impl Merge {
    /// Returns the id of the merged segment. An input of generation `u32::MAX` is reported as damaged: generations increase by one, so no
    /// real merge reaches it.
    pub fn output(&self) -> Result<SegmentId, StorageError> {
        let first = self.inputs.first().expect("a merge has inputs").first;
        let newest = *self.inputs.iter().max_by_key(|id| id.generation).expect("a merge has inputs");
        match newest.generation.checked_add(1) {
            Some(generation) => Ok(SegmentId { first, generation }),
            None => {
                let what = format!("its generation, {}, is impossibly high", newest.generation);
                Err(StorageError::Damaged(Item::Segment(newest), what))
            }
        }
    }

    /// Checks that all inputs end at or before `head`, the journal's first slot. Panics if the inputs are out of order or overlap.
    pub fn check_inputs(&self, inputs: &[SegmentInfo], head: Slot) -> Result<(), StorageError> {
        assert!(
            inputs.windows(2).all(|pair| pair[0].slots.end <= pair[1].slots.start),
            "inputs are in order"
        );
        match inputs.iter().find(|info| info.slots.end > head) {
            None => Ok(()),
            Some(info) => {
                let what = format!("segment {} holds slots that the journal, from {head} on, needs", info.id);
                Err(StorageError::no_response(what))
            }
        }
    }

    /// Returns true if the merge retains any offset in `first..=last`.
    pub fn needs(&self, partition: PartitionId, first: Offset, last: Offset) -> bool {
        let needed = self.keep.get(&partition).into_iter().flatten();
        needed.into_iter().any(|offsets| offsets.start <= last && first < offsets.end)
    }

    /// Returns true if the merge retains all offsets of an extent, and does not rewrite its partition.
    pub fn copies_unchanged(&self, extent: &Extent) -> bool {
        let mut kept = self.keep.get(&extent.partition).into_iter().flatten();
        kept.any(|offsets| offsets.start <= extent.base_offset && extent.last_offset < offsets.end)
            && !self.rewrite.contains_key(&extent.partition)
    }

    /// Returns the inputs' extents that contain retained offsets, sorted by partition and offset.
    fn extents(&self, inputs: &[SegmentInfo]) -> Vec<(SegmentId, Extent)> {
        let all = inputs.iter().flat_map(|info| info.extents.iter().map(|extent| (info.id, *extent)));
        let kept = |extent: &Extent| self.needs(extent.partition, extent.base_offset, extent.last_offset);
        let mut extents: Vec<_> = all.filter(|(_, extent)| kept(extent)).collect();
        extents.sort_by_key(|(_, extent)| (extent.partition, extent.base_offset));
        extents
    }

    /// Reads the retained batches of the inputs, checks them, and passes them to `sink`.
    pub async fn copy(
        &self,
        store: &dyn Segments,
        inputs: &[SegmentInfo],
        sink: &mut dyn MergeSink,
    ) -> Result<(), StorageError> {
        let mut previous: Option<(PartitionId, Offset)> = None;
        for (id, extent) in self.extents(inputs) {
            let mut batches = store.index(id, &extent).await?;
            let partition = extent.partition;
            let earlier =
                previous.filter(|(other, _)| *other == partition).map(|(_, last_offset)| last_offset);
            Self::check_index(id, &extent, &batches, earlier)?;
            previous = Some((partition, extent.last_offset));
            batches.retain(|batch| self.needs(partition, batch.base_offset, batch.last_offset));
            if let Some((first, last)) = batches.first().zip(batches.last()) {
                let ends = [first.base_offset, last.base_offset];
                self.copy_batches(store, id, partition, &batches, ends, sink).await?;
            }
        }
        Ok(())
    }

    /// Checks that the indexed `batches` span the same offsets as `extent`, and that the extent starts after `earlier`, the partition's
    /// last offset in the preceding inputs.
    pub fn check_index(
        id: SegmentId,
        extent: &Extent,
        batches: &[BatchAt],
        earlier: Option<Offset>,
    ) -> Result<(), StorageError> {
        let damaged = |what: String| Err(StorageError::Damaged(Item::Segment(id), what));
        let (partition, offsets) = (extent.partition, (extent.base_offset, extent.last_offset));
        if earlier >= Some(offsets.0) {
            return damaged(format!(
                "it has offset {} of {partition}, which another segment has too",
                offsets.0
            ));
        }
        let indexed = batches.first().zip(batches.last());
        if indexed.map(|(first, last)| (first.base_offset, last.last_offset)) != Some(offsets) {
            return damaged(format!(
                "its index and its directory disagree on the offsets of {partition}, {offsets:?}"
            ));
        }
        Ok(())
    }

    /// Like [`Merge::copy`], for some batches of one extent. `ends` holds the base offsets of the extent's first and last retained batch;
    /// these two are copied even if they are empty. Returns true if a batch was rewritten or dropped.
    pub async fn copy_batches(
        &self,
        store: &dyn Segments,
        id: SegmentId,
        partition: PartitionId,
        batches: &[BatchAt],
        ends: [Offset; 2],
        sink: &mut dyn MergeSink,
    ) -> Result<bool, StorageError> {
        let damaged = |what: String| StorageError::Damaged(Item::Segment(id), what);
        let rewrite = self.rewrite.get(&partition);
        let (mut rest, mut is_changed) = (batches, false);
        while !rest.is_empty() {
            let (chunk, after) = rest.split_at(batches_in_chunk(rest));
            let (mut values, mut placed) = (Vec::with_capacity(chunk.len()), Vec::with_capacity(chunk.len()));
            for (batch, value) in chunk.iter().zip(store.read(chunk).await?) {
                let (bytes, offset) = (flatten(value), batch.base_offset);
                if !(self.check)(batch, &bytes) {
                    return Err(damaged(format!(
                        "the batch of {partition} at offset {offset} is not what was written"
                    )));
                }
                let rewritten = rewrite.map_or(Ok(None), |rewrite| rewrite.rewrite(batch, &bytes));
                let rewritten = rewritten.map_err(|reason| {
                    damaged(format!("the batch of {partition} at offset {offset}: {reason}"))
                })?;
                is_changed |= rewritten.is_some();
                let bytes = rewritten.unwrap_or(bytes);
                if !ends.contains(&offset) && rewrite.is_some_and(|rewrite| rewrite.is_empty(&bytes)) {
                    is_changed = true;
                    continue;
                }
                let time = rewrite.map_or(batch.time, |rewrite| rewrite.time(batch, &bytes));
                placed.push(BatchAt { bytes: bytes.len() as u32, time, ..*batch });
                values.push(bytes);
            }
            sink.put(partition, &placed, values).await?;
            rest = after;
        }
        Ok(is_changed)
    }
}

/// Returns the number of leading batches that fit in `COPY_CHUNK_BYTES`, but at least one.
fn batches_in_chunk(batches: &[BatchAt]) -> usize {
    let mut bytes = 0;
    let within = batches.iter().take_while(|batch| {
        bytes += u64::from(batch.bytes);
        bytes <= COPY_CHUNK_BYTES
    });
    within.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_generation_has_no_successor() {
        let output = |generations: &[u32]| {
            let inputs = generations.iter().zip(0..);
            let inputs =
                inputs.map(|(generation, slot)| SegmentId { first: Slot(slot), generation: *generation });
            Merge {
                inputs: inputs.collect(),
                keep: BTreeMap::new(),
                rewrite: BTreeMap::new(),
                check: |_, _| true,
            }
            .output()
        };
        assert_eq!(output(&[0, 2, 1]), Ok(SegmentId { first: Slot(0), generation: 3 }));
        assert_eq!(output(&[u32::MAX - 1]), Ok(SegmentId { first: Slot(0), generation: u32::MAX }));
        let refused = output(&[0, u32::MAX, 1]);
        assert!(
            matches!(&refused, Err(StorageError::Damaged(Item::Segment(id), _)) if id.first == Slot(1)),
            "{refused:?}"
        );
    }
}
