//! Determines the current row of each key from its change events.
//!
//! Contract: events arrive sorted by key, partition and offset. Within a partition, the offset orders them. Across partitions their
//! [`SourcePosition`] does, which matters for a truncation, and for a key that moved when partitions were added.

use std::{cmp::Ordering, collections::BTreeMap, mem::replace};

use super::event::{Cell, ChangeEvent, Row, RowChange, SourcePosition};

/// The location of an event in its topic, and its position in the source database.
#[derive(Clone, Copy)]
pub(super) struct EventOrigin {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) position: SourcePosition,
}

impl EventOrigin {
    fn compare(&self, other: &Self) -> Ordering {
        match self.partition == other.partition {
            true => self.offset.cmp(&other.offset),
            false => self.position.compare(&other.position),
        }
    }
}

/// The state of a key after its events in one partition.
struct KeyVersion {
    origin: EventOrigin,
    /// The key's row, or `None` if it is deleted.
    row: Option<Row>,
}

impl KeyVersion {
    /// Fills in the values that this version's event marked as unchanged, from the `earlier` version.
    fn inherit_unchanged_values(mut self, earlier: Option<Self>) -> Self {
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
pub(super) struct CurrentRowsBuilder {
    /// The latest truncation in each partition.
    truncations: BTreeMap<i32, EventOrigin>,
    key: Vec<u8>,
    /// The latest version of the current key in each partition that has the key.
    versions: Vec<KeyVersion>,
    /// The final rows of the keys that are finished.
    pub(super) rows: Vec<(EventOrigin, Row)>,
    /// The events whose order is ambiguous, because a competing event in another partition has the same position.
    pub(super) ties: Vec<EventOrigin>,
}

impl CurrentRowsBuilder {
    /// Applies the next event in sort order. A truncation has the empty key, so it precedes all other events.
    pub(super) fn push(&mut self, key: &[u8], partition: i32, offset: i64, event: ChangeEvent) {
        if key != self.key {
            self.finish();
            key.clone_into(&mut self.key);
        }
        let mut origin = EventOrigin { partition, offset, position: event.position };
        let earlier = self.versions.pop_if(|version| version.origin.partition == partition);
        let row = match event.change {
            RowChange::Truncate => {
                self.truncations.insert(partition, origin);
                return;
            }
            RowChange::Insert(row) | RowChange::Update(row) => Some(row),
            RowChange::Delete => None,
            RowChange::Tombstone => {
                // A tombstone has no source position of its own, so it takes that of the delete before it.
                let delete = earlier.as_ref().filter(|earlier| earlier.row.is_none());
                origin.position = delete.map_or(origin.position, |delete| delete.origin.position);
                None
            }
        };
        self.versions.push(KeyVersion { origin, row }.inherit_unchanged_values(earlier));
    }

    /// Finishes the current key, and adds its final row to `rows` unless it was deleted or truncated.
    pub(super) fn finish(&mut self) {
        let Some(mut last) = self.versions.pop() else { return };
        let mut is_tied = false;
        for other in self.versions.drain(..) {
            let order = other.origin.compare(&last.origin);
            is_tied |= order.is_eq();
            let earlier = if order.is_gt() { replace(&mut last, other) } else { other };
            last = last.inherit_unchanged_values(Some(earlier));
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
