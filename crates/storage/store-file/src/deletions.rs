//! Records the slots whose segments were deleted on purpose, so that a lost segment is noticed (`docs/adr/0082`).
//!
//! Invariant: while the record exists, each slot below the head is in a file or in the record. Without it, nothing is known.

use std::{io, ops::Range, path::Path};

use klamm_env::Disk;
use klamm_model::Slot;
use klamm_store::{SegmentId, StorageError};

use crate::{FileStore, OpenError, format::deleted};

/// The record's path in a shard's directory. Releases up to 0.1.3 do not maintain it, and remove it because of its extension.
pub const DELETIONS_FILE: &str = "journal/deleted-slots.tmp";

/// Returns the gaps before and between the ranges.
fn uncovered(mut ranges: Vec<Range<Slot>>) -> Vec<Range<Slot>> {
    ranges.sort_unstable_by_key(|range| range.start);
    let (mut gaps, mut end) = (Vec::new(), Slot(0));
    for range in ranges {
        gaps.extend((end < range.start).then_some(end..range.start));
        end = end.max(range.end);
    }
    gaps
}

/// Returns the slots that are neither in the `present` files nor recorded as deleted. Returns None if there is no valid record.
pub(crate) async fn find_lost_slots(
    disk: &dyn Disk,
    folder: &Path,
    present: Vec<Range<Slot>>,
) -> Result<Option<Vec<Range<Slot>>>, OpenError> {
    let path = folder.join(DELETIONS_FILE);
    let record = match disk.read(&path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        record => record.map_err(OpenError::io("read", path))?,
    };
    Ok(deleted::decode(&record).map(|deleted| uncovered([present, deleted].concat())))
}

/// Fails if a segment is lost. Starts the record if the shard has segments, but no record.
pub(crate) async fn check_segments(
    disk: &dyn Disk,
    folder: &Path,
    present: Vec<Range<Slot>>,
) -> Result<(), OpenError> {
    match find_lost_slots(disk, folder, present.clone()).await?.as_deref() {
        Some([]) => Ok(()),
        Some([lost, ..]) => {
            let what = format!(
                "a segment is missing, with the slots {} to {}; put it back if you can",
                lost.start,
                lost.end.0 - 1
            );
            Err(OpenError::Damaged { path: folder.join("journal"), position: 0, what })
        }
        None => write(disk, folder, &uncovered(present))
            .await
            .map(drop)
            .map_err(OpenError::io("write", folder.join(DELETIONS_FILE))),
    }
}

/// Returns false if the record was removed instead, because a full disk must not prevent deletions.
async fn write(disk: &dyn Disk, folder: &Path, ranges: &[Range<Slot>]) -> io::Result<bool> {
    let path = folder.join(DELETIONS_FILE);
    match disk.replace(&path, &deleted::encode(ranges)).await {
        Ok(()) => Ok(true),
        Err(_) => disk.remove(&path).await.map(|()| false),
    }
}

impl FileStore {
    /// Brings the record up to date, and includes the segment that the caller will delete. The caller holds `seal_lock`.
    pub(crate) async fn record_deletions(&self, next: Option<SegmentId>) -> Result<(), StorageError> {
        let ranges = uncovered(self.shared.catalog.lock().slot_ranges_except(next));
        let is_current = self.recorded_deletions.lock().take().as_ref() == Some(&ranges);
        let failed = |error| {
            StorageError::no_response(format!(
                "cannot write {}: {error}",
                self.shared.folder.join(DELETIONS_FILE).display()
            ))
        };
        if is_current || write(&*self.shared.disk, &self.shared.folder, &ranges).await.map_err(failed)? {
            *self.recorded_deletions.lock() = Some(ranges);
        }
        Ok(())
    }
}

#[test]
fn nested_and_adjacent_ranges_leave_no_gap() {
    let slots =
        |ranges: &[Range<u64>]| Vec::from_iter(ranges.iter().map(|range| Slot(range.start)..Slot(range.end)));
    assert_eq!(uncovered(slots(&[20..20, 3..9, 4..5, 9..12])), slots(&[0..3, 12..20]));
}
