//! The segments of a shard, and what checkpoints remember of them. Pure.
//!
//! Invariant: what the checkpoint at the head names is there, unless nobody needs it any more; so is what a later checkpoint
//! names. So a segment that a merge replaced stays until the head names its successor. A part stays while any segment here has it.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use klamm_model::{Bug, Epoch, Slot, planted};
use klamm_store::{
    CompressedSegment, ManifestEntry, SegmentError, SegmentId, SegmentInfo,
    index::{IndexError, decode_directory, directory_bytes, encode_directory},
};

use crate::parts::{self, Part, Written};

/// A pair of a checkpoint: what identifies a segment, and the rest.
type Pair = (Bytes, Bytes);

/// Why a checkpoint's entry for a segment can't be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryError {
    #[error("the checkpoint's list of segments is cut short")]
    Truncated,
    #[error("the parts of segment {0}: {1}")]
    Parts(SegmentId, IndexError),
    #[error("the directory of segment {0}: {1}")]
    Directory(SegmentId, IndexError),
}

const KEY_BYTES: usize = 12;
const FIXED_BYTES: usize = 32;

/// A segment in the stores.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) info: CompressedSegment,
    /// The name of its index.
    pub(crate) written: Written,
    /// The values that have its batches. Unless it is multipart, that is one with the name of the index, or none.
    pub(crate) parts: Vec<Part>,
    pub(crate) data_bytes: u64,
    pub(crate) index_bytes: u64,
    /// Its key in the manifest.
    key: [u8; KEY_BYTES],
    extent_count: usize,
}

impl ManifestEntry for Stored {
    fn key(&self) -> &[u8] {
        &self.key
    }

    /// Each try to write a segment has its own.
    fn version(&self) -> Option<u64> {
        Some((u64::from(self.written.epoch.0) << 32) | u64::from(self.written.serial))
    }

    fn value_bytes(&self) -> usize {
        let parts = if self.is_multipart() { parts::encoded_bytes(&self.parts) } else { 0 };
        FIXED_BYTES + parts + directory_bytes(self.extent_count)
    }

    fn value(&self) -> Bytes {
        let mut value = BytesMut::with_capacity(self.value_bytes());
        value.put_u64(self.info.slots.end.0);
        value.put_u32(self.written.epoch.0);
        value.put_u32(self.written.serial);
        value.put_u64(self.data_bytes);
        value.put_u64(self.index_bytes);
        if self.is_multipart() {
            parts::encode(&self.parts, &mut value);
        }
        value.put_slice(&encode_directory(&self.info.decompress().extents));
        value.freeze()
    }
}

impl Stored {
    /// A segment whose batches are one value.
    pub(crate) fn new(info: &SegmentInfo, written: Written, data_bytes: u64, index_bytes: u64) -> Self {
        let part = Part { written: written.clone(), start: 0, bytes: data_bytes, boundaries: 0 };
        Self::with_parts(info, written, Vec::from_iter((data_bytes > 0).then_some(part)), index_bytes)
    }

    pub(crate) fn with_parts(
        info: &SegmentInfo,
        written: Written,
        parts: Vec<Part>,
        index_bytes: u64,
    ) -> Self {
        let mut key = [0; KEY_BYTES];
        key[..8].copy_from_slice(&info.id.first.0.to_be_bytes());
        key[8..].copy_from_slice(&info.id.generation.to_be_bytes());
        let (extent_count, data_bytes) = (info.extents.len(), parts.last().map_or(0, Part::end));
        Self {
            info: CompressedSegment::new(info),
            written,
            parts,
            data_bytes,
            index_bytes,
            key,
            extent_count,
        }
    }

    pub(crate) fn is_multipart(&self) -> bool {
        self.parts.first().is_some_and(|part| part.written != self.written)
    }

    /// The number of the part that has this position.
    pub(crate) fn part_at(&self, position: u64) -> Result<usize, SegmentError> {
        let number = self.parts.partition_point(|part| part.end() <= position);
        if number == self.parts.len() {
            let what = format!("its index names position {position}, and it has {} bytes", self.data_bytes);
            return Err(SegmentError::Damaged { id: self.info.id, what });
        }
        Ok(number)
    }

    /// What a reader of these bytes of a part will want of it: the batches of the same partition.
    pub(crate) fn partition_around(&self, part: &Part, range: &Range<u64>) -> Range<u64> {
        if self.is_multipart() {
            return part.extend_to_partition_end(range);
        }
        let end = self.info.extents.bytes();
        self.info.extents.span_at(range.start).unwrap_or(end..self.data_bytes.max(end))
    }

    fn decode((mut key, mut value): Pair) -> Result<Self, EntryError> {
        if key.len() != KEY_BYTES || value.len() < FIXED_BYTES {
            return Err(EntryError::Truncated);
        }
        let id = SegmentId { first: Slot(key.get_u64()), generation: key.get_u32() };
        let (end, epoch, serial) = (value.get_u64(), Epoch(value.get_u32()), value.get_u32());
        let (data_bytes, index_bytes) = (value.get_u64(), value.get_u64());
        let parts = parts::decode(&mut value, data_bytes).map_err(|error| EntryError::Parts(id, error))?;
        let extents = decode_directory(&value, data_bytes.saturating_add(index_bytes))
            .map_err(|error| EntryError::Directory(id, error))?;
        let slots = id.first..Slot(end);
        let written = Written { first: slots.start.0, end: slots.end.0, epoch, serial };
        let info = SegmentInfo { id, slots, bytes: data_bytes + index_bytes, extents };
        Ok(match parts {
            Some(parts) => Self::with_parts(&info, written, parts, index_bytes),
            None => Self::new(&info, written, data_bytes, index_bytes),
        })
    }
}

/// The segments as this owner knows them.
#[derive(Debug, Default)]
pub(crate) struct Table {
    segments: BTreeMap<SegmentId, Arc<Stored>>,
    /// How many of them have each part.
    users: BTreeMap<Written, u32>,
    /// Those that a merge replaced, and that are not deleted yet.
    replaced: BTreeSet<SegmentId>,
    /// What the checkpoint at the head names.
    head: BTreeSet<SegmentId>,
    /// What checkpoints name that are not at the head yet, by the slot where they end.
    saved: BTreeMap<Slot, BTreeSet<SegmentId>>,
}

impl Table {
    /// Takes in pairs of the checkpoint at the head, with which an owner begins.
    pub(crate) fn restore(&mut self, pairs: Vec<Pair>) -> Result<(), EntryError> {
        for pair in pairs {
            let stored = Stored::decode(pair)?;
            self.head.insert(stored.info.id);
            self.insert(stored, &[]);
        }
        Ok(())
    }

    /// For a reader: forgets the segments whose keys are in these sorted, disjoint ranges, and takes in those of a restored table.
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
        added.segments.into_values().for_each(|stored| self.hold(stored));
    }

    /// The segments that a checkpoint up to `end` has to remember.
    pub(crate) fn checkpoint(&mut self, end: Slot) -> Vec<Arc<Stored>> {
        let below: Vec<_> = self.current().filter(|stored| stored.info.slots.end <= end).cloned().collect();
        self.saved.insert(end, below.iter().map(|stored| stored.info.id).collect());
        below
    }

    /// [`Table::checkpoint`], encoded.
    pub(crate) fn manifest(&mut self, end: Slot) -> Vec<Pair> {
        let below = self.checkpoint(end);
        below.iter().map(|stored| (Bytes::copy_from_slice(&stored.key), stored.value())).collect()
    }

    /// The checkpoint up to `end` is the head.
    pub(crate) fn head_moved(&mut self, end: Slot) {
        if let Some(names) = self.saved.remove(&end) {
            self.head = names;
            self.saved = self.saved.split_off(&end);
        }
    }

    pub(crate) fn get(&self, id: SegmentId) -> Result<Arc<Stored>, SegmentError> {
        self.segments.get(&id).cloned().ok_or(SegmentError::Gone(id))
    }

    /// Takes a segment in, in place of those that it replaces.
    pub(crate) fn insert(&mut self, stored: Stored, replaces: &[SegmentId]) {
        self.replaced.extend(replaces);
        self.hold(Arc::new(stored));
    }

    fn hold(&mut self, stored: Arc<Stored>) {
        for part in &stored.parts {
            *self.users.entry(part.written.clone()).or_default() += 1;
        }
        if let Some(old) = self.segments.insert(stored.info.id, stored) {
            self.release(&old);
        }
    }

    pub(crate) fn remove(&mut self, id: SegmentId) {
        self.replaced.remove(&id);
        if let Some(old) = self.segments.remove(&id) {
            self.release(&old);
        }
    }

    fn release(&mut self, stored: &Stored) {
        for part in &stored.parts {
            if let Entry::Occupied(mut users) = self.users.entry(part.written.clone()) {
                *users.get_mut() -= 1;
                if *users.get() == 0 {
                    users.remove();
                }
            }
        }
    }

    /// How many segments have this part, the replaced ones too.
    pub(crate) fn users_of(&self, part: &Written) -> u32 {
        self.users.get(part).copied().unwrap_or(0)
    }

    /// All but those that a merge replaced.
    pub(crate) fn current(&self) -> impl Iterator<Item = &Arc<Stored>> {
        self.segments.values().filter(|stored| !self.replaced.contains(&stored.info.id))
    }

    /// Those that a merge replaced, and that no start will need.
    pub(crate) fn replaced(&self) -> Vec<SegmentId> {
        // An owner begins with the newest checkpoint in the journal, which may not be the head yet.
        let checkpoints = self.saved.values().chain([&self.head]);
        let is_named = |id: &SegmentId| {
            checkpoints.clone().any(|names| names.contains(id)) && !planted(Bug::DeleteMergedEarly)
        };
        self.replaced.iter().filter(|id| !is_named(id)).copied().collect()
    }

    /// The names of all indexes that are in use.
    pub(crate) fn indexes(&self) -> BTreeSet<Written> {
        self.segments.values().map(|stored| stored.written.clone()).collect()
    }

    /// The names of all parts that are in use.
    pub(crate) fn parts(&self) -> BTreeSet<Written> {
        self.users.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(first: u64, end: u64, generation: u32) -> Stored {
        let id = SegmentId { first: Slot(first), generation };
        let info = SegmentInfo { id, slots: Slot(first)..Slot(end), bytes: 7, extents: Vec::new() };
        Stored::new(&info, Written { first, end, epoch: Epoch(3), serial: generation }, 5, 2)
    }

    fn ids(ids: impl IntoIterator<Item = SegmentId>) -> Vec<(u64, u32)> {
        ids.into_iter().map(|id| (id.first.0, id.generation)).collect()
    }

    #[test]
    fn names_are_read_back() {
        let written = stored(5, 0x2a, 9).written;
        assert_eq!(written.to_string(), "0000000000000005-000000000000002a-00000003-00000009");
        assert_eq!(Written::parse(&written.to_string()), Some(written));
        for other in ["", "5-6-7-8", "0000000000000005-000000000000002a-00000003-00000009-1", "x"] {
            assert_eq!(Written::parse(other), None);
        }
    }

    #[test]
    fn a_part_is_in_use_until_its_last_segment_goes() {
        let (one, two) = (stored(0, 10, 0), stored(10, 20, 0));
        let parts = vec![one.parts[0].clone(), Part { start: 5, boundaries: 9, ..two.parts[0].clone() }];
        let (inputs, whole) = ([one.info.id, two.info.id], stored(0, 20, 1));
        let info = SegmentInfo { bytes: 12, ..whole.info.decompress() };
        let mut table = Table::default();
        table.insert(one, &[]);
        table.insert(two, &[]);
        table.insert(Stored::with_parts(&info, whole.written, parts.clone(), 2), &inputs);
        table.remove(inputs[0]);
        assert_eq!([0, 1].map(|at| table.users_of(&parts[at].written)), [1, 2]);
        assert!(!table.indexes().contains(&parts[0].written));

        let (manifest, mut next) = (table.manifest(Slot(20)), Table::default());
        assert_eq!(manifest[0].1.len(), table.get(info.id).unwrap().value_bytes());
        next.restore(manifest).unwrap();
        assert_eq!(next.get(info.id).unwrap().parts, parts);
        next.remove(info.id);
        assert_eq!(next.parts(), BTreeSet::new());
    }

    #[test]
    fn a_reader_replaces_ranges_of_keys() {
        let table_of = |segments: &[(u64, u64, u32)]| {
            let mut table = Table::default();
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
    fn replaced_segments_stay_until_the_head_names_their_successor() {
        let mut table = Table::default();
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
        let mut next = Table::default();
        next.restore(manifest).unwrap();
        assert_eq!(ids(next.current().map(|stored| stored.info.id)), [(0, 1), (20, 0)]);
    }

    #[test]
    fn replaced_segments_stay_while_a_checkpoint_on_its_way_names_them() {
        let mut table = Table::default();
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
    fn replaced_segments_stay_replaced_when_their_successor_goes() {
        let mut table = Table::default();
        let inputs = [0, 10].map(|first| SegmentId::sealed(Slot(first)));
        table.insert(stored(0, 10, 0), &[]);
        table.insert(stored(10, 20, 0), &[]);
        table.manifest(Slot(20));
        table.head_moved(Slot(20));
        table.insert(stored(0, 20, 1), &inputs);
        table.insert(stored(20, 30, 0), &[]);
        // Nobody needs what is left of it.
        table.remove(SegmentId { first: Slot(0), generation: 1 });
        assert_eq!(ids(table.current().map(|stored| stored.info.id)), [(20, 0)]);
        table.manifest(Slot(30));
        table.head_moved(Slot(30));
        assert_eq!(ids(table.replaced()), [(0, 0), (10, 0)]);
    }
}
