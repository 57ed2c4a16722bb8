//! The table of a shard's remote segments, and its encoding in checkpoint manifests. Does no I/O.
//!
//! Invariant: every segment that the head checkpoint or a later checkpoint references exists, unless its records are no longer needed. A
//! segment that a merge replaced is therefore retained until the head checkpoint references its successor. A part is retained while any
//! segment in the table references it.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{
    CompressedSegment, Item, Key, ManifestEntry, SegmentId, SegmentInfo, StorageError,
    index::{IndexError, decode_directory, directory_bytes, encode_directory},
};

use crate::parts::{self, BlobName, Part};

/// A key-value pair of a checkpoint's manifest: the segment's id, and the rest of its metadata.
type ManifestPair = (Bytes, Bytes);

/// Why a checkpoint's entry for a segment can't be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ManifestEntryError {
    #[error("the checkpoint's list of segments is cut short")]
    Truncated,
    #[error("the parts of segment {0}: {1}")]
    Parts(SegmentId, IndexError),
    #[error("the directory of segment {0}: {1}")]
    Directory(SegmentId, IndexError),
}

const MANIFEST_KEY_BYTES: usize = 12;
const MANIFEST_VALUE_FIXED_BYTES: usize = 32;

/// The metadata of a segment that is stored as blobs.
#[derive(Debug)]
pub(crate) struct StoredSegment {
    pub(crate) info: CompressedSegment,
    /// The name of the segment's index blob.
    pub(crate) blob_name: BlobName,
    /// The blobs that hold the segment's batches. Unless the segment is multipart, there is at most one, with the same name as the index.
    pub(crate) parts: Vec<Part>,
    pub(crate) data_bytes: u64,
    pub(crate) index_bytes: u64,
    /// The segment's key in the manifest.
    key: [u8; MANIFEST_KEY_BYTES],
    extent_count: usize,
}

impl ManifestEntry for StoredSegment {
    fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the epoch and serial number, which are unique to each attempt to write a segment.
    fn version(&self) -> Option<u64> {
        Some((u64::from(self.blob_name.epoch.0) << 32) | u64::from(self.blob_name.serial))
    }

    fn value_bytes(&self) -> usize {
        let parts = if self.is_multipart() { parts::encoded_bytes(&self.parts) } else { 0 };
        MANIFEST_VALUE_FIXED_BYTES + parts + directory_bytes(self.extent_count)
    }

    fn value(&self) -> Bytes {
        let mut value = BytesMut::with_capacity(self.value_bytes());
        value.put_u64(self.info.slots.end.0);
        value.put_u32(self.blob_name.epoch.0);
        value.put_u32(self.blob_name.serial);
        value.put_u64(self.data_bytes);
        value.put_u64(self.index_bytes);
        if self.is_multipart() {
            parts::encode(&self.parts, &mut value);
        }
        value.put_slice(&encode_directory(&self.info.decompress().extents));
        value.freeze()
    }
}

impl StoredSegment {
    /// Creates a segment whose batches are in a single blob.
    pub(crate) fn new(info: &SegmentInfo, blob_name: BlobName, data_bytes: u64, index_bytes: u64) -> Self {
        let part = Part { blob_name: blob_name.clone(), start: 0, bytes: data_bytes, boundaries: 0 };
        Self::with_parts(info, blob_name, Vec::from_iter((data_bytes > 0).then_some(part)), index_bytes)
    }

    pub(crate) fn with_parts(
        info: &SegmentInfo,
        blob_name: BlobName,
        parts: Vec<Part>,
        index_bytes: u64,
    ) -> Self {
        let mut key = [0; MANIFEST_KEY_BYTES];
        key[..8].copy_from_slice(&info.id.first.0.to_be_bytes());
        key[8..].copy_from_slice(&info.id.generation.to_be_bytes());
        let (extent_count, data_bytes) = (info.extents.len(), parts.last().map_or(0, Part::end));
        Self {
            info: CompressedSegment::new(info),
            blob_name,
            parts,
            data_bytes,
            index_bytes,
            key,
            extent_count,
        }
    }

    pub(crate) fn is_multipart(&self) -> bool {
        self.parts.first().is_some_and(|part| part.blob_name != self.blob_name)
    }

    pub(crate) fn has_retained_entries(&self) -> bool {
        self.parts.iter().any(Part::is_entry)
    }

    /// Returns the index in `parts` of the part that contains this position of the segment.
    pub(crate) fn part_at(&self, position: u64) -> Result<usize, StorageError> {
        let number = self.parts.partition_point(|part| part.end() <= position);
        if number == self.parts.len() {
            let what = format!("its index names position {position}, and it has {} bytes", self.data_bytes);
            return Err(StorageError::Damaged(Item::Segment(self.info.id), what));
        }
        Ok(number)
    }

    /// Returns the range of `part` that a reader of `range` is likely to need: the batches of the same partition.
    pub(crate) fn partition_range_around(&self, part: &Part, range: &Range<u64>) -> Range<u64> {
        if part.is_entry() {
            // The following bytes may belong to any partition, so the cache must not read ahead.
            return 0..range.end;
        }
        if self.is_multipart() {
            return part.extend_to_partition_end(range);
        }
        let end = self.info.extents.bytes();
        self.info.extents.span_at(range.start).unwrap_or(end..self.data_bytes.max(end))
    }

    pub(crate) fn decode((mut key, mut value): ManifestPair) -> Result<Self, ManifestEntryError> {
        if key.len() != MANIFEST_KEY_BYTES || value.len() < MANIFEST_VALUE_FIXED_BYTES {
            return Err(ManifestEntryError::Truncated);
        }
        let id = SegmentId { first: Slot(key.get_u64()), generation: key.get_u32() };
        let (end, epoch, serial) = (value.get_u64(), Epoch(value.get_u32()), value.get_u32());
        let (data_bytes, index_bytes) = (value.get_u64(), value.get_u64());
        let parts =
            parts::decode(&mut value, data_bytes).map_err(|error| ManifestEntryError::Parts(id, error))?;
        let extents = decode_directory(&value, data_bytes.saturating_add(index_bytes))
            .map_err(|error| ManifestEntryError::Directory(id, error))?;
        let slots = id.first..Slot(end);
        let blob_name = BlobName { first: slots.start.0, end: slots.end.0, epoch, serial };
        let info = SegmentInfo { id, slots, bytes: data_bytes + index_bytes, extents };
        Ok(match parts {
            Some(parts) => Self::with_parts(&info, blob_name, parts, index_bytes),
            None => Self::new(&info, blob_name, data_bytes, index_bytes),
        })
    }
}

/// The shard's segments, as known to this owner.
#[derive(Debug, Default)]
pub(crate) struct SegmentTable {
    segments: BTreeMap<SegmentId, Arc<StoredSegment>>,
    /// The number of segments that reference each part.
    part_references: BTreeMap<BlobName, u32>,
    /// The number of parts that are journal entries.
    retained_count: usize,
    /// The segments that a merge replaced, and that are not deleted yet.
    replaced: BTreeSet<SegmentId>,
    /// The segments whose deletion has begun, and may have to be repeated.
    pub(crate) deleting: BTreeSet<SegmentId>,
    /// The segments that the head checkpoint references.
    head: BTreeSet<SegmentId>,
    /// The segments referenced by each checkpoint that is not the head yet, keyed by the checkpoint's end slot.
    pending_checkpoints: BTreeMap<Slot, BTreeSet<SegmentId>>,
}

impl SegmentTable {
    /// Loads manifest pairs of the head checkpoint, from which a new owner starts.
    pub(crate) fn restore(&mut self, pairs: Vec<ManifestPair>) -> Result<(), ManifestEntryError> {
        for pair in pairs {
            let stored = StoredSegment::decode(pair)?;
            self.head.insert(stored.info.id);
            self.insert(stored, &[]);
        }
        Ok(())
    }

    /// Updates a reader's table: removes the segments whose keys are in the sorted, disjoint ranges `removed`, and adds the segments of the
    /// restored table `added`.
    pub(crate) fn update(&mut self, removed: &[RangeInclusive<Bytes>], added: Self) {
        let is_removed = |key: &[u8]| {
            let at = removed.partition_point(|keys| keys.end()[..] < *key);
            removed.get(at).is_some_and(|keys| keys.start()[..] <= *key)
        };
        let gone = self.segments.values().filter(|stored| is_removed(&stored.key));
        for id in gone.map(|stored| stored.info.id).collect::<Vec<_>>() {
            self.remove(id);
            self.head.remove(&id);
        }
        self.head.extend(added.head);
        added.segments.into_values().for_each(|stored| self.insert_shared(stored));
    }

    /// Registers a pending checkpoint that ends at `end`, and returns the segments that its manifest must list.
    pub(crate) fn checkpoint(&mut self, end: Slot) -> Vec<Arc<StoredSegment>> {
        let below: Vec<_> = self.current().filter(|stored| stored.info.slots.end <= end).cloned().collect();
        self.pending_checkpoints.insert(end, below.iter().map(|stored| stored.info.id).collect());
        below
    }

    /// Calls [`SegmentTable::checkpoint`], and encodes the segments as manifest pairs.
    #[cfg(test)]
    fn manifest(&mut self, end: Slot) -> Vec<ManifestPair> {
        let below = self.checkpoint(end);
        below.iter().map(|stored| (Bytes::copy_from_slice(&stored.key), stored.value())).collect()
    }

    /// Records that the checkpoint that ends at `end` has become the head.
    pub(crate) fn head_moved(&mut self, end: Slot) {
        if let Some(ids) = self.pending_checkpoints.remove(&end) {
            self.head = ids;
            self.pending_checkpoints = self.pending_checkpoints.split_off(&end);
        }
    }

    pub(crate) fn get(&self, id: SegmentId) -> Result<Arc<StoredSegment>, StorageError> {
        self.segments.get(&id).cloned().ok_or(StorageError::Absent(Item::Segment(id)))
    }

    /// Returns true if the stores must have all blobs of a segment.
    pub(crate) fn is_stored(&self, id: SegmentId) -> bool {
        self.segments.contains_key(&id) && !self.deleting.contains(&id)
    }

    /// Adds a segment, and marks the segments in `replaces` as replaced by it.
    pub(crate) fn insert(&mut self, stored: StoredSegment, replaces: &[SegmentId]) {
        self.replaced.extend(replaces);
        self.insert_shared(Arc::new(stored));
    }

    fn insert_shared(&mut self, stored: Arc<StoredSegment>) {
        for part in &stored.parts {
            let users = self.part_references.entry(part.blob_name.clone()).or_default();
            self.retained_count += usize::from(*users == 0 && part.is_entry());
            *users += 1;
        }
        if let Some(old) = self.segments.insert(stored.info.id, stored) {
            self.release_parts(&old);
        }
    }

    pub(crate) fn remove(&mut self, id: SegmentId) {
        self.replaced.remove(&id);
        self.deleting.remove(&id);
        if let Some(old) = self.segments.remove(&id) {
            self.release_parts(&old);
        }
    }

    fn release_parts(&mut self, stored: &StoredSegment) {
        for part in &stored.parts {
            if let Entry::Occupied(mut users) = self.part_references.entry(part.blob_name.clone()) {
                *users.get_mut() -= 1;
                if *users.get() == 0 {
                    users.remove();
                    self.retained_count -= usize::from(part.is_entry());
                }
            }
        }
    }

    /// Returns the number of segments that reference this part, including replaced segments.
    pub(crate) fn reference_count(&self, part: &BlobName) -> u32 {
        self.part_references.get(part).copied().unwrap_or(0)
    }

    pub(crate) fn retained_count(&self) -> usize {
        self.retained_count
    }

    /// Returns true if a journal entry is part of a segment.
    pub(crate) fn retains(&self, key: Key) -> bool {
        self.part_references.contains_key(&BlobName::of_entry(key))
    }

    /// Returns the key of the last retained entry below a slot.
    pub(crate) fn last_retained_below(&self, slot: Slot) -> Option<Key> {
        if self.retained_count == 0 {
            return None;
        }
        let names = self.part_references.keys().rev();
        names.filter_map(BlobName::entry_key).find(|key| key.slot < slot)
    }

    /// Returns all segments except those that a merge replaced.
    pub(crate) fn current(&self) -> impl Iterator<Item = &Arc<StoredSegment>> {
        self.segments.values().filter(|stored| !self.replaced.contains(&stored.info.id))
    }

    /// Returns the replaced segments that can be deleted, because no checkpoint that an owner could start from references them.
    pub(crate) fn replaced(&self) -> Vec<SegmentId> {
        // A new owner starts from the newest checkpoint in the journal, which may not be the head yet.
        let checkpoints = self.pending_checkpoints.values().chain([&self.head]);
        let is_referenced = |id: &SegmentId| {
            checkpoints.clone().any(|ids| ids.contains(id)) && !planted(Bug::DeleteMergedEarly)
        };
        self.replaced.iter().filter(|id| !is_referenced(id)).copied().collect()
    }

    /// Returns the names of all index blobs that are in use.
    pub(crate) fn indexes(&self) -> BTreeSet<BlobName> {
        self.segments.values().map(|stored| stored.blob_name.clone()).collect()
    }

    /// Returns the names of all parts that are in use.
    pub(crate) fn parts(&self) -> BTreeSet<BlobName> {
        self.part_references.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(first: u64, end: u64, generation: u32) -> StoredSegment {
        let id = SegmentId { first: Slot(first), generation };
        let info = SegmentInfo { id, slots: Slot(first)..Slot(end), bytes: 7, extents: Vec::new() };
        StoredSegment::new(&info, BlobName { first, end, epoch: Epoch(3), serial: generation }, 5, 2)
    }

    fn ids(ids: impl IntoIterator<Item = SegmentId>) -> Vec<(u64, u32)> {
        ids.into_iter().map(|id| (id.first.0, id.generation)).collect()
    }

    #[test]
    fn blob_names_round_trip() {
        let blob_name = stored(5, 0x2a, 9).blob_name;
        assert_eq!(blob_name.to_string(), "0000000000000005-000000000000002a-00000003-00000009");
        assert_eq!(BlobName::parse(&blob_name.to_string()), Some(blob_name));
        for other in ["", "5-6-7-8", "0000000000000005-000000000000002a-00000003-00000009-1", "x"] {
            assert_eq!(BlobName::parse(other), None);
        }
    }

    #[test]
    fn part_is_in_use_until_its_last_segment_is_removed() {
        let (one, two) = (stored(0, 10, 0), stored(10, 20, 0));
        let parts = vec![one.parts[0].clone(), Part { start: 5, boundaries: 9, ..two.parts[0].clone() }];
        let (inputs, whole) = ([one.info.id, two.info.id], stored(0, 20, 1));
        let info = SegmentInfo { bytes: 12, ..whole.info.decompress() };
        let mut table = SegmentTable::default();
        table.insert(one, &[]);
        table.insert(two, &[]);
        table.insert(StoredSegment::with_parts(&info, whole.blob_name, parts.clone(), 2), &inputs);
        table.remove(inputs[0]);
        assert_eq!([0, 1].map(|at| table.reference_count(&parts[at].blob_name)), [1, 2]);
        assert!(!table.indexes().contains(&parts[0].blob_name));

        let (manifest, mut next) = (table.manifest(Slot(20)), SegmentTable::default());
        assert_eq!(manifest[0].1.len(), table.get(info.id).unwrap().value_bytes());
        next.restore(manifest).unwrap();
        assert_eq!(next.get(info.id).unwrap().parts, parts);
        next.remove(info.id);
        assert_eq!(next.parts(), BTreeSet::new());
    }

    #[test]
    fn a_reader_replaces_ranges_of_keys() {
        let table_of = |segments: &[(u64, u64, u32)]| {
            let mut table = SegmentTable::default();
            for (first, end, generation) in segments.iter().copied() {
                table.insert(stored(first, end, generation), &[]);
            }
            table
        };
        let key = |first: u64| Bytes::copy_from_slice(&stored(first, first + 1, 0).key);
        let mut table = table_of(&[(0, 1, 0), (1, 2, 0), (2, 3, 0), (3, 4, 0), (4, 5, 0), (5, 6, 0)]);
        table.update(&[key(1)..=key(2), key(4)..=key(4)], table_of(&[(1, 3, 1), (6, 7, 0)]));
        let expected = [(0, 0), (1, 1), (3, 0), (5, 0), (6, 0)];
        assert_eq!(ids(table.current().map(|stored| stored.info.id)), expected);
    }

    #[test]
    fn replaced_segments_are_retained_until_the_head_references_their_successor() {
        let mut table = SegmentTable::default();
        let inputs = [0, 10].map(|first| SegmentId::sealed(Slot(first)));
        table.insert(stored(0, 10, 0), &[]);
        table.insert(stored(10, 20, 0), &[]);
        table.manifest(Slot(20));
        table.head_moved(Slot(20));
        table.insert(stored(0, 20, 1), &inputs);
        assert_eq!(ids(table.current().map(|stored| stored.info.id)), [(0, 1)]);
        assert_eq!(ids(table.replaced()), []);
        table.insert(stored(20, 30, 0), &[]);
        let manifest = table.manifest(Slot(30));
        assert_eq!(ids(table.replaced()), [], "it is saved, and not at the head");
        table.head_moved(Slot(30));
        assert_eq!(ids(table.replaced()), [(0, 0), (10, 0)]);
        assert_eq!(manifest[0].1.len(), stored(0, 20, 1).value_bytes());
        let mut next = SegmentTable::default();
        next.restore(manifest).unwrap();
        assert_eq!(ids(next.current().map(|stored| stored.info.id)), [(0, 1), (20, 0)]);
    }

    #[test]
    fn replaced_segments_are_retained_while_a_pending_checkpoint_references_them() {
        let mut table = SegmentTable::default();
        let inputs = [0, 10].map(|first| SegmentId::sealed(Slot(first)));
        table.insert(stored(0, 10, 0), &[]);
        table.insert(stored(10, 20, 0), &[]);
        table.manifest(Slot(20));
        table.insert(stored(0, 20, 1), &inputs);
        assert_eq!(ids(table.replaced()), [], "the next owner may begin with that checkpoint");
        table.head_moved(Slot(20));
        assert_eq!(ids(table.replaced()), []);
        table.manifest(Slot(30));
        table.head_moved(Slot(30));
        assert_eq!(ids(table.replaced()), [(0, 0), (10, 0)]);
    }

    #[test]
    fn replaced_segments_stay_replaced_after_their_successor_is_removed() {
        let mut table = SegmentTable::default();
        let inputs = [0, 10].map(|first| SegmentId::sealed(Slot(first)));
        table.insert(stored(0, 10, 0), &[]);
        table.insert(stored(10, 20, 0), &[]);
        table.manifest(Slot(20));
        table.head_moved(Slot(20));
        table.insert(stored(0, 20, 1), &inputs);
        table.insert(stored(20, 30, 0), &[]);
        // The merged segment is deleted, because none of its records are needed any more.
        table.remove(SegmentId { first: Slot(0), generation: 1 });
        assert_eq!(ids(table.current().map(|stored| stored.info.id)), [(20, 0)]);
        table.manifest(Slot(30));
        table.head_moved(Slot(30));
        assert_eq!(ids(table.replaced()), [(0, 0), (10, 0)]);
    }
}
