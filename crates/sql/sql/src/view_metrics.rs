//! The counters that running materialized views publish, and that a database reports as metrics.
//!
//! Contract: the counters include only committed work.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The counters of a materialized view since its creation.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ViewMetrics {
    /// The view's name.
    pub name: String,
    /// The number of records that the view skipped because they were late or had no event time.
    pub late: u64,
    /// The number of records that the view did not fully decode, plus the offsets that were deleted before it read them.
    pub undecoded: u64,
}

/// The metrics of the views that this process runs, by view id.
#[derive(Default)]
pub(crate) struct ViewMetricsRegistry(Mutex<BTreeMap<String, ViewMetrics>>);

impl ViewMetricsRegistry {
    /// Returns the metrics of all views, with one entry for each view name.
    pub(crate) fn all(&self) -> Vec<ViewMetrics> {
        let by_name =
            BTreeMap::from_iter(self.0.lock().values().map(|view| (view.name.clone(), view.clone())));
        by_name.into_values().collect()
    }

    pub(crate) fn set(&self, id: &str, metrics: ViewMetrics) {
        self.0.lock().insert(id.to_owned(), metrics);
    }

    pub(crate) fn retain(&self, is_running: impl Fn(&String) -> bool) {
        self.0.lock().retain(|id, _| is_running(id));
    }
}
