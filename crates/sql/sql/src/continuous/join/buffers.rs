//! The rows of a join that may still find partners. Pure.
//!
//! Contract: finding, adding or removing a row takes logarithmic time. The changes since the last commit are known.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

/// About what the maps and the allocator add to each row.
const ROW_BYTES: usize = 224;

/// Names a row. The rows of a side sort by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::continuous) struct RowId {
    /// 0 is left, and 1 is right.
    pub(in crate::continuous) side: u8,
    pub(in crate::continuous) time_ms: i64,
    pub(in crate::continuous) number: u64,
}

/// Its key and its columns are in Arrow's row format.
pub(in crate::continuous) struct Row {
    pub(in crate::continuous) key: Arc<[u8]>,
    pub(in crate::continuous) columns: Box<[u8]>,
    /// Whether it has had a partner. Only kept up for the rows that an outer join keeps.
    pub(in crate::continuous) is_matched: bool,
}

#[derive(Default)]
pub(in crate::continuous) struct Buffers {
    rows: BTreeMap<RowId, Row>,
    by_key: BTreeSet<(Arc<[u8]>, RowId)>,
    /// With whether the state's topic has the row.
    changed: BTreeMap<RowId, bool>,
    next_number: u64,
    bytes: usize,
}

impl Buffers {
    pub(in crate::continuous) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(in crate::continuous) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets or removes a row without noting a change. Returns the row that it had.
    pub(in crate::continuous) fn set(&mut self, id: RowId, row: Option<Row>) -> Option<Row> {
        let bytes = |row: &Row| row.key.len() + row.columns.len() + ROW_BYTES;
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

    /// What the state's topic lacks. A row that came and went meanwhile is not among it.
    pub(in crate::continuous) fn take_changes(&mut self) -> impl Iterator<Item = (RowId, Option<&Row>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.filter_map(|(id, is_stored)| {
            Some((id, self.rows.get(&id))).filter(|(_, row)| is_stored || row.is_some())
        })
    }

    pub(super) fn add(&mut self, side: u8, time_ms: i64, row: Row) -> RowId {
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

    /// Takes out the rows of a side that are before this time.
    pub(super) fn expire(&mut self, side: u8, before_ms: i64) -> Vec<Row> {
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
    let (mut buffers, key) = (Buffers::default(), Arc::<[u8]>::from(&b"k"[..]));
    let row = || Row { key: Arc::clone(&key), columns: Box::default(), is_matched: false };
    let ids = [(0, 10), (0, 20), (1, 10)].map(|(side, time_ms)| buffers.add(side, time_ms, row()));
    assert_eq!(Vec::from_iter(buffers.find(0, &key, 10..=19)), [ids[0]]);
    assert_eq!(buffers.expire(0, 20).len(), 1);
    assert_eq!(Vec::from_iter(buffers.take_changes().map(|(id, _)| id)), ids[1..]);
    assert_eq!([buffers.expire(0, 21).len(), buffers.expire(1, 21).len(), buffers.bytes()], [1, 1, 0]);
    assert_eq!(buffers.take_changes().filter(|(_, row)| row.is_none()).count(), 2);
}
