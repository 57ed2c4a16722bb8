//! Cleans up old segments. Segments without live data are deleted, and segments with little live data are merged. A large
//! remote shard's segments are combined. The cleaner does one thing at a time; it runs beside sealing and never delays it. After a failure it pauses and then
//! tries again.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use klamm_env::{Backoff, LogLimit};
use klamm_machine::Machine;
use klamm_model::{ShardId, Slot};
use klamm_store::{Merge, SegmentError, SegmentId, SegmentInfo, Segments, ShardStore};
use tokio::sync::{Semaphore, oneshot};

use crate::{Progress, View};

/// The delay after a failed deletion, merge or sweep.
const CLEANER_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));

/// What came of a piece of work.
pub(crate) enum Cleaned {
    Deleted(Result<(), SegmentError>),
    Merged(Merge, Result<Option<SegmentInfo>, SegmentError>),
    Combined(Merge, Option<SegmentInfo>),
    Swept(Result<(), SegmentError>),
    BackoffElapsed,
}

/// What earlier owners left unfinished goes once, after the first checkpoint of this owner.
#[derive(PartialEq, Eq)]
enum Sweeps {
    NotYet,
    Now,
    Done,
}

/// Deletes and merges segments.
pub(crate) struct Cleaner {
    shard: ShardId,
    segments: Arc<dyn Segments>,
    /// Where to request checkpoints, in a store that deletes the inputs of a merge only after one.
    checkpoints: Option<Arc<Progress>>,
    /// Whether segments were merged since the cleaner last requested a checkpoint.
    has_merged: bool,
    /// Segments to delete.
    doomed: Vec<SegmentId>,
    /// There may be segments that a merge replaced.
    any_replaced: bool,
    /// Whether earlier owners may have left something unfinished, and it may go.
    sweeps: Sweeps,
    work: Option<BoxFuture<'static, Cleaned>>,
    merged_lines: LogLimit,
    combined_lines: LogLimit,
    failed_lines: LogLimit,
}

impl Cleaner {
    /// Nothing is known to be dead; but an earlier owner may have been stopped after a merge.
    pub(crate) fn new(shard: ShardId, store: &ShardStore, progress: &Arc<Progress>) -> Self {
        Self {
            shard,
            segments: Arc::clone(&store.segments),
            checkpoints: store.is_shared.then(|| Arc::clone(progress)),
            has_merged: false,
            doomed: Vec::new(),
            any_replaced: true,
            sweeps: Sweeps::NotYet,
            work: None,
            merged_lines: LogLimit::once_per_minute(),
            combined_lines: LogLimit::once_per_minute(),
            failed_lines: LogLimit::once_per_minute(),
        }
    }

    /// Begins what is due, if nothing is under way. Cheap when nothing changed.
    pub(crate) fn start<M: Machine>(&mut self, view: &mut impl View<M>, trimmed: Slot, file_bytes: u64) {
        if self.work.is_some() {
            return;
        }
        let pressure = self.segments.pressure();
        view.adapt(pressure);
        // A local store streams the result of a merge to its file. Others hold it in memory.
        let is_in_memory = self.checkpoints.is_some();
        let merged_bytes = if is_in_memory { file_bytes.min(view.unsealed_bytes_max()) } else { file_bytes };
        self.doomed.extend(view.take_dead(trimmed));
        if std::mem::take(&mut self.any_replaced) {
            self.doomed.extend(self.segments.replaced());
        }
        let segments = Arc::clone(&self.segments);
        if !self.doomed.is_empty() {
            let doomed = self.doomed.clone();
            let delete = async move {
                let mut result = Ok(());
                for id in doomed {
                    result = result.and(segments.delete(id).await);
                }
                result
            };
            self.work = Some(delete.map(Cleaned::Deleted).boxed());
        } else if self.sweeps == Sweeps::Now {
            self.work = Some(async move { Cleaned::Swept(segments.sweep().await) }.boxed());
        } else if let Some(progress) = &self.checkpoints
            && self.has_merged
            && pressure.is_some()
        {
            // The space of one merge's inputs is needed for the next merge.
            self.has_merged = false;
            let (request, done) = oneshot::channel();
            progress.checkpoint_requests.lock().push(request);
            self.work = Some(done.map(|_| Cleaned::BackoffElapsed).boxed());
        } else if let Some(merge) = view.plan_merge(trimmed, merged_bytes) {
            let permits = view.merge_permits().filter(|_| is_in_memory);
            self.work = Some(
                async move {
                    let _permit = OptionFuture::from(permits.map(Semaphore::acquire_owned)).await;
                    let result = segments.merge(&merge).await;
                    Cleaned::Merged(merge, result)
                }
                .boxed(),
            );
        } else if segments.can_combine()
            && let Some(merge) = view.plan_combination(trimmed, file_bytes)
        {
            let combine = async move {
                match segments.combine(&merge).await {
                    Ok(info) => Cleaned::Combined(merge, info),
                    failed => Cleaned::Merged(merge, failed),
                }
            };
            self.work = Some(combine.boxed());
        }
    }

    /// A checkpoint of this owner is the head.
    pub(crate) fn head_moved(&mut self) {
        self.any_replaced = true;
        if self.sweeps == Sweeps::NotYet {
            self.sweeps = Sweeps::Now;
        }
    }

    /// Waits for the end of what is under way.
    pub(crate) async fn step(&mut self) -> Cleaned {
        let Some(work) = &mut self.work else { return pending().await };
        let cleaned = work.await;
        self.work = None;
        cleaned
    }

    /// Takes in what came of it.
    pub(crate) fn done<M: Machine>(&mut self, cleaned: Cleaned, view: &mut impl View<M>, now: Duration) {
        match cleaned {
            Cleaned::BackoffElapsed => {}
            Cleaned::Deleted(Ok(())) => self.doomed.clear(),
            Cleaned::Deleted(Err(error)) => self.failed("can't delete segments; trying again", &error, now),
            Cleaned::Swept(Ok(())) => self.sweeps = Sweeps::Done,
            Cleaned::Swept(Err(error)) => {
                self.failed("can't remove what earlier owners left; trying again", &error, now);
            }
            Cleaned::Combined(merge, info) => {
                view.combined(&merge, info.as_ref());
                (self.any_replaced, self.has_merged) = (true, true);
                if let Some(combinations) = self.combined_lines.count(now) {
                    let (segments, bytes) = (merge.inputs.len(), info.map_or(0, |info| info.bytes));
                    tracing::info!(shard = self.shard.0, segments, bytes, combinations, "segments combined");
                }
            }
            Cleaned::Merged(merge, Ok(info)) => {
                view.merged(&merge, info.as_ref());
                (self.any_replaced, self.has_merged) = (true, true);
                if let Some(merges) = self.merged_lines.count(now) {
                    let (segments, bytes) = (merge.inputs.len(), info.map_or(0, |info| info.bytes));
                    tracing::info!(shard = self.shard.0, segments, bytes, merges, "segments merged");
                }
            }
            Cleaned::Merged(_, Err(SegmentError::Damaged { id, what })) if self.segments.is_newer(id) => {
                tracing::error!(shard = self.shard.0, segment = %id, "{what}; the segment is not merged");
                view.merge_failed(Some(id));
            }
            Cleaned::Merged(_, Err(SegmentError::Damaged { id, what })) => {
                tracing::error!(shard = self.shard.0, segment = %id,
                    "{what}; the segment is not merged until the next start. Its other batches can be read. Restore it from a \
                     backup, or delete the partition's records up to there (kafka-delete-records)");
                view.merge_failed(Some(id));
            }
            Cleaned::Merged(_, Err(error)) => {
                view.merge_failed(None);
                self.failed("can't merge segments; trying again", &error, now);
            }
        }
    }

    fn failed(&mut self, what: &str, error: &SegmentError, now: Duration) {
        if self.failed_lines.allows(now) {
            tracing::warn!(shard = self.shard.0, %error, "{what}");
        }
        self.work =
            Some(tokio::time::sleep(CLEANER_BACKOFF.initial()).map(|()| Cleaned::BackoffElapsed).boxed());
    }
}
