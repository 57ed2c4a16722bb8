//! Group commit. One task writes the staged entries, bypassing the page cache, and syncs them while more entries accumulate. A new file
//! gets its final name after its header is durable, and before any of its entries is acknowledged.

use std::{
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use klamm_env::{Backoff, Blocks};
use klamm_model::{Bug, Slot, planted};
use klamm_store::Written;
use tokio::time::sleep;

use crate::{
    error::{is_disk_full, is_resource_exhausted},
    load::{MEASUREMENT_WINDOW, WriteLoad},
    shared::Shared,
    staged::{self, StagedGroup},
};

/// The delay before a write that found no space is retried.
const DISK_FULL_WRITE_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Runs the flush task until a fatal error, or until the task is aborted.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut tail = None;
    let mut load = WriteLoad::default();
    let mut window = pin!(sleep(MEASUREMENT_WINDOW));
    loop {
        // A load window does not end while entries are waiting, so a saturated disk counts as heavily loaded however slow it is.
        tokio::select! {
            biased;
            () = window.as_mut(), if load.has_recent_activity() => {
                load.end_window();
                window.set(sleep(MEASUREMENT_WINDOW));
                continue;
            }
            () = shared.flush_needed.notified() => {}
        }
        loop {
            let next = shared.writer.lock().staged.pop_front();
            let Some(mut staged) = next else { break };
            if !load.has_recent_activity() {
                window.set(sleep(MEASUREMENT_WINDOW));
            }
            load.record(staged.bytes);
            shared.options.consumed(staged.bytes);
            if let Err(error) = flush_with_retries(&shared, &mut tail, &mut staged, &load).await {
                let path = shared.path(staged.first);
                shared.stop_with_fatal_error(format!("cannot make {} durable: {error}", path.display()));
                return;
            }
        }
    }
}

/// Makes staged entries durable, or rejects them if the disk is full. The first write of a file and the last writes of the previous file
/// can't be rejected, so they are retried until there is space. A returned error is fatal.
async fn flush_with_retries(
    shared: &Shared,
    tail: &mut Option<(Slot, Blocks)>,
    staged: &mut StagedGroup,
    load: &WriteLoad,
) -> io::Result<()> {
    let (mut monitor, mut has_warned) = (shared.options.space.as_ref(), false);
    loop {
        let error = match flush(shared, tail, staged, load).await {
            Ok(()) => {
                notify_waiters(shared, staged.ticket);
                return Ok(());
            }
            Err(error)
                if is_disk_full(&error) || (is_resource_exhausted(&error) && staged.rename.is_some()) =>
            {
                error
            }
            Err(error) => return Err(error),
        };
        // Another program may have filled the disk since the last measurement.
        if let Some(monitor) = monitor.take() {
            monitor.measure().await;
            continue;
        }
        shared.options.measure_soon();
        if shared.abort_staged(staged, &error) {
            return Ok(());
        }
        if !std::mem::replace(&mut has_warned, true) {
            let path = shared.path(staged.first);
            tracing::warn!(
                shard = shared.shard.0,
                "cannot write {}: {error}; retrying once a second",
                path.display()
            );
        }
        sleep(DISK_FULL_WRITE_BACKOFF.initial()).await;
    }
}

/// Writes and syncs staged entries. `tail` carries the append state of the most recently written file from one call to the next.
async fn flush(
    shared: &Shared,
    tail: &mut Option<(Slot, Blocks)>,
    staged: &mut StagedGroup,
    load: &WriteLoad,
) -> io::Result<()> {
    let mut blocks = match tail.take() {
        Some((first, blocks)) if first == staged.first => blocks,
        _ => {
            staged::load_tail_block(
                shared.gate.clone(),
                &shared.unsealed_handle(staged.first)?,
                staged.position,
            )
            .await?
        }
    };
    assert_eq!(blocks.end(), staged.position, "entries lie back to back");
    // Zeros are written ahead only into the space reported here, so reporting none disables them under heavy load.
    blocks.reserved(if load.is_heavy() { staged.end() } else { staged.allocated });
    // A retry needs the pieces again.
    let pieces = staged.pieces.clone();
    // Callers that wait only for the write are notified before the sync. If there are none, the write and the sync are one call.
    let sync_with_write = !planted(Bug::SkipSync) && !staged.written.iter().any(Written::is_wanted);
    let blocks = staged.file.append(blocks, pieces, sync_with_write).await?;
    shared.mark_written(staged.first, staged.end());
    staged.written.drain(..).for_each(Written::tell);
    if !sync_with_write && !planted(Bug::SkipSync) {
        staged.file.sync_data().await?;
    }
    shared.syncs.fetch_add(1, Ordering::Relaxed);
    if let Some((from, to)) = &staged.rename {
        shared.disk.rename(from, to).await?;
    }
    *tail = Some((staged.first, blocks));
    Ok(())
}

/// Records that all writes up to `ticket` are durable, and notifies their waiters.
fn notify_waiters(shared: &Shared, ticket: u64) {
    let ready: Vec<_> = {
        let mut writer = shared.writer.lock();
        if writer.stop_reason.is_some() {
            return;
        }
        assert!(
            writer.synced_ticket <= ticket && ticket <= writer.staged_ticket,
            "the synced ticket never decreases"
        );
        writer.synced_ticket = ticket;
        let count = writer.waiters.partition_point(|waiter| waiter.ticket <= ticket);
        writer.waiters.drain(..count).collect()
    };
    ready.into_iter().for_each(crate::writer::SyncWaiter::notify);
}
