//! The buffered rows of a join, which may still find a match. No I/O.
//!
//! Contract: finding, adding or removing a row takes logarithmic time. The changes since the last commit are tracked.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

/// The approximate memory overhead of the maps and the allocator for each row.
const ROW_OVERHEAD_BYTES: usize = 224;

/// Identifies a buffered row. The ids of one side sort by event time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::continuous) struct RowId {
    /// The join side: 0 is left, and 1 is right.
    pub(in crate::continuous) side: u8,
    pub(in crate::continuous) time_ms: i64,
    pub(in crate::continuous) number: u64,
}

/// A buffered row. Its key and its columns are in Arrow's row format.
pub(in crate::continuous) struct BufferedRow {
    pub(in crate::continuous) key: Arc<[u8]>,
    pub(in crate::continuous) columns: Box<[u8]>,
    /// True if the row has matched at least once. Maintained only for the preserved sides of an outer join.
    pub(in crate::continuous) is_matched: bool,
}

#[derive(Default)]
pub(in crate::continuous) struct JoinBuffers {
    rows: BTreeMap<RowId, BufferedRow>,
    by_key: BTreeSet<(Arc<[u8]>, RowId)>,
    /// The rows that have changed since the last commit. The value is true if the row is already in the state topic.
    changed: BTreeMap<RowId, bool>,
    next_number: u64,
    bytes: usize,
}

impl JoinBuffers {
    pub(in crate::continuous) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(in crate::continuous) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets or removes a row without tracking the change. Returns the previous row.
    pub(in crate::continuous) fn set(&mut self, id: RowId, row: Option<BufferedRow>) -> Option<BufferedRow> {
        let bytes = |row: &BufferedRow| row.key.len() + row.columns.len() + ROW_OVERHEAD_BYTES;
        let old = self.rows.remove(&id).inspect(|old| {
            self.by_key.remove(&(Arc::clone(&old.key), id));
            self.bytes -= bytes(old);
        });
        if let Some(row) = row {
            self.bytes += bytes(&row);
            self.next_number = self.next_number.max(id.number + 1);
            self.by_key.insert((Arc::clone(&row.key), id));
            self.rows.insert(id, row);
        }
        old
    }

    /// Takes the changes that the state topic does not have yet. Rows that were both added and removed since the last commit are omitted.
    pub(in crate::continuous) fn take_changes(
        &mut self,
    ) -> impl Iterator<Item = (RowId, Option<&BufferedRow>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.filter_map(|(id, is_stored)| {
            Some((id, self.rows.get(&id))).filter(|(_, row)| is_stored || row.is_some())
        })
    }

    pub(super) fn add(&mut self, side: u8, time_ms: i64, row: BufferedRow) -> RowId {
        let id = RowId { side, time_ms, number: self.next_number };
        self.set(id, Some(row));
        self.changed.insert(id, false);
        id
    }

    pub(super) fn columns(&self, id: RowId) -> &[u8] {
        &self.rows[&id].columns
    }

    pub(super) fn find(
        &self,
        side: u8,
        key: &Arc<[u8]>,
        ms: RangeInclusive<i64>,
    ) -> impl Iterator<Item = RowId> {
        let at = |time_ms, number| (Arc::clone(key), RowId { side, time_ms, number });
        let found = (!ms.is_empty()).then(|| self.by_key.range(at(*ms.start(), 0)..=at(*ms.end(), u64::MAX)));
        found.into_iter().flatten().map(|(_, id)| *id)
    }

    pub(super) fn mark_matched(&mut self, id: RowId) {
        if let Some(row) = self.rows.get_mut(&id).filter(|row| !row.is_matched) {
            row.is_matched = true;
            self.changed.entry(id).or_insert(true);
        }
    }

    /// Removes and returns the rows of a side whose time is before `before_ms`.
    pub(super) fn expire(&mut self, side: u8, before_ms: i64) -> Vec<BufferedRow> {
        let at = |time_ms| RowId { side, time_ms, number: 0 };
        let ids: Vec<_> = self.rows.range(at(i64::MIN)..at(before_ms)).map(|(id, _)| *id).collect();
        let take = |id| {
            self.changed.entry(id).or_insert(true);
            self.set(id, None)
        };
        ids.into_iter().filter_map(take).collect()
    }
}

#[cfg(test)]
#[test]
fn only_rows_that_outlast_a_step_are_stored() {
    let (mut buffers, key) = (JoinBuffers::default(), Arc::<[u8]>::from(&b"k"[..]));
    let row = || BufferedRow { key: Arc::clone(&key), columns: Box::default(), is_matched: false };
    let ids = [(0, 10), (0, 20), (1, 10)].map(|(side, time_ms)| buffers.add(side, time_ms, row()));
    assert_eq!(Vec::from_iter(buffers.find(0, &key, 10..=19)), [ids[0]]);
    assert_eq!(buffers.expire(0, 20).len(), 1);
    assert_eq!(Vec::from_iter(buffers.take_changes().map(|(id, _)| id)), ids[1..]);
    assert_eq!([buffers.expire(0, 21).len(), buffers.expire(1, 21).len(), buffers.bytes()], [1, 1, 0]);
    assert_eq!(buffers.take_changes().filter(|(_, row)| row.is_none()).count(), 2);
}
