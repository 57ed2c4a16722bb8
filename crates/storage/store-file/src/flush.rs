//! Makes entries durable. One task writes the staged entries past the page cache and syncs them, while more entries
//! gather. A new file gets its name after its header is durable, and before any of its entries is acknowledged.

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
    error::{is_full, is_scarce},
    load::{Load, WINDOW},
    shared::Shared,
    staged::{self, Staged},
};

/// The delay before a write that found no space is retried.
const WRITE_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Runs until an error or until it is aborted.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut end = None;
    let mut load = Load::default();
    let mut window = pin!(sleep(WINDOW));
    loop {
        // A window does not end while entries wait, so a saturated disk counts as loaded however slow it is.
        tokio::select! {
            biased;
            () = window.as_mut(), if load.is_measuring() => {
                load.end_window();
                window.set(sleep(WINDOW));
                continue;
            }
            () = shared.dirty.notified() => {}
        }
        loop {
            let next = shared.writer.lock().staged.pop_front();
            let Some(mut staged) = next else { break };
            if !load.is_measuring() {
                window.set(sleep(WINDOW));
            }
            load.record(staged.bytes);
            shared.options.consumed(staged.bytes);
            if let Err(error) = flush_with_retries(&shared, &mut end, &mut staged, &load).await {
                let path = shared.path(staged.first);
                shared.die(format!("cannot make {} durable: {error}", path.display()));
                return;
            }
        }
    }
}

/// Makes staged entries durable, or refuses them if the disk is full. The first write of a file can't be refused, nor can the last
/// writes of the file before it, so these wait for space. An error is fatal.
async fn flush_with_retries(
    shared: &Shared,
    end: &mut Option<(Slot, Blocks)>,
    staged: &mut Staged,
    load: &Load,
) -> io::Result<()> {
    let (mut monitor, mut has_warned) = (shared.options.space.as_ref(), false);
    loop {
        let error = match flush(shared, end, staged, load).await {
            Ok(()) => {
                release(shared, staged.ticket);
                return Ok(());
            }
            Err(error) if is_full(&error) || (is_scarce(&error) && staged.rename.is_some()) => error,
            Err(error) => return Err(error),
        };
        // Another program may have filled the disk since the last measurement.
        if let Some(monitor) = monitor.take() {
            monitor.measure().await;
            continue;
        }
        shared.options.measure_soon();
        if shared.take_back(staged, &error) {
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
        sleep(WRITE_BACKOFF.initial()).await;
    }
}

/// Writes and syncs. `end`: the end of the file that was written last.
async fn flush(
    shared: &Shared,
    end: &mut Option<(Slot, Blocks)>,
    staged: &mut Staged,
    load: &Load,
) -> io::Result<()> {
    let mut blocks = match end.take() {
        Some((first, blocks)) if first == staged.first => blocks,
        _ => staged::blocks(shared.gate.clone(), &shared.handle_of(staged.first)?, staged.position).await?,
    };
    assert_eq!(blocks.end(), staged.position, "entries lie back to back");
    // Zeros are written ahead only into the space that is reported here.
    blocks.reserved(if load.is_heavy() { staged.end() } else { staged.allocated });
    // A retry needs the pieces again.
    let pieces = staged.pieces.clone();
    // Those who only wait for the write are told before the sync; where there are none, both are one call.
    let at_once = !planted(Bug::SkipSync) && !staged.written.iter().any(Written::is_wanted);
    let blocks = staged.file.append(blocks, pieces, at_once).await?;
    shared.wrote(staged.first, staged.end());
    staged.written.drain(..).for_each(Written::tell);
    if !at_once && !planted(Bug::SkipSync) {
        staged.file.sync_data().await?;
    }
    shared.syncs.fetch_add(1, Ordering::Relaxed);
    if let Some((from, to)) = &staged.rename {
        shared.disk.rename(from, to).await?;
    }
    *end = Some((staged.first, blocks));
    Ok(())
}

/// Answers all that waited for writes up to a ticket.
fn release(shared: &Shared, ticket: u64) {
    let ready: Vec<_> = {
        let mut writer = shared.writer.lock();
        if writer.dead.is_some() {
            return;
        }
        assert!(writer.synced <= ticket && ticket <= writer.written, "what is synced never goes back");
        writer.synced = ticket;
        let count = writer.waiters.partition_point(|waiter| waiter.ticket <= ticket);
        writer.waiters.drain(..count).collect()
    };
    ready.into_iter().for_each(crate::writer::Waiter::tell);
}
