//! Sorts a sealed journal file by partition, as a slow merge with one input (`docs/adr/0071`).
//!
//! Invariant: only files of generation 0 are offered for reordering, so no byte is reordered twice.

use std::ops::Range;

use klamm_model::Slot;
use klamm_store::{Item, Merge, SegmentId, SegmentInfo, StorageError};

use crate::{
    FileStore,
    format::name::FileId,
    merge::{MergePurpose, REORDER_STEP_BYTES, REORDER_STEP_PAUSE, require_ample_space},
    read::segment_error,
};

impl FileStore {
    /// See [`klamm_store::Segments::next_unsorted`].
    pub(crate) async fn find_unsorted(
        &self,
        slots: Range<Slot>,
    ) -> Result<Option<SegmentInfo>, StorageError> {
        let trailer = self.shared.catalog.lock().next_sealed(slots.start).cloned();
        let Some(trailer) = trailer else { return Ok(None) };
        if trailer.slots.end > slots.end.min(self.shared.head_slot())
            || trailer.file_bytes() > self.shared.options.headroom_bytes()
            || require_ample_space(&self.shared).is_err()
        {
            return Ok(None);
        }
        self.read_segment_info(SegmentId::sealed(trailer.slots.start), trailer).await
    }

    pub(crate) async fn reorder_segment(&self, merge: &Merge) -> Result<Option<SegmentInfo>, StorageError> {
        for id in &merge.inputs {
            self.load_into_page_cache(*id).await?;
        }
        self.merge_segments(merge, MergePurpose::Reorder).await
    }

    /// Reads a segment front to back. The merge reads it by partition, which would otherwise take a disk read for each batch.
    async fn load_into_page_cache(&self, id: SegmentId) -> Result<(), StorageError> {
        let end = self.shared.catalog.lock().segment(id).map(|trailer| trailer.directory_at);
        let end = end.ok_or(StorageError::Absent(Item::Segment(id)))?;
        let file = self.handle(FileId::Segment(id)).await.map_err(|error| segment_error(id, error))?;
        for position in (0..end).step_by(REORDER_STEP_BYTES as usize) {
            require_ample_space(&self.shared)?;
            // The merge reports a read error, if it needs these bytes.
            let _ = file.read_at(position, REORDER_STEP_BYTES.min(end - position) as usize).await;
            tokio::time::sleep(REORDER_STEP_PAUSE).await;
        }
        Ok(())
    }
}
