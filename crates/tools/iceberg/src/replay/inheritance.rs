//! Finds the rows that have kept a large value although a replayed record has changed it.

use std::collections::{BTreeMap, BTreeSet};

/// The memory that a record needs in each collection.
const RECORD_BYTES: usize = 96;

/// Each record is the hash of its key, its partition and its offset.
pub(super) struct Inheritance {
    /// The records with placeholders that were exported since the first error.
    heirs: BTreeSet<(u128, i32, i64)>,
    /// The first replayed record of each key that had an heir.
    replayed: BTreeMap<u128, (i32, i64)>,
    heirs_max: usize,
    /// True if some heirs had no space. Any replayed record may then have one.
    has_overflowed: bool,
    first_replayed: Option<(i32, i64)>,
}

impl Inheritance {
    pub(super) fn new(bytes_max: usize) -> Self {
        let (heirs, replayed) = Default::default();
        Self {
            heirs,
            replayed,
            heirs_max: bytes_max / (2 * RECORD_BYTES),
            has_overflowed: false,
            first_replayed: None,
        }
    }

    /// Adds a record with a placeholder. All of them come before the first call of [`Self::add_replayed`].
    pub(super) fn add_heir(&mut self, key: u128, partition: i32, offset: i64) {
        self.has_overflowed |= self.heirs.len() >= self.heirs_max;
        if !self.has_overflowed {
            self.heirs.insert((key, partition, offset));
        }
    }

    /// Adds a record that has left the error table. If it has a placeholder itself, it gets its value in the right order.
    pub(super) fn add_replayed(&mut self, key: u128, partition: i32, offset: i64) {
        self.heirs.remove(&(key, partition, offset));
        self.first_replayed.get_or_insert((partition, offset));
        if self.heirs_of(key).next().is_some() {
            let first = self.replayed.entry(key).or_insert((partition, offset));
            *first = (*first).min((partition, offset));
        }
    }

    /// Returns the partition and offset of each replayed record whose values a later row may lack.
    pub(super) fn missed(&self) -> impl Iterator<Item = (i32, i64)> {
        let has_heir = |(key, first): &(&u128, &(i32, i64))| {
            self.heirs_of(**key).any(|&(_, partition, offset)| partition != first.0 || offset > first.1)
        };
        let known = self.replayed.iter().filter(has_heir).map(|(_, first)| *first);
        known.chain(self.first_replayed.filter(|_| self.has_overflowed))
    }

    fn heirs_of(&self, key: u128) -> impl Iterator<Item = &(u128, i32, i64)> {
        self.heirs.range((key, i32::MIN, i64::MIN)..=(key, i32::MAX, i64::MAX))
    }
}

#[test]
fn only_a_later_exported_heir_misses_a_value() {
    let mut inheritance = Inheritance::new(1 << 20);
    for (key, offset) in [(1, 11), (2, 19), (3, 31)] {
        inheritance.add_heir(key, 0, offset);
    }
    for (key, offset) in [(1, 10), (2, 20), (3, 30), (3, 31)] {
        inheritance.add_replayed(key, 0, offset);
    }
    assert_eq!(Vec::from_iter(inheritance.missed()), [(0, 10)]);
}
