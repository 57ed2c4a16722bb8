//! Serves the released traits from the internal ones.
//!
//! Invariant: the adapter overrides every default of the released traits, and adds no I/O of its own.

use std::{
    ops::{Deref, Range, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use klamm_model::{Epoch, Offset, PartitionId, Slot};

use super::{
    chunks::{ChunkStore, ChunkStoreError},
    journal::JournalStore,
    segments::{MergeKind, SegmentStore, SegmentStoreError},
};
use crate::{
    BatchAt, CompressedSegment, Driver, DriverError, Extent, Key, Listing, ManifestEntry, ManifestStream,
    Merge, Name, NewerSet, PutError, SegmentError, SegmentId, SegmentInfo, Segments, Small, SnapshotError,
    Snapshots, SpacePressure, StorageCheck, Tiering, Value, WriteGate, Written,
};

/// A store as a [`Driver`], as [`Segments`] and as [`Snapshots`], as far as it implements their internal traits. It dereferences to the
/// store, for the store's own methods.
pub struct Adapter<S> {
    store: S,
    newer_segments: NewerSet<SegmentId>,
    newer_chunks: NewerSet<String>,
}

impl<S> Adapter<S> {
    /// Wraps a store.
    pub fn wrap(store: S) -> Arc<Self> {
        Arc::new(Self { store, newer_segments: NewerSet::default(), newer_chunks: NewerSet::default() })
    }

    /// Converts to the released error, and records its cause for [`Segments::is_newer`].
    fn record(&self, error: SegmentStoreError) -> SegmentError {
        if let SegmentStoreError::Newer { id, .. } = error {
            self.newer_segments.insert(id);
        }
        error.into_released()
    }
}

impl<S: SegmentStore> Adapter<S> {
    async fn merge_as(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, SegmentError> {
        let may_repair = |id| !self.newer_segments.contains(&id);
        self.store.merge(merge, kind, &may_repair).await.map_err(|error| self.record(error))
    }
}

impl<S> Deref for Adapter<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.store
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<S: JournalStore> Driver for Adapter<S> {
    async fn get(&self, name: Name) -> Result<Option<Value>, DriverError> {
        self.store.get(name).await
    }
    async fn get_small(&self, name: Name, bytes_max: usize) -> Result<Small, DriverError> {
        self.store.get_small(name, bytes_max).await
    }
    fn gets_ahead(&self) -> usize {
        self.store.gets_ahead()
    }
    async fn get_entry_range(&self, key: Key, range: Range<u64>) -> Result<Option<Bytes>, DriverError> {
        self.store.get_entry_range(key, range).await
    }
    async fn list(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        self.store.list(listing).await
    }
    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, DriverError> {
        self.store.confirm(name, prefix).await
    }
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        self.store.put(name, value, written).await
    }
    fn gate(&self) -> Option<Arc<dyn WriteGate>> {
        self.store.gate()
    }
    fn append_max(&self, bytes: usize) -> Option<Duration> {
        self.store.append_max(bytes)
    }
    async fn rest(&self, failures: u32) {
        self.store.rest(failures).await;
    }
    fn pressure(&self) -> Option<SpacePressure> {
        self.store.pressure()
    }
    async fn list_for_trim(&self, listing: Listing) -> Result<Vec<Name>, DriverError> {
        self.store.list_for_trim(listing).await
    }
    async fn delete(&self, names: &[Name]) -> Result<(), DriverError> {
        self.store.delete(names).await
    }
    fn forget_below(&self, slot: Slot) {
        self.store.forget_below(slot);
    }
    fn can_retain(&self, key: Key) -> bool {
        self.store.can_retain(key)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<S: SegmentStore> Segments for Adapter<S> {
    async fn begin(
        &self,
        epoch: Epoch,
        head: Slot,
        manifest: Vec<(Bytes, Bytes)>,
    ) -> Result<(), SegmentError> {
        self.begin_streamed(epoch, head, stream::iter([Ok(manifest)]).boxed()).await
    }
    async fn begin_streamed(
        &self,
        epoch: Epoch,
        head: Slot,
        manifest: ManifestStream<'_>,
    ) -> Result<(), SegmentError> {
        self.store.begin(epoch, head, manifest).await.map_err(|error| self.record(error))
    }
    fn update_manifest(
        &self,
        head: Slot,
        removed: &[RangeInclusive<Bytes>],
        added: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, SegmentError> {
        self.store.update_manifest(head, removed, added).map_err(|error| self.record(error))
    }
    fn manifest(&self, end: Slot) -> Vec<(Bytes, Bytes)> {
        let entries = self.store.manifest_entries(end);
        entries.iter().map(|entry| (Bytes::copy_from_slice(entry.key()), entry.value())).collect()
    }
    fn manifest_entries(&self, end: Slot) -> Vec<Arc<dyn ManifestEntry>> {
        self.store.manifest_entries(end)
    }
    fn head_moved(&self, end: Slot) {
        self.store.head_moved(end);
    }
    async fn check(&self) -> Result<StorageCheck, SegmentError> {
        self.check_except(&[]).await
    }
    async fn check_except(&self, dead: &[SegmentId]) -> Result<StorageCheck, SegmentError> {
        self.store.check_except(dead).await.map_err(|error| self.record(error))
    }
    async fn sweep(&self) -> Result<(), SegmentError> {
        self.store.sweep().await
    }
    async fn tier(&self, tiering: Tiering<'_>) -> Result<(), SegmentError> {
        self.store.tier(tiering).await.map_err(|error| self.record(error))
    }
    fn is_newer(&self, id: SegmentId) -> bool {
        self.newer_segments.contains(&id)
    }
    async fn heal(&self, id: SegmentId) -> Result<bool, SegmentError> {
        self.store.heal(id, None).await
    }
    async fn heal_batch(&self, id: SegmentId, batch: &BatchAt) -> Result<bool, SegmentError> {
        self.store.heal(id, Some(batch)).await
    }
    fn pressure(&self) -> Option<SpacePressure> {
        self.store.pressure()
    }
    fn active_bytes(&self) -> u64 {
        self.store.active_bytes()
    }
    fn make_room(&self, bytes: u64) -> Option<BoxFuture<'_, ()>> {
        self.store.make_room(bytes)
    }
    fn room(&self) -> u64 {
        self.store.room()
    }
    fn room_owed(&self) -> u64 {
        self.store.room_owed()
    }
    async fn roll(&self, at: Slot) -> Result<(), SegmentError> {
        self.store.roll(at).await
    }
    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.store.unsealed()
    }
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, SegmentError> {
        self.store.seal(slots, batches).await
    }
    async fn list(&self) -> Result<Vec<SegmentInfo>, SegmentError> {
        Ok(self.list_except(&[]).await?.iter().map(CompressedSegment::decompress).collect())
    }
    async fn list_compressed(&self) -> Result<Vec<CompressedSegment>, SegmentError> {
        self.list_except(&[]).await
    }
    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, SegmentError> {
        self.store.list_except(skipped).await.map_err(|error| self.record(error))
    }
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, SegmentError> {
        self.store.index(id, extent).await.map_err(|error| self.record(error))
    }
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, SegmentError> {
        self.store.read(batches).await
    }
    fn is_interleaved(&self) -> bool {
        self.store.is_interleaved()
    }
    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize {
        self.store.count_in_first_part(batches)
    }
    fn prefetch(&self, id: SegmentId, extent: &Extent, from: Offset) {
        self.store.prefetch(id, extent, from);
    }
    fn prefetch_scattered(&self, batches: &[BatchAt]) -> bool {
        self.store.prefetch_scattered(batches)
    }
    fn read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], bytes: u64) {
        self.store.read_ahead(last, extents, bytes);
    }
    async fn next_unsorted(&self, slots: Range<Slot>) -> Result<Option<SegmentInfo>, SegmentError> {
        self.store.next_unsorted(slots).await.map_err(|error| self.record(error))
    }
    async fn reorder(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError> {
        self.merge_as(merge, MergeKind::Reorder).await
    }
    fn can_combine(&self) -> bool {
        self.store.can_combine()
    }
    async fn combine(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError> {
        self.merge_as(merge, MergeKind::Combine).await
    }
    async fn merge(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError> {
        self.merge_as(merge, MergeKind::Copy).await
    }
    fn replaced(&self) -> Vec<SegmentId> {
        self.store.replaced()
    }
    async fn delete(&self, id: SegmentId) -> Result<(), SegmentError> {
        self.store.delete_segment(id).await
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<S: ChunkStore + 'static> Snapshots for Adapter<S> {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), SnapshotError> {
        self.store.put_chunk(name, bytes).await
    }
    async fn get(&self, name: &str) -> Result<Bytes, SnapshotError> {
        self.store.get_chunk(name).await.map_err(|error| match error {
            ChunkStoreError::Newer { what } => {
                self.newer_chunks.insert(name.to_owned());
                SnapshotError::Damaged { name: name.to_owned(), what }
            }
            ChunkStoreError::Other(error) => error,
        })
    }
    async fn heal(&self, name: &str) -> Result<bool, SnapshotError> {
        self.store.heal_chunk(name).await
    }
    fn is_newer(&self, name: &str) -> bool {
        self.newer_chunks.contains(name)
    }
    async fn list(&self) -> Result<Vec<String>, SnapshotError> {
        self.store.list_chunks().await
    }
    async fn delete(&self, name: &str) -> Result<(), SnapshotError> {
        self.store.delete_chunk(name).await
    }
}
