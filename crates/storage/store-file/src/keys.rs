//! The in-memory index of one file's entries: key -> (position, length). It can be rebuilt at any time. It takes 24 bytes per entry, and is
//! sorted by slot within each key epoch. Puts arrive nearly in order, so an insert is usually a push.

use klamm_model::{Epoch, Slot};
use klamm_store::Key;

/// The location of an entry in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    slot: u64,
    /// The position of the entry's header.
    pub(crate) position: u64,
    /// The entry's size, including its header.
    pub(crate) bytes: u32,
}

const _: () = assert!(size_of::<EntryLocation>() <= 24);

/// Maps the keys of one file's entries to their locations.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    runs: Vec<(Epoch, Vec<EntryLocation>)>,
}

impl KeyIndex {
    fn locations_of_epoch(&self, epoch: Epoch) -> Option<&Vec<EntryLocation>> {
        self.runs.iter().rev().find(|(other, _)| *other == epoch).map(|(_, run)| run)
    }

    pub(crate) fn get(&self, key: Key) -> Option<EntryLocation> {
        let run = self.locations_of_epoch(key.epoch)?;
        if run.last().is_none_or(|last| last.slot < key.slot.0) {
            return None;
        }
        run.binary_search_by_key(&key.slot.0, |location| location.slot).ok().map(|at| run[at])
    }

    /// Adds an entry. Returns false if the key is already present.
    pub(crate) fn insert(&mut self, key: Key, position: u64, bytes: u32) -> bool {
        let number = match self.runs.iter().rposition(|(epoch, _)| *epoch == key.epoch) {
            Some(number) => number,
            None => {
                self.runs.push((key.epoch, Vec::new()));
                self.runs.len() - 1
            }
        };
        let run = &mut self.runs[number].1;
        let location = EntryLocation { slot: key.slot.0, position, bytes };
        if run.last().is_none_or(|last| last.slot < location.slot) {
            run.push(location);
            return true;
        }
        match run.binary_search_by_key(&location.slot, |other| other.slot) {
            Ok(_) => false,
            Err(at) => {
                run.insert(at, location);
                true
            }
        }
    }

    /// Removes these keys, which must be sorted.
    pub(crate) fn remove(&mut self, sorted: &[Key]) {
        for (epoch, run) in &mut self.runs {
            let mut keys = &sorted[sorted.partition_point(|key| key.epoch < *epoch)..];
            let before = run.len();
            run.retain(|location| {
                while keys.first().is_some_and(|key| key.epoch == *epoch && key.slot.0 < location.slot) {
                    keys = &keys[1..];
                }
                keys.first() != Some(&Key { epoch: *epoch, slot: Slot(location.slot) })
            });
            if run.len() < before / 2 {
                run.shrink_to_fit();
            }
        }
        self.runs.retain(|(_, run)| !run.is_empty());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Releases unused capacity. Call it when no more entries will be added.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.runs.iter_mut().for_each(|(_, run)| run.shrink_to_fit());
    }

    /// Returns the keys of any epoch whose slots are below `slot`.
    pub(crate) fn keys_below(&self, slot: Slot) -> impl Iterator<Item = Key> {
        self.runs.iter().flat_map(move |(epoch, run)| {
            let end = run.partition_point(|location| location.slot < slot.0);
            run[..end].iter().map(|location| Key { epoch: *epoch, slot: Slot(location.slot) })
        })
    }

    /// Returns the keys at or after `key`: those of its epoch from its slot on, and all keys of later epochs.
    pub(crate) fn from(&self, key: Key) -> impl Iterator<Item = Key> {
        self.runs.iter().filter(move |(epoch, _)| *epoch >= key.epoch).flat_map(move |(epoch, run)| {
            let first = if *epoch == key.epoch { key.slot.0 } else { 0 };
            let start = run.partition_point(|location| location.slot < first);
            run[start..].iter().map(|location| Key { epoch: *epoch, slot: Slot(location.slot) })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(epoch: u32, slot: u64) -> Key {
        Key { epoch: Epoch(epoch), slot: Slot(slot) }
    }

    #[test]
    fn insert_find_and_remove() {
        let mut keys = KeyIndex::default();
        for (number, (epoch, slot)) in
            [(0, 0), (1, 1), (1, 2), (1, 5), (1, 4), (2, 3)].into_iter().enumerate()
        {
            assert!(keys.insert(key(epoch, slot), number as u64 * 100, 96));
        }
        assert!(!keys.insert(key(1, 4), 0, 96), "there already");
        assert_eq!(keys.get(key(1, 4)).map(|location| location.position), Some(400));
        assert_eq!([key(1, 3), key(1, 6), key(3, 1)].map(|key| keys.get(key)), [None; 3]);
        assert_eq!(keys.keys_below(Slot(3)).collect::<Vec<_>>(), [key(0, 0), key(1, 1), key(1, 2)]);
        assert_eq!(keys.from(key(1, 3)).collect::<Vec<_>>(), [key(1, 4), key(1, 5), key(2, 3)]);
        keys.remove(&[key(0, 0), key(1, 1), key(1, 2), key(1, 4), key(2, 3)]);
        assert_eq!(keys.keys_below(Slot(9)).collect::<Vec<_>>(), [key(1, 5)]);
    }
}
