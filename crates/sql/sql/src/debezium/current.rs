//! Decides what the current row of a key is.
//!
//! Contract: events come sorted by key, partition and offset. Within a partition, the offset orders them. Between partitions their
//! [`Position`] does, which matters for a truncation, and for a key that has moved when partitions were added.

use std::{cmp::Ordering, collections::BTreeMap, mem::replace};

use super::event::{Cell, Change, Event, Position, Row};

/// Where an event is in its topic, and in its source.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) position: Position,
}

impl Origin {
    fn compare(&self, other: &Self) -> Ordering {
        match self.partition == other.partition {
            true => self.offset.cmp(&other.offset),
            false => self.position.compare(&other.position),
        }
    }
}

/// The state of a key after some of its events.
struct Version {
    origin: Origin,
    /// None if it is deleted.
    row: Option<Row>,
}

impl Version {
    /// Takes the values that its event has left out.
    fn following(mut self, earlier: Option<Self>) -> Self {
        let earlier = earlier.and_then(|earlier| earlier.row).unwrap_or_default();
        for (cell, earlier) in self.row.iter_mut().flatten().zip(earlier) {
            if matches!(cell, Cell::Unchanged) && !matches!(earlier, Cell::Absent) {
                *cell = earlier;
            }
        }
        self
    }
}

#[derive(Default)]
pub(super) struct Current {
    /// The last one of each partition.
    truncations: BTreeMap<i32, Origin>,
    key: Vec<u8>,
    /// The last one of each partition that has the key.
    versions: Vec<Version>,
    /// The rows that are decided.
    pub(super) rows: Vec<(Origin, Row)>,
    /// The events that have the position of a rival in another partition.
    pub(super) ties: Vec<Origin>,
}

impl Current {
    /// A truncation has the empty key, so it comes before all other events.
    pub(super) fn push(&mut self, key: &[u8], partition: i32, offset: i64, event: Event) {
        if key != self.key {
            self.finish();
            key.clone_into(&mut self.key);
        }
        let mut origin = Origin { partition, offset, position: event.position };
        let earlier = self.versions.pop_if(|version| version.origin.partition == partition);
        let row = match event.change {
            Change::Truncate => {
                self.truncations.insert(partition, origin);
                return;
            }
            Change::Insert(row) | Change::Update(row) => Some(row),
            Change::Delete => None,
            Change::Tombstone => {
                // It has no position of its own in the source.
                let delete = earlier.as_ref().filter(|earlier| earlier.row.is_none());
                origin.position = delete.map_or(origin.position, |delete| delete.origin.position);
                None
            }
        };
        self.versions.push(Version { origin, row }.following(earlier));
    }

    /// Decides the key whose events came last.
    pub(super) fn finish(&mut self) {
        let Some(mut last) = self.versions.pop() else { return };
        let mut is_tied = false;
        for other in self.versions.drain(..) {
            let order = other.origin.compare(&last.origin);
            is_tied |= order.is_eq();
            let earlier = if order.is_gt() { replace(&mut last, other) } else { other };
            last = last.following(Some(earlier));
        }
        let orders = || self.truncations.values().map(|truncation| truncation.compare(&last.origin));
        if orders().any(Ordering::is_gt) {
            return;
        }
        if is_tied || last.row.is_some() && orders().any(Ordering::is_eq) {
            self.ties.push(last.origin);
        }
        self.rows.extend(last.row.map(|row| (last.origin, row)));
    }
}
