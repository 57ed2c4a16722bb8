//! The counts that running views publish, and that a database reports.
//!
//! Contract: all counts are committed ones.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The counts of a materialized view, since it was created.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ViewMetrics {
    /// The view's name.
    pub name: String,
    /// Records that it left out, since they were late or had no time.
    pub late: u64,
    /// Records that it did not fully decode, and offsets that were deleted before it read them.
    pub undecoded: u64,
}

/// The metrics of the views that this process runs, by their ids.
#[derive(Default)]
pub(crate) struct Metrics(Mutex<BTreeMap<String, ViewMetrics>>);

impl Metrics {
    /// One for each name.
    pub(crate) fn all(&self) -> Vec<ViewMetrics> {
        let by_name = BTreeMap::from_iter(self.0.lock().values().map(|one| (one.name.clone(), one.clone())));
        by_name.into_values().collect()
    }

    pub(crate) fn set(&self, id: &str, metrics: ViewMetrics) {
        self.0.lock().insert(id.to_owned(), metrics);
    }

    pub(crate) fn retain(&self, is_run: impl Fn(&String) -> bool) {
        self.0.lock().retain(|id, _| is_run(id));
    }
}
