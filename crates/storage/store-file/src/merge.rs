//! Merges adjacent segments by writing the batches that are still needed into one file. The file is ordered by partition, and each
//! partition's index block follows its batches. Writing is throttled, so that puts and reads can proceed.
//!
//! Invariant: a file gets the name of a merged segment only when all of it is durable, and its inputs are deleted only after that. A crash
//! therefore leaves either the inputs, or the merged segment and perhaps some inputs that it replaced. Opening the shard removes those
//! inputs.

use std::{io, io::IoSlice, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{File, OpenMode};
use klamm_model::PartitionId;
use klamm_store::{
    BatchAt, Extent, Merge, MergeSink, Place, SegmentError, SegmentId, SegmentInfo,
    index::{encode_blocks, encode_directory},
    internal::SegmentStoreError,
};

use crate::{FileStore, error::is_disk_full, format::trailer::Trailer, shared::Shared};

/// The name of a merged file while it is being written. Opening the shard removes it, like all temporary files.
const TEMPORARY_FILE: &str = "merge.tmp";
/// The bytes written between two syncs. A single sync of the complete file would delay the journal's syncs.
const BYTES_PER_SYNC: u64 = 4 << 20;
/// The most index bytes that are written before yielding to other tasks.
const INDEX_BYTES_PER_YIELD: usize = 256 << 10;
/// A merge sleeps this long after each write, which leaves disk bandwidth to the journal.
const THROTTLE_DELAY: Duration = Duration::from_millis(1);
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
pub(crate) fn require_ample_space(shared: &Shared) -> Result<(), SegmentError> {
    match shared.options.space.as_ref().and_then(|space| space.pressure()) {
        Some(_) => Err(SegmentError::Full("the disk is too full to reorder segments".to_owned())),
        None => Ok(()),
    }
}

impl FileStore {
    pub(crate) async fn merge_segments(
        &self,
        merge: &Merge,
        purpose: MergePurpose,
    ) -> Result<Option<SegmentInfo>, SegmentStoreError> {
        let guard = Arc::clone(&self.merge_lock).lock_owned().await;
        if let Some(reason) = self.shared.writer.lock().stop_reason.clone() {
            return Err(SegmentError::Io(reason).into());
        }
        let inputs = self.read_input_infos(merge).await?;
        let path = self.shared.journal_dir().join(TEMPORARY_FILE);
        let mut writer =
            MergeWriter::create(Arc::clone(&self.shared), path, merge.output()?, purpose).await?;
        let copied = match merge.copy_from(self, &inputs, &mut writer).await {
            Ok(()) => writer.write_partition_index_block().await.map_err(SegmentStoreError::from),
            error => error,
        };
        if copied.is_err() || writer.directory.is_empty() {
            writer.remove().await;
            return copied.map(|()| None);
        }
        let slots = inputs[0].slots.start..inputs[inputs.len() - 1].slots.end;
        let extents = std::mem::take(&mut writer.directory);
        let directory = encode_directory(&extents);
        let trailer = Trailer {
            shard: self.shared.shard,
            slots: slots.clone(),
            generation: writer.id.generation,
            entries_end: writer.end,
            directory_at: writer.end,
            directory_bytes: directory.len() as u64,
        };
        let (id, bytes) = (writer.id, trailer.file_bytes());
        let finished = match writer.write(&directory).await {
            Ok(()) => writer.write(&trailer.encode()).await,
            error => error,
        };
        if let Err(error) = finished {
            writer.remove().await;
            return Err(error.into());
        }
        // Commit in a separate task, so that the caller can't cancel between the file's rename and its insertion into the catalog.
        let committed = tokio::spawn(async move {
            let _guard = guard;
            writer.commit(trailer).await
        });
        committed.await.unwrap_or_else(|_| Err(SegmentError::Io("the store is closed".to_owned())))?;
        Ok(Some(SegmentInfo { id, slots, bytes, extents }))
    }

    async fn read_input_infos(&self, merge: &Merge) -> Result<Vec<SegmentInfo>, SegmentStoreError> {
        let mut inputs = Vec::with_capacity(merge.inputs.len());
        for id in &merge.inputs {
            let trailer = self.shared.catalog.lock().segment(*id).cloned();
            let info = self.read_segment_info(*id, trailer.ok_or(SegmentError::Gone(*id))?).await?;
            inputs.push(info.ok_or(SegmentError::Gone(*id))?);
        }
        merge.check_inputs(&inputs, self.shared.head_slot())?;
        Ok(inputs)
    }

    pub(crate) async fn delete_merged(&self, id: SegmentId) -> Result<(), SegmentError> {
        let Some(trailer) = self.shared.catalog.lock().remove_merged(id) else { return Ok(()) };
        self.reader.evict_handle(id);
        let path = self.shared.segment_path(id);
        if let Err(error) = self.shared.disk.remove(&path).await {
            self.shared.catalog.lock().insert_merged(id, trailer);
            return Err(SegmentError::Io(format!("cannot remove {}: {error}", path.display())));
        }
        self.shared.options.measure_soon();
        self.shared.allocation_retry.notify_one();
        Ok(())
    }
}

/// Writes one merged segment to a temporary file.
struct MergeWriter {
    shared: Arc<Shared>,
    id: SegmentId,
    purpose: MergePurpose,
    path: PathBuf,
    file: Arc<dyn File>,
    end: u64,
    synced: u64,
    /// The batches of the current partition, with their positions in the new file.
    run: Vec<(PartitionId, BatchAt)>,
    directory: Vec<Extent>,
}

impl MergeWriter {
    async fn create(
        shared: Arc<Shared>,
        path: PathBuf,
        id: SegmentId,
        purpose: MergePurpose,
    ) -> Result<Self, SegmentError> {
        let created = async {
            shared.disk.remove(&path).await?; // left by an interrupted merge
            shared.disk.open(&path, OpenMode::Create).await
        };
        let file = created
            .await
            .map_err(|error| SegmentError::Io(format!("cannot make {}: {error}", path.display())))?;
        Ok(Self {
            shared,
            id,
            purpose,
            path,
            file,
            end: 0,
            synced: 0,
            run: Vec::new(),
            directory: Vec::new(),
        })
    }

    /// Converts a write or sync error. A full disk is only reported to the caller; any other error also stops the process.
    fn handle_write_error(&self, error: &io::Error) -> SegmentError {
        let message = format!("cannot write {}: {error}", self.path.display());
        if is_disk_full(error) {
            return SegmentError::Io(format!(
                "{message}; merging needs space for the retained records, and will be retried"
            ));
        }
        self.shared.stop_with_fatal_error(message.clone());
        SegmentError::Io(message)
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), SegmentError> {
        for piece in bytes.chunks(INDEX_BYTES_PER_YIELD) {
            let written = self.file.write_at(self.end, &mut [IoSlice::new(piece)]);
            written.map_err(|error| self.handle_write_error(&error))?;
            self.record_write_and_throttle(piece.len()).await?;
        }
        Ok(())
    }

    async fn record_write_and_throttle(&mut self, bytes: usize) -> Result<(), SegmentError> {
        self.end += bytes as u64;
        self.shared.options.consumed(bytes as u64);
        if self.purpose == MergePurpose::Reorder && self.end - self.synced >= REORDER_STEP_BYTES {
            require_ample_space(&self.shared)?;
            self.sync().await?;
            tokio::time::sleep(REORDER_STEP_PAUSE).await;
        } else if self.end - self.synced >= BYTES_PER_SYNC {
            self.sync().await?;
        }
        tokio::time::sleep(THROTTLE_DELAY).await;
        Ok(())
    }

    async fn sync(&mut self) -> Result<(), SegmentError> {
        self.file.sync_data().await.map_err(|error| self.handle_write_error(&error))?;
        self.synced = self.end;
        Ok(())
    }

    /// Writes the index block of the current partition.
    async fn write_partition_index_block(&mut self) -> Result<(), SegmentError> {
        let run = std::mem::take(&mut self.run);
        let (block, extents) = encode_blocks(self.end, &run);
        self.directory.extend(extents);
        self.write(&block).await
    }

    /// Syncs the file, renames it to the segment's name, and adds it to the catalog.
    async fn commit(mut self, trailer: Trailer) -> Result<(), SegmentError> {
        if let Err(error) = self.sync().await {
            self.remove().await;
            return Err(error);
        }
        let path = self.shared.segment_path(self.id);
        if let Err(error) = self.shared.disk.rename(&self.path, &path).await {
            // The rename may have taken effect. Remove the file, because a later merge of some of the same inputs does not expect it.
            if let Err(error) = self.shared.disk.remove(&path).await {
                self.shared.stop_with_fatal_error(format!("cannot remove {}: {error}", path.display()));
            }
            return Err(self.handle_write_error(&error));
        }
        self.shared.catalog.lock().insert_merged(self.id, trailer);
        Ok(())
    }

    /// Removes the temporary file. If that fails, the next merge or the next start removes it.
    async fn remove(self) {
        drop(self.file);
        if let Err(error) = self.shared.disk.remove(&self.path).await {
            let file = self.path.display();
            tracing::warn!(shard = self.shared.shard.0, %file, %error, "can't remove an unfinished merged file; the next start \
             removes it");
        }
        self.shared.allocation_retry.notify_one();
    }
}

#[async_trait]
impl MergeSink for MergeWriter {
    async fn put(
        &mut self,
        partition: PartitionId,
        batches: &[BatchAt],
        values: Vec<Bytes>,
    ) -> Result<(), SegmentError> {
        if self.run.last().is_some_and(|(last, _)| *last != partition) {
            self.write_partition_index_block().await?;
        }
        let mut position = self.end;
        for batch in batches {
            let place = Place::Segment { id: self.id, position };
            self.run.push((partition, BatchAt { place, ..*batch }));
            position += u64::from(batch.bytes);
        }
        let mut slices: Vec<_> = values.iter().map(|value| IoSlice::new(value)).collect();
        let written = self.file.write_at(self.end, &mut slices);
        written.map_err(|error| self.handle_write_error(&error))?;
        self.record_write_and_throttle(values.iter().map(Bytes::len).sum()).await?;
        assert_eq!(self.end, position, "each batch has the size that its index records");
        Ok(())
    }
}
