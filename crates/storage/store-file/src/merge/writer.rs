//! Writes a merged segment or one of its parts. The file is ordered by partition, and each partition's index block follows its batches.
//! Writing is throttled, so that puts and reads can proceed.

use std::{io, io::IoSlice, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{File, OpenMode};
use klamm_model::PartitionId;
use klamm_store::{BatchAt, Extent, MergeSink, Place, SegmentId, StorageError, index::encode_blocks};

use super::{MergeGuard, MergePurpose, REORDER_STEP_BYTES, REORDER_STEP_PAUSE, require_ample_space};
use crate::{error::is_disk_full, format::name::FileId, shared::Shared};

/// The name of a merged file while it is being written. Opening the shard removes it, like all temporary files.
const TEMPORARY_FILE: &str = "merge.tmp";
/// The bytes written between two syncs. A single sync of the complete file would delay the journal's syncs.
const BYTES_PER_SYNC: u64 = 4 << 20;
/// The most index bytes that are written before yielding to other tasks.
const INDEX_BYTES_PER_YIELD: usize = 256 << 10;
/// A merge sleeps this long after each write, which leaves disk bandwidth to the journal.
const THROTTLE_DELAY: Duration = Duration::from_millis(1);

/// Writes the temporary file.
pub(super) struct MergeWriter {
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
    pub(super) async fn create(
        shared: &Arc<Shared>,
        id: SegmentId,
        purpose: MergePurpose,
    ) -> Result<Self, StorageError> {
        let (shared, path) = (Arc::clone(shared), shared.journal_dir().join(TEMPORARY_FILE));
        let created = async {
            shared.disk.remove(&path).await?; // left by an interrupted merge
            shared.disk.open(&path, OpenMode::Create).await
        };
        let file = created
            .await
            .map_err(|error| StorageError::no_response(format!("cannot make {}: {error}", path.display())))?;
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

    /// Returns the size of the file so far.
    pub(super) fn bytes(&self) -> u64 {
        self.end
    }

    /// Takes the extents whose index blocks are written.
    pub(super) fn take_extents(&mut self) -> Vec<Extent> {
        std::mem::take(&mut self.directory)
    }

    /// Converts a write or sync error. A full disk is only reported to the caller; any other error also stops the process.
    fn handle_write_error(&self, error: &io::Error) -> StorageError {
        let message = format!("cannot write {}: {error}", self.path.display());
        if is_disk_full(error) {
            return StorageError::no_response(format!(
                "{message}; merging needs space for the retained records, and will be retried"
            ));
        }
        self.shared.stop_with_fatal_error(message.clone());
        StorageError::no_response(message)
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        for piece in bytes.chunks(INDEX_BYTES_PER_YIELD) {
            let written = self.file.write_at(self.end, &mut [IoSlice::new(piece)]);
            written.map_err(|error| self.handle_write_error(&error))?;
            self.record_write_and_throttle(piece.len()).await?;
        }
        Ok(())
    }

    async fn record_write_and_throttle(&mut self, bytes: usize) -> Result<(), StorageError> {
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

    async fn sync(&mut self) -> Result<(), StorageError> {
        self.file.sync_data().await.map_err(|error| self.handle_write_error(&error))?;
        self.synced = self.end;
        Ok(())
    }

    /// Writes the index block of the current partition.
    pub(super) async fn write_partition_index_block(&mut self) -> Result<(), StorageError> {
        let run = std::mem::take(&mut self.run);
        let (block, extents) = encode_blocks(self.end, &run);
        self.directory.extend(extents);
        self.write(&block).await
    }

    /// Syncs the file, gives it its name, and calls `register`. A separate task does that, so that the caller can't cancel in between.
    pub(super) async fn commit(
        self,
        name: FileId,
        guard: MergeGuard,
        register: impl FnOnce(&Shared) + Send + 'static,
    ) -> Result<(), StorageError> {
        let committed = tokio::spawn(async move {
            let (_guard, shared) = (guard, Arc::clone(&self.shared));
            self.sync_and_rename(name).await.map(|()| register(&shared))
        });
        committed.await.unwrap_or_else(|_| Err(StorageError::no_response("the store is closed")))
    }

    async fn sync_and_rename(mut self, name: FileId) -> Result<(), StorageError> {
        if let Err(error) = self.sync().await {
            self.remove().await;
            return Err(error);
        }
        let path = self.shared.file_path(name);
        if let Err(error) = self.shared.disk.rename(&self.path, &path).await {
            // The rename may have taken effect. Remove the file, because a later merge of some of the same inputs does not expect it.
            if let Err(error) = self.shared.disk.remove(&path).await {
                self.shared.stop_with_fatal_error(format!("cannot remove {}: {error}", path.display()));
            }
            return Err(self.handle_write_error(&error));
        }
        Ok(())
    }

    /// Removes the temporary file. If that fails, the next merge or the next start removes it.
    pub(super) async fn remove(self) {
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
    ) -> Result<(), StorageError> {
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
