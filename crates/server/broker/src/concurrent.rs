//! Runs the items of one request concurrently, so that they share their writes (`docs/adr/0096`).
//!
//! Contract: items are first polled in the order in which they were added. Those that submit a command without an earlier wait therefore
//! reach its shard in that order.

use futures_util::{StreamExt as _, stream::FuturesOrdered};

/// The most items in progress. It bounds a request's memory, and its share of a shard's queue.
const IN_PROGRESS_MAX: usize = 512;

/// The items of a request that are in progress, and the results of the earlier ones.
pub(crate) struct Concurrent<F: Future> {
    in_progress: FuturesOrdered<F>,
    results: Vec<F::Output>,
}

impl<F: Future> Concurrent<F> {
    pub(crate) fn new() -> Self {
        Self { in_progress: FuturesOrdered::new(), results: Vec::new() }
    }

    /// Adds an item. It waits for the oldest one if too many are in progress.
    pub(crate) async fn add(&mut self, item: F) {
        self.in_progress.push_back(item);
        if self.in_progress.len() >= IN_PROGRESS_MAX {
            self.results.extend(self.in_progress.next().await);
        }
    }

    /// Waits for the items so far, because the next one depends on them.
    pub(crate) async fn wait_for_earlier(&mut self) {
        while let Some(result) = self.in_progress.next().await {
            self.results.push(result);
        }
    }

    /// Returns the results, in the order of the items.
    pub(crate) async fn finish(mut self) -> Vec<F::Output> {
        self.wait_for_earlier().await;
        self.results
    }
}
