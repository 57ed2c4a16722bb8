//! Single files of a shard's folder, for repairs while no broker runs (`docs/adr/0027`). Nothing here writes to the disk.
//!
//! Invariant: bytes with a good checksum that this release can't read are [`OpenError::Newer`], and never count as damage. Neither do
//! errors of the operating system, except those that report an unreadable sector.

mod encode;
mod raw_file;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::{Disk, File, OpenMode};
use klamm_model::{ShardId, Slot};
use klamm_store::{Head, SegmentId};

pub use self::{
    encode::{encode_chunk, encode_head, encode_journal, encode_segment},
    raw_file::{RawEntry, RawFile, RawIndex},
};
use crate::{
    OpenError,
    format::{
        FormatError, chunk, head, name,
        trailer::{self, TRAILER_BYTES, Trailer},
    },
};

/// Linux's numbers for a sector or a block that can't be read: EIO, EBADMSG and EUCLEAN.
const UNREADABLE: [i32; 3] = [5, 74, 117];
const PAGE_BYTES: usize = 4096;

/// A journal file or a merged segment.
#[derive(Debug, Clone)]
pub struct Listed {
    /// Its name.
    pub id: SegmentId,
    /// Where it is.
    pub path: PathBuf,
    /// The shard of its folder.
    pub shard: ShardId,
    trailer: Option<Trailer>,
}

impl Listed {
    /// Where its slots end; None without a valid trailer.
    pub fn sealed_end(&self) -> Option<Slot> {
        self.trailer.as_ref().map(|trailer| trailer.slots.end)
    }
}

/// The path of a journal file or a merged segment within its shard's folder.
pub fn journal_path(id: SegmentId) -> String {
    format!("journal/{}", name::file_name(id))
}

/// The path of a snapshot chunk within its shard's folder. The name must be one of a checkpoint.
pub fn chunk_path(name: &str) -> String {
    format!("snapshots/{}", chunk::file_name(name).expect("checkpoints give short names"))
}

/// The journal files and merged segments in a shard's folder, sorted. A missing folder has none.
pub async fn list_files(disk: &dyn Disk, folder: &Path, shard: ShardId) -> Result<Vec<Listed>, OpenError> {
    let names = list(disk, &folder.join("journal")).await?;
    let mut ids: Vec<_> = names.iter().filter_map(|file| name::segment_id(file)).collect();
    ids.sort_unstable();
    let mut files = Vec::with_capacity(ids.len());
    for id in ids {
        let path = folder.join(journal_path(id));
        let file = disk.open(&path, OpenMode::Read).await.map_err(OpenError::io("open", &path))?;
        let size = file.size().await.map_err(OpenError::io("read the size of", &path))?;
        let data_end = file.data_end().await.map_err(OpenError::io("find the end of", &path))?;
        let mut found = None;
        // Reading reserved space would make it look like data.
        if let Some(at) = size.checked_sub(TRAILER_BYTES as u64).filter(|at| data_end > *at) {
            let bytes =
                read_readable(&file, at, TRAILER_BYTES).await.map_err(OpenError::io("read", &path))?;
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
        files.push(Listed { id, path, shard, trailer: found.filter(is_own) });
    }
    Ok(files)
}

/// The names of the snapshot chunks in a shard's folder.
pub async fn list_chunks(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, OpenError> {
    let names = list(disk, &folder.join("snapshots")).await?;
    Ok(names.iter().filter_map(|file| chunk::chunk_name(file)).collect())
}

/// The head marker of a shard; None if there is no such file.
pub async fn read_head(disk: &dyn Disk, folder: &Path) -> Result<Option<Head>, OpenError> {
    let (path, what) = (folder.join("head"), "the head marker");
    let Some(bytes) = read_small(disk, &path).await? else { return Ok(None) };
    let heads = head::decode(&bytes)
        .map_err(|error| OpenError::format(path.clone(), 0, what, head::VERSION, error))?;
    let Some((_, marker)) = heads.last_key_value() else { return Ok(None) };
    // The file's checksum covers the marker.
    let found = marker.first().copied().unwrap_or_default();
    Head::decode(marker).map(Some).ok_or(OpenError::Newer { path, what, found, known: 1 })
}

/// A snapshot chunk of a shard; None if there is no such file.
pub async fn read_chunk(disk: &dyn Disk, folder: &Path, name: &str) -> Result<Option<Bytes>, OpenError> {
    let path = folder.join(chunk_path(name));
    let Some(file) = read_small(disk, &path).await? else { return Ok(None) };
    let bytes = chunk::decode(&file)
        .map_err(|error| OpenError::format(path, 0, "the snapshot", chunk::VERSION, error))?;
    Ok(Some(file.slice(chunk::CHUNK_POSITION..chunk::CHUNK_POSITION + bytes)))
}

async fn list(disk: &dyn Disk, folder: &Path) -> Result<Vec<String>, OpenError> {
    match disk.list(folder).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(OpenError::io("list", folder)),
    }
}

async fn read_small(disk: &dyn Disk, path: &Path) -> Result<Option<Bytes>, OpenError> {
    match disk.read(path).await {
        Ok(bytes) => Ok(Some(bytes.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_unreadable(&error) => Err(OpenError::Damaged {
            path: path.to_owned(),
            position: 0,
            what: format!("it can't be read: {error}"),
        }),
        Err(error) => Err(OpenError::io("read", path)(error)),
    }
}

fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|number| UNREADABLE.contains(&number))
}

/// Bytes of a file, with zeros for the pages that the disk can't read.
async fn read_readable(file: &Arc<dyn File>, position: u64, bytes: usize) -> io::Result<Bytes> {
    match file.read_at(position, bytes).await {
        Err(error) if is_unreadable(&error) => {}
        read => return read,
    }
    let mut out = vec![0; bytes];
    for (number, page) in out.chunks_mut(PAGE_BYTES).enumerate() {
        match file.read_at(position + (number * PAGE_BYTES) as u64, page.len()).await {
            Ok(read) => page[..read.len()].copy_from_slice(&read),
            Err(error) if is_unreadable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(out.into())
}
