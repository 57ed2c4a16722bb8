//! Opens the active file, to which new entries are appended: either the last journal file, or a new one.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use klamm_env::{Disk, File, OpenMode};
use klamm_model::{ShardId, Slot};

use super::candidates::DiscoveredFile;
use crate::{
    OpenError, Options,
    ahead::PreallocationWindow,
    catalog::{Catalog, JournalFile},
    error::is_disk_full,
    format::{
        file_header::{FILE_HEADER_BYTES, FileHeader},
        trailer::TRAILER_BYTES,
    },
    keys::KeyIndex,
    preallocation::create_spare_file,
    scan::ScanResult,
    writer::Writer,
};

/// Resumes appending to the last file, after truncating any torn write at its end.
pub(super) async fn resume_active_file(
    disk: &Arc<dyn Disk>,
    file: &DiscoveredFile,
    handle: Arc<dyn File>,
    scan: &ScanResult,
    options: &Options,
) -> Result<Writer, OpenError> {
    let mut allocated = file.size;
    if scan.torn_end > scan.end {
        handle.truncate(scan.end).await.map_err(OpenError::io("cut the torn end of", &file.path))?;
        allocated = scan.end;
    }
    let ahead = PreallocationWindow::new(options);
    if ahead.needs_growth(allocated.saturating_sub(scan.end + TRAILER_BYTES as u64)) {
        let length = ahead.length_to_allocate(scan.end);
        match handle.allocate(length).await {
            Ok(()) => allocated = length,
            Err(error) if is_disk_full(&error) => {}
            Err(error) => return Err(OpenError::io("allocate", &file.path)(error)),
        }
    }
    let appender = disk
        .open(&file.path, OpenMode::Append)
        .await
        .map_err(OpenError::io("open for appending", &file.path))?;
    Ok(new_writer(file.first, (handle, appender), scan.end, allocated, ahead))
}

/// Creates a new active file: the journal's first, or the one after the last sealed file.
pub(super) async fn create_active_file(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    shard: ShardId,
    first: Slot,
    options: &Options,
    catalog: &mut Catalog,
) -> Result<Writer, OpenError> {
    let ahead = PreallocationWindow::new(options);
    let spare = create_spare_file(disk, journal, ahead.length_to_allocate(0)).await;
    let spare = spare.map_err(OpenError::io("make the first file in", journal))?;
    let header = FileHeader { shard, first }.encode();
    let end = FILE_HEADER_BYTES as u64;
    let handle = Some(Arc::clone(&spare.file));
    catalog.insert(
        first,
        JournalFile {
            slots_end: None,
            end: 0,
            handle,
            sealed: None,
            keys: KeyIndex::default(),
            bytes_read: 0,
        },
    );
    let mut writer = new_writer(first, (spare.file, spare.appender), end, spare.bytes, ahead);
    let rename = Some((spare.path, journal.join(format!("{:020}.log", first.0))));
    writer.stage(0, vec![Bytes::copy_from_slice(&header)], None, rename);
    Ok(writer)
}

fn new_writer(
    first: Slot,
    (file, appender): (Arc<dyn File>, Arc<dyn File>),
    end: u64,
    allocated: u64,
    ahead: PreallocationWindow,
) -> Writer {
    Writer {
        first,
        file,
        appender,
        end,
        put_bytes: 0,
        allocated,
        ahead,
        resizing: false,
        torn: false,
        spare: None,
        queue: Default::default(),
        refused_slot_min: None,
        staged_ticket: 0,
        synced_ticket: 0,
        staged: Default::default(),
        waiters: Default::default(),
        stop_reason: None,
    }
}
