//! Segments on remote stores. Each blob is written with one put, and read by byte ranges.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::{Range, RangeInclusive},
    sync::{Arc, atomic::Ordering},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::try_join};
use klamm_model::{Bug, Epoch, Offset, PartitionId, Slot, planted};
use klamm_store::{
    BatchAt, BatchTime, CompressedSegment, Driver, EntryKind, Extent, Header, Item, Key, Listing,
    ManifestEntry, ManifestStream, Merge, MergeKind, MergeSink, Name, Pace, PartGroups, Place, SegmentId,
    SegmentInfo, Segments, SpacePressure, StorageCheck, StorageError, Tiering, Value,
    entry::HEADER_BYTES,
    extents, flatten,
    index::IndexError,
    index::{block_bytes, check_block, decode_block, encode_blocks},
    slice, value_bytes,
};

use crate::{
    RemoteShard,
    blocks::{BlockError, ReadRequest},
    parts::{BATCH_GAP_BYTES_MAX, BlobName, Part, byte_range},
    table::{ManifestEntryError, SegmentTable, StoredSegment},
};

/// The largest number of entries in flight that any `Pace` allows.
const ENTRIES_IN_FLIGHT_MAX: usize = Pace::LOCAL.in_flight_max;

pub(crate) fn io(error: StorageError) -> StorageError {
    StorageError::no_response(error)
}

/// Converts an error in a checkpoint's manifest. The error is reported for the first segment.
fn unreadable_manifest_error(error: &ManifestEntryError) -> StorageError {
    let (id, what) = (SegmentId::sealed(Slot(0)), error.to_string());
    match error {
        ManifestEntryError::Directory(_, IndexError::TooNew) => StorageError::TooNew(Item::Segment(id), what),
        _ => StorageError::Damaged(Item::Segment(id), what),
    }
}

impl RemoteShard {
    pub(crate) fn segment_name(&self, blob_name: &BlobName) -> Arc<str> {
        self.part_stores.name(blob_name)
    }

    pub(crate) fn index_name(&self, blob_name: &BlobName) -> Arc<str> {
        format!("{}/indexes/{blob_name}", self.folder).into()
    }

    fn start_epoch_with_table(&self, epoch: Epoch, head: Slot, table: SegmentTable) {
        *self.table.lock() = table;
        self.start_epoch(epoch, head);
    }

    fn start_epoch(&self, epoch: Epoch, head: Slot) {
        self.tiers.iter().for_each(|tiers| tiers.invalidate());
        self.evict_entries_below(head);
        *self.leftovers.lock() = None;
        self.epoch.store(epoch.0, Ordering::Relaxed);
        self.head.store(head.0, Ordering::Relaxed);
        self.active_bytes.store(0, Ordering::Relaxed);
    }

    /// Reads a batch that is still in the journal. `entries` caches the journal entries that were read for earlier batches.
    pub(crate) async fn read_from_journal(
        &self,
        batch: &BatchAt,
        entries: &mut BTreeMap<Key, Value>,
    ) -> Result<Value, StorageError> {
        let Place::Journal { key, at } = batch.place else {
            return Err(StorageError::no_response(format!(
                "the batch at offset {} is sealed already",
                batch.base_offset
            )));
        };
        let id = SegmentId::sealed(key.slot);
        let entry = match entries.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                let entry = self.get(Name::Entry(key)).await.map_err(StorageError::no_response)?;
                vacant.insert(entry.ok_or(StorageError::Absent(Item::Segment(id)))?)
            }
        };
        let bytes = slice(entry, HEADER_BYTES + at as usize, batch.bytes as usize);
        bytes.ok_or_else(|| {
            StorageError::Damaged(Item::Segment(id), "an entry ends before its last batch".to_owned())
        })
    }

    fn merge_inputs(&self, merge: &Merge) -> Result<Vec<Arc<StoredSegment>>, StorageError> {
        let table = self.table.lock();
        merge.inputs.iter().map(|id| table.get(*id)).collect()
    }

    async fn merge_stored(
        &self,
        merge: &Merge,
        inputs: &[Arc<StoredSegment>],
        groups: PartGroups,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        if groups.has_several() || inputs.iter().any(|stored| stored.is_multipart()) {
            return self.merge_by_parts(merge, inputs, groups).await;
        }
        let inputs: Vec<SegmentInfo> = inputs.iter().map(|stored| stored.info.decompress()).collect();
        merge.check_inputs(&inputs, self.head())?;
        let (id, mut sink) = (merge.output()?, MergeBuffer::default());
        match merge.copy(self, &inputs, &mut sink).await {
            Err(StorageError::Damaged(Item::Segment(id), _)) if self.heal(id, None).await? => {
                sink = MergeBuffer::default();
                merge.copy(self, &inputs, &mut sink).await?;
            }
            copied => copied?,
        }
        if sink.batches.is_empty() {
            return Ok(None);
        }
        let slots = inputs[0].slots.start..inputs[inputs.len() - 1].slots.end;
        Ok(Some(self.write(id, slots, &sink.batches, sink.values, &merge.inputs).await?))
    }

    /// Deletes parts that will never belong to a segment. A failed deletion is retried before the next merge or segment deletion.
    pub(crate) async fn abandon_parts(&self, names: Vec<String>) {
        self.abandoned.lock().extend(names);
        let _ = self.delete_abandoned_parts().await;
    }

    async fn delete_abandoned_parts(&self) -> Result<(), StorageError> {
        let names = self.abandoned.lock().clone();
        if !names.is_empty() {
            self.log.delete(&names).await.map_err(io)?;
            self.abandoned.lock().retain(|name| !names.contains(name));
        }
        Ok(())
    }

    /// Returns a blob name that has never been used.
    pub(crate) fn new_blob_name(&self, slots: &Range<Slot>) -> BlobName {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        BlobName { first: slots.start.0, end: slots.end.0, epoch: self.epoch(), serial }
    }

    /// Writes a segment's batches and index, and registers the segment in place of those in `replaces`.
    pub(crate) async fn write(
        &self,
        id: SegmentId,
        slots: Range<Slot>,
        batches: &[(PartitionId, BatchAt)],
        values: Vec<Value>,
        replaces: &[SegmentId],
    ) -> Result<SegmentInfo, StorageError> {
        let mut position = 0;
        let mut placed = Vec::with_capacity(batches.len());
        for (partition, batch) in batches {
            placed.push((*partition, BatchAt { place: Place::Segment { id, position }, ..*batch }));
            position += u64::from(batch.bytes);
        }
        let (index, extents) = encode_blocks(0, &placed);
        let blob_name = self.new_blob_name(&slots);
        let (data_bytes, index_bytes) = (position, index.len() as u64);
        if !batches.is_empty() {
            let data: Value = values.into_iter().flatten().collect();
            assert_eq!(value_bytes(&data) as u64, data_bytes, "a segment is its batches");
            let (log, name) = (Arc::clone(&self.log), self.segment_name(&blob_name));
            let put = async move { log.put(&name, data).await };
            let index_name = self.index_name(&blob_name);
            let put_index = self.index.put(&index_name, vec![index.into()]);
            if planted(Bug::NameBeforeDurable) {
                drop(tokio::spawn(put));
                put_index.await.map_err(io)?;
            } else {
                let put = try_join(put, put_index).await;
                if put.is_err() {
                    // A retry uses a new name, so this attempt's blob would be orphaned with its records.
                    self.abandon_parts(vec![self.segment_name(&blob_name).to_string()]).await;
                }
                put.map_err(io)?;
            }
        }
        let info = SegmentInfo { id, slots, bytes: data_bytes + index_bytes, extents };
        let stored = StoredSegment::new(&info, blob_name, data_bytes, index_bytes);
        self.table.lock().insert(stored, replaces);
        Ok(info)
    }

    /// Reads the longest prefix of `batches` that is contiguous within one part. `position` is the position of the first batch.
    async fn read_contiguous_batches(
        &self,
        id: SegmentId,
        position: u64,
        batches: &[BatchAt],
    ) -> Result<Vec<Value>, StorageError> {
        let stored = self.table.lock().get(id)?;
        let part = &stored.parts[stored.part_at(position)?];
        let mut end = position;
        let run = batches.iter().take_while(|batch| {
            let range = byte_range(batch);
            let starts = end..part.end().min(end + BATCH_GAP_BYTES_MAX + 1);
            let follows = batch.segment() == Some(id) && starts.contains(&range.start);
            end = if follows { range.end } else { end };
            follows
        });
        let run = &batches[..run.count()];
        let range = position - part.start..end - part.start;
        let request =
            ReadRequest { within: stored.partition_range_around(part, &range), range, total: part.bytes };
        let store = self.part_stores.store(&part.blob_name);
        let pieces = self.read_cached(store, id, &self.segment_name(&part.blob_name), request).await?;
        let values = run.iter().map(|batch| {
            let at = (byte_range(batch).start - position) as usize;
            slice(&pieces, at, batch.bytes as usize).expect("the whole run was read")
        });
        Ok(values.collect())
    }

    /// Replaces a segment's index, and optionally one of its parts, with other replicas. Returns true if either was replaced.
    pub(crate) async fn repair_index_and_part(
        &self,
        stored: &StoredSegment,
        part: Option<&Part>,
    ) -> Result<bool, StorageError> {
        let mut is_healed = false;
        if let Some(part) = part {
            let name = self.segment_name(&part.blob_name);
            is_healed |= self.part_stores.store(&part.blob_name).heal(&name).await.map_err(io)?;
            self.cache.evict(&name, part.bytes);
        }
        let index = self.index_name(&stored.blob_name);
        is_healed |= self.index.heal(&index).await.map_err(io)?;
        self.cache.evict(&index, stored.index_bytes);
        Ok(is_healed)
    }

    async fn read_cached(
        &self,
        blobs: &Arc<dyn klamm_store::Blobs>,
        id: SegmentId,
        name: &Arc<str>,
        request: ReadRequest,
    ) -> Result<Value, StorageError> {
        let expected = request.range.end - request.range.start;
        let bytes = match self.cache.read(blobs, name, request).await {
            Err(BlockError::Gone) => return Err(self.missing_blob_error(id, name).await),
            Err(BlockError::Store(error)) => return Err(io(error)),
            Ok(bytes) => bytes,
        };
        if value_bytes(&bytes) as u64 == expected {
            return Ok(bytes);
        }
        let what = format!("{name} has fewer bytes than were written");
        Err(StorageError::Damaged(Item::Segment(id), what))
    }

    /// Returns the batch of an extent that has only one, if that saves a request for the index. Quiet topics have such extents.
    pub(crate) fn locate_without_index(&self, stored: &StoredSegment, extent: &Extent) -> Option<BatchAt> {
        if extent.batches > 1 || stored.is_multipart() || self.index.is_local(&self.folder) {
            return None;
        }
        let (position, Extent { base_offset, last_offset, max_timestamp, age_from_ms, bytes, batches, .. }) =
            stored.info.extents.find_partition(extent.partition)?;
        let time =
            age_from_ms.map_or(BatchTime::Unknown, |age_from_ms| BatchTime::of(max_timestamp, age_from_ms));
        let place = Place::Segment { id: stored.info.id, position };
        (batches == 1).then_some(BatchAt {
            base_offset,
            last_offset,
            time,
            place,
            bytes: bytes.try_into().ok()?,
        })
    }

    /// Returns the error for a missing blob: `Absent` if this owner or a later one may have deleted it, and `Damaged` if the store lost it.
    pub(crate) async fn missing_blob_error(&self, id: SegmentId, name: &str) -> StorageError {
        if !self.table.lock().is_stored(id) {
            return StorageError::Absent(Item::Segment(id));
        }
        match self.has_later_owner().await {
            Ok(true) => StorageError::Absent(Item::Segment(id)),
            Ok(false) => {
                let what = format!("{name} is missing; restore it, or check what deletes from this store");
                StorageError::Damaged(Item::Segment(id), what)
            }
            Err(error) => StorageError::no_response(error),
        }
    }

    /// Returns true if the journal has entries of a later owner. The first of them is a Takeover under this owner's key-epoch, and it may
    /// be followed by a few entries that this owner had in flight.
    async fn has_later_owner(&self) -> Result<bool, StorageError> {
        let own = Key { epoch: self.epoch(), slot: Slot(0) };
        let retained = self.table.lock().last_retained_below(self.head());
        let names =
            self.driver.list(Listing::EntriesFrom(retained.map_or(own, |last| own.max(last)))).await?;
        for name in names.into_iter().rev().take(ENTRIES_IN_FLIGHT_MAX + 1) {
            let Name::Entry(key) = name else { continue };
            let entry = self.get(name).await?.map(flatten);
            let header = entry.and_then(|entry| Header::decode(&entry).ok());
            if key.epoch > own.epoch || header.is_some_and(|header| header.kind == EntryKind::Takeover) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[async_trait]
impl Segments for RemoteShard {
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError> {
        let stored = self.table.lock().get(id)?;
        if let Some(batch) = self.locate_without_index(&stored, extent) {
            return Ok(vec![batch]);
        }
        let (name, range) =
            (self.index_name(&stored.blob_name), extent.index_at..extent.index_at + block_bytes(extent));
        if let Some(block) = self.read_local_index_block(&stored, &name, extent).await {
            return Ok(decode_block(id, &block));
        }
        let request = ReadRequest { within: range.clone(), range, total: stored.index_bytes };
        let block = flatten(self.read_cached(&self.index, id, &name, request).await?);
        check_block(extent, &block, stored.data_bytes)
            .map_err(|error| StorageError::of_index(id, &name, &error))?;
        Ok(decode_block(id, &block))
    }

    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        if let Some(values) = self.read_local(batches).await {
            return Ok(values);
        }
        let (mut values, mut entries, mut rest) =
            (Vec::with_capacity(batches.len()), BTreeMap::new(), batches);
        while let Some(first) = rest.first() {
            let Place::Segment { id, position } = first.place else {
                values.push(self.read_from_journal(first, &mut entries).await?);
                rest = &rest[1..];
                continue;
            };
            let run = self.read_contiguous_batches(id, position, rest).await?;
            rest = &rest[run.len()..];
            values.extend(run);
        }
        Ok(values)
    }

    /// A local replica stores batches in its log, in write order.
    fn is_interleaved(&self) -> bool {
        self.tiers.is_none() && self.log.is_local(&self.folder)
    }

    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize {
        let part_range = |batch: &BatchAt| {
            let Place::Segment { id, position } = batch.place else { return None };
            let stored = self.table.lock().get(id).ok()?;
            let part = &stored.parts[stored.part_at(position).ok()?];
            Some(part.start..part.end())
        };
        let Some(part) = batches.first().and_then(part_range) else { return batches.len() };
        batches.iter().take_while(|batch| part.contains(&byte_range(batch).start)).count()
    }

    fn prefetch(&self, id: SegmentId, extent: &Extent, from: Offset) {
        self.spawn_prefetch(id, *extent, from);
    }

    fn prefetch_scattered(&self, batches: &[BatchAt]) -> bool {
        self.prefetch_retained(batches)
    }

    fn active_bytes(&self) -> u64 {
        self.active_bytes.load(Ordering::Relaxed)
    }

    async fn roll(&self, _: Slot) -> Result<(), StorageError> {
        self.active_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// A remote store has no physical journal files. The next owner seals any unsealed entries together with its own.
    fn unsealed(&self) -> Vec<Range<Slot>> {
        Vec::new()
    }

    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError> {
        let retained = self.choose_retained_entries(SegmentId::sealed(slots.start), &batches);
        let groups = self.lifetimes.groups_for_seal(&extents(&batches));
        if !retained.is_empty() || groups.has_several() {
            return self.seal_multipart(slots, batches, retained, groups).await;
        }
        let (mut values, mut entries) = (Vec::with_capacity(batches.len()), BTreeMap::new());
        for (_, batch) in &batches {
            values.push(self.read_from_journal(batch, &mut entries).await?);
        }
        self.write(SegmentId::sealed(slots.start), slots, &batches, values, &[]).await
    }

    async fn begin(
        &self,
        epoch: Epoch,
        head: Slot,
        mut manifest: ManifestStream<'_>,
    ) -> Result<(), StorageError> {
        let mut table = SegmentTable::default();
        while let Some(pairs) = manifest.try_next().await? {
            table.restore(pairs).map_err(|error| unreadable_manifest_error(&error))?;
        }
        self.start_epoch_with_table(epoch, head, table);
        Ok(())
    }

    fn update_manifest(
        &self,
        head: Slot,
        removed: &[RangeInclusive<Bytes>],
        added: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, StorageError> {
        let mut table = SegmentTable::default();
        table.restore(added).map_err(|error| unreadable_manifest_error(&error))?;
        self.table.lock().update(removed, table);
        self.start_epoch(self.epoch(), head);
        self.driver.forget_below(head);
        Ok(true)
    }

    fn manifest(&self, end: Slot) -> Vec<Arc<dyn ManifestEntry>> {
        let below = self.table.lock().checkpoint(end);
        below.into_iter().map(|stored| stored as Arc<dyn ManifestEntry>).collect()
    }

    fn head_moved(&self, end: Slot) {
        self.head.fetch_max(end.0, Ordering::Relaxed);
        self.table.lock().head_moved(end);
        // A trim deletes, and so evicts, only the entries that are not in bundles.
        self.evict_entries_below(end);
    }

    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, StorageError> {
        let table = self.table.lock();
        let listed = table.current().filter(|stored| skipped.binary_search(&stored.info.id).is_err());
        Ok(listed.map(|stored| stored.info.clone()).collect())
    }

    fn can_combine(&self) -> bool {
        true
    }

    async fn merge(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, StorageError> {
        self.delete_abandoned_parts().await?;
        let inputs = self.merge_inputs(merge)?;
        let extents = inputs.iter().flat_map(|stored| stored.info.extents.iter()).map(|(_, extent)| extent);
        let groups = self.lifetimes.groups_for_merge(merge, extents);
        if kind == MergeKind::Combine {
            return self.merge_by_parts(merge, &inputs, groups).await;
        }
        let merged = self.merge_stored(merge, &inputs, groups).await?;
        if let Some((first, last)) = inputs.first().zip(inputs.last()).filter(|_| !merge.rewrite.is_empty()) {
            self.erase_leftovers(&(first.info.slots.start..last.info.slots.end)).await;
        }
        Ok(merged)
    }

    fn replaced(&self) -> Vec<SegmentId> {
        self.table.lock().replaced()
    }

    async fn delete(&self, id: SegmentId) -> Result<(), StorageError> {
        self.delete_abandoned_parts().await?;
        let Ok(stored) = self.table.lock().get(id) else { return Ok(()) };
        if stored.info.slots.end > self.head() {
            let what = format!("segment {id} holds slots that the journal, from {} on, needs", self.head());
            return Err(StorageError::no_response(what));
        }
        self.table.lock().deleting.insert(id);
        if stored.data_bytes > 0 {
            self.index.delete(&[self.index_name(&stored.blob_name).to_string()]).await.map_err(io)?;
        }
        let (mut blobs, mut entries) = (Vec::new(), Vec::new());
        for part in stored.parts.iter().filter(|part| self.table.lock().reference_count(&part.blob_name) == 1)
        {
            match part.blob_name.entry_key() {
                Some(key) => entries.push(Name::Entry(key)),
                None => blobs.push(self.segment_name(&part.blob_name).to_string()),
            }
        }
        if !blobs.is_empty() {
            self.log.delete(&blobs).await.map_err(io)?;
        }
        if !entries.is_empty() {
            self.driver.delete(&entries).await.map_err(StorageError::no_response)?;
        }
        self.table.lock().remove(id);
        self.cache.evict(&self.index_name(&stored.blob_name), stored.index_bytes);
        Ok(())
    }

    async fn check(&self, dead: &[SegmentId]) -> Result<StorageCheck, StorageError> {
        Ok(self.compare_with_stores(dead, &self.list_entries_if_any_is_retained().await?).await?.0)
    }

    async fn sweep(&self) -> Result<(), StorageError> {
        self.sweep_leftovers().await
    }

    async fn tier(&self, tiering: Tiering<'_>) -> Result<(), StorageError> {
        match &self.tiers {
            Some(tiers) => self.copy_and_evict(tiers, tiering).await,
            None => Ok(()),
        }
    }

    async fn heal(&self, id: SegmentId, batch: Option<&BatchAt>) -> Result<bool, StorageError> {
        let stored = self.table.lock().get(id)?;
        let part = match batch.map(|batch| batch.place) {
            Some(Place::Segment { position, .. }) => Some(&stored.parts[stored.part_at(position)?]),
            _ => stored.parts.first().filter(|_| !stored.is_multipart()),
        };
        self.repair_index_and_part(&stored, part).await
    }

    fn pressure(&self) -> Option<SpacePressure> {
        Driver::pressure(self)
    }

    fn room(&self) -> u64 {
        let is_database_full = || self.driver.pressure().is_some_and(|pressure| pressure.is_full);
        if self.backlog.as_ref().is_some_and(|backlog| backlog.is_full(is_database_full())) {
            0
        } else {
            u64::MAX
        }
    }

    fn room_owed(&self) -> u64 {
        u64::MAX
    }
}

/// The batches of a merged segment, buffered in memory until they are written.
#[derive(Default)]
pub(crate) struct MergeBuffer {
    pub(crate) batches: Vec<(PartitionId, BatchAt)>,
    pub(crate) values: Vec<Value>,
}

#[async_trait]
impl MergeSink for MergeBuffer {
    async fn put(
        &mut self,
        partition: PartitionId,
        batches: &[BatchAt],
        values: Vec<Bytes>,
    ) -> Result<(), StorageError> {
        self.batches.extend(batches.iter().map(|batch| (partition, *batch)));
        // Copy the bytes, because a slice would pin a whole cache block for each small batch.
        self.values.extend(values.iter().map(|value| vec![Bytes::copy_from_slice(value)]));
        Ok(())
    }
}
