//! Implements [`Segments`]. Sealing appends an index to a complete journal file, which makes the file a segment. The index is durable
//! before the trailer is written, so a file with a trailer is intact. After a crash before that point, the file is scanned and sealed
//! again.

use std::{io, io::IoSlice, ops::Range, sync::Arc, sync::atomic::Ordering};

use async_trait::async_trait;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use klamm_env::File;
use klamm_model::{PartitionId, Slot};
use klamm_store::{
    BatchAt, CompressedSegment, Driver, Extent, Item, Merge, MergeKind, Place, SegmentId, SegmentInfo,
    Segments, SpacePressure, StorageError, Value,
    entry::HEADER_BYTES,
    index::{decode_directory, encode_blocks, encode_directory},
};
use tokio::sync::oneshot;

use crate::{
    FileStore,
    catalog::{Catalog, JournalFile},
    error::is_disk_full,
    format::{name::FileId, parts::PartTable, trailer::Trailer},
    merge::MergePurpose,
    read::ReadError,
};

/// The most index bytes that are written before yielding to other tasks.
const INDEX_BYTES_PER_YIELD: usize = 256 << 10;
/// The number of batches whose positions are resolved before yielding to other tasks.
const BATCHES_PER_YIELD: usize = 4096;
const CONCURRENT_DIRECTORY_READS_MAX: usize = 16;

#[async_trait]
impl Segments for FileStore {
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError> {
        self.read_index(id, extent).await
    }

    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        self.read_batches(batches).await
    }

    fn is_interleaved(&self) -> bool {
        true
    }

    fn read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], bytes: u64) {
        self.start_read_ahead(last, extents, bytes);
    }

    fn active_bytes(&self) -> u64 {
        self.shared.active_bytes.load(Ordering::Relaxed)
    }

    async fn roll(&self, at: Slot) -> Result<(), StorageError> {
        let (done, receiver) = oneshot::channel();
        self.shared.submit_roll(at, done);
        receiver.await.unwrap_or_else(|_| Err(StorageError::no_response("the store is closed")))
    }

    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.shared.catalog.lock().unsealed_slot_ranges()
    }

    async fn seal(
        &self,
        slots: Range<Slot>,
        mut batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError> {
        let _guard = self.seal_lock.lock().await;
        let id = SegmentId::sealed(slots.start);
        self.shared.wait_until_durable().await.map_err(StorageError::no_response)?;
        self.record_deletions(None).await?;
        let (file, entries_end) = self.resolve_positions(id, &slots, &mut batches).await?;
        let (mut index, extents) = encode_blocks(entries_end, &batches);
        let directory_at = entries_end + index.len() as u64;
        let directory = encode_directory(&extents);
        let directory_bytes = directory.len() as u64;
        index.extend_from_slice(&directory);
        let trailer = Trailer {
            shard: self.shared.shard,
            slots: slots.clone(),
            generation: 0,
            has_parts: false,
            entries_end,
            directory_at,
            directory_bytes,
        };
        if let Err(error) = write_index_and_trailer(&file, &index, &trailer).await {
            let message = format!("cannot seal {}: {error}", self.shared.path(slots.start).display());
            if !is_disk_full(&error) {
                self.shared.stop_with_fatal_error(message.clone());
            }
            return Err(StorageError::no_response(message));
        }
        let bytes = trailer.file_bytes();
        {
            let mut catalog = self.shared.catalog.lock();
            let sealed = catalog.get_mut(slots.start).ok_or(StorageError::Absent(Item::Segment(id)))?;
            sealed.sealed = Some(trailer);
            sealed.handle = None;
        }
        self.reader.cache_handle(FileId::Segment(id), file);
        self.shared.allocation_retry.notify_one();
        Ok(SegmentInfo { id, slots, bytes, extents })
    }

    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, StorageError> {
        // Wait for a merge that is committing: it holds this lock until its segment is in the catalog, even if its caller was canceled.
        let _guard = self.merge_lock.lock().await;
        let mut segments = self.shared.catalog.lock().segments();
        segments.retain(|(id, _)| skipped.binary_search(id).is_err());
        let reads: Vec<_> =
            segments.into_iter().map(|(id, trailer)| self.read_compressed_info(id, trailer)).collect();
        let infos: Vec<Option<CompressedSegment>> =
            futures_util::stream::iter(reads).buffered(CONCURRENT_DIRECTORY_READS_MAX).try_collect().await?;
        Ok(infos.into_iter().flatten().collect())
    }

    async fn next_unsorted(&self, slots: Range<Slot>) -> Result<Option<SegmentInfo>, StorageError> {
        self.find_unsorted(slots).await
    }

    async fn merge(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, StorageError> {
        match kind {
            MergeKind::Copy | MergeKind::Combine => self.merge_segments(merge, MergePurpose::Clean).await,
            MergeKind::Reorder => self.reorder_segment(merge).await,
        }
    }

    fn replaced(&self) -> Vec<SegmentId> {
        self.shared.catalog.lock().replaced()
    }

    async fn delete(&self, id: SegmentId) -> Result<(), StorageError> {
        let _guard = self.seal_lock.lock().await;
        self.shared.wait_until_durable().await.map_err(StorageError::no_response)?;
        self.record_deletions(Some(id)).await?;
        if id.generation > 0 {
            return self.delete_merged(id).await;
        }
        let (first, head) = (id.first, self.shared.head_slot());
        let file = {
            let mut catalog = self.shared.catalog.lock();
            match catalog.get(first).map(|file| file.slots_end) {
                None => return Ok(()),
                Some(Some(end)) if end <= head => catalog.remove(first).expect("it is there"),
                Some(_) => {
                    let message =
                        format!("segment {first} holds slots that the journal, from {head} on, needs");
                    return Err(StorageError::no_response(message));
                }
            }
        };
        self.delete_file(FileId::Segment(id))
            .await
            .inspect_err(|_| self.shared.catalog.lock().insert(first, file))
    }

    fn pressure(&self) -> Option<SpacePressure> {
        Driver::pressure(self)
    }

    fn make_room(&self, bytes: u64) -> Option<BoxFuture<'_, ()>> {
        let receiver = self.shared.submit_reservation(bytes)?;
        Some(receiver.map(drop).boxed())
    }

    fn room(&self) -> u64 {
        if self.shared.allocation_paused.load(Ordering::Relaxed) {
            self.shared.allocation_retry.notify_one();
        }
        self.shared.room.load(Ordering::Relaxed)
    }

    fn room_owed(&self) -> u64 {
        self.shared.room_owed.load(Ordering::Relaxed)
    }
}

impl FileStore {
    /// Converts the batches' journal locations to positions in the complete file with these slots. Returns the file and the end of its
    /// entries.
    async fn resolve_positions(
        &self,
        id: SegmentId,
        slots: &Range<Slot>,
        batches: &mut [(PartitionId, BatchAt)],
    ) -> Result<(Arc<dyn File>, u64), StorageError> {
        // There may be hundreds of thousands of batches, so yield between chunks to let puts proceed.
        for chunk in batches.chunks_mut(BATCHES_PER_YIELD) {
            self.resolve_chunk_positions(id, slots, chunk)?;
            tokio::task::yield_now().await;
        }
        let catalog = self.shared.catalog.lock();
        let file = unsealed_file(&catalog, slots)?;
        let handle = file.handle.as_ref().expect("unsealed files are open");
        Ok((Arc::clone(handle), file.end))
    }

    fn resolve_chunk_positions(
        &self,
        id: SegmentId,
        slots: &Range<Slot>,
        batches: &mut [(PartitionId, BatchAt)],
    ) -> Result<(), StorageError> {
        let catalog = self.shared.catalog.lock();
        let file = unsealed_file(&catalog, slots)?;
        for (partition, batch) in batches {
            let Place::Journal { key, at } = batch.place else {
                return Err(StorageError::no_response(format!(
                    "a batch of {partition} is in a segment already"
                )));
            };
            let not_in_file = || {
                StorageError::no_response(format!("the entry of slot {} is not in the file {id}", key.slot))
            };
            let location = file.keys.get(key).ok_or_else(not_in_file)?;
            let end = HEADER_BYTES as u64 + u64::from(at) + u64::from(batch.bytes);
            assert!(end <= u64::from(location.bytes), "a batch lies within its entry");
            let position = location.position + HEADER_BYTES as u64 + u64::from(at);
            batch.place = Place::Segment { id, position };
        }
        Ok(())
    }

    async fn read_compressed_info(
        &self,
        id: SegmentId,
        trailer: Trailer,
    ) -> Result<Option<CompressedSegment>, StorageError> {
        let info = self.read_segment_info(id, trailer).await?;
        Ok(info.as_ref().map(CompressedSegment::new))
    }

    /// Reads a segment's directory; None if the segment was deleted meanwhile. A read error is reported as damage, because it is unlikely
    /// to go away and retries would never end.
    pub(crate) async fn read_segment_info(
        &self,
        id: SegmentId,
        trailer: Trailer,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let damaged = |what| StorageError::Damaged(Item::Segment(id), what);
        let parts_bytes = match self.shared.catalog.lock().parts_of(id).map(PartTable::bytes) {
            None if trailer.has_parts => return Ok(None),
            bytes => bytes.unwrap_or(0),
        };
        let file = match self.handle(FileId::Segment(id)).await {
            Ok(file) => file,
            Err(ReadError::Gone) => return Ok(None),
            Err(ReadError::Exhausted(what)) => return Err(StorageError::no_response(what)),
            Err(ReadError::Io(what)) => return Err(damaged(what)),
        };
        let read = file.read_at(trailer.directory_at, trailer.directory_bytes as usize).await;
        let path = self.shared.file_path(FileId::Segment(id));
        let bytes = read.map_err(|error| damaged(format!("cannot read {}: {error}", path.display())))?;
        let extents =
            decode_directory(&bytes, if trailer.has_parts { parts_bytes } else { trailer.directory_at })
                .map_err(|error| StorageError::of_index(id, "its directory", &error))?;
        let bytes = parts_bytes + trailer.file_bytes();
        Ok(Some(SegmentInfo { id, slots: trailer.slots, bytes, extents }))
    }
}

/// Returns the complete but unsealed file with exactly these slots.
fn unsealed_file<'a>(catalog: &'a Catalog, slots: &Range<Slot>) -> Result<&'a JournalFile, StorageError> {
    catalog
        .get(slots.start)
        .filter(|file| file.slots_end == Some(slots.end) && file.sealed.is_none())
        .ok_or_else(|| {
            StorageError::no_response(format!("{slots:?} are not the slots of a complete, unsealed file"))
        })
}

/// Writes the index, truncates the remaining preallocated space, which also syncs the file, and then writes and syncs the trailer.
async fn write_index_and_trailer(file: &Arc<dyn File>, index: &[u8], trailer: &Trailer) -> io::Result<()> {
    let mut position = trailer.entries_end;
    for piece in index.chunks(INDEX_BYTES_PER_YIELD) {
        file.write_at(position, &mut [IoSlice::new(piece)])?;
        position += piece.len() as u64;
        tokio::task::yield_now().await;
    }
    file.truncate(position).await?;
    file.write_at(position, &mut [IoSlice::new(&trailer.encode())])?;
    file.sync_data().await
}
