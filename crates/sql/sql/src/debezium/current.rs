//! Determines the current row of each key from its change events.
//!
//! Contract: within a partition, the offset orders the events. Across partitions their
//! [`SourcePosition`] does, which matters for a truncation, and for a key that moved when partitions were added.

use std::{cmp::Ordering, collections::BTreeMap, mem::replace};

use klamm_debezium::SourcePosition;
use serde::{Deserialize, Serialize};

use super::event::{Cell, ChangeEvent, Row, RowChange};

/// The location of an event in its topic, and its position in the source database.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct EventOrigin {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) position: SourcePosition,
}

impl EventOrigin {
    fn compare(
        &self,
        other: &Self,
        by_position: fn(&SourcePosition, &SourcePosition) -> Ordering,
    ) -> Ordering {
        match self.partition == other.partition {
            true => self.offset.cmp(&other.offset),
            false => by_position(&self.position, &other.position),
        }
    }
}

/// The latest truncation in each partition.
pub(super) type Truncations = BTreeMap<i32, EventOrigin>;

/// The state of a key after its events in one partition. This is part of a persisted format (see `feed`).
#[derive(Serialize, Deserialize)]
pub(super) struct KeyVersion {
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

/// Folds events that are sorted by key, partition and offset.
#[derive(Default)]
pub(super) struct CurrentRowsBuilder {
    truncations: Truncations,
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
        let origin = EventOrigin { partition, offset, position: event.position };
        apply_change(&mut self.versions, &mut self.truncations, origin, event.change);
    }

    /// Finishes the current key, and adds its final row to `rows` unless it was deleted or truncated.
    pub(super) fn finish(&mut self) {
        let (row, tie) = take_current_row(&mut self.versions, &self.truncations);
        self.rows.extend(row);
        self.ties.extend(tie);
    }
}

/// Applies a change to the versions of its key, or to the truncations. It must be the latest change of that key in its partition.
pub(super) fn apply_change(
    versions: &mut Vec<KeyVersion>,
    truncations: &mut Truncations,
    mut origin: EventOrigin,
    change: RowChange,
) {
    let earlier = versions.iter().position(|version| version.origin.partition == origin.partition);
    let earlier = earlier.map(|at| versions.remove(at));
    let row = match change {
        RowChange::Truncate => {
            truncations.insert(origin.partition, origin);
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
    let at = versions.partition_point(|version| version.origin.partition < origin.partition);
    versions.insert(at, KeyVersion { origin, row }.inherit_unchanged_values(earlier));
}

/// Consumes the versions of a key. Returns its row unless that was deleted or truncated, and its last event if their order is ambiguous.
pub(super) fn take_current_row(
    versions: &mut Vec<KeyVersion>,
    truncations: &Truncations,
) -> (Option<(EventOrigin, Row)>, Option<EventOrigin>) {
    let Some(mut last) = versions.pop() else { return (None, None) };
    let mut is_tied = false;
    for other in versions.drain(..) {
        let order = other.origin.compare(&last.origin, SourcePosition::compare);
        is_tied |= order.is_eq();
        let earlier = if order.is_gt() { replace(&mut last, other) } else { other };
        last = last.inherit_unchanged_values(Some(earlier));
    }
    let orders = || {
        truncations
            .values()
            .map(|truncation| last.origin.compare(truncation, SourcePosition::compare_to_truncation))
    };
    if orders().any(Ordering::is_lt) {
        return (None, None);
    }
    is_tied |= last.row.is_some() && orders().any(Ordering::is_eq);
    (last.row.map(|row| (last.origin, row)), is_tied.then_some(last.origin))
}
