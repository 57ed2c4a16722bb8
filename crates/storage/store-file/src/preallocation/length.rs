//! Changes the length of the active file. Meanwhile no other file is begun, and [`crate::FileStore::close`] waits,
//! because the length of a file must not change after it was sealed or opened again.

use std::{io, sync::Arc};

use klamm_env::{BLOCK_BYTES, File};

use super::{NOT_LONGER, next_file};
use crate::{error::is_full, format::trailer::TRAILER_BYTES, shared::Shared, writer::Writer};

/// Makes the file long enough for entries of `least` bytes; if the disk has the space, for `all` that wait and for more to
/// come. On a full disk the next file is given up for it.
pub(super) async fn grow(shared: &Shared, least: u64, all: u64) -> io::Result<()> {
    cut_torn(shared).await?;
    if least == 0 {
        return Ok(());
    }
    let mut grown = raise(shared, all).await;
    if let Err(error) = &grown
        && is_full(error)
    {
        shared.has_no_space(NOT_LONGER, error);
        next_file::give_up(shared).await?;
        grown = leave(shared, least + shared.options.reserve()).await;
    }
    if grown.as_ref().is_err_and(is_full) {
        grown = leave(shared, least).await;
    }
    if grown.as_ref().is_err_and(is_full) {
        // There may be enough for those who need less.
        let _ = lengthen(shared, |writer| writer.ahead.length(writer.end)).await;
    }
    grown
}

/// Makes the file longer before somebody waits for it.
pub(super) async fn grow_ahead(shared: &Shared) -> io::Result<()> {
    cut_torn(shared).await?;
    raise(shared, 0).await
}

/// Entries that free space must find some: if there is any at all, the active file gets the reserve. The next file has it,
/// if there is one.
pub(super) async fn restore_reserve(shared: &Shared) -> io::Result<()> {
    let is_wanted = {
        let writer = shared.writer.lock();
        writer.dead.is_none() && writer.spare.is_none()
    };
    if !is_wanted {
        return Ok(());
    }
    cut_torn(shared).await?;
    match leave(shared, shared.options.reserve()).await {
        Err(error) if is_full(&error) => Ok(()),
        done => done,
    }
}

/// Gives back what the load does not need. `before` is what had been put a while ago.
pub(super) async fn give_back(shared: &Shared, before: u64) -> io::Result<()> {
    let (next_file, cut) = {
        let mut writer = shared.writer.lock();
        let put_bytes = writer.put_bytes - before;
        writer.ahead.fall_back(put_bytes);
        let next_file = if writer.has_surplus_spare() { writer.spare.take() } else { None };
        // What is under way may have zeros behind it, up to the old length.
        let cut = (writer.is_settled() && writer.is_too_long()).then(|| {
            writer.allocated = writer.ahead.length(writer.end);
            (begin(&mut writer), writer.allocated)
        });
        shared.publish(&writer);
        (next_file, cut)
    };
    if let Some(next_file) = next_file {
        next_file::remove(shared, next_file).await?;
    }
    if let Some((file, length)) = cut {
        resize(shared, async move { file.truncate(length).await }, |_| {}).await?;
    }
    Ok(())
}

/// Cuts what a write that broke off has left.
async fn cut_torn(shared: &Shared) -> io::Result<()> {
    let (file, end) = {
        let mut writer = shared.writer.lock();
        if !writer.torn {
            return Ok(());
        }
        (begin(&mut writer), writer.end)
    };
    let cut = async move { file.truncate(end).await };
    resize(shared, cut, |writer| (writer.torn, writer.allocated) = (false, end)).await
}

/// Space for so many bytes, and more ahead of them than before.
async fn raise(shared: &Shared, bytes: u64) -> io::Result<()> {
    let headroom = shared.options.headroom_bytes();
    lengthen(shared, |writer| writer.ahead.raised(bytes).within(headroom).length(writer.end + bytes)).await?;
    let mut writer = shared.writer.lock();
    writer.ahead = writer.ahead.raised(bytes).within(headroom);
    shared.has_space(&writer);
    Ok(())
}

/// Space for so many bytes.
async fn leave(shared: &Shared, bytes: u64) -> io::Result<()> {
    lengthen(shared, |writer| writer.end + bytes + TRAILER_BYTES as u64).await
}

async fn lengthen(shared: &Shared, length: impl FnOnce(&Writer) -> u64) -> io::Result<()> {
    let (file, length) = {
        let mut writer = shared.writer.lock();
        let length = length(&writer).next_multiple_of(BLOCK_BYTES as u64);
        if length <= writer.allocated {
            return Ok(());
        }
        (begin(&mut writer), length)
    };
    let grown = |writer: &mut Writer| {
        // Where entries were taken back meanwhile the file is cut first: whoever needs space says so again.
        if !writer.torn {
            shared.options.consumed(length.saturating_sub(writer.allocated));
            writer.allocated = length;
            shared.publish(writer);
        }
    };
    resize(shared, async move { file.allocate(length).await }, grown).await
}

fn begin(writer: &mut Writer) -> Arc<dyn File> {
    writer.resizing = true;
    Arc::clone(&writer.file)
}

/// Ends what [`begin`] began; the change is made to its end when the store is closed meanwhile.
async fn resize(
    shared: &Shared,
    change: impl Future<Output = io::Result<()>> + Send + 'static,
    changed: impl FnOnce(&mut Writer),
) -> io::Result<()> {
    let turn = Arc::clone(&shared.resize_turn).lock_owned().await;
    let change = tokio::spawn(async move {
        let _turn = turn;
        change.await
    });
    let result = change.await.map_err(io::Error::other)?;
    let mut writer = shared.writer.lock();
    writer.resizing = false;
    result.map(|()| changed(&mut writer))
}
