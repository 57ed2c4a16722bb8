//! Implements the segment traits. Sealing appends an index to a complete journal file, which makes the file a segment. The index is durable
//! before the trailer is written, so a file with a trailer is intact. After a crash before that point, the file is scanned and sealed
//! again.

use std::{
    io,
    io::IoSlice,
    ops::{Range, RangeInclusive},
    sync::Arc,
    sync::atomic::Ordering,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture};
use klamm_env::File;
use klamm_model::{Epoch, Offset, PartitionId, Slot};
use klamm_store::{
    BatchAt, CompressedSegment, Extent, ManifestEntry, ManifestStream, Merge, Place, SegmentError, SegmentId,
    SegmentInfo, StorageCheck, Tiering, Value,
    entry::HEADER_BYTES,
    index::{decode_directory, encode_blocks, encode_directory},
    internal::{
        MayRepair, MergeKind, SegmentCatalog, SegmentHints, SegmentMaintain, SegmentMerge, SegmentRead,
        SegmentSeal, SegmentSpace, SegmentStoreError,
    },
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

impl SegmentRead for FileStore {
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, SegmentStoreError> {
        self.read_index(id, extent).await
    }

    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, SegmentError> {
        self.read_batches(batches).await
    }
}

impl SegmentHints for FileStore {
    fn is_interleaved(&self) -> bool {
        true
    }

    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize {
        batches.len()
    }

    fn prefetch(&self, _: SegmentId, _: &Extent, _: Offset) {}

    fn prefetch_scattered(&self, _: &[BatchAt]) -> bool {
        false
    }

    fn read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], bytes: u64) {
        self.start_read_ahead(last, extents, bytes);
    }
}

impl SegmentSeal for FileStore {
    fn active_bytes(&self) -> u64 {
        self.shared.active_bytes.load(Ordering::Relaxed)
    }

    async fn roll(&self, at: Slot) -> Result<(), SegmentError> {
        let (done, receiver) = oneshot::channel();
        self.shared.submit_roll(at, done);
        receiver.await.unwrap_or_else(|_| Err(SegmentError::Io("the store is closed".to_owned())))
    }

    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.shared.catalog.lock().unsealed_slot_ranges()
    }

    async fn seal(
        &self,
        slots: Range<Slot>,
        mut batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, SegmentError> {
        let _guard = self.seal_lock.lock().await;
        let id = SegmentId::sealed(slots.start);
        self.shared.wait_until_durable().await.map_err(|error| SegmentError::Io(error.to_string()))?;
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
            return Err(SegmentError::Io(message));
        }
        let bytes = trailer.file_bytes();
        {
            let mut catalog = self.shared.catalog.lock();
            let sealed = catalog.get_mut(slots.start).ok_or(SegmentError::Gone(id))?;
            sealed.sealed = Some(trailer);
            sealed.handle = None;
        }
        self.reader.cache_handle(FileId::Segment(id), file);
        self.shared.allocation_retry.notify_one();
        Ok(SegmentInfo { id, slots, bytes, extents })
    }
}

impl SegmentCatalog for FileStore {
    /// The directory lists the segments, so the manifest is read only to report its errors.
    async fn begin(
        &self,
        _: Epoch,
        _: Slot,
        mut manifest: ManifestStream<'_>,
    ) -> Result<(), SegmentStoreError> {
        while manifest.try_next().await?.is_some() {}
        Ok(())
    }

    fn update_manifest(
        &self,
        _: Slot,
        _: &[RangeInclusive<Bytes>],
        _: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, SegmentStoreError> {
        Ok(false)
    }

    fn manifest_entries(&self, _: Slot) -> Vec<Arc<dyn ManifestEntry>> {
        Vec::new()
    }

    fn head_moved(&self, _: Slot) {}

    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, SegmentStoreError> {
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
}

impl SegmentMerge for FileStore {
    fn can_combine(&self) -> bool {
        false
    }

    async fn next_unsorted(&self, slots: Range<Slot>) -> Result<Option<SegmentInfo>, SegmentStoreError> {
        self.find_unsorted(slots).await
    }

    async fn merge(
        &self,
        merge: &Merge,
        kind: MergeKind,
        _: &MayRepair<'_>,
    ) -> Result<Option<SegmentInfo>, SegmentStoreError> {
        match kind {
            MergeKind::Copy | MergeKind::Combine => self.merge_segments(merge, MergePurpose::Clean).await,
            MergeKind::Reorder => self.reorder_segment(merge).await,
        }
    }

    fn replaced(&self) -> Vec<SegmentId> {
        self.shared.catalog.lock().replaced()
    }

    async fn delete_segment(&self, id: SegmentId) -> Result<(), SegmentError> {
        let _guard = self.seal_lock.lock().await;
        self.shared.wait_until_durable().await.map_err(|error| SegmentError::Io(error.to_string()))?;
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
                    return Err(SegmentError::Io(message));
                }
            }
        };
        self.delete_file(FileId::Segment(id))
            .await
            .inspect_err(|_| self.shared.catalog.lock().insert(first, file))
    }
}

impl SegmentMaintain for FileStore {
    async fn check_except(&self, _: &[SegmentId]) -> Result<StorageCheck, SegmentStoreError> {
        let segments = self.list_except(&[]).await?;
        let bytes = segments.iter().map(|info| info.bytes).sum();
        Ok(StorageCheck { segments: segments.len(), bytes, ..StorageCheck::default() })
    }

    async fn sweep(&self) -> Result<(), SegmentError> {
        Ok(())
    }

    async fn tier(&self, _: Tiering<'_>) -> Result<(), SegmentStoreError> {
        Ok(())
    }

    async fn heal(&self, _: SegmentId, _: Option<&BatchAt>) -> Result<bool, SegmentError> {
        Ok(false)
    }
}

impl SegmentSpace for FileStore {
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
    ) -> Result<(Arc<dyn File>, u64), SegmentError> {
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
    ) -> Result<(), SegmentError> {
        let catalog = self.shared.catalog.lock();
        let file = unsealed_file(&catalog, slots)?;
        for (partition, batch) in batches {
            let Place::Journal { key, at } = batch.place else {
                return Err(SegmentError::Io(format!("a batch of {partition} is in a segment already")));
            };
            let not_in_file =
                || SegmentError::Io(format!("the entry of slot {} is not in the file {id}", key.slot));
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
    ) -> Result<Option<CompressedSegment>, SegmentStoreError> {
        let info = self.read_segment_info(id, trailer).await?;
        Ok(info.as_ref().map(CompressedSegment::new))
    }

    /// Reads a segment's directory; None if the segment was deleted meanwhile. A read error is reported as damage, because it is unlikely
    /// to go away and retries would never end.
    pub(crate) async fn read_segment_info(
        &self,
        id: SegmentId,
        trailer: Trailer,
    ) -> Result<Option<SegmentInfo>, SegmentStoreError> {
        let damaged = |what| SegmentError::Damaged { id, what };
        let parts_bytes = match self.shared.catalog.lock().parts_of(id).map(PartTable::bytes) {
            None if trailer.has_parts => return Ok(None),
            bytes => bytes.unwrap_or(0),
        };
        let file = match self.handle(FileId::Segment(id)).await {
            Ok(file) => file,
            Err(ReadError::Gone) => return Ok(None),
            Err(ReadError::Exhausted(what)) => return Err(SegmentError::Io(what).into()),
            Err(ReadError::Io(what)) => return Err(damaged(what).into()),
        };
        let read = file.read_at(trailer.directory_at, trailer.directory_bytes as usize).await;
        let path = self.shared.file_path(FileId::Segment(id));
        let bytes = read.map_err(|error| damaged(format!("cannot read {}: {error}", path.display())))?;
        let extents =
            decode_directory(&bytes, if trailer.has_parts { parts_bytes } else { trailer.directory_at })
                .map_err(|error| SegmentStoreError::of_index(id, "its directory", &error))?;
        let bytes = parts_bytes + trailer.file_bytes();
        Ok(Some(SegmentInfo { id, slots: trailer.slots, bytes, extents }))
    }
}

/// Returns the complete but unsealed file with exactly these slots.
fn unsealed_file<'a>(catalog: &'a Catalog, slots: &Range<Slot>) -> Result<&'a JournalFile, SegmentError> {
    catalog
        .get(slots.start)
        .filter(|file| file.slots_end == Some(slots.end) && file.sealed.is_none())
        .ok_or_else(|| SegmentError::Io(format!("{slots:?} are not the slots of a complete, unsealed file")))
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
