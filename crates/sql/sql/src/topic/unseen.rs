//! Detects declared columns that no record of a JSON topic has. Their names are probably misspelled.
//!
//! Contract: a column is reported only after all readers have read all of their ranges, and only if some record has a field that matches no
//! column. So a column that was added before the producers write it is not reported.

use std::collections::BTreeMap;

use datafusion::arrow::{
    array::{Array as _, RecordBatch},
    datatypes::{Fields, Schema},
};
use klamm_client::Record;
use klamm_sql_core::excerpt;
use parking_lot::Mutex;
use serde_json::value::RawValue;

/// Tracks the declared columns that no reader of a scan has found in any record so far.
pub(crate) struct UnseenColumns {
    topic: String,
    declared: Fields,
    state: Mutex<UnseenColumnsState>,
}

struct UnseenColumnsState {
    columns: Vec<String>,
    /// An example of a record field that matches no declared column.
    undeclared: Option<String>,
    /// The number of readers that have not finished.
    readers: usize,
}

impl UnseenColumns {
    /// Creates a tracker for the `declared` columns that are also in the `projection`.
    pub(super) fn new(topic: &str, declared: Fields, projection: &Schema, readers: usize) -> Self {
        let names = declared.iter().map(|field| field.name());
        let columns = names.filter(|name| projection.column_with_name(name).is_some()).cloned().collect();
        let state = Mutex::new(UnseenColumnsState { columns, undeclared: None, readers });
        Self { topic: topic.to_owned(), declared, state }
    }

    /// Stops tracking the columns that occur in these records. The records are parsed a second time only while some column has been all
    /// NULL.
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

    /// Records that a reader has read all of its ranges. Returns the warnings to the last reader, and nothing to the others.
    pub(super) fn finish(&self) -> Vec<String> {
        let mut state = self.state.lock();
        state.readers = state.readers.saturating_sub(1);
        let (0, Some(example)) = (state.readers, &state.undeclared) else { return Vec::new() };
        let (topic, example) = (&self.topic, excerpt(example.as_bytes()));
        let warning = |column: &String| {
            format!(
                "the column {column} of {topic} is NULL, since no record has such a field; check its name (one field without a column is {example})"
            )
        };
        state.columns.iter().map(warning).collect()
    }
}
