//! Creates and merges multipart segments (`docs/adr/0036`). An unchanged part is included in the result by name. The other parts are
//! rewritten one at a time, so memory holds only two parts and the index.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use futures_util::{StreamExt as _, stream};
use klamm_model::{Offset, PartitionId, Slot};
use klamm_store::{
    BatchAt, Item, Merge, Pace, PartGroups, Place, SegmentId, SegmentInfo, StorageError, Value,
    index::{block_bytes, check_block, decode_block, encode_blocks},
};

use crate::{
    RemoteShard,
    parts::{BlobName, Part, byte_range},
    segments::{MergeBuffer, io},
    table::StoredSegment,
};

/// The number of input indexes that are read concurrently.
const CONCURRENT_INDEX_READS_MAX: usize = 4;
/// The number of extents to decode or encode before yielding to the shard's other work.
const EXTENTS_PER_YIELD: usize = 32;
/// Small parts are collected in memory until there is no room for another, but for at least this many.
const JOINED_PARTS_PER_PUT_MIN: u64 = 16;

/// Batches of a part, sorted by partition and offset.
pub(crate) type PartBatches = Vec<(PartitionId, BatchAt)>;

/// A multipart segment under construction.
pub(crate) struct SegmentBuilder {
    id: SegmentId,
    slots: Range<Slot>,
    parts: Vec<Part>,
    /// The batches of `parts`, at their positions in this segment.
    index: BTreeMap<PartitionId, Vec<BatchAt>>,
    groups: PartGroups,
    /// Copied batches that are not stored yet. They become the next part of each group.
    pub(crate) copied: Vec<((PartitionId, BatchAt), Value)>,
    /// The names of the new parts that were put, or may have been. They are deleted if the merge fails.
    pub(crate) new_parts: Vec<String>,
}

impl SegmentBuilder {
    pub(crate) fn new(id: SegmentId, slots: Range<Slot>) -> Self {
        let (parts, index, groups, copied, new_parts) = Default::default();
        Self { id, slots, parts, index, groups, copied, new_parts }
    }

    pub(crate) fn with_groups(self, groups: PartGroups) -> Self {
        Self { groups, ..self }
    }

    /// Appends a part that is already stored, with all its batches.
    pub(crate) fn reuse(&mut self, part: &Part, batches: &[(PartitionId, BatchAt)]) {
        if !part.is_entry() {
            return self.push(part.blob_name.clone(), batches);
        }
        let start = self.parts.last().map_or(0, Part::end);
        for (partition, batch) in batches {
            let place =
                Place::Segment { id: self.id, position: start + byte_range(batch).start - part.start };
            self.index.entry(*partition).or_default().push(BatchAt { place, ..*batch });
        }
        self.parts.push(Part { start, ..part.clone() });
    }

    /// Appends a part that consists of these batches.
    fn push(&mut self, blob_name: BlobName, batches: &[(PartitionId, BatchAt)]) {
        let start = self.parts.last().map_or(0, Part::end);
        let (mut position, mut partitions) = (start, Vec::new());
        for run in batches.chunk_by(|one, other| one.0 == other.0) {
            let index = self.index.entry(run[0].0).or_default();
            for (_, batch) in run {
                index.push(BatchAt { place: Place::Segment { id: self.id, position }, ..*batch });
                position += u64::from(batch.bytes);
            }
            partitions.push(total_batch_bytes(run));
        }
        self.parts.push(Part::new(blob_name, start, &partitions));
    }

    fn copied_bytes(&self) -> u64 {
        self.copied.iter().map(|((_, batch), _)| u64::from(batch.bytes)).sum()
    }

    /// Takes the copied batches and their bytes, for each new part. They are sorted by partition and offset.
    fn take_copied_parts(&mut self) -> Vec<(PartBatches, Vec<Value>)> {
        self.copied.sort_by_key(|((partition, batch), _)| (*partition, batch.base_offset));
        let sizes =
            self.copied.iter().map(|((partition, batch), _)| (partition.topic, u64::from(batch.bytes)));
        let numbers = self.groups.number_parts(sizes);
        let mut parts = BTreeMap::<_, (PartBatches, Vec<Value>)>::new();
        for (batch, value) in std::mem::take(&mut self.copied) {
            parts.entry(numbers[&batch.0.topic]).or_default().extend([(batch, value)]);
        }
        parts.into_values().collect()
    }
}

fn total_batch_bytes(batches: &[(PartitionId, BatchAt)]) -> u64 {
    batches.iter().map(|(_, batch)| u64::from(batch.bytes)).sum()
}

/// Returns the base offsets of each partition's first and last batch.
fn first_and_last_base_offsets(by_part: &[PartBatches]) -> BTreeMap<PartitionId, [Offset; 2]> {
    let mut ends = BTreeMap::new();
    for run in by_part.iter().flat_map(|batches| batches.chunk_by(|one, other| one.0 == other.0)) {
        let ((partition, first), (_, last)) = (run[0], run[run.len() - 1]);
        let [lowest, highest] = ends.entry(partition).or_insert([first.base_offset; 2]);
        (*lowest, *highest) = (first.base_offset.min(*lowest), last.base_offset.max(*highest));
    }
    ends
}

impl RemoteShard {
    /// Returns a segment's batches, grouped by part: all of them, or only those that `merge` retains. Reads the index with one request.
    pub(crate) async fn batches_by_part(
        &self,
        stored: &StoredSegment,
        merge: Option<&Merge>,
    ) -> Result<Vec<PartBatches>, StorageError> {
        let (id, name) = (stored.info.id, self.index_name(&stored.blob_name));
        let needs = |partition, first, last| merge.is_none_or(|merge| merge.needs(partition, first, last));
        let mut extents = stored.info.decompress().extents;
        extents.retain(|extent| needs(extent.partition, extent.base_offset, extent.last_offset));
        let mut by_part = vec![Vec::new(); stored.parts.len()];
        if extents.is_empty() {
            return Ok(by_part);
        }
        let Some(index) = self.index.get(&name).await.map_err(io)? else {
            return Err(self.missing_blob_error(id, &name).await);
        };
        let at = |position: u64| position.min(index.len() as u64) as usize;
        for chunk in extents.chunks(EXTENTS_PER_YIELD) {
            for extent in chunk {
                let block = index.slice(at(extent.index_at)..at(extent.index_at + block_bytes(extent)));
                check_block(extent, &block, stored.data_bytes)
                    .map_err(|error| StorageError::of_index(id, &name, &error))?;
                let (partition, batches) = (extent.partition, decode_block(id, &block));
                Merge::check_index(id, extent, &batches, None)?;
                for batch in batches {
                    if let Place::Segment { position, .. } = batch.place
                        && needs(partition, batch.base_offset, batch.last_offset)
                    {
                        by_part[stored.part_at(position)?].push((partition, batch));
                    }
                }
            }
            if stored.is_multipart() {
                tokio::task::yield_now().await;
            }
        }
        Ok(by_part)
    }

    /// Like [`klamm_store::Segments::merge`], but writes only the parts that change.
    pub(crate) async fn merge_by_parts(
        &self,
        merge: &Merge,
        inputs: &[Arc<StoredSegment>],
        groups: PartGroups,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let summary = |stored: &Arc<StoredSegment>| {
            let (id, slots, bytes) = (stored.info.id, stored.info.slots.clone(), stored.info.bytes);
            SegmentInfo { id, slots, bytes, extents: Vec::new() }
        };
        merge.check_inputs(&inputs.iter().map(summary).collect::<Vec<_>>(), self.head())?;
        let slots = inputs[0].info.slots.start..inputs[inputs.len() - 1].info.slots.end;
        let mut output = SegmentBuilder::new(merge.output()?, slots).with_groups(groups);
        let result = match self.add_parts(&mut output, merge, inputs).await {
            Ok(()) => self.finish(&mut output, &merge.inputs).await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            self.abandon_parts(output.new_parts).await;
        }
        result
    }

    async fn add_parts(
        &self,
        output: &mut SegmentBuilder,
        merge: &Merge,
        inputs: &[Arc<StoredSegment>],
    ) -> Result<(), StorageError> {
        // Rewritten entries are joined, so that they do not become many small blobs.
        let size = |part: &Part| if part.is_entry() { Pace::ENTRY_BYTES_MAX as u64 } else { part.bytes };
        let sizes = inputs.iter().flat_map(|stored| &stored.parts).map(size);
        let joined_bytes_max = self.lifetimes.joined_bytes_max(merge, sizes.clone().count());
        let part_bytes_max = sizes.max().unwrap_or(0).max(joined_bytes_max * JOINED_PARTS_PER_PUT_MIN);
        let reads: Vec<_> = inputs.iter().map(|stored| self.kept_batches(stored, merge)).collect();
        // Finish all reads before the first put. A read that is not polled during a put would run into its deadline.
        let mut kept = Vec::with_capacity(inputs.len());
        let mut reads = stream::iter(reads).buffered(CONCURRENT_INDEX_READS_MAX);
        while let Some(by_part) = reads.next().await {
            kept.push(by_part?);
            tokio::task::yield_now().await;
        }
        let mut last_offsets = BTreeMap::<PartitionId, Offset>::new();
        for (stored, by_part) in inputs.iter().zip(kept) {
            let ends = first_and_last_base_offsets(&by_part);
            check_offset_order(stored.info.id, &by_part, &mut last_offsets)?;
            for (part, batches) in stored.parts.iter().zip(by_part) {
                let is_joined = !part.is_entry() && part.bytes < joined_bytes_max;
                let replace = || self.replacement_batches(merge, (stored, part), &batches, &ends, is_joined);
                let changed = match replace().await {
                    Err(StorageError::Damaged(..))
                        if self.repair_index_and_part(stored, Some(part)).await? =>
                    {
                        replace().await?
                    }
                    changed => changed?,
                };
                match changed {
                    Some(MergeBuffer { batches, values }) => {
                        if output.copied_bytes() + total_batch_bytes(&batches) > part_bytes_max {
                            self.put_copied_batches(output).await?;
                        }
                        output.copied.extend(batches.into_iter().zip(values));
                    }
                    None => output.reuse(part, &batches),
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn kept_batches(
        &self,
        stored: &StoredSegment,
        merge: &Merge,
    ) -> Result<Vec<PartBatches>, StorageError> {
        match self.batches_by_part(stored, Some(merge)).await {
            Err(StorageError::Damaged(..)) if self.repair_index_and_part(stored, None).await? => {
                self.batches_by_part(stored, Some(merge)).await
            }
            read => read,
        }
    }

    /// Returns the batches that replace a part, given its retained batches, or `None` if the part is unchanged and not `is_joined`. To find
    /// that out, it reads only the partitions that the merge rewrites.
    async fn replacement_batches(
        &self,
        merge: &Merge,
        (stored, part): (&StoredSegment, &Part),
        kept: &[(PartitionId, BatchAt)],
        ends: &BTreeMap<PartitionId, [Offset; 2]>,
        is_joined: bool,
    ) -> Result<Option<MergeBuffer>, StorageError> {
        let (mut sink, mut is_changed) = (MergeBuffer::default(), is_joined || !part.is_filled_by(kept));
        let runs: Vec<_> = kept.chunk_by(|one, other| one.0 == other.0).collect();
        if part.is_entry() && runs.iter().any(|run| is_changed || merge.rewrite.contains_key(&run[0].0)) {
            self.load_into_cache(part).await;
        }
        for is_rewritten in [true, false] {
            for run in &runs {
                let partition = run[0].0;
                if merge.rewrite.contains_key(&partition) == is_rewritten {
                    let batches: Vec<BatchAt> = run.iter().map(|(_, batch)| *batch).collect();
                    let (id, ends) = (stored.info.id, ends[&partition]);
                    is_changed |= merge.copy_batches(self, id, partition, &batches, ends, &mut sink).await?;
                }
            }
            if !is_changed {
                return Ok(None);
            }
        }
        Ok(Some(sink))
    }

    pub(crate) async fn put_copied_batches(&self, output: &mut SegmentBuilder) -> Result<(), StorageError> {
        let parts = output.take_copied_parts();
        self.put_parts(output, parts).await
    }

    async fn put_parts(
        &self,
        output: &mut SegmentBuilder,
        parts: Vec<(PartBatches, Vec<Value>)>,
    ) -> Result<(), StorageError> {
        for (batches, values) in parts {
            let blob_name = self.new_blob_name(&output.slots);
            let name = self.segment_name(&blob_name);
            output.new_parts.push(name.to_string());
            self.log.put(&name, values.into_iter().flatten().collect()).await.map_err(io)?;
            output.push(blob_name, &batches);
        }
        Ok(())
    }

    /// Writes the index, and registers the new segment in place of those in `replaces`.
    pub(crate) async fn finish(
        &self,
        output: &mut SegmentBuilder,
        replaces: &[SegmentId],
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let (id, slots) = (output.id, output.slots.clone());
        let mut parts = output.take_copied_parts();
        if output.parts.is_empty() && parts.len() <= 1 {
            let Some((batches, values)) = parts.pop() else { return Ok(None) };
            return self.write(id, slots, &batches, values, replaces).await.map(Some);
        }
        self.put_parts(output, parts).await?;
        self.write_multipart(output, replaces).await.map(Some)
    }

    /// Like [`Self::finish`], for a segment that has several parts, or one that it has not written.
    pub(crate) async fn write_multipart(
        &self,
        output: &mut SegmentBuilder,
        replaces: &[SegmentId],
    ) -> Result<SegmentInfo, StorageError> {
        let (id, slots) = (output.id, output.slots.clone());
        self.put_copied_batches(output).await?;
        let (mut index, mut extents) = (Vec::new(), Vec::with_capacity(output.index.len()));
        while let Some((partition, mut batches)) = output.index.pop_first() {
            // The batches between retained entries share one part, so parts need not be in the order of their offsets.
            batches.sort_unstable_by_key(|batch| batch.base_offset);
            let batches: PartBatches = batches.into_iter().map(|batch| (partition, batch)).collect();
            let (block, extent) = encode_blocks(index.len() as u64, &batches);
            index.extend(block);
            extents.extend(extent);
            if extents.len().is_multiple_of(EXTENTS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
        }
        let (blob_name, index_bytes) = (self.new_blob_name(&slots), index.len() as u64);
        self.index.put(&self.index_name(&blob_name), vec![index.into()]).await.map_err(io)?;
        let parts = std::mem::take(&mut output.parts);
        let info = SegmentInfo { id, slots, bytes: parts.last().map_or(0, Part::end) + index_bytes, extents };
        self.table.lock().insert(StoredSegment::with_parts(&info, blob_name, parts, index_bytes), replaces);
        Ok(info)
    }
}

/// Checks that each partition's batches in a segment follow those in the earlier segments, and updates `last_offsets`.
fn check_offset_order(
    id: SegmentId,
    by_part: &[PartBatches],
    last_offsets: &mut BTreeMap<PartitionId, Offset>,
) -> Result<(), StorageError> {
    let runs = || by_part.iter().flat_map(|batches| batches.chunk_by(|one, other| one.0 == other.0));
    for (partition, first) in runs().map(|run| run[0]) {
        if last_offsets.get(&partition) >= Some(&first.base_offset) {
            let what =
                format!("it has offset {} of {partition}, which another segment has too", first.base_offset);
            return Err(StorageError::Damaged(Item::Segment(id), what));
        }
    }
    for (partition, last) in runs().map(|run| run[run.len() - 1]) {
        let highest = last_offsets.entry(partition).or_insert(last.last_offset);
        *highest = last.last_offset.max(*highest);
    }
    Ok(())
}
