//! Completes the rows of updates that have Debezium's placeholder, from the earlier rows of their keys.

use std::sync::Arc;

use crate::{
    columns::{Cell, Columns},
    layout::Layout,
    rows::RowIndex,
    schemaless,
    warning::Warning,
};

/// The values of a row that its event has left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unchanged {
    pub(crate) leaves: Vec<usize>,
    /// The leaf with the JSON of a row without a schema, if some of its members are placeholders.
    pub(crate) json_leaf: Option<usize>,
    /// The leaf in which earlier rows without a schema have all their values, if this row has a schema.
    pub(crate) raw_leaf: Option<usize>,
}

impl Unchanged {
    /// Returns true if the row is complete.
    pub fn is_empty(&self) -> bool {
        self.leaves.is_empty() && self.json_leaf.is_none()
    }
}

/// Rows that wait for their unchanged values.
pub struct PartialRows {
    columns: Columns,
    unchanged: Vec<Unchanged>,
}

impl PartialRows {
    /// Creates an empty set.
    pub fn new(layout: &Arc<Layout>) -> Self {
        Self { columns: Columns::new(layout), unchanged: Vec::new() }
    }

    /// Returns the rows as they are.
    pub fn columns(&self) -> &Columns {
        &self.columns
    }

    /// Moves the last row of `from` here.
    pub fn take_last_row(&mut self, from: &mut Columns, unchanged: Unchanged) {
        from.move_last_row(&mut self.columns);
        self.unchanged.push(unchanged);
    }

    /// Appends the first row of `chain` to `out`. Each further row of it is the one that the previous has replaced, and `stored` precedes
    /// them all. `own` is the index of [`Self::columns`]. Returns a warning if a value was not found, and is null.
    pub fn complete(
        &self,
        own: &RowIndex<'_>,
        chain: &[usize],
        stored: Option<(&RowIndex<'_>, usize)>,
        out: &mut Columns,
    ) -> Option<Warning> {
        let (unchanged, mut warning) = (&self.unchanged[chain[0]], None);
        for leaf in 0..out.layout.width() {
            let mut rows = chain
                .iter()
                .filter(|row| !self.unchanged[**row].leaves.contains(&leaf))
                .map(|row| (own, *row))
                .chain(stored);
            let Some((index, row)) = rows.next() else {
                warning = Some(Warning::MissingValue);
                continue;
            };
            if unchanged.raw_leaf.is_some_and(|raw| !index.bytes(raw, row).is_empty()) {
                warning = Some(Warning::UndecodedValue);
            }
            if unchanged.json_leaf == Some(leaf) {
                let earlier = rows.map(|(index, row)| index.bytes(leaf, row));
                let (json, has_all) = schemaless::fill_placeholders(index.bytes(leaf, row), earlier);
                out.push(leaf, 0, Cell::Bytes(json.as_bytes()));
                warning = warning.or((!has_all).then_some(Warning::MissingValue));
            } else {
                out.push_cells(leaf, index.cells(leaf, row));
            }
        }
        out.finish_row();
        warning
    }
}
