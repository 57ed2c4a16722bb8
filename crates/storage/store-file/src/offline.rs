//! Access to single files in a shard's directory, for repairs while no broker is running (`docs/adr/0027`). Nothing here writes to the
//! disk.
//!
//! Invariant: bytes with a valid checksum that this release can't decode are [`OpenError::Newer`], and never count as damage. Neither do
//! operating system errors, except those that report an unreadable sector.

mod encode;
mod raw_file;

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::{Disk, File, OpenMode, is_media_error};
use klamm_model::{ShardId, Slot};
use klamm_store::{Head, SegmentId};

pub use self::{
    encode::{encode_chunk, encode_head, encode_journal, encode_segment},
    raw_file::{RawEntry, RawFile, RecoveredIndex},
};
use crate::{
    OpenError, clean_stop,
    deletions::find_lost_slots,
    format::file_header::FILE_HEADER_BYTES,
    format::{
        FormatError, chunk, head,
        name::{self, PartId},
        parts::PartTable,
        trailer::{self, TRAILER_BYTES, Trailer},
    },
    scan::scan,
};
pub use crate::{clean_stop::CLEAN_STOP_FILE, deletions::DELETIONS_FILE};

const PAGE_BYTES: usize = 4096;

/// A journal file or a merged segment that was found in a shard's directory.
#[derive(Debug, Clone)]
pub struct ListedFile {
    /// The segment id in the file's name.
    pub id: SegmentId,
    /// The file's path.
    pub path: PathBuf,
    /// The shard whose directory contains the file.
    pub shard: ShardId,
    trailer: Option<Trailer>,
    /// False if only the segment's parts are left.
    exists: bool,
    /// The parts in the directory that the segment may have.
    parts: Vec<PartId>,
    /// The parts that a [`RawFile`] has loaded, and whether it had to do without the segment's table of them.
    loaded: PartTable,
    has_lost_table: bool,
}

impl ListedFile {
    /// Returns the exclusive end of the file's slot range; None if the file has no valid trailer.
    pub fn sealed_end(&self) -> Option<Slot> {
        self.trailer.as_ref().map(|trailer| trailer.slots.end)
    }

    /// Returns the paths of the segment's remaining files, relative to its shard's directory.
    pub fn journal_paths(&self) -> Vec<String> {
        let parts = self.parts.iter().map(|part| format!("journal/{}", part.file_name()));
        self.exists.then(|| journal_path(self.id)).into_iter().chain(parts).collect()
    }
}

/// Returns the path of a journal file or a merged segment, relative to its shard's directory.
pub fn journal_path(id: SegmentId) -> String {
    format!("journal/{}", name::file_name(id))
}

/// Returns the path of a snapshot chunk, relative to its shard's directory. `name` must come from a checkpoint, because an empty or
/// overlong name panics.
pub fn chunk_path(name: &str) -> String {
    format!("snapshots/{}", chunk::file_name(name).expect("checkpoints give short names"))
}

/// Lists the journal files and merged segments in a shard's directory, sorted by id. A missing directory counts as empty. A lost
/// segment is listed if it has left parts.
pub async fn list_files(
    disk: &dyn Disk,
    folder: &Path,
    shard: ShardId,
) -> Result<Vec<ListedFile>, OpenError> {
    let names = list(disk, &folder.join("journal")).await?;
    let mut ids: Vec<_> = names.iter().filter_map(|file| name::segment_id(file)).collect();
    ids.sort_unstable();
    let mut files = Vec::with_capacity(ids.len());
    let mut parts = BTreeMap::<Slot, Vec<PartId>>::new();
    for part in names.iter().filter_map(|file| PartId::parse(file)) {
        parts.entry(part.first).or_default().push(part);
    }
    for id in ids {
        let path = folder.join(journal_path(id));
        let file = disk.open(&path, OpenMode::Read).await.map_err(OpenError::io("open", &path))?;
        let size = file.size().await.map_err(OpenError::io("read the size of", &path))?;
        let data_end = file.data_end().await.map_err(OpenError::io("find the end of", &path))?;
        let mut found = None;
        // Don't read preallocated space: afterwards, the file system would report it as data.
        if let Some(at) = size.checked_sub(TRAILER_BYTES as u64).filter(|at| data_end > *at) {
            let bytes =
                read_or_zero_fill(&file, at, TRAILER_BYTES).await.map_err(OpenError::io("read", &path))?;
            match Trailer::decode(&bytes, size) {
                Ok(valid) => found = Some(valid),
                Err(FormatError::Damaged(_)) => {}
                Err(newer) => {
                    return Err(OpenError::format(path, at, "the trailer", trailer::VERSION, newer));
                }
            }
        }
        let is_own = |found: &Trailer| {
            (found.shard, found.slots.start, found.generation) == (shard, id.first, id.generation)
        };
        let mut own = parts.get(&id.first).cloned().unwrap_or_default();
        own.retain(|part| part.generation <= id.generation);
        files.push(ListedFile {
            id,
            path,
            shard,
            trailer: found.filter(is_own),
            exists: true,
            parts: own,
            loaded: PartTable::default(),
            has_lost_table: false,
        });
    }
    let lost = list_lost_slots(disk, folder, &files).await?.unwrap_or_default();
    for (first, parts) in
        parts.into_iter().filter(|(first, _)| lost.iter().any(|slots| slots.contains(first)))
    {
        let id = SegmentId { first, generation: parts.iter().map(|part| part.generation).fold(1, u32::max) };
        files.push(ListedFile {
            id,
            path: folder.join(journal_path(id)),
            shard,
            trailer: None,
            exists: false,
            parts,
            loaded: PartTable::default(),
            has_lost_table: false,
        });
    }
    files.sort_by_key(|file| file.id);
    Ok(files)
}

/// Returns the slots of the segments that are missing, although they were not deleted. Returns None if [`DELETIONS_FILE`] is not valid.
pub async fn list_lost_slots(
    disk: &dyn Disk,
    folder: &Path,
    files: &[ListedFile],
) -> Result<Option<Vec<Range<Slot>>>, OpenError> {
    let starts = files.iter().skip(1).map(|next| next.id.first).chain([Slot(u64::MAX)]);
    let present =
        files.iter().zip(starts).map(|(file, next)| file.id.first..file.sealed_end().unwrap_or(next));
    find_lost_slots(disk, folder, present.collect()).await
}

/// Describes the loss of entries that the journal had at a clean stop, if there is one.
pub async fn find_loss_since_clean_stop(
    disk: &dyn Disk,
    folder: &Path,
    files: &[ListedFile],
) -> Result<Option<&'static str>, OpenError> {
    let Some(mark) = clean_stop::read(disk, folder).await? else { return Ok(None) };
    let (last, mut scanned) = (files.last(), None);
    if let Some(last) = last.filter(|last| last.exists && last.trailer.is_none()) {
        let file = disk.open(&last.path, OpenMode::Read).await.map_err(OpenError::io("open", &last.path))?;
        let end = file.data_end().await.map_err(OpenError::io("find the end of", &last.path))?;
        // A file that can't be scanned has lost entries too.
        scanned =
            Some(scan(&file, last.shard, FILE_HEADER_BYTES as u64..end, |_, _| {}).await.unwrap_or_default());
    }
    Ok(mark.find_loss(last.map(|last| (last.id.first, scanned.as_ref()))).map(|_| clean_stop::LOST_ENTRIES))
}

/// Lists the names of the snapshot chunks in a shard's directory.
pub async fn list_chunks(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, OpenError> {
    let names = list(disk, &folder.join("snapshots")).await?;
    Ok(names.iter().filter_map(|file| chunk::chunk_name(file)).collect())
}

/// Reads a shard's head marker; None if the file does not exist.
pub async fn read_head(disk: &dyn Disk, folder: &Path) -> Result<Option<Head>, OpenError> {
    let (path, what) = (folder.join("head"), "the head marker");
    let Some(bytes) = read_optional_file(disk, &path).await? else { return Ok(None) };
    let heads = head::decode(&bytes)
        .map_err(|error| OpenError::format(path.clone(), 0, what, head::VERSION, error))?;
    let Some((_, marker)) = heads.last_key_value() else { return Ok(None) };
    // The file's checksum covers the marker, so a marker that can't be decoded comes from a newer release.
    let found = marker.first().copied().unwrap_or_default();
    Head::decode(marker).map(Some).ok_or(OpenError::Newer { path, what, found, known: 1 })
}

/// Reads a shard's snapshot chunk; None if the file does not exist.
pub async fn read_chunk(disk: &dyn Disk, folder: &Path, name: &str) -> Result<Option<Bytes>, OpenError> {
    let path = folder.join(chunk_path(name));
    let Some(file) = read_optional_file(disk, &path).await? else { return Ok(None) };
    let bytes = chunk::decode(&file)
        .map_err(|error| OpenError::format(path, 0, "the snapshot", chunk::VERSION, error))?;
    Ok(Some(file.slice(chunk::PAYLOAD_POSITION..chunk::PAYLOAD_POSITION + bytes)))
}

async fn list(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, OpenError> {
    match disk.list(folder).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(OpenError::io("list", folder)),
    }
}

async fn read_optional_file(disk: &dyn Disk, path: &Path) -> Result<Option<Bytes>, OpenError> {
    match disk.read(path).await {
        Ok(bytes) => Ok(Some(bytes.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_media_error(&error) => Err(OpenError::Damaged {
            path: path.to_owned(),
            position: 0,
            what: format!("it can't be read: {error}"),
        }),
        Err(error) => Err(OpenError::io("read", path)(error)),
    }
}

/// Reads a range of a file, and substitutes zeros for the pages that the disk can't read.
async fn read_or_zero_fill(file: &Arc<dyn File>, position: u64, bytes: usize) -> io::Result<Bytes> {
    match file.read_at(position, bytes).await {
        Err(error) if is_media_error(&error) => {}
        read => return read,
    }
    let mut out = vec![0; bytes];
    for (number, page) in out.chunks_mut(PAGE_BYTES).enumerate() {
        match file.read_at(position + (number * PAGE_BYTES) as u64, page.len()).await {
            Ok(read) => page[..read.len()].copy_from_slice(&read),
            Err(error) if is_media_error(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(out.into())
}
