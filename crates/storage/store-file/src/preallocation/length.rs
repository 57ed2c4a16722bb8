//! Changes the length of the active file. Rolls and [`crate::FileStore::close`] wait for a resize to finish, because a file's length must
//! not change after the file is sealed or reopened.

use std::{io, sync::Arc};

use klamm_env::{BLOCK_BYTES, File};

use super::{GROW_FAILED_MESSAGE, next_file};
use crate::{error::is_disk_full, format::trailer::TRAILER_BYTES, shared::Shared, writer::Writer};

/// Grows the file for at least `bytes_min` of entries and, if the disk has the space, for the `bytes_total` that are queued plus the
/// preallocation window. On a full disk, the spare file is deleted to free space.
pub(super) async fn grow(shared: &Shared, bytes_min: u64, bytes_total: u64) -> io::Result<()> {
    truncate_torn_tail(shared).await?;
    if bytes_min == 0 {
        return Ok(());
    }
    let mut grown = grow_with_larger_window(shared, bytes_total).await;
    if let Err(error) = &grown
        && is_disk_full(error)
    {
        shared.handle_allocation_error(GROW_FAILED_MESSAGE, error);
        next_file::discard(shared).await?;
        grown = ensure_space(shared, bytes_min + shared.options.reserve()).await;
    }
    if grown.as_ref().is_err_and(is_disk_full) {
        grown = ensure_space(shared, bytes_min).await;
    }
    if grown.as_ref().is_err_and(is_disk_full) {
        // The disk may still have enough space for smaller puts.
        let _ = extend_file(shared, |writer| writer.ahead.length_to_allocate(writer.end)).await;
    }
    grown
}

/// Grows the file proactively, before a put has to wait.
pub(super) async fn grow_proactively(shared: &Shared) -> io::Result<()> {
    truncate_torn_tail(shared).await?;
    grow_with_larger_window(shared, 0).await
}

/// Tries to allocate the reserve in the active file, so that entries that free space can be written on a full disk. Does nothing if there
/// is a spare file, which already provides the reserve.
pub(super) async fn restore_reserve(shared: &Shared) -> io::Result<()> {
    let is_needed = {
        let writer = shared.writer.lock();
        writer.stop_reason.is_none() && writer.spare.is_none()
    };
    if !is_needed {
        return Ok(());
    }
    truncate_torn_tail(shared).await?;
    match ensure_space(shared, shared.options.reserve()).await {
        Err(error) if is_disk_full(&error) => Ok(()),
        done => done,
    }
}

/// Releases the preallocated space that the recent load does not need. `put_bytes_before` is the writer's `put_bytes` at the start of the
/// interval.
pub(super) async fn release_surplus_space(shared: &Shared, put_bytes_before: u64) -> io::Result<()> {
    let (next_file, cut) = {
        let mut writer = shared.writer.lock();
        let put_bytes = writer.put_bytes - put_bytes_before;
        writer.ahead.shrink_to(put_bytes);
        let next_file = if writer.has_surplus_spare_file() { writer.spare.take() } else { None };
        // Truncate only when no write is in flight, because a write may put zeros ahead of its entries, up to the old length.
        let cut = (writer.is_quiescent() && writer.is_active_file_oversized()).then(|| {
            writer.allocated = writer.ahead.length_to_allocate(writer.end);
            (start_resize(&mut writer), writer.allocated)
        });
        shared.publish_gauges(&writer);
        (next_file, cut)
    };
    if let Some(next_file) = next_file {
        next_file::remove(shared, next_file).await?;
    }
    if let Some((file, length)) = cut {
        finish_resize(shared, async move { file.truncate(length).await }, |_| {}).await?;
    }
    Ok(())
}

/// Truncates the garbage that a failed write left after the last entry.
async fn truncate_torn_tail(shared: &Shared) -> io::Result<()> {
    let (file, end) = {
        let mut writer = shared.writer.lock();
        if !writer.torn {
            return Ok(());
        }
        (start_resize(&mut writer), writer.end)
    };
    let cut = async move { file.truncate(end).await };
    finish_resize(shared, cut, |writer| (writer.torn, writer.allocated) = (false, end)).await
}

/// Enlarges the preallocation window, and allocates space for `bytes` of entries plus that window.
async fn grow_with_larger_window(shared: &Shared, bytes: u64) -> io::Result<()> {
    let headroom = shared.options.headroom_bytes();
    extend_file(shared, |writer| {
        writer.ahead.enlarged(bytes).capped_at(headroom).length_to_allocate(writer.end + bytes)
    })
    .await?;
    let mut writer = shared.writer.lock();
    writer.ahead = writer.ahead.enlarged(bytes).capped_at(headroom);
    shared.record_allocation_success(&writer);
    Ok(())
}

/// Ensures that the file has space for `bytes` of entries, without adding the preallocation window.
async fn ensure_space(shared: &Shared, bytes: u64) -> io::Result<()> {
    extend_file(shared, |writer| writer.end + bytes + TRAILER_BYTES as u64).await
}

async fn extend_file(shared: &Shared, length: impl FnOnce(&Writer) -> u64) -> io::Result<()> {
    let (file, length) = {
        let mut writer = shared.writer.lock();
        let length = length(&writer).next_multiple_of(BLOCK_BYTES as u64);
        if length <= writer.allocated {
            return Ok(());
        }
        (start_resize(&mut writer), length)
    };
    let grown = |writer: &mut Writer| {
        // If staged entries were aborted meanwhile, the file must be truncated first. Operations that need space will request it again.
        if !writer.torn {
            shared.options.consumed(length.saturating_sub(writer.allocated));
            writer.allocated = length;
            shared.publish_gauges(writer);
        }
    };
    finish_resize(shared, async move { file.allocate(length).await }, grown).await
}

fn start_resize(writer: &mut Writer) -> Arc<dyn File> {
    writer.resizing = true;
    Arc::clone(&writer.file)
}

/// Performs the resize that [`start_resize`] announced. It runs in its own task, so it completes even if the store is closed meanwhile.
async fn finish_resize(
    shared: &Shared,
    change: impl Future<Output = io::Result<()>> + Send + 'static,
    on_success: impl FnOnce(&mut Writer),
) -> io::Result<()> {
    let guard = Arc::clone(&shared.resize_lock).lock_owned().await;
    let change = tokio::spawn(async move {
        let _guard = guard;
        change.await
    });
    let result = change.await.map_err(io::Error::other)?;
    let mut writer = shared.writer.lock();
    writer.resizing = false;
    result.map(|()| on_success(&mut writer))
}
