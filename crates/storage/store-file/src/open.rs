//! Opens a shard's directory and recovers its contents. For a sealed file below the head marker, only the trailer is read, with one read.
//! All other files are scanned. Afterwards, the active file ends with zeros, and all recovered data is durable.

mod active;
mod candidates;

use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_env::{Disk, File, OpenMode};
use klamm_model::{ShardId, Slot};
use klamm_store::{Carrier, Key, Pace, Segments, ShardStore, Snapshots};

use self::{
    active::{create_active_file, resume_active_file},
    candidates::{DiscoveredFile, check_slot_coverage, inspect_journal_files, segment_ids},
};
use crate::{
    FatalHandler, FileStore, OpenError, Options,
    catalog::{Catalog, JournalFile},
    clean_stop,
    deletions::{DELETIONS_FILE, check_segments},
    format::{
        file_header::FILE_HEADER_BYTES,
        head::{self, Heads},
    },
    keys::KeyIndex,
    open_merged::{delete_unused_parts, open_merged},
    scan::{ScanError, ScanResult, entry_bytes, is_takeover, scan},
    store::RecoveredState,
};

/// The result of opening a shard's directory.
pub struct OpenedStore {
    /// The store as trait objects for the journal, the segments and the snapshots.
    pub store: ShardStore,
    /// The same store as its concrete type, for [`FileStore::close`].
    pub files: Arc<FileStore>,
    /// A summary of the recovery.
    pub report: OpenReport,
}

/// A summary of the files, entries and damage that were found when a shard was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenReport {
    /// The number of journal files.
    pub files: usize,
    /// The number of journal files that are sealed.
    pub sealed: usize,
    /// The number of merged segments.
    pub merged: usize,
    /// The number of segments that a merge had replaced, but that a crash left behind. Opening has deleted them.
    pub replaced: usize,
    /// The number of entries that were read and verified.
    pub entries: u64,
    /// The number of bytes at the end of the journal that were not a valid entry: a write torn by a crash. Opening has zeroed them.
    pub torn_bytes: u64,
    /// Invalid byte ranges between entries. The journal's hash chain decides whether they are damage or a torn write.
    pub gaps: Vec<DamagedRange>,
}

/// A range of a journal file that is not a valid entry, but is followed by valid entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRange {
    /// The journal file.
    pub path: PathBuf,
    /// The byte range in the file.
    pub bytes: Range<u64>,
}

impl FileStore {
    /// Opens a shard's directory, and creates it if necessary. A [`crate::DataFolder`] must keep other processes out of it. `fatal` is
    /// called when the state on disk can no longer be trusted, as after a failed sync, and must stop the process.
    #[klamm_env::boxed]
    pub async fn open(
        disk: Arc<dyn Disk>,
        folder: &Path,
        shard: ShardId,
        options: Options,
        fatal: FatalHandler,
    ) -> Result<OpenedStore, OpenError> {
        let (journal, snapshots) = (folder.join("journal"), folder.join("snapshots"));
        for path in [&journal, &snapshots] {
            disk.create_folder(path).await.map_err(OpenError::io("create the folder", path))?;
            remove_temporary_files(&disk, path).await?;
        }
        let heads = read_heads(&disk, folder).await?;
        let head = heads.last_key_value().map(|(slot, _)| *slot);
        let (ids, parts) = segment_ids(&disk, &journal, shard).await?;
        let (merged, replaced) = open_merged(&disk, &journal, shard, head, &ids, &parts).await?;
        let files = inspect_journal_files(&disk, &journal, shard, ids.difference(&replaced)).await?;
        check_slot_coverage(&files, head, &journal)?;

        let mut report = OpenReport {
            files: files.len(),
            merged: merged.len(),
            replaced: replaced.len(),
            ..OpenReport::default()
        };
        let (mut catalog, mut active, mut next) = (Catalog::default(), None, Slot(0));
        merged.into_iter().for_each(|(id, trailer, parts)| catalog.insert_merged(id, trailer, parts));
        for (number, file) in files.iter().enumerate() {
            let following = files.get(number + 1).map(|file| file.first);
            let slots_end = file.trailer.as_ref().map(|trailer| trailer.slots.end).or(following);
            let (journal_file, scanned) =
                recover_file(&disk, shard, head, file, slots_end, &mut report).await?;
            catalog.insert(file.first, journal_file);
            if slots_end.is_none() {
                active = scanned.map(|(handle, scan)| (file, handle, scan));
            }
            next = slots_end.unwrap_or(file.first);
        }
        let scan = active.as_ref().map(|(_, _, scan)| scan);
        if let Some(mark) = clean_stop::read(&*disk, folder).await?
            && let Some(position) = mark.find_loss(files.last().map(|file| (file.first, scan)))
        {
            let path = journal.join(format!("{:020}.log", mark.first.0));
            return Err(OpenError::Damaged { path, position, what: clean_stop::LOST_ENTRIES.to_owned() });
        }
        let gaps = scan.map_or(0, |scan| scan.gaps.len() as u64);
        if head.is_some() {
            check_segments(&*disk, folder, catalog.slot_ranges_except(None)).await?;
        }
        // Only now is it known that no segment is lost, whose parts these could be.
        delete_unused_parts(&disk, &journal, &catalog, parts).await?;
        let writer = match active {
            Some((file, handle, scan)) => resume_active_file(&disk, file, handle, &scan, &options).await?,
            None => create_active_file(&disk, &journal, shard, next, &options, &mut catalog).await?,
        };
        if report.torn_bytes > 0 {
            tracing::warn!(
                shard = shard.0,
                bytes = report.torn_bytes,
                "removed a broken entry from the end of the journal: a write that a crash cut off, or a defect of the disk"
            );
        }
        for DamagedRange { path, bytes } in &report.gaps {
            let (file, from, to) = (path.display(), bytes.start, bytes.end);
            tracing::warn!(shard = shard.0, %file, from, to, "a journal file has invalid bytes between its entries");
        }
        let recovered = RecoveredState { catalog, writer, heads, gaps };
        let files = Arc::new(Self::start(disk, folder, shard, options, fatal, recovered));
        let store = ShardStore {
            journal: Arc::new(Carrier::new(Arc::clone(&files), shard)),
            segments: Arc::clone(&files) as Arc<dyn Segments>,
            snapshots: Arc::clone(&files) as Arc<dyn Snapshots>,
            pace: Pace::LOCAL,
            is_shared: false,
            replication: None,
        };
        Ok(OpenedStore { store, files, report })
    }
}

/// Builds a file's catalog record, and scans the file unless it is sealed and trimmed. Also returns the handle and the result of the scan,
/// if there was one. The file's contents are durable when this returns.
async fn recover_file(
    disk: &Arc<dyn Disk>,
    shard: ShardId,
    head: Option<Slot>,
    file: &DiscoveredFile,
    slots_end: Option<Slot>,
    report: &mut OpenReport,
) -> Result<(JournalFile, Option<(Arc<dyn File>, ScanResult)>), OpenError> {
    if file.bad_trailer && slots_end.is_some_and(|end| Some(end) <= head) {
        let what = "its trailer is not valid, yet the journal was trimmed above it".to_owned();
        return Err(OpenError::Damaged { path: file.path.clone(), position: file.size, what });
    }
    let limit = file.trailer.as_ref().map_or(file.data_end, |trailer| trailer.entries_end);
    let (mut keys, mut end, mut scanned) = (KeyIndex::default(), limit, None);
    if file.trailer.is_none() || slots_end > head {
        let handle = match &file.handle {
            Some(handle) => Arc::clone(handle),
            None => disk.open(&file.path, OpenMode::Read).await.map_err(OpenError::io("open", &file.path))?,
        };
        let scan = scan_file(file, &handle, shard, limit, head.unwrap_or(Slot(0)), &mut keys).await?;
        end = scan.end;
        add_scan_to_report(report, file, &scan, limit);
        if file.handle.is_none() {
            // The trailer may not be durable yet: an earlier process may have been killed before it synced the file.
            handle.sync_data().await.map_err(OpenError::io("sync", &file.path))?;
        }
        if slots_end.is_none() {
            report.torn_bytes = scan.torn_end - scan.end;
        }
        scanned = Some((handle, scan));
    }
    if let Some(handle) = &file.handle {
        // An earlier process may have been killed after a write or a rename, and before the sync.
        handle.sync_data().await.map_err(OpenError::io("sync", &file.path))?;
        disk.rename(&file.path, &file.path).await.map_err(OpenError::io("keep the name of", &file.path))?;
    } else {
        report.sealed += 1;
    }
    keys.shrink_to_fit();
    let handle = file.handle.clone();
    Ok((JournalFile { slots_end, end, handle, sealed: file.trailer.clone(), keys, bytes_read: 0 }, scanned))
}

async fn remove_temporary_files(disk: &Arc<dyn Disk>, folder: &Path) -> Result<(), OpenError> {
    for name in disk.list(folder).await.map_err(OpenError::io("list", folder))? {
        let path = folder.join(&name);
        if name.ends_with(".tmp") && !path.ends_with(DELETIONS_FILE) {
            disk.remove(&path).await.map_err(OpenError::io("remove", &path))?;
        }
    }
    Ok(())
}

async fn read_heads(disk: &Arc<dyn Disk>, folder: &Path) -> Result<Heads, OpenError> {
    let names = disk.list(folder).await.map_err(OpenError::io("list", folder))?;
    if !names.iter().any(|name| name == "head") {
        return Ok(Heads::new());
    }
    let path = folder.join("head");
    let bytes = disk.read(&path).await.map_err(OpenError::io("read", &path))?;
    head::decode(&bytes).map_err(|error| OpenError::format(path, 0, "the head marker", head::VERSION, error))
}

async fn scan_file(
    file: &DiscoveredFile,
    handle: &Arc<dyn File>,
    shard: ShardId,
    limit: u64,
    head: Slot,
    keys: &mut KeyIndex,
) -> Result<ScanResult, OpenError> {
    let path = file.path.clone();
    let range = FILE_HEADER_BYTES as u64..limit;
    let result = scan(handle, shard, range, |header, position| {
        let Key { epoch, slot } = header.key;
        if slot >= head || is_takeover(header) {
            let bytes = u32::try_from(entry_bytes(header)).expect("payloads are bounded");
            keys.insert(Key { epoch, slot }, position, bytes);
        }
    });
    result.await.map_err(|error| match error {
        ScanError::Io(position, error) => {
            let what = format!("it can't be read: {error}");
            OpenError::Damaged { path, position, what }
        }
        ScanError::Newer(found) => OpenError::Newer { path, what: "an entry", found, known: 1 },
        ScanError::NewerKind(found) => {
            OpenError::Newer { path, what: "the kind of an entry", found, known: 3 }
        }
        ScanError::SearchBudgetExceeded(position) => {
            let what = "too many of the bytes after it look like entries".to_owned();
            OpenError::Damaged { path, position, what }
        }
    })
}

fn add_scan_to_report(report: &mut OpenReport, file: &DiscoveredFile, scan: &ScanResult, limit: u64) {
    report.entries += scan.entries;
    let gap = |bytes| DamagedRange { path: file.path.clone(), bytes };
    report.gaps.extend(scan.gaps.iter().cloned().map(gap));
    if file.trailer.is_some() && scan.end < limit {
        report.gaps.push(gap(scan.end..limit));
    }
}
