//! The in-memory catalog of a journal's files: each file's slots, the end of its entries, and the position of each entry. Does no I/O.
//!
//! Invariants: Only the last file may be active. All others are complete, and some of these are sealed. The slot ranges of two merged
//! segments are either nested or disjoint; a segment that is nested in another one was replaced by it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use klamm_env::File;
use klamm_model::Slot;
use klamm_store::{Key, SegmentId};

use crate::{
    format::{name::FileId, parts::PartTable, trailer::Trailer},
    keys::{EntryLocation, KeyIndex},
};

/// One journal file.
pub(crate) struct JournalFile {
    /// The exclusive end of the file's slot range; None while the file is active.
    pub(crate) slots_end: Option<Slot>,
    /// The byte position after the file's last written entry.
    pub(crate) end: u64,
    /// A writable handle, which is held until the file is sealed.
    pub(crate) handle: Option<Arc<dyn File>>,
    /// The file's trailer; None until the file is sealed.
    pub(crate) sealed: Option<Trailer>,
    /// The locations of the file's entries that the journal may still need.
    pub(crate) keys: KeyIndex,
    /// The bytes of batches that were read from the file since the store was opened.
    pub(crate) bytes_read: u64,
}

/// All journal files, keyed by their first slots, and all merged segments.
#[derive(Default)]
pub(crate) struct Catalog {
    files: BTreeMap<Slot, JournalFile>,
    /// The files whose key index may be non-empty. Lookups skip all other files, whose keys were removed by a trim.
    indexed_files: BTreeSet<Slot>,
    merged: BTreeMap<SegmentId, Trailer>,
    /// The parts of those merged segments that have any.
    parts: BTreeMap<SegmentId, PartTable>,
}

impl Catalog {
    pub(crate) fn insert(&mut self, first: Slot, file: JournalFile) {
        if !file.keys.is_empty() {
            self.indexed_files.insert(first);
        }
        assert!(self.files.insert(first, file).is_none(), "a file has its first slot for itself");
    }

    pub(crate) fn get(&self, first: Slot) -> Option<&JournalFile> {
        self.files.get(&first)
    }

    pub(crate) fn get_mut(&mut self, first: Slot) -> Option<&mut JournalFile> {
        let file = self.files.get_mut(&first)?;
        // The caller may add entries.
        self.indexed_files.insert(first);
        Some(file)
    }

    /// Counts a read of batches from a journal file. Returns true if readers have not yet taken as many bytes as the file has.
    pub(crate) fn count_read(&mut self, first: Slot, bytes: u64) -> bool {
        let Some(file) = self.files.get_mut(&first) else { return false };
        let is_first_pass = file.bytes_read < file.end;
        file.bytes_read += bytes;
        is_first_pass
    }

    pub(crate) fn remove(&mut self, first: Slot) -> Option<JournalFile> {
        self.indexed_files.remove(&first);
        self.files.remove(&first)
    }

    fn iter(&self) -> impl Iterator<Item = (Slot, &JournalFile)> {
        self.files.iter().map(|(first, file)| (*first, file))
    }

    /// Returns the first slot and the key index of each file that may have indexed entries.
    pub(crate) fn keys(&self) -> impl DoubleEndedIterator<Item = (Slot, &KeyIndex)> {
        self.indexed_files.iter().map(|first| (*first, &self.files[first].keys))
    }

    /// Removes these keys, which must be sorted, from the indexes of all files.
    pub(crate) fn remove_keys(&mut self, sorted: &[Key]) {
        self.indexed_files.retain(|first| {
            let keys =
                &mut self.files.get_mut(first).expect("`indexed_files` lists only existing files").keys;
            keys.remove(sorted);
            !keys.is_empty()
        });
    }

    /// Returns the first slot of the file that holds the entry, and the entry's location in that file.
    pub(crate) fn find(&self, key: Key) -> Option<(Slot, EntryLocation)> {
        self.keys().rev().find_map(|(first, keys)| Some((first, keys.get(key)?)))
    }

    /// Returns the slot ranges of the files that are complete but not sealed.
    pub(crate) fn unsealed_slot_ranges(&self) -> Vec<Range<Slot>> {
        let files = self.iter().filter(|(_, file)| file.sealed.is_none());
        files.filter_map(|(first, file)| Some(first..file.slots_end?)).collect()
    }

    /// Returns the slot ranges of all files and merged segments but one. That of the active file is empty.
    pub(crate) fn slot_ranges_except(&self, skipped: Option<SegmentId>) -> Vec<Range<Slot>> {
        let files = self
            .iter()
            .map(|(first, file)| (SegmentId::sealed(first), first..file.slots_end.unwrap_or(first)));
        let all = files.chain(self.merged.iter().map(|(id, trailer)| (*id, trailer.slots.clone())));
        all.filter(|(id, _)| Some(*id) != skipped).map(|(_, slots)| slots).collect()
    }

    /// Returns the trailer of a sealed or merged segment.
    pub(crate) fn segment(&self, id: SegmentId) -> Option<&Trailer> {
        match id.generation {
            0 => self.files.get(&id.first)?.sealed.as_ref(),
            _ => self.merged.get(&id),
        }
    }

    /// Returns the trailer of the first journal file that starts at or after `from`, if that file is sealed.
    pub(crate) fn next_sealed(&self, from: Slot) -> Option<&Trailer> {
        self.files.range(from..).next()?.1.sealed.as_ref()
    }

    /// Returns true if the file is a journal file, a merged segment, or a part of one.
    pub(crate) fn contains(&self, file: FileId) -> bool {
        match file {
            FileId::Segment(SegmentId { first, generation: 0 }) => self.files.contains_key(&first),
            FileId::Segment(id) => self.merged.contains_key(&id),
            FileId::Part(id) => {
                let generations =
                    SegmentId::sealed(id.first)..=SegmentId { first: id.first, generation: u32::MAX };
                self.parts.range(generations).flat_map(|(_, table)| table.parts()).any(|part| part.id == id)
            }
        }
    }

    pub(crate) fn parts_of(&self, id: SegmentId) -> Option<&PartTable> {
        self.parts.get(&id)
    }

    /// Returns the file that has a position of a segment's batches and index blocks, and the position at which that file starts.
    pub(crate) fn locate(&self, id: SegmentId, position: u64) -> (FileId, u64) {
        let part = self.parts_of(id).and_then(|table| table.at(position));
        part.map_or((FileId::Segment(id), 0), |part| (FileId::Part(part.id), part.start))
    }

    /// Adds a merged segment, which replaces all segments within its slot range.
    pub(crate) fn insert_merged(&mut self, id: SegmentId, trailer: Trailer, parts: PartTable) {
        self.parts.extend(trailer.has_parts.then_some((id, parts)));
        self.merged.insert(id, trailer);
    }

    /// Removes a merged segment from the catalog, and returns its trailer and its parts.
    pub(crate) fn remove_merged(&mut self, id: SegmentId) -> Option<(Trailer, PartTable)> {
        Some((self.merged.remove(&id)?, self.parts.remove(&id).unwrap_or_default()))
    }

    /// Returns all segments in slot order, each with a flag that is true if a merge replaced it.
    fn all_segments(&self) -> Vec<(SegmentId, &Trailer, bool)> {
        let sealed =
            self.iter().filter_map(|(first, file)| Some((SegmentId::sealed(first), file.sealed.as_ref()?)));
        let mut all: Vec<_> = sealed.chain(self.merged.iter().map(|(id, trailer)| (*id, trailer))).collect();
        // Among nested segments, the outermost one sorts first.
        all.sort_by_key(|(id, _)| (id.first, std::cmp::Reverse(id.generation)));
        let mut covered = Slot(0);
        all.into_iter()
            .map(|(id, trailer)| {
                let replaced = trailer.slots.end <= covered;
                covered = covered.max(trailer.slots.end);
                (id, trailer, replaced)
            })
            .collect()
    }

    /// Returns the segments that no merge has replaced.
    pub(crate) fn segments(&self) -> Vec<(SegmentId, Trailer)> {
        let current = self.all_segments().into_iter().filter(|(.., replaced)| !replaced);
        current.map(|(id, trailer, _)| (id, trailer.clone())).collect()
    }

    /// Returns the segments that a merge has replaced.
    pub(crate) fn replaced(&self) -> Vec<SegmentId> {
        if self.merged.is_empty() {
            return Vec::new();
        }
        self.all_segments().into_iter().filter(|(.., replaced)| *replaced).map(|(id, ..)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::Epoch;

    use super::*;

    #[test]
    fn lookups_skip_files_whose_keys_were_removed() {
        let key = |slot: u64| Key { epoch: Epoch(1), slot: Slot(slot) };
        let mut catalog = Catalog::default();
        for first in 0..100 {
            let file = JournalFile {
                bytes_read: 0,
                slots_end: None,
                end: 0,
                handle: None,
                sealed: None,
                keys: KeyIndex::default(),
            };
            catalog.insert(Slot(first), file);
            assert!(catalog.get_mut(Slot(first)).unwrap().keys.insert(key(first), 0, 96));
        }
        catalog.remove_keys(&(0..98).map(key).collect::<Vec<_>>());
        assert_eq!(catalog.keys().count(), 2);
        let files = [97, 98, 99, 100].map(|slot| catalog.find(key(slot)).map(|(first, _)| first.0));
        assert_eq!(files, [None, Some(98), Some(99), None]);

        let removed = catalog.remove(Slot(98)).unwrap();
        assert_eq!(catalog.find(key(98)), None);
        catalog.insert(Slot(98), removed);
        assert!(catalog.find(key(98)).is_some());
    }
}
