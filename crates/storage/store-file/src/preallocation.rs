//! The task that allocates space ahead of the writer. The active file grows before it is full, and the next file is created before it is
//! needed. When the load is low, surplus space is released. A full disk is logged once. After that, the task retries at most once a second,
//! and only when space is requested.

mod length;
mod next_file;

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use klamm_env::Backoff;
use tokio::time::{Sleep, sleep};

pub(crate) use self::next_file::create_spare_file;
use crate::{shared::Shared, writer::AllocationNeed};

/// The delay before a preallocation that found the disk full is retried.
const DISK_FULL_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));
/// The interval at which the preallocation window shrinks to the number of bytes written during the interval.
const WINDOW_SHRINK_INTERVAL: Duration = Duration::from_secs(5);

const GROW_FAILED_MESSAGE: &str = "cannot make the journal file longer";
const NEXT_FILE_FAILED_MESSAGE: &str = "cannot make the next journal file";

/// Runs the preallocation task until it is aborted.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut backoff = pin!(sleep(Duration::ZERO));
    loop {
        let queued = shared.process_queue();
        let is_queued = !matches!(queued, AllocationNeed::Nothing);
        let need = match queued {
            AllocationNeed::Nothing if !shared.allocation_paused.load(Ordering::Relaxed) => {
                shared.writer.lock().proactive_allocation()
            }
            queued => queued,
        };
        let (context, result) = match need {
            AllocationNeed::Nothing => {
                wait_for_work(&shared, backoff.as_mut()).await;
                continue;
            }
            AllocationNeed::Space { bytes_min, bytes_total } => {
                (GROW_FAILED_MESSAGE, length::grow(&shared, bytes_min, bytes_total).await)
            }
            AllocationNeed::SpaceAhead => (GROW_FAILED_MESSAGE, length::grow_proactively(&shared).await),
            AllocationNeed::NextFile => (NEXT_FILE_FAILED_MESSAGE, next_file::create(&shared).await),
        };
        if let Err(error) = result {
            shared.handle_allocation_error(context, &error);
            if let Err(error) = length::restore_reserve(&shared).await {
                shared.handle_allocation_error(GROW_FAILED_MESSAGE, &error);
            }
            if is_queued {
                shared.reject_first_queued(&format!("{context}: {error}"));
            }
            backoff.set(sleep(DISK_FULL_BACKOFF.initial()));
        }
    }
}

/// Waits until there may be something to allocate. Releases surplus space if no work arrives for a while.
async fn wait_for_work(shared: &Shared, mut backoff: Pin<&mut Sleep>) {
    let retry_requested = async {
        if !backoff.is_elapsed() {
            backoff.as_mut().await;
        }
        shared.allocation_retry.notified().await;
    };
    let (has_surplus, put_bytes_before) = {
        let writer = shared.writer.lock();
        (writer.has_surplus_space(), writer.put_bytes)
    };
    tokio::select! {
        biased;
        () = shared.preallocation_needed.notified() => {}
        () = retry_requested, if shared.allocation_paused.load(Ordering::Relaxed) => {
            shared.allocation_paused.store(false, Ordering::Relaxed);
        }
        () = sleep(WINDOW_SHRINK_INTERVAL), if has_surplus => {
            if let Err(error) = length::release_surplus_space(shared, put_bytes_before).await {
                shared.handle_allocation_error("cannot give back space", &error);
            }
        }
    }
}
