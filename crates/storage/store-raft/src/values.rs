//! The map of a group's values, with counts of their live bytes in each file. Pure.
//!
//! Invariant: the counts are the sums over all values, so garbage collection never has to visit a value.

use std::{
    collections::BTreeMap,
    ops::{Deref, Range},
};

use klamm_model::Slot;

use crate::{
    command::ValueName,
    pieces::{Location, StoredValue},
};

/// Counts of live bytes, keyed by the slot or file that holds them. A key with no bytes is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LiveBytes<K> {
    by_key: BTreeMap<K, u64>,
    total: u64,
}

impl<K: Ord + Copy> LiveBytes<K> {
    fn add(&mut self, key: K, bytes: u64) {
        *self.by_key.entry(key).or_default() += bytes;
        self.total += bytes;
    }

    fn subtract(&mut self, key: K, bytes: u64) {
        let count = self.by_key.get_mut(&key).expect("the piece was counted");
        *count -= bytes;
        if *count == 0 {
            self.by_key.remove(&key);
        }
        self.total -= bytes;
    }

    pub(crate) fn by_key(&self) -> &BTreeMap<K, u64> {
        &self.by_key
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    pub(crate) fn first(&self) -> Option<K> {
        self.by_key.keys().next().copied()
    }

    pub(crate) fn bytes_in(&self, keys: Range<K>) -> u64 {
        self.by_key.range(keys).map(|(_, bytes)| *bytes).sum()
    }
}

/// The disk space that a set of values uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DiskUsage {
    /// The live bytes in each slot of the shared log.
    pub(crate) log: LiveBytes<Slot>,
    /// The live bytes in each kept file, by its first slot.
    pub(crate) kept: LiveBytes<Slot>,
    /// The live bytes in each value file. A piece table is counted with the bytes that it points to.
    pub(crate) files: LiveBytes<u64>,
}

impl DiskUsage {
    fn add(&mut self, stored: &StoredValue) {
        for piece in stored.referenced_pieces() {
            match piece.location {
                Location::Log { slot, .. } => self.log.add(slot, piece.bytes),
                Location::Kept { file, .. } => self.kept.add(file, piece.bytes),
                Location::File { number, .. } | Location::Table { number, .. } => {
                    self.files.add(number, piece.bytes)
                }
            }
        }
    }

    fn subtract(&mut self, stored: &StoredValue) {
        for piece in stored.referenced_pieces() {
            match piece.location {
                Location::Log { slot, .. } => self.log.subtract(slot, piece.bytes),
                Location::Kept { file, .. } => self.kept.subtract(file, piece.bytes),
                Location::File { number, .. } | Location::Table { number, .. } => {
                    self.files.subtract(number, piece.bytes);
                }
            }
        }
    }
}

/// Values by name. It dereferences to the map for reading; all changes go through its own methods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Values {
    map: BTreeMap<ValueName, StoredValue>,
    usage: DiskUsage,
}

impl Values {
    pub(crate) fn usage(&self) -> &DiskUsage {
        &self.usage
    }

    /// Adds a value, or replaces the one of this name.
    pub(crate) fn insert(&mut self, name: ValueName, stored: StoredValue) {
        self.usage.add(&stored);
        if let Some(replaced) = self.map.insert(name, stored) {
            self.usage.subtract(&replaced);
        }
    }

    pub(crate) fn remove(&mut self, name: &ValueName) {
        if let Some(removed) = self.map.remove(name) {
            self.usage.subtract(&removed);
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&ValueName, &StoredValue) -> bool) {
        for (_, removed) in self.map.extract_if(.., |name, stored| !keep(name, stored)) {
            self.usage.subtract(&removed);
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Deref for Values {
    type Target = BTreeMap<ValueName, StoredValue>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl Extend<(ValueName, StoredValue)> for Values {
    fn extend<I: IntoIterator<Item = (ValueName, StoredValue)>>(&mut self, values: I) {
        for (name, stored) in values {
            self.insert(name, stored);
        }
    }
}

impl FromIterator<(ValueName, StoredValue)> for Values {
    fn from_iter<I: IntoIterator<Item = (ValueName, StoredValue)>>(values: I) -> Self {
        let mut all = Self::default();
        all.extend(values);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pieces::Piece;

    #[test]
    fn live_bytes_follow_every_change() {
        let name = |name: &str| ValueName::Blob(name.into());
        let log = |slot, bytes| Piece { location: Location::Log { slot: Slot(slot), offset: 0 }, bytes };
        let kept = |offset, bytes| Piece { location: Location::Kept { file: Slot(1), offset }, bytes };
        let file = Piece { location: Location::File { number: 9, offset: 0 }, bytes: 4 };
        let mut values = Values::default();
        values.insert(name("a"), StoredValue::new([log(5, 10), log(7, 20), kept(0, 30)]));
        values.insert(name("b"), StoredValue::new([log(7, 1), kept(100, 2), file]));
        let usage = values.usage();
        assert_eq!((usage.log.first(), usage.log.bytes_in(Slot(6)..Slot(8))), (Some(Slot(5)), 21));
        assert_eq!((usage.kept.total(), usage.files.first()), (32, Some(9)));

        values.insert(name("a"), StoredValue::new([kept(0, 60)]));
        assert_eq!((values.usage().log.first(), values.usage().kept.total()), (Some(Slot(7)), 62));
        values.retain(|other, _| *other == name("a"));
        assert_eq!(values, Values::from_iter([(name("a"), StoredValue::new([kept(0, 60)]))]));
        values.remove(&name("a"));
        values.remove(&name("a"));
        assert_eq!(values, Values::default());
    }
}
