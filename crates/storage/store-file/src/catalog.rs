//! The files of a journal: which slots each file has, where its entries end, and where each entry is. Pure.
//!
//! Invariants: Only the last file may be active. All others are complete, and some of these are sealed. The slot
//! ranges of two merged segments are either nested or disjoint; a segment that is nested in another one was replaced
//! by it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use klamm_env::File;
use klamm_model::Slot;
use klamm_store::{Key, SegmentId};

use crate::{
    format::trailer::Trailer,
    keys::{Found, Keys},
};

/// One journal file.
pub(crate) struct JournalFile {
    /// Where its slots end; None while it is active.
    pub(crate) slots_end: Option<Slot>,
    /// Where its entries end.
    pub(crate) end: u64,
    /// Open for writing until it is sealed.
    pub(crate) handle: Option<Arc<dyn File>>,
    /// Its trailer once it is sealed.
    pub(crate) sealed: Option<Trailer>,
    /// Its entries, as far as the journal may need them.
    pub(crate) keys: Keys,
}

/// All files, by their first slots, and all merged segments.
#[derive(Default)]
pub(crate) struct Catalog {
    files: BTreeMap<Slot, JournalFile>,
    /// The files that may have entries. Those of older files were forgotten, so a look-up need not visit them.
    keyed: BTreeSet<Slot>,
    merged: BTreeMap<SegmentId, Trailer>,
}

impl Catalog {
    pub(crate) fn insert(&mut self, first: Slot, file: JournalFile) {
        if !file.keys.is_empty() {
            self.keyed.insert(first);
        }
        assert!(self.files.insert(first, file).is_none(), "a file has its first slot for itself");
    }

    pub(crate) fn get(&self, first: Slot) -> Option<&JournalFile> {
        self.files.get(&first)
    }

    pub(crate) fn get_mut(&mut self, first: Slot) -> Option<&mut JournalFile> {
        let file = self.files.get_mut(&first)?;
        // The caller may add entries.
        self.keyed.insert(first);
        Some(file)
    }

    pub(crate) fn remove(&mut self, first: Slot) -> Option<JournalFile> {
        self.keyed.remove(&first);
        self.files.remove(&first)
    }

    fn iter(&self) -> impl Iterator<Item = (Slot, &JournalFile)> {
        self.files.iter().map(|(first, file)| (*first, file))
    }

    /// The entries of each file that may have some, with the file's first slot.
    pub(crate) fn keys(&self) -> impl DoubleEndedIterator<Item = (Slot, &Keys)> {
        self.keyed.iter().map(|first| (*first, &self.files[first].keys))
    }

    /// Forgets these entries, which are sorted.
    pub(crate) fn forget(&mut self, sorted: &[Key]) {
        self.keyed.retain(|first| {
            let keys = &mut self.files.get_mut(first).expect("`keyed` names files").keys;
            keys.forget(sorted);
            !keys.is_empty()
        });
    }

    /// The entry, and the first slot of its file.
    pub(crate) fn find(&self, key: Key) -> Option<(Slot, Found)> {
        self.keys().rev().find_map(|(first, keys)| Some((first, keys.get(key)?)))
    }

    /// Complete files that are not sealed.
    pub(crate) fn unsealed(&self) -> Vec<Range<Slot>> {
        let files = self.iter().filter(|(_, file)| file.sealed.is_none());
        files.filter_map(|(first, file)| Some(first..file.slots_end?)).collect()
    }

    /// The trailer of a segment.
    pub(crate) fn segment(&self, id: SegmentId) -> Option<&Trailer> {
        match id.generation {
            0 => self.files.get(&id.first)?.sealed.as_ref(),
            _ => self.merged.get(&id),
        }
    }

    /// Whether there is a file of this name, sealed or not.
    pub(crate) fn has(&self, id: SegmentId) -> bool {
        if id.generation == 0 { self.files.contains_key(&id.first) } else { self.merged.contains_key(&id) }
    }

    /// Takes a merged segment in; the segments whose slots it has are replaced by it.
    pub(crate) fn merged(&mut self, id: SegmentId, trailer: Trailer) {
        self.merged.insert(id, trailer);
    }

    /// Forgets a merged segment.
    pub(crate) fn remove_merged(&mut self, id: SegmentId) -> Option<Trailer> {
        self.merged.remove(&id)
    }

    /// All segments, sorted, each with whether it is replaced.
    fn all(&self) -> Vec<(SegmentId, &Trailer, bool)> {
        let sealed =
            self.iter().filter_map(|(first, file)| Some((SegmentId::sealed(first), file.sealed.as_ref()?)));
        let mut all: Vec<_> = sealed.chain(self.merged.iter().map(|(id, trailer)| (*id, trailer))).collect();
        // The outermost of those that nest comes first.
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

    /// Segments that no merged one replaced.
    pub(crate) fn segments(&self) -> Vec<(SegmentId, Trailer)> {
        let current = self.all().into_iter().filter(|(.., replaced)| !replaced);
        current.map(|(id, trailer, _)| (id, trailer.clone())).collect()
    }

    /// Segments that a merged one replaced.
    pub(crate) fn replaced(&self) -> Vec<SegmentId> {
        if self.merged.is_empty() {
            return Vec::new();
        }
        self.all().into_iter().filter(|(.., replaced)| *replaced).map(|(id, ..)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::Epoch;

    use super::*;

    #[test]
    fn look_ups_skip_files_whose_entries_were_forgotten() {
        let key = |slot: u64| Key { epoch: Epoch(1), slot: Slot(slot) };
        let mut catalog = Catalog::default();
        for first in 0..100 {
            let file =
                JournalFile { slots_end: None, end: 0, handle: None, sealed: None, keys: Keys::default() };
            catalog.insert(Slot(first), file);
            assert!(catalog.get_mut(Slot(first)).unwrap().keys.insert(key(first), 0, 96));
        }
        catalog.forget(&(0..98).map(key).collect::<Vec<_>>());
        assert_eq!(catalog.keys().count(), 2);
        let files = [97, 98, 99, 100].map(|slot| catalog.find(key(slot)).map(|(first, _)| first.0));
        assert_eq!(files, [None, Some(98), Some(99), None]);

        let removed = catalog.remove(Slot(98)).unwrap();
        assert_eq!(catalog.find(key(98)), None);
        catalog.insert(Slot(98), removed);
        assert!(catalog.find(key(98)).is_some());
    }
}
