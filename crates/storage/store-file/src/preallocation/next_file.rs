//! The spare file, which becomes the active file at the next roll. It is preallocated under a temporary name, because its first slot is not
//! known yet.

use std::{io, path::Path, sync::Arc};

use klamm_env::{Disk, OpenMode};

use crate::{ahead::PreallocationWindow, error::is_disk_full, shared::Shared, writer::SpareFile};

/// The number of temporary names to skip before giving up, if files from an earlier run still occupy them.
const TEMPORARY_NAME_RETRIES_MAX: u64 = 1000;

/// Creates a spare file under a temporary name, and preallocates `bytes` for it.
pub(crate) async fn create_spare_file(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    bytes: u64,
) -> io::Result<SpareFile> {
    let mut number = 0;
    let (path, file) = loop {
        let path = journal.join(format!("next-{number}.tmp"));
        match disk.open(&path, OpenMode::Create).await {
            Ok(file) => break (path, file),
            Err(error)
                if error.kind() == io::ErrorKind::AlreadyExists && number < TEMPORARY_NAME_RETRIES_MAX =>
            {
                number += 1
            }
            Err(error) => return Err(error),
        }
    };
    let allocated = match file.allocate(bytes).await {
        Ok(()) => disk.open(&path, OpenMode::Append).await,
        Err(error) => Err(error),
    };
    match allocated {
        Ok(appender) => Ok(SpareFile { file, appender, path, bytes }),
        Err(error) => {
            drop(file);
            let _ = disk.remove(&path).await;
            Err(error)
        }
    }
}

/// Creates the writer's spare file, sized for the current load, or at the minimum size if the disk is short of space.
pub(super) async fn create(shared: &Shared) -> io::Result<()> {
    let bytes = shared.writer.lock().ahead.capped_at(shared.options.headroom_bytes()).length_to_allocate(0);
    let bytes_min = PreallocationWindow::new(&shared.options).length_to_allocate(0);
    let mut spare = create_spare_file(&shared.disk, &shared.journal_dir(), bytes).await;
    if bytes > bytes_min && spare.as_ref().is_err_and(is_disk_full) {
        spare = create_spare_file(&shared.disk, &shared.journal_dir(), bytes_min).await;
    }
    let spare = spare?;
    shared.options.consumed(spare.bytes);
    let mut writer = shared.writer.lock();
    writer.spare = Some(spare);
    shared.record_allocation_success(&writer);
    Ok(())
}

/// Deletes the writer's spare file, if any, so that the active file can use its space.
pub(super) async fn discard(shared: &Shared) -> io::Result<()> {
    let spare = {
        let mut writer = shared.writer.lock();
        let spare = writer.spare.take();
        shared.publish_gauges(&writer);
        spare
    };
    match spare {
        Some(spare) => remove(shared, spare).await,
        None => Ok(()),
    }
}

/// Deletes a spare file that was already taken out of the writer.
pub(super) async fn remove(shared: &Shared, spare: SpareFile) -> io::Result<()> {
    let SpareFile { file, appender, path, .. } = spare;
    drop((file, appender));
    shared.disk.remove(&path).await
}
