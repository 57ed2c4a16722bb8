//! Finds the blobs that the segment table references but the stores lack, and those that earlier owners have left behind.

use std::collections::BTreeMap;

use klamm_model::{Bug, planted};
use klamm_store::{BlobInfo, Key, SegmentId, StorageCheck, StorageError};

use crate::{RemoteShard, parts::BlobName, segments::io};

impl RemoteShard {
    /// Checks all segments but the `dead` ones. A truncated blob counts as missing, and so does a retained entry that is not among the
    /// sorted `entries`. Also returns the left over blobs that hold batches.
    pub(crate) async fn compare_with_stores(
        &self,
        dead: &[SegmentId],
        entries: &[Key],
    ) -> Result<(StorageCheck, Vec<BlobInfo>), StorageError> {
        let mut live: Vec<_> = self.table.lock().current().cloned().collect();
        live.retain(|stored| dead.binary_search(&stored.info.id).is_err());
        let bytes = live.iter().map(|stored| stored.info.bytes).sum();
        let mut check = StorageCheck { segments: live.len(), bytes, ..StorageCheck::default() };
        let mut leftovers = Vec::new();
        for (blobs, folder, is_index) in [(&self.log, "segments", false), (&self.index, "indexes", true)] {
            let mut all = blobs.list(&format!("{}/{folder}", self.folder)).await.map_err(io)?;
            let sizes: BTreeMap<_, _> = all.iter().map(|info| (info.name.as_str(), info.bytes)).collect();
            for stored in live.iter().filter(|stored| stored.data_bytes > 0) {
                let expected = match is_index {
                    true => vec![(self.index_name(&stored.blob_name), stored.index_bytes)],
                    false => (stored.parts.iter())
                        .filter(|part| {
                            part.blob_name.entry_key().is_none_or(|key| entries.binary_search(&key).is_err())
                        })
                        .map(|part| (self.segment_name(&part.blob_name), part.bytes))
                        .collect(),
                };
                let missing = expected.into_iter().filter(|(name, bytes)| sizes.get(&**name) < Some(bytes));
                check.missing.extend(missing.map(|(name, _)| name.to_string()));
            }
            let epoch = self.epoch();
            let used = if is_index { self.table.lock().indexes() } else { self.table.lock().parts() };
            // Skip blobs of the current epoch, which may still be in the middle of a write. If they stay unfinished, the next owner deletes
            // them.
            all.retain(|blob| {
                BlobName::parse_path(&blob.name).is_some_and(|blob_name| {
                    blob_name.epoch < epoch && (planted(Bug::SweepWhatIsNamed) || !used.contains(&blob_name))
                })
            });
            check.left_over.extend(all.iter().map(|blob| blob.name.clone()));
            if !is_index {
                leftovers = all;
            }
        }
        Ok((check, leftovers))
    }
}
