//! Rewriting segments without data that nobody needs. This file contains what all carriers share: the
//! description of a merge, and the loop over the inputs. The loop goes partition by partition and in pieces,
//! so that its memory is bounded. The carrier's [`MergeSink`] stores the pieces.

use std::{collections::BTreeMap, fmt, ops::Range, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{Offset, PartitionId, Slot};

use crate::{BatchAt, BatchTime, Extent, SegmentError, SegmentId, SegmentInfo, Segments, flatten};

/// About how many bytes are read, checked and written at a time.
const PIECE_BYTES: u64 = 256 << 10;

/// Says whether these bytes are the batch, whole. The store can't know: it does not look into batches.
pub type BatchCheck = fn(&BatchAt, &Bytes) -> bool;

/// Gives batches other bytes while they are copied (log compaction).
pub trait Rewrite: Send + Sync {
    /// The bytes that take the place of a batch's, with the same offsets; None if it stays as it is.
    ///
    /// # Errors
    /// Why the batch can't be read.
    fn rewrite(&self, batch: &BatchAt, bytes: &Bytes) -> Result<Option<Bytes>, String>;
    /// Whether nothing is left in a batch that was rewritten, so that it may go.
    fn is_empty(&self, bytes: &Bytes) -> bool;
    /// The time that the index gives a batch with these bytes.
    fn time(&self, batch: &BatchAt, bytes: &Bytes) -> BatchTime {
        let _ = bytes;
        batch.time
    }
}

/// What is to be merged, and what of it is kept.
#[derive(Clone)]
pub struct Merge {
    /// Neighbours by their slots, in order. All slots between them are in no other segment.
    pub inputs: Vec<SegmentId>,
    /// The offsets that are needed, by partition; of one that is not named here nothing is. They may overlap.
    pub keep: BTreeMap<PartitionId, Vec<Range<Offset>>>,
    /// Partitions whose batches are rewritten.
    pub rewrite: BTreeMap<PartitionId, Arc<dyn Rewrite>>,
    /// Every batch is checked while it is copied, so that damage does not get a new checksum of ours around it.
    pub check: BatchCheck,
}

impl fmt::Debug for Merge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Merge").field("inputs", &self.inputs).field("keep", &self.keep.len()).finish()
    }
}

/// Where merged batches go.
#[async_trait]
pub trait MergeSink: Send {
    /// Takes the next batches of a partition, and their bytes. Partitions come in order, and the batches of each.
    async fn put(
        &mut self,
        partition: PartitionId,
        batches: &[BatchAt],
        values: Vec<Bytes>,
    ) -> Result<(), SegmentError>;
}

impl Merge {
    /// The name of what the inputs become. Generations rise by one, so an input of the last one is none that we wrote.
    pub fn output(&self) -> Result<SegmentId, SegmentError> {
        let first = self.inputs.first().expect("a merge has inputs").first;
        let newest = *self.inputs.iter().max_by_key(|id| id.generation).expect("a merge has inputs");
        match newest.generation.checked_add(1) {
            Some(generation) => Ok(SegmentId { first, generation }),
            None => {
                let what = format!("nobody merged so often as its generation says, {}", newest.generation);
                Err(SegmentError::Damaged { id: newest, what })
            }
        }
    }

    /// Whether the journal, which begins at `head`, lets go of the inputs, and they follow each other.
    pub fn check_inputs(&self, inputs: &[SegmentInfo], head: Slot) -> Result<(), SegmentError> {
        assert!(
            inputs.windows(2).all(|pair| pair[0].slots.end <= pair[1].slots.start),
            "inputs are in order"
        );
        match inputs.iter().find(|info| info.slots.end > head) {
            None => Ok(()),
            Some(info) => {
                let what = format!("segment {} holds slots that the journal, from {head} on, needs", info.id);
                Err(SegmentError::Io(what))
            }
        }
    }

    /// Whether one of these offsets is needed.
    pub fn needs(&self, partition: PartitionId, first: Offset, last: Offset) -> bool {
        let needed = self.keep.get(&partition).into_iter().flatten();
        needed.into_iter().any(|offsets| offsets.start <= last && first < offsets.end)
    }

    /// The extents of the inputs of which something is kept, sorted by (partition, offset).
    fn extents(&self, inputs: &[SegmentInfo]) -> Vec<(SegmentId, Extent)> {
        let all = inputs.iter().flat_map(|info| info.extents.iter().map(|extent| (info.id, *extent)));
        let kept = |extent: &Extent| self.needs(extent.partition, extent.base_offset, extent.last_offset);
        let mut extents: Vec<_> = all.filter(|(_, extent)| kept(extent)).collect();
        extents.sort_by_key(|(_, extent)| (extent.partition, extent.base_offset));
        extents
    }

    /// Reads what is kept of the inputs, checks it, and hands it to `sink`.
    pub async fn copy<S: Segments>(
        &self,
        store: &S,
        inputs: &[SegmentInfo],
        sink: &mut dyn MergeSink,
    ) -> Result<(), SegmentError> {
        let mut before: Option<(PartitionId, Offset)> = None;
        for (id, extent) in self.extents(inputs) {
            let mut batches = store.index(id, &extent).await?;
            let partition = extent.partition;
            let earlier = before.filter(|(other, _)| *other == partition).map(|(_, last_offset)| last_offset);
            Self::check_index(id, &extent, &batches, earlier)?;
            before = Some((partition, extent.last_offset));
            batches.retain(|batch| self.needs(partition, batch.base_offset, batch.last_offset));
            if let Some((first, last)) = batches.first().zip(batches.last()) {
                let ends = [first.base_offset, last.base_offset];
                self.copy_batches(store, id, partition, &batches, ends, sink).await?;
            }
        }
        Ok(())
    }

    /// Whether the index of an input's own extent agrees with it, and the extent follows `earlier`, the partition's last offset in the
    /// inputs before it.
    pub fn check_index(
        id: SegmentId,
        extent: &Extent,
        batches: &[BatchAt],
        earlier: Option<Offset>,
    ) -> Result<(), SegmentError> {
        let damaged = |what: String| Err(SegmentError::Damaged { id, what });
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
                "its index has other offsets of {partition} than its directory, {offsets:?}"
            ));
        }
        Ok(())
    }

    /// [`Merge::copy`] for some batches of one extent. `ends` are the base offsets of the first and the last batch that is kept of it;
    /// these stay even if they are empty. Returns whether a batch was rewritten or left out.
    pub async fn copy_batches<S: Segments>(
        &self,
        store: &S,
        id: SegmentId,
        partition: PartitionId,
        batches: &[BatchAt],
        ends: [Offset; 2],
        sink: &mut dyn MergeSink,
    ) -> Result<bool, SegmentError> {
        let damaged = |what: String| SegmentError::Damaged { id, what };
        let rewrite = self.rewrite.get(&partition);
        let (mut rest, mut is_changed) = (batches, false);
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(piece(rest));
            let (mut values, mut placed) = (Vec::with_capacity(piece.len()), Vec::with_capacity(piece.len()));
            for (batch, value) in piece.iter().zip(store.read(piece).await?) {
                let (bytes, offset) = (flatten(value), batch.base_offset);
                if !(self.check)(batch, &bytes) {
                    return Err(damaged(format!(
                        "the batch of {partition} at offset {offset} is not what was written"
                    )));
                }
                let rewritten = rewrite.map_or(Ok(None), |rewrite| rewrite.rewrite(batch, &bytes));
                let rewritten = rewritten
                    .map_err(|why| damaged(format!("the batch of {partition} at offset {offset}: {why}")))?;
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

/// How many batches make a piece; at least one.
fn piece(batches: &[BatchAt]) -> usize {
    let mut bytes = 0;
    let within = batches.iter().take_while(|batch| {
        bytes += u64::from(batch.bytes);
        bytes <= PIECE_BYTES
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
            matches!(&refused, Err(SegmentError::Damaged { id, .. }) if id.first == Slot(1)),
            "{refused:?}"
        );
    }
}
