//! Keeps the concurrent Produce requests of one connection in order, at two points:
//!
//! - Requests queue their batches in order. Each holds an [`EnqueueGuard`] until its batches are queued.
//! - Requests with idempotent batches record their outcomes in order. Each waits in a [`CompletionPosition`] for the previous one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use klamm_model::PartitionId;
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedMutexGuard, oneshot},
    task::coop::unconstrained,
};

use super::{
    failed_batches::FailedBatches, patience::SendRhythm, send_pattern::SendPattern, window::ProduceWindow,
};

/// The state that the Produce requests of a connection share.
#[derive(Default)]
pub(crate) struct ProduceOrder {
    /// The enqueue lock. Its receiver resolves when the latest request with idempotent batches has completed.
    enqueue: tokio::sync::Mutex<Option<oneshot::Receiver<()>>>,
    pub(super) failed_batches: Mutex<FailedBatches>,
    /// No request waits for a loading shard before this monotonic time.
    pub(super) loading_cooldown_end: Mutex<Duration>,
    /// The partitions with a batch in flight that no later one may pass (`docs/adr/0010`).
    pub(super) first_batches: Mutex<BTreeSet<PartitionId>>,
    pub(super) window: ProduceWindow,
    pub(super) rhythm: SendRhythm,
    pub(super) produce_pattern: SendPattern,
    pub(crate) commit_pattern: SendPattern,
    /// The routes of the requests in flight, if this broker is their proxy.
    pub(super) routes: Mutex<RouteVersion>,
    commits: Arc<tokio::sync::Mutex<()>>,
}

/// Changes whenever a partition's next batch may take another lane than its previous one.
#[derive(Default, PartialEq, Eq)]
pub(super) struct RouteVersion {
    pub(super) lane_failures: u64,
    /// The sum of all shards' epochs.
    pub(super) epochs: u64,
}

/// The exclusive right, among a connection's requests, to put batches into the shards' queues.
pub(crate) struct EnqueueGuard<'a>(tokio::sync::MutexGuard<'a, Option<oneshot::Receiver<()>>>);

/// A request's position in the order of completion. Dropping it lets the next request complete.
pub(super) struct CompletionPosition {
    previous: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
}

impl ProduceOrder {
    /// Like [`Self::lock_enqueue`], for the connection's offset commits.
    pub(crate) async fn lock_commits(&self) -> OwnedMutexGuard<()> {
        unconstrained(Arc::clone(&self.commits).lock_owned()).await
    }

    /// Takes the enqueue lock. Requests get it in the order of their first polls.
    pub(crate) async fn lock_enqueue(&self) -> EnqueueGuard<'_> {
        // A task that has used up its cooperative budget would yield without joining the lock's queue.
        EnqueueGuard(unconstrained(self.enqueue.lock()).await)
    }
}

impl EnqueueGuard<'_> {
    /// Waits until all earlier requests with idempotent batches have completed.
    pub(super) async fn wait_for_earlier_requests(&mut self) {
        self.reserve_completion_position().wait_for_previous().await;
    }

    /// Takes the next position in the order of completion.
    pub(super) fn reserve_completion_position(&mut self) -> CompletionPosition {
        let (_done, completed) = oneshot::channel();
        CompletionPosition { previous: self.0.replace(completed), _done }
    }
}

impl CompletionPosition {
    /// Waits until the previous request has completed or was dropped.
    pub(super) async fn wait_for_previous(&mut self) {
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
    }
}
