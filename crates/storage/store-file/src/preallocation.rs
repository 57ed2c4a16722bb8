//! Allocates space ahead of the writer, in one task. The active file grows before it is full, and the next file is
//! created before it is needed. When the load is low, surplus space is given back. A full disk is reported once.
//! After that, the task tries again at most once a second, and only when space is asked for.

mod length;
mod next_file;

use std::{
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use klamm_env::Backoff;
use tokio::time::{Sleep, sleep};

pub(crate) use self::next_file::create_spare;
use crate::{shared::Shared, writer::Need};

/// The delay before a preallocation that found the disk full is retried.
const DISK_FULL_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));
/// What was written in this time says how much space is kept ahead.
const LATELY: Duration = Duration::from_secs(5);

const NOT_LONGER: &str = "cannot make the journal file longer";
const NO_NEXT_FILE: &str = "cannot make the next journal file";

/// Runs until it is aborted.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut pause = pin!(sleep(Duration::ZERO));
    loop {
        let queued = shared.serve();
        let is_queued = !matches!(queued, Need::Nothing);
        let need = match queued {
            Need::Nothing if !shared.full.load(Ordering::Relaxed) => shared.writer.lock().need_ahead(),
            queued => queued,
        };
        let (what, made) = match need {
            Need::Nothing => {
                wait(&shared, pause.as_mut()).await;
                continue;
            }
            Need::Space { least, all } => (NOT_LONGER, length::grow(&shared, least, all).await),
            Need::SpaceAhead => (NOT_LONGER, length::grow_ahead(&shared).await),
            Need::NextFile => (NO_NEXT_FILE, next_file::make(&shared).await),
        };
        if let Err(error) = made {
            shared.has_no_space(what, &error);
            if let Err(error) = length::restore_reserve(&shared).await {
                shared.has_no_space(NOT_LONGER, &error);
            }
            if is_queued {
                shared.refuse_next(&format!("{what}: {error}"));
            }
            pause.set(sleep(DISK_FULL_BACKOFF.initial()));
        }
    }
}

/// Waits for something to do.
async fn wait(shared: &Shared, mut pause: Pin<&mut Sleep>) {
    let asked = async {
        if !pause.is_elapsed() {
            pause.as_mut().await;
        }
        shared.asked.notified().await;
    };
    let (has_surplus, before) = {
        let writer = shared.writer.lock();
        (writer.has_surplus(), writer.put_bytes)
    };
    tokio::select! {
        biased;
        () = shared.work.notified() => {}
        () = asked, if shared.full.load(Ordering::Relaxed) => shared.full.store(false, Ordering::Relaxed),
        () = sleep(LATELY), if has_surplus => {
            if let Err(error) = length::give_back(shared, before).await {
                shared.has_no_space("cannot give back space", &error);
            }
        }
    }
}
