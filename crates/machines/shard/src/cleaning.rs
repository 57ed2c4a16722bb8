//! The segment cleaner. It deletes segments without live data, merges segments with little live data, and combines the segments of a large
//! remote shard. With nothing else to do, it sorts a segment by partition on request. It runs one job at a time, concurrently with sealing,
//! which it never delays. A failed job is retried after a backoff.

use std::{future::pending, pin::Pin, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use klamm_env::{Backoff, LogLimit};
use klamm_machine::Machine;
use klamm_model::{ShardId, Slot};
use klamm_store::{Item, Merge, MergeKind, SegmentId, SegmentInfo, Segments, ShardStore, StorageError};
use tokio::{
    sync::{Semaphore, oneshot},
    time::Sleep,
};

use crate::{ShardProgress, View};

/// The delay after a failed deletion, merge or sweep.
const CLEANER_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));

/// The result of a cleaner job.
pub(crate) enum CleanerOutcome {
    Deleted(Result<(), StorageError>),
    Merged(Merge, Result<Option<SegmentInfo>, StorageError>),
    Combined(Merge, Option<SegmentInfo>),
    Reordered(Merge, Option<SegmentInfo>),
    Swept(Result<(), StorageError>),
    BackoffElapsed,
}

/// The state of the sweep that deletes the unfinished files of earlier owners. It runs once, a grace period after this owner's first
/// checkpoint.
enum SweepState {
    AwaitingCheckpoint,
    Waiting(Pin<Box<Sleep>>),
    Due,
    Done,
}

/// Deletes and merges segments.
pub(crate) struct SegmentCleaner {
    shard: ShardId,
    segments: Arc<dyn Segments>,
    /// The shard's progress, through which checkpoints and reordering are requested.
    progress: Arc<ShardProgress>,
    /// True for a remote store, which needs a checkpoint before it can delete the inputs of a merge.
    is_remote: bool,
    /// Whether segments were merged since the cleaner last requested a checkpoint.
    has_merged: bool,
    /// The segments that are waiting to be deleted.
    to_delete: Vec<SegmentId>,
    /// True if the store may have segments that a merge replaced, and that are not queued for deletion yet.
    may_have_replaced: bool,
    /// Whether the sweep for the unfinished files of earlier owners is still waiting, due or done.
    sweep_state: SweepState,
    job: Option<BoxFuture<'static, CleanerOutcome>>,
    merge_log_limit: LogLimit,
    combine_log_limit: LogLimit,
    reorder_log_limit: LogLimit,
    failure_log_limit: LogLimit,
}

impl SegmentCleaner {
    /// Creates an idle cleaner. It assumes that there are replaced segments, because an earlier owner may have stopped just after a merge.
    pub(crate) fn new(shard: ShardId, store: &ShardStore, progress: &Arc<ShardProgress>) -> Self {
        Self {
            shard,
            segments: Arc::clone(&store.segments),
            progress: Arc::clone(progress),
            is_remote: store.is_shared,
            has_merged: false,
            to_delete: Vec::new(),
            may_have_replaced: true,
            sweep_state: SweepState::AwaitingCheckpoint,
            job: None,
            merge_log_limit: LogLimit::once_per_minute(),
            combine_log_limit: LogLimit::once_per_minute(),
            reorder_log_limit: LogLimit::once_per_minute(),
            failure_log_limit: LogLimit::once_per_minute(),
        }
    }

    /// Starts the next job that is due, unless one is running. The call is cheap if nothing has changed.
    pub(crate) fn start<M: Machine>(&mut self, view: &mut impl View<M>, trimmed: Slot, file_bytes: u64) {
        if self.job.is_some() {
            return;
        }
        let pressure = self.segments.pressure();
        view.adapt_to_pressure(pressure);
        // A local store streams the result of a merge to a file. A remote store builds it in memory.
        let is_in_memory = self.is_remote;
        let merged_bytes = if is_in_memory { file_bytes.min(view.unsealed_bytes_max()) } else { file_bytes };
        self.to_delete.extend(view.take_dead(trimmed));
        if std::mem::take(&mut self.may_have_replaced) {
            self.to_delete.extend(self.segments.replaced());
        }
        let segments = Arc::clone(&self.segments);
        if !self.to_delete.is_empty() {
            let to_delete = self.to_delete.clone();
            let delete = async move {
                let mut result = Ok(());
                for id in to_delete {
                    result = result.and(segments.delete(id).await);
                }
                result
            };
            self.job = Some(delete.map(CleanerOutcome::Deleted).boxed());
        } else if matches!(self.sweep_state, SweepState::Due) {
            self.job = Some(async move { CleanerOutcome::Swept(segments.sweep().await) }.boxed());
        } else if self.is_remote && self.has_merged && pressure.is_some() {
            // Request a checkpoint to free the last merge's inputs, because the next merge needs their space.
            self.has_merged = false;
            let (request, done) = oneshot::channel();
            self.progress.checkpoint_requests.lock().push(request);
            self.job = Some(done.map(|_| CleanerOutcome::BackoffElapsed).boxed());
        } else if let Some(merge) = view.plan_merge(trimmed, merged_bytes) {
            let permits = view.merge_permits().filter(|_| is_in_memory);
            self.job = Some(
                async move {
                    let _permit = OptionFuture::from(permits.map(Semaphore::acquire_owned)).await;
                    let result = segments.merge(&merge, MergeKind::Copy).await;
                    CleanerOutcome::Merged(merge, result)
                }
                .boxed(),
            );
        } else if segments.can_combine()
            && let Some(merge) = view.plan_combination(trimmed, file_bytes)
        {
            let combine = async move {
                match segments.merge(&merge, MergeKind::Combine).await {
                    Ok(info) => CleanerOutcome::Combined(merge, info),
                    failed => CleanerOutcome::Merged(merge, failed),
                }
            };
            self.job = Some(combine.boxed());
        } else {
            self.start_requested_reordering::<M>(view, trimmed);
        }
    }

    fn start_requested_reordering<M: Machine>(&mut self, view: &mut impl View<M>, trimmed: Slot) {
        let request = self.progress.reorder_request.lock().take();
        let Some(request) = request.filter(|request| request.end <= trimmed) else { return };
        let Some(merge) = view.plan_reordering(request.segment) else {
            let _ = request.done.send(());
            return;
        };
        let segments = Arc::clone(&self.segments);
        let reorder = async move {
            match segments.merge(&merge, MergeKind::Reorder).await {
                Ok(info) => {
                    let _ = request.done.send(());
                    CleanerOutcome::Reordered(merge, info)
                }
                // Deletions and merges are urgent now, so the cleaner neither backs off nor cancels them.
                Err(StorageError::Full(_)) => CleanerOutcome::BackoffElapsed,
                failed => CleanerOutcome::Merged(merge, failed),
            }
        };
        self.job = Some(reorder.boxed());
    }

    /// Notifies the cleaner that a checkpoint of this owner has become the journal's head.
    pub(crate) fn head_moved(&mut self, sweep_grace: Duration) {
        self.may_have_replaced = true;
        if matches!(self.sweep_state, SweepState::AwaitingCheckpoint) {
            self.sweep_state = match sweep_grace {
                Duration::ZERO => SweepState::Due,
                grace => SweepState::Waiting(Box::pin(tokio::time::sleep(grace))),
            };
        }
    }

    /// Waits for the running job to finish. If none is running, waits for the end of the sweep's grace period.
    pub(crate) async fn wait_for_job(&mut self) -> CleanerOutcome {
        let Some(job) = &mut self.job else {
            let SweepState::Waiting(grace) = &mut self.sweep_state else { return pending().await };
            grace.await;
            self.sweep_state = SweepState::Due;
            return CleanerOutcome::BackoffElapsed;
        };
        let outcome = job.await;
        self.job = None;
        outcome
    }

    /// Applies a finished job's result to the view, or starts a backoff if the job failed.
    pub(crate) fn on_job_finished<M: Machine>(
        &mut self,
        outcome: CleanerOutcome,
        view: &mut impl View<M>,
        now: Duration,
    ) {
        match outcome {
            CleanerOutcome::BackoffElapsed => {}
            CleanerOutcome::Deleted(Ok(())) => self.to_delete.clear(),
            CleanerOutcome::Deleted(Err(error)) => {
                self.log_and_back_off("can't delete segments; trying again", &error, now)
            }
            CleanerOutcome::Swept(Ok(())) => self.sweep_state = SweepState::Done,
            CleanerOutcome::Swept(Err(error)) => {
                self.log_and_back_off("can't remove what earlier owners left; trying again", &error, now);
            }
            CleanerOutcome::Combined(merge, info) => {
                view.combined(&merge, info.as_ref());
                (self.may_have_replaced, self.has_merged) = (true, true);
                if let Some(combinations) = self.combine_log_limit.count(now) {
                    let (segments, bytes) = (merge.inputs.len(), info.map_or(0, |info| info.bytes));
                    tracing::info!(shard = self.shard.0, segments, bytes, combinations, "segments combined");
                }
            }
            CleanerOutcome::Reordered(merge, info) => {
                view.merged(&merge, info.as_ref());
                self.may_have_replaced = true;
                if let Some(segments) = self.reorder_log_limit.count(now) {
                    tracing::info!(shard = self.shard.0, segments, "segments reordered");
                }
            }
            CleanerOutcome::Merged(merge, Ok(info)) => {
                view.merged(&merge, info.as_ref());
                (self.may_have_replaced, self.has_merged) = (true, true);
                if let Some(merges) = self.merge_log_limit.count(now) {
                    let (segments, bytes) = (merge.inputs.len(), info.map_or(0, |info| info.bytes));
                    tracing::info!(shard = self.shard.0, segments, bytes, merges, "segments merged");
                }
            }
            CleanerOutcome::Merged(_, Err(StorageError::TooNew(Item::Segment(id), what))) => {
                tracing::error!(shard = self.shard.0, segment = %id, "{what}; the segment is not merged");
                view.merge_failed(Some(id));
            }
            CleanerOutcome::Merged(_, Err(StorageError::Damaged(Item::Segment(id), what))) => {
                tracing::error!(shard = self.shard.0, segment = %id,
                    "{what}; the segment is not merged until the next start. Its other batches can be read. Restore it from a \
                     backup, or delete the partition's records up to there (kafka-delete-records)");
                view.merge_failed(Some(id));
            }
            CleanerOutcome::Merged(_, Err(error)) => {
                view.merge_failed(None);
                self.log_and_back_off("can't merge segments; trying again", &error, now);
            }
        }
    }

    fn log_and_back_off(&mut self, message: &str, error: &StorageError, now: Duration) {
        if self.failure_log_limit.allows(now) {
            tracing::warn!(shard = self.shard.0, %error, "{message}");
        }
        self.job = Some(
            tokio::time::sleep(CLEANER_BACKOFF.initial()).map(|()| CleanerOutcome::BackoffElapsed).boxed(),
        );
    }
}
