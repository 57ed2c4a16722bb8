//! Marks the end of the journal at a clean stop, so that damage before it is not taken for a torn write (`docs/adr/0104`).
//!
//! Invariant: a mark stays true, because a file is never cut before its last durable entry. Without a mark, nothing is known.

use std::{io, path::Path};

use klamm_env::Disk;
use klamm_model::Slot;

use crate::{FileStore, OpenError, format::clean_stop::CleanStop, scan::ScanResult};

/// The mark's path in a shard's directory.
pub const CLEAN_STOP_FILE: &str = "clean-stop";
pub(crate) const LOST_ENTRIES: &str = "it lacks entries that it had when the broker stopped cleanly";

pub(crate) async fn read(disk: &dyn Disk, folder: &Path) -> Result<Option<CleanStop>, OpenError> {
    let path = folder.join(CLEAN_STOP_FILE);
    match disk.read(&path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => Ok(CleanStop::decode(&file.map_err(OpenError::io("read", path))?)),
    }
}

impl CleanStop {
    /// Returns the position from which entries are missing. `last` is the first slot of the last file, with its scan unless it is sealed.
    pub(crate) fn find_loss(self, last: Option<(Slot, Option<&ScanResult>)>) -> Option<u64> {
        let Some((first, scan)) = last.filter(|(first, _)| *first >= self.first) else { return Some(0) };
        let scan = scan.filter(|_| first == self.first)?;
        let gaps = Vec::from_iter(scan.gaps.iter().filter(|gap| gap.start < self.end));
        match gaps.last() {
            Some(gap) if gaps.len() as u64 > self.gaps => Some(gap.start),
            _ => (scan.end < self.end).then_some(scan.end),
        }
    }
}

impl FileStore {
    /// Records that all entries so far are durable, unless a write is under way. Call it before [`Self::close`].
    pub async fn mark_clean_stop(&self) {
        let mark = {
            let (writer, (first, gaps)) = (self.shared.writer.lock(), self.gaps_at_open);
            let gaps = if first == writer.first { gaps } else { 0 };
            (writer.is_quiescent() && writer.stop_reason.is_none()).then_some(CleanStop {
                first: writer.first,
                end: writer.end,
                gaps,
            })
        };
        if let Some(mark) = mark
            && let Err(error) =
                self.shared.disk.replace(&self.shared.folder.join(CLEAN_STOP_FILE), &mark.encode()).await
        {
            tracing::info!(shard = self.shared.shard.0, %error, "the clean stop is not recorded");
        }
    }
}
