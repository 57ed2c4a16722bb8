//! The file after the active one: allocated under a temporary name, before it has a first slot.

use std::{io, path::Path, sync::Arc};

use klamm_env::{Disk, OpenMode};

use crate::{ahead::Ahead, error::is_full, shared::Shared, writer::Spare};

/// How many names of spares may be taken by what an earlier run left.
const SPARES_MAX: u64 = 1000;

/// Makes a file without a first slot.
pub(crate) async fn create_spare(disk: &Arc<dyn Disk>, journal: &Path, bytes: u64) -> io::Result<Spare> {
    let mut number = 0;
    let (path, file) = loop {
        let path = journal.join(format!("next-{number}.tmp"));
        match disk.open(&path, OpenMode::Create).await {
            Ok(file) => break (path, file),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && number < SPARES_MAX => number += 1,
            Err(error) => return Err(error),
        }
    };
    let allocated = match file.allocate(bytes).await {
        Ok(()) => disk.open(&path, OpenMode::Append).await,
        Err(error) => Err(error),
    };
    match allocated {
        Ok(appender) => Ok(Spare { file, appender, path, bytes }),
        Err(error) => {
            drop(file);
            let _ = disk.remove(&path).await;
            Err(error)
        }
    }
}

/// Makes the next file, as long as the load asks for, or short where the disk has little space.
pub(super) async fn make(shared: &Shared) -> io::Result<()> {
    let bytes = shared.writer.lock().ahead.within(shared.options.headroom_bytes()).length(0);
    let bytes_min = Ahead::new(&shared.options).length(0);
    let mut spare = create_spare(&shared.disk, &shared.journal(), bytes).await;
    if bytes > bytes_min && spare.as_ref().is_err_and(is_full) {
        spare = create_spare(&shared.disk, &shared.journal(), bytes_min).await;
    }
    let spare = spare?;
    shared.options.consumed(spare.bytes);
    let mut writer = shared.writer.lock();
    writer.spare = Some(spare);
    shared.has_space(&writer);
    Ok(())
}

/// Gives up the next file, so that the active one can grow.
pub(super) async fn give_up(shared: &Shared) -> io::Result<()> {
    let spare = {
        let mut writer = shared.writer.lock();
        let spare = writer.spare.take();
        shared.publish(&writer);
        spare
    };
    match spare {
        Some(spare) => remove(shared, spare).await,
        None => Ok(()),
    }
}

/// Removes a file that was taken from the writer.
pub(super) async fn remove(shared: &Shared, spare: Spare) -> io::Result<()> {
    let Spare { file, appender, path, .. } = spare;
    drop((file, appender));
    shared.disk.remove(&path).await
}
