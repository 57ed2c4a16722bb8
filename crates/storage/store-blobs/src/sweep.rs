//! Deletes the blobs that earlier owners wrote and that no segment refers to. Only the absence of a reference says that they are garbage,
//! so the caller waits for a grace period, and a sweep of an implausible share stops (`docs/adr/0082`).

use std::ops::Range;

use klamm_model::Slot;
use klamm_store::{BlobInfo, StorageError};

use crate::{RemoteShard, parts::BlobName, segments::io};

/// Crashes during a seal or a merge explain this many segments, however small the shard is.
const PLAUSIBLE_SEGMENTS_MAX: usize = 4;

impl RemoteShard {
    pub(crate) async fn sweep_leftovers(&self) -> Result<(), StorageError> {
        let (check, leftovers) = self.compare_with_stores(&[], &[]).await?;
        let bytes: u64 = leftovers.iter().map(|blob| blob.bytes).sum();
        if leftovers.len() > PLAUSIBLE_SEGMENTS_MAX
            && bytes * 100 > (bytes + check.bytes) * self.sweep_percent_max
        {
            tracing::error!(folder = %self.folder, segments = leftovers.len(), bytes, bytes_in_use = check.bytes,
                "an implausible share of the segments seems unused, and is not deleted; run `klamm storage check`, and if nothing is \
                 missing, raise klamm.sweep.max.percent");
            return Ok(());
        }
        self.sweep_entries().await?;
        if !check.left_over.is_empty() {
            tracing::info!(folder = %self.folder, values = check.left_over.len(), "removing what earlier owners left unfinished");
            let indexes = format!("{}/indexes/", self.folder);
            let (indexes, segments): (Vec<_>, Vec<_>) =
                check.left_over.into_iter().partition(|name| name.starts_with(&indexes));
            self.index.delete(&indexes).await.map_err(io)?;
            self.log.delete(&segments).await.map_err(io)?;
        }
        *self.leftovers.lock() = Some(Vec::new());
        Ok(())
    }

    /// Deletes the leftovers that start within `slots`, without a grace period. They are copies of records that a compaction has just
    /// rewritten, and must not outlive its deadline. After a failure, the sweep deletes them.
    pub(crate) async fn erase_leftovers(&self, slots: &Range<Slot>) {
        let known = self.leftovers.lock().take();
        let leftovers = match known {
            Some(known) => known,
            None => self.compare_with_stores(&[], &[]).await.map(|(_, found)| found).unwrap_or_default(),
        };
        let is_copy = |blob: &BlobInfo| {
            BlobName::parse_path(&blob.name)
                .is_some_and(|name| slots.contains(&Slot(name.first)) && Slot(name.end) <= self.head())
        };
        let (copies, others): (Vec<_>, Vec<_>) = leftovers.into_iter().partition(is_copy);
        *self.leftovers.lock() = Some(others);
        self.abandon_parts(copies.into_iter().map(|blob| blob.name).collect()).await;
    }
}
