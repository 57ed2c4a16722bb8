//! Finds the blobs that the segment table references but the stores lack, and those that earlier owners have left behind.

use std::collections::BTreeSet;

use klamm_model::{Bug, planted};
use klamm_store::{Key, SegmentError, SegmentId, StorageCheck};

use crate::{RemoteShard, parts::BlobName, segments::io};

impl RemoteShard {
    /// Checks all segments but the `dead` ones. A retained entry counts as missing unless it is among `entries`.
    pub(crate) async fn compare_with_stores(
        &self,
        dead: &[SegmentId],
        entries: &[Key],
    ) -> Result<StorageCheck, SegmentError> {
        let mut live: Vec<_> = self.table.lock().current().cloned().collect();
        live.retain(|stored| dead.binary_search(&stored.info.id).is_err());
        let bytes = live.iter().map(|stored| stored.info.bytes).sum();
        let mut check = StorageCheck { segments: live.len(), bytes, ..StorageCheck::default() };
        for (blobs, folder, is_index) in [(&self.log, "segments", false), (&self.index, "indexes", true)] {
            let all = blobs.list(&format!("{}/{folder}", self.folder)).await.map_err(io)?;
            let mut present: BTreeSet<_> = all.into_iter().map(|info| info.name).collect();
            if !is_index {
                present.extend(
                    entries.iter().map(|key| self.segment_name(&BlobName::of_entry(*key)).to_string()),
                );
            }
            let expected =
                live.iter().filter(|stored| stored.data_bytes > 0).flat_map(|stored| match is_index {
                    true => vec![self.index_name(&stored.blob_name)],
                    false => stored.parts.iter().map(|part| self.segment_name(&part.blob_name)).collect(),
                });
            check
                .missing
                .extend(expected.filter(|name| !present.contains(&**name)).map(|name| name.to_string()));
            let epoch = self.epoch();
            let used = if is_index { self.table.lock().indexes() } else { self.table.lock().parts() };
            // Skip blobs of the current epoch, which may still be in the middle of a write. If they stay unfinished, the next owner deletes
            // them.
            let is_left_over = |name: &String| {
                let blob_name = name.rsplit('/').next().and_then(BlobName::parse);
                blob_name.is_some_and(|blob_name| {
                    blob_name.epoch < epoch && (planted(Bug::SweepWhatIsNamed) || !used.contains(&blob_name))
                })
            };
            check.left_over.extend(present.into_iter().filter(is_left_over));
        }
        Ok(check)
    }
}
