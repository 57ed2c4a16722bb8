//! One state of the bundle model. Slot 0 of each shard is an implicit, acknowledged entry that links log 0.
//! All stored keys have key-epoch 1, so a shard and a slot identify a key.

use std::fmt;
use std::hash::{Hash, Hasher};

use super::Violation;

pub(super) const SHARDS: usize = 2;
pub(super) const APPENDS_MAX: usize = 3;
pub(super) const BUNDLES_MAX: usize = 4;
pub(super) const LOGS_MAX: usize = 3;
pub(super) const CANDIDATES_MAX: usize = 2;
/// Slot 0, the appends, a Takeover and the new owner's first entry.
pub(super) const SLOTS: usize = APPENDS_MAX + 3;

/// A set of slots or object numbers below 8.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct BitSet(pub u8);

impl BitSet {
    pub(super) fn below(end: u8) -> BitSet {
        BitSet((1 << end) - 1)
    }

    pub(super) fn contains(self, index: u8) -> bool {
        self.0 & (1 << index) != 0
    }

    pub(super) fn insert(&mut self, index: u8) {
        self.0 |= 1 << index;
    }

    pub(super) fn remove(&mut self, index: u8) {
        self.0 &= !(1 << index);
    }

    pub(super) fn union(self, other: BitSet) -> BitSet {
        BitSet(self.0 | other.0)
    }

    /// The highest member plus one, or 0 if the set is empty.
    pub(super) fn end(self) -> u8 {
        (u8::BITS - self.0.leading_zeros()) as u8
    }

    pub(super) fn iter(self) -> impl Iterator<Item = u8> {
        (0..self.end()).filter(move |index| self.contains(*index))
    }
}

/// An array that is indexed by `u8`, which keeps states small.
#[derive(Clone, Copy)]
pub(super) struct Table<T, const N: usize>(pub [T; N]);

impl<T, const N: usize> Table<T, N> {
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut()
    }
}

impl<T: Copy + Default, const N: usize> Default for Table<T, N> {
    fn default() -> Self {
        Table([T::default(); N])
    }
}

impl<T: Hash, const N: usize> Hash for Table<T, N> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        T::hash_slice(&self.0, hasher);
    }
}

impl<T, const N: usize> std::ops::Index<u8> for Table<T, N> {
    type Output = T;

    fn index(&self, index: u8) -> &T {
        &self.0[usize::from(index)]
    }
}

impl<T, const N: usize> std::ops::IndexMut<u8> for Table<T, N> {
    fn index_mut(&mut self, index: u8) -> &mut T {
        &mut self.0[usize::from(index)]
    }
}

/// A key of key-epoch 1. Traces print slot 2 of shard A as `A2`.
#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Key {
    pub shard: u8,
    pub slot: u8,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", char::from(b'A' + self.shard), self.slot)
    }
}

/// The bytes of an entry, without its link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Value {
    #[default]
    Absent,
    /// The writer's entry.
    Entry,
    /// The writer's entry with other bytes, which violates rule 3.
    Altered,
    Takeover0,
    Takeover1,
    /// The entry after the Takeover. It is direct and has key-epoch 2.
    NextEpoch,
}

impl Value {
    pub(super) fn takeover(candidate: u8) -> Value {
        let values: [Value; CANDIDATES_MAX] = [Value::Takeover0, Value::Takeover1];
        values[usize::from(candidate)]
    }

    pub(super) fn is_from_writer(self) -> bool {
        matches!(self, Value::Entry | Value::Altered)
    }
}

#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Shard {
    /// The objects under the direct keys.
    pub direct: Table<Value, SLOTS>,
    /// The entries that any owner has acknowledged.
    pub acked: Table<Value, SLOTS>,
    /// The slot of the highest head marker.
    pub head: u8,
    /// The writer's last appended slot.
    pub appended: u8,
    /// The writer's last acknowledged slot.
    pub writer_acked: u8,
    /// The log that applies after each appended slot. An entry has a link where the log changes.
    pub log_after: Table<u8, { APPENDS_MAX + 1 }>,
    /// Slots at which the writer's direct put has ever landed.
    pub landed: BitSet,
    /// Slots whose direct put has other bytes than their bundle.
    pub altered: BitSet,
}

impl Shard {
    /// The link that is stored with the writer's direct entry at `slot`.
    pub(super) fn link(&self, slot: u8) -> Option<u8> {
        (self.log_after[slot] != self.log_after[slot - 1]).then_some(self.log_after[slot])
    }

    pub(super) fn writer_value(&self, slot: u8) -> Value {
        if self.altered.contains(slot) { Value::Altered } else { Value::Entry }
    }

    pub(super) fn last_acked(&self) -> u8 {
        self.acked.0.iter().rposition(|value| *value != Value::Absent).unwrap_or(0) as u8
    }

    /// Compares the head's (key-epoch, slot) with (1, `slot`).
    pub(super) fn head_is_beyond(&self, slot: u8) -> bool {
        self.head > slot || self.acked[self.head] == Value::NextEpoch
    }

    /// The first slot that a scan reads, and the log that applies to it. `None` once the head has passed
    /// the writer's entries: such a scan reads no log.
    pub(super) fn scan_start(&self) -> Option<(u8, u8)> {
        let slot = self.head.max(1);
        (self.head == 0 || self.acked[self.head].is_from_writer()).then(|| (slot, self.log_after[slot - 1]))
    }
}

#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Log {
    /// For each bundle that was sent, the slot of each shard's entry, or 0 for none.
    pub contents: Table<Table<u8, SHARDS>, BUNDLES_MAX>,
    /// The number of bundles sent. Each may land whenever its number is free.
    pub sent: u8,
    /// Numbers that hold a bundle now.
    pub bundles: BitSet,
    /// Numbers that have ever held a bundle.
    pub landed: BitSet,
    /// Numbers that hold a seal now.
    pub seals: BitSet,
    /// Numbers for which a seal was sent. Each may land whenever its number is free.
    pub seals_sent: BitSet,
    /// True if a seal has ever landed.
    pub seal_landed: bool,
    /// Numbers for which a delete was sent. A delete is unconditional, and may land repeatedly.
    pub deletes_sent: BitSet,
    /// True once the writer has started to delete the log.
    pub closed: bool,
    /// Numbers without a bundle in some listing that ended in a seal. A reader may have cached that listing.
    pub cached_misses: BitSet,
}

impl Log {
    pub(super) fn objects(&self) -> BitSet {
        self.bundles.union(self.seals)
    }

    /// True if the highest object is a seal.
    pub(super) fn is_sealed(&self) -> bool {
        self.seals.end() > self.bundles.end()
    }

    pub(super) fn record_sealed_listing(&mut self) {
        if self.is_sealed() {
            self.cached_misses.0 |= !self.bundles.0;
        }
    }

    /// True if `key` was sent in a bundle with one of the `numbers`.
    pub(super) fn holds(&self, numbers: BitSet, key: Key) -> bool {
        (0..self.sent).any(|number| numbers.contains(number) && self.contents[number][key.shard] == key.slot)
    }
}

/// A candidate's progress in sealing a log.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Sealing {
    #[default]
    List,
    Put(u8),
    Sealed,
}

/// A candidate's next operation.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    #[default]
    ReadMarker,
    ReadLog,
    ReadDirect,
    RecheckMarker,
    Seal(Sealing),
    PutTakeover,
    ConfirmMarker,
    Done,
}

#[derive(Clone, Copy, Default, Hash)]
pub(super) struct Candidate {
    pub phase: Phase,
    /// The next key of the scan, and then the key of the Takeover.
    pub key: Key,
    /// The log that is linked at `key`.
    pub log: Option<u8>,
    /// The entries that the scan has read.
    pub chain: Table<Value, SLOTS>,
    /// The head when the scan started.
    pub start: u8,
    /// The last acknowledged slot when the scan started.
    pub required: u8,
    /// Slots that a read ahead reported as absent, which violates rule 5.
    pub early_misses: BitSet,
}

#[derive(Clone, Copy, Default)]
pub(super) struct State {
    pub shards: Table<Shard, SHARDS>,
    pub logs: Table<Log, LOGS_MAX>,
    pub candidates: Table<Candidate, CANDIDATES_MAX>,
    /// Set by a transition that violates an invariant.
    pub violation: Option<Violation>,
}
