//! The declared columns that no record of a JSON topic has. Their names are probably wrong.
//!
//! Contract: a column is reported only after all readers have read their whole shares, and only if some record has a field that no column
//! takes. So a column that was added ahead of its producers is not.

use std::collections::BTreeMap;

use datafusion::arrow::{
    array::{Array as _, RecordBatch},
    datatypes::{Fields, Schema},
};
use klamm_client::Record;
use klamm_sql_core::excerpt;
use parking_lot::Mutex;
use serde_json::value::RawValue;

/// What the readers of one scan have not seen.
pub(crate) struct Unseen {
    topic: String,
    declared: Fields,
    state: Mutex<State>,
}

struct State {
    columns: Vec<String>,
    /// A field that no column takes.
    undeclared: Option<String>,
    /// How many have not finished.
    readers: usize,
}

impl Unseen {
    /// For those of the `declared` columns that are `wanted`.
    pub(super) fn new(topic: &str, declared: Fields, wanted: &Schema, readers: usize) -> Self {
        let names = declared.iter().map(|field| field.name());
        let columns = names.filter(|name| wanted.column_with_name(name).is_some()).cloned().collect();
        let state = Mutex::new(State { columns, undeclared: None, readers });
        Self { topic: topic.to_owned(), declared, state }
    }

    /// The records are parsed again only while a column has had nothing but NULL.
    pub(super) fn observe(&self, records: &[Record], rows: &RecordBatch) {
        let is_null = |name: &String| {
            rows.column_by_name(name).is_some_and(|column| column.logical_null_count() == column.len())
        };
        let (mut columns, mut undeclared) = {
            let state = self.state.lock();
            (state.columns.clone(), state.undeclared.clone())
        };
        columns.retain(is_null);
        for value in records.iter().filter_map(|record| record.value.as_deref()) {
            if columns.is_empty() {
                break;
            }
            let Ok(object) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(value) else { continue };
            columns.retain(|column| !object.keys().any(|name| name.eq_ignore_ascii_case(column)));
            undeclared = undeclared.or_else(|| object.into_keys().find(|name| !self.is_declared(name)));
        }
        let mut state = self.state.lock();
        state.columns.retain(|column| columns.contains(column));
        state.undeclared = state.undeclared.take().or(undeclared);
    }

    fn is_declared(&self, name: &str) -> bool {
        self.declared.iter().any(|field| field.name().eq_ignore_ascii_case(name))
    }

    /// A reader has read its whole share. The last one gets the warnings.
    pub(super) fn finish(&self) -> Vec<String> {
        let mut state = self.state.lock();
        state.readers = state.readers.saturating_sub(1);
        let (0, Some(other)) = (state.readers, &state.undeclared) else { return Vec::new() };
        let (topic, other) = (&self.topic, excerpt(other.as_bytes()));
        let remark = |column: &String| {
            format!(
                "the column {column} of {topic} is NULL, since no record has such a field; check its name (one field without a column is {other})"
            )
        };
        state.columns.iter().map(remark).collect()
    }
}
