//! Merges adjacent segments by writing the batches that are still needed into one file, or into a part for each group of topics. A merge of
//! one multipart segment takes its unchanged parts over (`docs/adr/0092`).
//!
//! Invariant: a file gets the name of a merged segment only when all of it and its parts are durable, and its inputs are deleted only after
//! that. A crash therefore leaves either the inputs, or the merged segment and perhaps some inputs that it replaced. Opening the shard
//! removes those inputs, and the parts that no segment has.

mod writer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_model::PartitionId;
use klamm_store::{
    Extent, Item, Merge, SegmentId, SegmentInfo, Segments, StorageError, index::encode_directory,
};
use tokio::sync::OwnedMutexGuard;

use self::writer::MergeWriter;
use crate::{
    FileStore,
    format::{
        name::{FileId, PartId},
        parts::PartTable,
        trailer::Trailer,
    },
    shared::Shared,
};

/// Reordering reads, or writes and syncs, this many bytes at a time.
pub(crate) const REORDER_STEP_BYTES: u64 = 1 << 20;
/// The pause after each such step. It limits reordering to 65 MB/s of reads and writes together.
pub(crate) const REORDER_STEP_PAUSE: Duration = Duration::from_millis(16);

/// The reason for a merge, which determines its pace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergePurpose {
    /// The merge removes records or joins segments.
    Clean,
    /// The merge only sorts a segment by partition.
    Reorder,
}

/// Fails if the disk is short of space. Reordering frees none, and delays the deletions and merges that do.
pub(crate) fn require_ample_space(shared: &Shared) -> Result<(), StorageError> {
    match shared.options.space.as_ref().and_then(|space| space.pressure()) {
        Some(_) => Err(StorageError::Full("the disk is too full to reorder segments".to_owned())),
        None => Ok(()),
    }
}

/// Exclusive access to the temporary file and the names of new parts. A task that renames a file holds it, so that it outlasts a caller
/// that stops waiting.
type MergeGuard = Arc<OwnedMutexGuard<()>>;

/// The parts and the extents of a merge's result so far.
#[derive(Default)]
struct MergeOutput {
    table: PartTable,
    extents: Vec<Extent>,
}

impl MergeOutput {
    /// Adds a part. The positions of its `extents` count from `base`.
    fn push(&mut self, id: PartId, bytes: u64, extents: &[Extent], base: u64) {
        let start = self.table.push(id, bytes);
        let moved =
            extents.iter().map(|extent| Extent { index_at: extent.index_at - base + start, ..*extent });
        self.extents.extend(moved);
    }
}

impl FileStore {
    pub(crate) async fn merge_segments(
        &self,
        merge: &Merge,
        purpose: MergePurpose,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let guard = Arc::new(Arc::clone(&self.merge_lock).lock_owned().await);
        if let Some(reason) = self.shared.writer.lock().stop_reason.clone() {
            return Err(StorageError::no_response(reason));
        }
        self.delete_unused_parts().await?;
        let merged = self.write_merged(merge, purpose, &guard).await;
        if merged.is_err() {
            // The next merge or deletion retries this.
            let _ = self.delete_unused_parts().await;
        }
        merged
    }

    async fn write_merged(
        &self,
        merge: &Merge,
        purpose: MergePurpose,
        guard: &MergeGuard,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let (id, inputs) = (merge.output()?, self.read_input_infos(merge).await?);
        let mut output = self.reuse_unchanged_parts(merge, &inputs).await?;
        let groups = self.group_partitions(merge, &inputs, &output);
        let mut writer;
        if output.table.parts().is_empty() && groups.len() <= 1 {
            writer = self.copy_batches(merge, &inputs, purpose).await?;
            output.extents = writer.take_extents();
        } else {
            for (number, partitions) in (0..).zip(groups.values()) {
                let part = PartId { first: id.first, generation: id.generation, number };
                let mut writer = self.copy_batches(merge, &select(&inputs, partitions), purpose).await?;
                let extents = writer.take_extents();
                if extents.is_empty() {
                    writer.remove().await;
                    continue;
                }
                output.push(part, writer.bytes(), &extents, 0);
                self.unused_parts.lock().insert(part);
                writer.commit(FileId::Part(part), Arc::clone(guard), |_| ()).await?;
            }
            output.extents.sort_unstable_by_key(|extent| extent.partition);
            writer = MergeWriter::create(&self.shared, id, purpose).await?;
        }
        let MergeOutput { table, extents } = output;
        if extents.is_empty() {
            writer.remove().await;
            return Ok(None);
        }
        let (has_parts, entries_end) = (!table.parts().is_empty(), writer.bytes());
        let (parts, directory) =
            (if has_parts { table.encode() } else { Vec::new() }, encode_directory(&extents));
        let slots = inputs[0].slots.start..inputs[inputs.len() - 1].slots.end;
        let trailer = Trailer {
            shard: self.shared.shard,
            slots: slots.clone(),
            generation: id.generation,
            has_parts,
            entries_end,
            directory_at: entries_end + parts.len() as u64,
            directory_bytes: directory.len() as u64,
        };
        let bytes = table.bytes() + trailer.file_bytes();
        if let Err(error) = writer.write(&[&parts[..], &directory, &trailer.encode()].concat()).await {
            writer.remove().await;
            return Err(error);
        }
        let register = move |shared: &Shared| shared.catalog.lock().insert_merged(id, trailer, table);
        writer.commit(FileId::Segment(id), Arc::clone(guard), register).await?;
        Ok(Some(SegmentInfo { id, slots, bytes, extents }))
    }

    async fn read_input_infos(&self, merge: &Merge) -> Result<Vec<SegmentInfo>, StorageError> {
        let mut inputs = Vec::with_capacity(merge.inputs.len());
        for id in &merge.inputs {
            let trailer = self.shared.catalog.lock().segment(*id).cloned();
            let info =
                self.read_segment_info(*id, trailer.ok_or(StorageError::Absent(Item::Segment(*id)))?).await?;
            inputs.push(info.ok_or(StorageError::Absent(Item::Segment(*id)))?);
        }
        merge.check_inputs(&inputs, self.shared.head_slot())?;
        Ok(inputs)
    }

    /// Starts the result with the parts that the merge leaves as they are. A partition's batches are in one file, so a merge of several
    /// segments reuses nothing.
    async fn reuse_unchanged_parts(
        &self,
        merge: &Merge,
        inputs: &[SegmentInfo],
    ) -> Result<MergeOutput, StorageError> {
        let mut output = MergeOutput::default();
        let [input] = inputs else { return Ok(output) };
        let table = self.shared.catalog.lock().parts_of(input.id).cloned().unwrap_or_default();
        let joined_bytes_max = self.lifetimes.lock().joined_bytes_max(merge, table.parts().len());
        'parts: for part in table.parts().iter().filter(|part| part.bytes >= joined_bytes_max) {
            let positions = part.start..part.start + part.bytes;
            let extents: Vec<Extent> =
                input.extents.iter().filter(|extent| positions.contains(&extent.index_at)).copied().collect();
            for extent in &extents {
                if !self.is_unchanged(merge, input.id, extent).await? {
                    continue 'parts;
                }
            }
            output.push(part.id, part.bytes, &extents, part.start);
        }
        Ok(output)
    }

    /// Returns true if the merge keeps all batches of an extent as they are. A log can start within its first batch.
    async fn is_unchanged(
        &self,
        merge: &Merge,
        id: SegmentId,
        extent: &Extent,
    ) -> Result<bool, StorageError> {
        let partition = extent.partition;
        if merge.copies_unchanged(extent) {
            return Ok(true);
        }
        if merge.rewrite.contains_key(&partition)
            || !merge.needs(partition, extent.base_offset, extent.last_offset)
        {
            return Ok(false);
        }
        let batches = self.index(id, extent).await?;
        Ok(batches.iter().all(|batch| merge.needs(partition, batch.base_offset, batch.last_offset)))
    }

    /// Divides the needed partitions that `reused` lacks into the groups that share a part.
    fn group_partitions(
        &self,
        merge: &Merge,
        inputs: &[SegmentInfo],
        reused: &MergeOutput,
    ) -> BTreeMap<usize, BTreeSet<PartitionId>> {
        let extents = || inputs.iter().flat_map(|input| &input.extents);
        let topics = self.lifetimes.lock().groups_for_merge(merge, extents().copied());
        let reused: BTreeSet<PartitionId> = reused.extents.iter().map(|extent| extent.partition).collect();
        let copied = extents().filter(|&&Extent { partition, base_offset, last_offset, .. }| {
            merge.needs(partition, base_offset, last_offset) && !reused.contains(&partition)
        });
        let numbers =
            topics.number_parts(copied.clone().map(|extent| (extent.partition.topic, extent.bytes)));
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for extent in copied {
            groups.entry(numbers[&extent.partition.topic]).or_default().insert(extent.partition);
        }
        groups
    }

    /// Writes the needed batches of `inputs` with their index blocks to the temporary file.
    async fn copy_batches(
        &self,
        merge: &Merge,
        inputs: &[SegmentInfo],
        purpose: MergePurpose,
    ) -> Result<MergeWriter, StorageError> {
        let mut writer = MergeWriter::create(&self.shared, merge.output()?, purpose).await?;
        let copied = match merge.copy(self, inputs, &mut writer).await {
            Ok(()) => writer.write_partition_index_block().await,
            error => error,
        };
        if let Err(error) = copied {
            writer.remove().await;
            return Err(error);
        }
        Ok(writer)
    }

    /// Deletes a merged segment, and then its parts that no other segment has.
    pub(crate) async fn delete_merged(&self, id: SegmentId) -> Result<(), StorageError> {
        let removed = self.shared.catalog.lock().remove_merged(id);
        if let Some((trailer, table)) = removed {
            if let Err(error) = self.delete_file(FileId::Segment(id)).await {
                self.shared.catalog.lock().insert_merged(id, trailer, table);
                return Err(error);
            }
            self.unused_parts.lock().extend(table.parts().iter().map(|part| part.id));
        }
        if self.unused_parts.lock().is_empty() {
            return Ok(());
        }
        let _guard = self.merge_lock.lock().await;
        self.delete_unused_parts().await
    }

    /// Deletes those of `unused_parts` that no segment has. The caller holds `merge_lock`.
    async fn delete_unused_parts(&self) -> Result<(), StorageError> {
        let candidates = self.unused_parts.lock().clone();
        for part in candidates {
            if !self.shared.catalog.lock().contains(FileId::Part(part)) {
                self.delete_file(FileId::Part(part)).await?;
            }
            self.unused_parts.lock().remove(&part);
        }
        Ok(())
    }

    /// Deletes a file that has left the catalog.
    pub(crate) async fn delete_file(&self, file: FileId) -> Result<(), StorageError> {
        self.reader.evict_handle(file);
        let path = self.shared.file_path(file);
        let removed = self.shared.disk.remove(&path).await;
        removed.map_err(|error| {
            StorageError::no_response(format!("cannot remove {}: {error}", path.display()))
        })?;
        self.shared.options.measure_soon();
        self.shared.allocation_retry.notify_one();
        Ok(())
    }
}

/// Returns the segments with only the extents of these partitions.
fn select(segments: &[SegmentInfo], partitions: &BTreeSet<PartitionId>) -> Vec<SegmentInfo> {
    let select = |SegmentInfo { id, slots, bytes, extents }: &SegmentInfo| {
        let extents =
            extents.iter().filter(|extent| partitions.contains(&extent.partition)).copied().collect();
        SegmentInfo { id: *id, slots: slots.clone(), bytes: *bytes, extents }
    };
    segments.iter().map(select).collect()
}
