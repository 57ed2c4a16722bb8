//! Identifies a journal's files by their names, headers and trailers, and checks that together they cover all needed slots.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use klamm_env::{Disk, File, OpenMode};
use klamm_model::{ShardId, Slot};
use klamm_store::SegmentId;

use crate::{
    OpenError,
    deletions::DELETIONS_FILE,
    format::{
        FormatError,
        file_header::{self, FILE_HEADER_BYTES, FileHeader},
        name::{PartId, file_name, segment_id},
        trailer::{self, TRAILER_BYTES, Trailer},
    },
    look::inspect_all,
};

pub(super) struct DiscoveredFile {
    pub(super) first: Slot,
    pub(super) path: PathBuf,
    /// An open handle, held only if the file is not sealed, because there may be thousands of sealed files.
    pub(super) handle: Option<Arc<dyn File>>,
    pub(super) size: u64,
    /// The position from which the file contains only zeros.
    pub(super) data_end: u64,
    pub(super) trailer: Option<Trailer>,
    /// True if the file ends with a trailer that has the magic number but is invalid.
    pub(super) bad_trailer: bool,
}

/// Lists the ids of the journal files and the merged segments, and those of the parts.
pub(super) async fn segment_ids(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    shard: ShardId,
) -> Result<(BTreeSet<SegmentId>, BTreeSet<PartId>), OpenError> {
    let (mut ids, mut parts) = (BTreeSet::new(), BTreeSet::new());
    for name in disk.list(journal).await.map_err(OpenError::io("list", journal))? {
        match (segment_id(&name), PartId::parse(&name)) {
            (Some(id), _) => drop(ids.insert(id)),
            (_, Some(part)) => drop(parts.insert(part)),
            _ if journal.join(&name).ends_with(DELETIONS_FILE) => {}
            _ => {
                let folder = journal.display();
                tracing::warn!(shard = shard.0, %folder, name, "ignoring a file that does not belong to the journal");
            }
        }
    }
    Ok((ids, parts))
}

/// Inspects the journal files, and returns them in slot order, with the trailers of those that are sealed.
pub(super) async fn inspect_journal_files(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    shard: ShardId,
    ids: impl Iterator<Item = &SegmentId>,
) -> Result<Vec<DiscoveredFile>, OpenError> {
    let files = ids.filter(|id| id.generation == 0);
    let inspections =
        files.map(|id| inspect_file(Arc::clone(disk), journal.join(file_name(*id)), id.first, shard));
    inspect_all(inspections.collect()).await
}

async fn inspect_file(
    disk: Arc<dyn Disk>,
    path: PathBuf,
    first: Slot,
    shard: ShardId,
) -> Result<DiscoveredFile, OpenError> {
    let file = disk.open(&path, OpenMode::Write).await.map_err(OpenError::io("open", &path))?;
    let size = file.size().await.map_err(OpenError::io("read the size of", &path))?;
    let data_end = file.data_end().await.map_err(OpenError::io("find the end of", &path))?;
    let data_end = data_end.max(FILE_HEADER_BYTES as u64);
    let (mut trailer, mut bad_trailer) = (None, false);
    // A trailer can only be at the end of the data. Reading preallocated space would make the file system report it as data.
    if size >= (FILE_HEADER_BYTES + TRAILER_BYTES) as u64 && data_end > size - TRAILER_BYTES as u64 {
        let at = size - TRAILER_BYTES as u64;
        let bytes = file.read_at(at, TRAILER_BYTES).await.map_err(OpenError::io("read", &path))?;
        match Trailer::decode(&bytes, size) {
            Ok(found) if found.shard == shard && found.slots.start == first => trailer = Some(found),
            Ok(_) => {
                let what = "it is the file of another shard or of other slots".to_owned();
                return Err(OpenError::Damaged { path, position: at, what });
            }
            Err(FormatError::Damaged(_)) => bad_trailer = trailer::has_magic(&bytes),
            Err(newer) => return Err(OpenError::format(path, at, "the trailer", trailer::VERSION, newer)),
        }
    }
    if trailer.is_none() {
        let bytes = file.read_at(0, FILE_HEADER_BYTES).await.map_err(OpenError::io("read", &path))?;
        match FileHeader::decode(&bytes) {
            Ok(header) if header == (FileHeader { shard, first }) => {}
            Ok(header) => {
                let (shard, first) = (header.shard, header.first);
                let what = format!("its header says shard {shard}, first slot {first}");
                return Err(OpenError::Damaged { path, position: 0, what });
            }
            Err(error) => {
                return Err(OpenError::format(path, 0, "the file's header", file_header::VERSION, error));
            }
        }
    }
    let handle = trailer.is_none().then_some(file);
    Ok(DiscoveredFile { first, path, handle, size, data_end, trailer, bad_trailer })
}

/// Checks that the files' slot ranges don't overlap, and that they cover every slot from the head marker on.
pub(super) fn check_slot_coverage(
    files: &[DiscoveredFile],
    head: Option<Slot>,
    journal: &Path,
) -> Result<(), OpenError> {
    let damaged =
        |path: &Path, what: String| Err(OpenError::Damaged { path: path.to_owned(), position: 0, what });
    let (mut covered, mut is_head_covered) = (head.unwrap_or(Slot(0)), head.is_none());
    for (number, file) in files.iter().enumerate() {
        let following = files.get(number + 1).map(|file| file.first);
        let end = file.trailer.as_ref().map(|trailer| trailer.slots.end).or(following);
        if let (Some(end), Some(following)) = (end, following)
            && end > following
        {
            let what = format!("it says that it has the slots up to {end}, which another file has");
            return damaged(&file.path, what);
        }
        if end.is_some_and(|end| end <= covered) {
            continue;
        }
        if file.first > covered {
            let what = format!("the slots from {covered} on, which are needed, are in no file");
            return damaged(&file.path, what);
        }
        is_head_covered = true;
        covered = end.unwrap_or(covered);
    }
    if is_head_covered {
        Ok(())
    } else {
        damaged(journal, format!("slot {covered}, the head, is in no file"))
    }
}
