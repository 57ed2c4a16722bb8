//! The task that writes the shared log. This is the second half of step 4 of the [append path](crate::append).
//!
//! Invariant: many writes are in flight, but they are reported as durable in the order of their slots.

use std::{io, ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use klamm_env::{Backoff, watch};
use klamm_model::Slot;
use klamm_store::{AppendError, Entry, Journal, ShardStore, StorageError, Written};
use tokio::{sync::mpsc, time::sleep};

use super::DurableCallback;

/// The most writes and rolls that are in flight at a time.
const JOBS_IN_FLIGHT_MAX: usize = 64;
/// The delay before a write to a full or failing disk is retried.
const DISK_ERROR_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

pub(super) enum WriterJob {
    /// Writes an entry. `written` is signalled after the write, and `done` is called after the sync.
    Append { entry: Entry, written: Vec<Written>, done: DurableCallback },
    /// Starts a new file at this slot.
    Roll(Slot),
}

enum JobCompletion {
    Appended(Slot, Result<(), AppendError>, DurableCallback),
    Rolled(Result<(), StorageError>),
}

/// Runs jobs until the queue is closed, or until the log is fenced. All slots below `durable` are synced.
pub(super) async fn run(
    store: ShardStore,
    mut jobs: mpsc::Receiver<WriterJob>,
    durable: watch::Sender<Slot>,
) {
    let mut in_flight = FuturesOrdered::<BoxFuture<'static, JobCompletion>>::new();
    let mut is_closed = false;
    while !(is_closed && in_flight.is_empty()) {
        let job = tokio::select! { biased;
            Some(completion) = in_flight.next(), if !in_flight.is_empty() => {
                match report_completion(completion, &durable) {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => return,
                }
            }
            job = jobs.recv(), if !is_closed && in_flight.len() < JOBS_IN_FLIGHT_MAX => job,
        };
        match job {
            Some(WriterJob::Append { entry, written, done }) => {
                wait_for_space(&store, u64::from(entry.header.payload_bytes)).await;
                in_flight
                    .push_back(write_with_retries(Arc::clone(&store.journal), entry, written, done).boxed());
            }
            Some(WriterJob::Roll(slot)) => {
                let segments = Arc::clone(&store.segments);
                in_flight.push_back(async move { JobCompletion::Rolled(segments.roll(slot).await) }.boxed());
            }
            None => is_closed = true,
        }
    }
}

async fn wait_for_space(store: &ShardStore, bytes: u64) {
    loop {
        if let Some(freed) = store.segments.make_room(bytes) {
            freed.await;
        }
        if store.segments.room() >= bytes {
            return;
        }
        sleep(DISK_ERROR_BACKOFF.initial()).await;
    }
}

/// Writes and syncs an entry. A disk error, such as a full disk, is retried indefinitely, and later entries are not reported as durable
/// meanwhile.
async fn write_with_retries(
    journal: Arc<dyn Journal>,
    entry: Entry,
    mut written: Vec<Written>,
    done: DurableCallback,
) -> JobCompletion {
    let mut logged_error = None;
    loop {
        match write(&*journal, entry.clone(), &mut written).await {
            Err(error @ (AppendError::Io(..) | AppendError::Unknown(..))) => {
                if logged_error.as_ref() != Some(&error) {
                    let bytes = u64::from(entry.header.payload_bytes);
                    tracing::warn!(%error, bytes, "can't write to the log of the replicas; trying again");
                    logged_error = Some(error);
                }
            }
            result => return JobCompletion::Appended(entry.header.key.slot, result, done),
        }
        sleep(DISK_ERROR_BACKOFF.initial()).await;
    }
}

/// Makes one attempt to write an entry, and signals `tokens` between the write and the sync. If the write fails, the tokens are kept for
/// the retry.
async fn write(journal: &dyn Journal, entry: Entry, tokens: &mut Vec<Written>) -> Result<(), AppendError> {
    if tokens.is_empty() {
        return journal.append(entry, Written::ignore()).await;
    }
    let (written, signal) = Written::channel();
    let mut append = journal.append(entry, written);
    tokio::select! { biased;
        // The journal may signal the write only together with the sync, or not at all.
        appended = &mut append => appended.map(|()| tokens.drain(..).for_each(Written::tell)),
        Ok(()) = signal => {
            tokens.drain(..).for_each(Written::tell);
            append.await
        }
    }
}

/// Reports the oldest job's result. Returns `Break` if the log can't continue.
fn report_completion(completion: JobCompletion, durable: &watch::Sender<Slot>) -> ControlFlow<()> {
    match completion {
        JobCompletion::Appended(slot, Ok(()), done) => {
            durable.send_replace(slot.next());
            done(Ok(()));
        }
        // Another process has taken the log over, so later entries could never be read back.
        JobCompletion::Appended(_, Err(error), done) => {
            done(Err(io::Error::other(error)));
            return ControlFlow::Break(());
        }
        // The current file keeps growing until the next roll.
        JobCompletion::Rolled(Err(error)) => {
            tracing::warn!(%error, "can't roll the log of the replicas; continuing in the same file");
        }
        JobCompletion::Rolled(Ok(())) => {}
    }
    ControlFlow::Continue(())
}
