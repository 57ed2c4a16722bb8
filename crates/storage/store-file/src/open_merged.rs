//! Finds the merged segments when a shard is opened, and removes the files that they replaced.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use klamm_env::{Disk, OpenMode};
use klamm_model::{ShardId, Slot};
use klamm_store::SegmentId;

use crate::{
    OpenError,
    catalog::Catalog,
    format::{
        name::{FileId, PartId, file_name},
        parts::{self, PartTable},
        trailer::{self, TRAILER_BYTES, Trailer},
    },
    look::inspect_all,
};

/// Deletes the segments that merges have replaced. Returns the current merged segments, and the ids of the deleted segments.
pub(crate) async fn open_merged(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    shard: ShardId,
    head: Option<Slot>,
    ids: &BTreeSet<SegmentId>,
    parts: &BTreeSet<PartId>,
) -> Result<(Vec<(SegmentId, Trailer, PartTable)>, BTreeSet<SegmentId>), OpenError> {
    let inspections = ids
        .iter()
        .filter(|id| id.generation > 0)
        .map(|id| read_merged_trailer(disk, journal, shard, head, *id))
        .collect();
    let mut merged = inspect_all(inspections).await?;
    let is_replaced = |id: &SegmentId| {
        merged
            .iter()
            .any(|(other, trailer, _)| other.generation > id.generation && trailer.slots.contains(&id.first))
    };
    let replaced: BTreeSet<SegmentId> = ids.iter().copied().filter(is_replaced).collect();
    merged.retain(|(id, ..)| !replaced.contains(id));
    if let Some(lost) =
        merged.iter().flat_map(|(.., table)| table.parts()).find(|part| !parts.contains(&part.id))
    {
        let what = "this part of a segment is missing; put it back if you can".to_owned();
        return Err(OpenError::Damaged { path: journal.join(lost.id.file_name()), position: 0, what });
    }
    for id in &replaced {
        let path = journal.join(file_name(*id));
        disk.remove(&path).await.map_err(OpenError::io("remove", &path))?;
    }
    Ok((merged, replaced))
}

/// Deletes the parts that a crash has left behind, during a merge or a deletion.
pub(crate) async fn delete_unused_parts(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    catalog: &Catalog,
    parts: BTreeSet<PartId>,
) -> Result<(), OpenError> {
    for part in parts.into_iter().filter(|part| !catalog.contains(FileId::Part(*part))) {
        let path = journal.join(part.file_name());
        disk.remove(&path).await.map_err(OpenError::io("remove", &path))?;
    }
    Ok(())
}

async fn read_merged_trailer(
    disk: &Arc<dyn Disk>,
    journal: &Path,
    shard: ShardId,
    head: Option<Slot>,
    id: SegmentId,
) -> Result<(SegmentId, Trailer, PartTable), OpenError> {
    let path = journal.join(file_name(id));
    let file = disk.open(&path, OpenMode::Read).await.map_err(OpenError::io("open", &path))?;
    let size = file.size().await.map_err(OpenError::io("read the size of", &path))?;
    let at = size.saturating_sub(TRAILER_BYTES as u64);
    let bytes = file.read_at(at, TRAILER_BYTES).await.map_err(OpenError::io("read", &path))?;
    let trailer = Trailer::decode(&bytes, size)
        .map_err(|error| OpenError::format(path.clone(), at, "the trailer", trailer::VERSION, error))?;
    let what =
        if trailer.shard != shard || trailer.slots.start != id.first || trailer.generation != id.generation {
            "it is the segment of another shard or of other slots"
        } else if head.is_none_or(|head| trailer.slots.end > head) {
            "it has slots that were never trimmed; is the file head from an older backup than the segments?"
        } else if trailer.has_parts {
            let bytes =
                file.read_at(0, trailer.directory_at as usize).await.map_err(OpenError::io("read", &path))?;
            let table = PartTable::decode(&bytes, id.first).map_err(|error| {
                OpenError::format(path.clone(), 0, "the table of parts", parts::VERSION, error)
            })?;
            return Ok((id, trailer, table));
        } else {
            return Ok((id, trailer, PartTable::default()));
        };
    Err(OpenError::Damaged { path, position: at, what: what.to_owned() })
}
