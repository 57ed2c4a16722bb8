//! The internal traits for a shard's segments. [`Segments`](crate::Segments) documents their methods.

use std::{
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_model::{Epoch, Offset, PartitionId, Slot};

use super::journal::JournalStore;
use crate::{
    BatchAt, CompressedSegment, Extent, ManifestEntry, ManifestStream, Merge, SegmentError, SegmentId,
    SegmentInfo, StorageCheck, Tiering, Value, index::IndexError,
};

/// The failure of an operation that decodes an index or a manifest.
#[derive(Debug, thiserror::Error)]
pub enum SegmentStoreError {
    /// A later release wrote the data. It is intact, so nothing may repair or delete it.
    #[error("segment {id} can't be read: {what}")]
    Newer { id: SegmentId, what: String },
    /// Any other failure. Here, [`SegmentError::Damaged`] always means damage.
    #[error(transparent)]
    Other(#[from] SegmentError),
}

impl SegmentStoreError {
    /// Returns the error for an index that can't be decoded. `part` names the index, or the part of it.
    pub fn of_index(id: SegmentId, part: &str, error: &IndexError) -> Self {
        let what = format!("{part}: {error}");
        if error.is_newer() { Self::Newer { id, what } } else { SegmentError::Damaged { id, what }.into() }
    }

    /// Converts to the released error, which has one variant for damage and for data of a later release.
    pub(crate) fn into_released(self) -> SegmentError {
        match self {
            Self::Newer { id, what } => SegmentError::Damaged { id, what },
            Self::Other(error) => error,
        }
    }
}

/// Returns false for a segment in which any earlier call has found data of a later release. No part of such a segment is repaired.
pub type MayRepair<'a> = dyn Fn(SegmentId) -> bool + Sync + 'a;

/// The way in which a merge is carried out. A store without a special way treats each kind as `Copy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeKind {
    /// Copies the retained batches into a new segment.
    Copy,
    /// See [`Segments::combine`](crate::Segments::combine).
    Combine,
    /// See [`Segments::reorder`](crate::Segments::reorder).
    Reorder,
}

/// Reads indexes and batches.
pub trait SegmentRead: Send + Sync {
    fn index(
        &self,
        id: SegmentId,
        extent: &Extent,
    ) -> impl Future<Output = Result<Vec<BatchAt>, SegmentStoreError>> + Send;
    fn read(&self, batches: &[BatchAt]) -> impl Future<Output = Result<Vec<Value>, SegmentError>> + Send;
}

/// Lets fetches suit the layout of the store. Hints affect only the speed.
pub trait SegmentHints: Send + Sync {
    fn is_interleaved(&self) -> bool;
    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize;
    fn prefetch(&self, id: SegmentId, extent: &Extent, from: Offset);
    fn prefetch_scattered(&self, batches: &[BatchAt]) -> bool;
    fn read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], bytes: u64);
}

/// Divides the journal into files, and seals them.
pub trait SegmentSeal: Send + Sync {
    fn active_bytes(&self) -> u64;
    fn roll(&self, at: Slot) -> impl Future<Output = Result<(), SegmentError>> + Send;
    fn unsealed(&self) -> Vec<Range<Slot>>;
    fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> impl Future<Output = Result<SegmentInfo, SegmentError>> + Send;
}

/// Tracks which segments exist, and records them in checkpoints.
pub trait SegmentCatalog: Send + Sync {
    /// See [`Segments::begin_streamed`](crate::Segments::begin_streamed).
    fn begin(
        &self,
        epoch: Epoch,
        head: Slot,
        manifest: ManifestStream<'_>,
    ) -> impl Future<Output = Result<(), SegmentStoreError>> + Send;
    fn update_manifest(
        &self,
        head: Slot,
        removed: &[RangeInclusive<Bytes>],
        added: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, SegmentStoreError>;
    fn manifest_entries(&self, end: Slot) -> Vec<Arc<dyn ManifestEntry>>;
    fn head_moved(&self, end: Slot);
    fn list_except(
        &self,
        skipped: &[SegmentId],
    ) -> impl Future<Output = Result<Vec<CompressedSegment>, SegmentStoreError>> + Send;
}

/// Rewrites and deletes segments.
pub trait SegmentMerge: Send + Sync {
    fn can_combine(&self) -> bool;
    fn next_unsorted(
        &self,
        slots: Range<Slot>,
    ) -> impl Future<Output = Result<Option<SegmentInfo>, SegmentStoreError>> + Send;
    /// See [`Segments::merge`](crate::Segments::merge). A store with replicas repairs a damaged input, if `may_repair` allows it.
    fn merge(
        &self,
        merge: &Merge,
        kind: MergeKind,
        may_repair: &MayRepair<'_>,
    ) -> impl Future<Output = Result<Option<SegmentInfo>, SegmentStoreError>> + Send;
    fn replaced(&self) -> Vec<SegmentId>;
    /// See [`Segments::delete`](crate::Segments::delete).
    fn delete_segment(&self, id: SegmentId) -> impl Future<Output = Result<(), SegmentError>> + Send;
}

/// Checks, repairs and moves the stored data.
pub trait SegmentMaintain: Send + Sync {
    fn check_except(
        &self,
        dead: &[SegmentId],
    ) -> impl Future<Output = Result<StorageCheck, SegmentStoreError>> + Send;
    fn sweep(&self) -> impl Future<Output = Result<(), SegmentError>> + Send;
    fn tier(&self, tiering: Tiering<'_>) -> impl Future<Output = Result<(), SegmentStoreError>> + Send;
    /// Replaces a damaged segment with another replica of it, and returns true if it did. Of a multipart segment, it replaces only the
    /// index, and the part that holds `batch`.
    fn heal(
        &self,
        id: SegmentId,
        batch: Option<&BatchAt>,
    ) -> impl Future<Output = Result<bool, SegmentError>> + Send;
}

/// Reserves disk space for appends.
pub trait SegmentSpace: Send + Sync {
    fn make_room(&self, bytes: u64) -> Option<BoxFuture<'_, ()>>;
    fn room(&self) -> u64;
    fn room_owed(&self) -> u64;
}

/// A store with a journal, and all operations on the segments that are sealed from it.
pub trait SegmentStore:
    JournalStore
    + SegmentRead
    + SegmentHints
    + SegmentSeal
    + SegmentCatalog
    + SegmentMerge
    + SegmentMaintain
    + SegmentSpace
{
}

impl<S> SegmentStore for S where
    S: JournalStore
        + SegmentRead
        + SegmentHints
        + SegmentSeal
        + SegmentCatalog
        + SegmentMerge
        + SegmentMaintain
        + SegmentSpace
{
}
