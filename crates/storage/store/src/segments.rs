//! Segments: sealed parts of a journal, with an index sorted by (partition, offset).
//!
//! Contract: a segment never changes, and its extents cover every batch in its slots. State machines refer only to slots and offsets, never
//! to positions. So the positions here are an index that is local to this replica and can be rebuilt.
//!
//! A carrier writes its journal into *files* (or groups of entries). [`Segments::roll`] starts the next file. A complete and durable file
//! is sealed: it gets its index and is a segment from then on. Only [`Segments::merge`] rewrites segments. It drops the batches that are no
//! longer needed.

use std::{
    fmt,
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt as _, future::BoxFuture};
use klamm_model::{Epoch, Offset, PartitionId, Slot};

use crate::{
    BatchCheck, BatchTime, ExtentList, Key, ManifestEntry, ManifestStream, Merge, MergeKind, SpacePressure,
    StorageError, Value,
};

/// The id of a segment within its shard. An id is never reused for different bytes. A reader that holds a location in a replaced segment
/// gets `StorageError::Absent`, and looks the batch up again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SegmentId {
    /// The segment's first slot.
    pub first: Slot,
    /// 0 for a sealed file; one more than its newest input for a merged segment.
    pub generation: u32,
}

impl SegmentId {
    /// Returns the id that the journal file starting at slot `first` has once it is sealed.
    pub fn sealed(first: Slot) -> Self {
        Self { first, generation: 0 }
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation {
            0 => write!(f, "{}", self.first),
            generation => write!(f, "{}, merged {generation}", self.first),
        }
    }
}

/// The location of a batch's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// In the payload of a journal entry.
    Journal {
        /// The entry's key.
        key: Key,
        /// The position of the batch's first byte within the payload.
        at: u32,
    },
    /// In a segment.
    Segment {
        /// The segment.
        id: SegmentId,
        /// The batch's position in the segment. Only the segment's store can interpret it.
        position: u64,
    },
}

/// The index entry of a stored batch: its offsets, time, location and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchAt {
    /// The first offset.
    pub base_offset: Offset,
    /// The last offset.
    pub last_offset: Offset,
    /// The batch's time, for timestamp lookups and retention.
    pub time: BatchTime,
    /// The location of the batch's bytes.
    pub place: Place,
    /// The batch's size.
    pub bytes: u32,
}

/// The batches of one partition in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The partition.
    pub partition: PartitionId,
    /// The first offset.
    pub base_offset: Offset,
    /// The last offset.
    pub last_offset: Offset,
    /// The largest timestamp, in milliseconds; -1 if there is none.
    pub max_timestamp: i64,
    /// The time from which retention measures the age of the youngest batch, in milliseconds. `None` if no batch has a known time.
    pub age_from_ms: Option<i64>,
    /// The total size of the batches.
    pub bytes: u64,
    /// The number of batches.
    pub batches: u32,
    /// The position of the extent's batch index. Only the segment's store can interpret it.
    pub index_at: u64,
}

/// The metadata of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The segment's id.
    pub id: SegmentId,
    /// The journal slots that the segment covers.
    pub slots: Range<Slot>,
    /// The segment's size in the store.
    pub bytes: u64,
    /// The segment's extents, sorted by partition.
    pub extents: Vec<Extent>,
}

/// A [`SegmentInfo`] whose extents are compressed. Clones share them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CompressedSegment {
    /// The segment's id.
    pub id: SegmentId,
    /// The journal slots that the segment covers.
    pub slots: Range<Slot>,
    /// The segment's size in the store.
    pub bytes: u64,
    /// The segment's extents, sorted by partition.
    pub extents: ExtentList,
}

impl CompressedSegment {
    /// Compresses a segment's extents.
    pub fn new(info: &SegmentInfo) -> Self {
        let extents = ExtentList::of_segment(info.id, &info.extents);
        Self { id: info.id, slots: info.slots.clone(), bytes: info.bytes, extents }
    }

    /// Returns the original `SegmentInfo`, with its extents decoded.
    pub fn decompress(&self) -> SegmentInfo {
        let extents = self.extents.iter().map(|(_, extent)| extent).collect();
        SegmentInfo { id: self.id, slots: self.slots.clone(), bytes: self.bytes, extents }
    }
}

/// The retention limits of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keep {
    /// Batches older than this time in milliseconds are dropped (the current time minus `retention.ms`). `None` means no limit.
    pub since_ms: Option<i64>,
    /// Size-based retention leaves at least this many bytes (`retention.bytes`). `None` means no limit.
    pub bytes: Option<u64>,
}

/// Returns a partition's retention limits, or `None` if none of its data is retained.
pub type KeepOf<'a> = dyn Fn(PartitionId) -> Option<Keep> + Send + Sync + 'a;

/// The parameters of tiering, which moves segments from the near store to the far store.
#[derive(Clone, Copy)]
pub struct Tiering<'a> {
    /// The cluster's id. It keeps two clusters from sharing the same blob names in the far store.
    pub cluster: [u8; 16],
    /// The retention limits of each partition in the near store.
    pub keep: &'a KeepOf<'a>,
    /// Verifies that a batch is intact.
    pub check: BatchCheck,
}

/// The result of comparing a shard's list of segments with the contents of its stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageCheck {
    /// The number of segments that the shard refers to.
    pub segments: usize,
    /// The total size of these segments.
    pub bytes: u64,
    /// Blobs that the shard refers to, but that are missing from the store. Their records are lost.
    pub missing: Vec<String>,
    /// Orphaned blobs, which an earlier owner left unfinished. A new owner removes them after a grace period.
    pub left_over: Vec<String>,
}

/// Manages a shard's journal files, and the segments into which they are sealed and merged.
#[async_trait]
pub trait Segments: Send + Sync + 'static {
    /// Initializes the store for a new owner in `epoch`. The journal starts at `head`, and `manifest` is the list of segments in the
    /// checkpoint at that slot. Must be called before any other method, and has no effect if the stream fails. A store that discovers its
    /// segments by itself reads the manifest only to report its errors.
    async fn begin(
        &self,
        epoch: Epoch,
        head: Slot,
        mut manifest: ManifestStream<'_>,
    ) -> Result<(), StorageError> {
        let _ = (epoch, head);
        while manifest.try_next().await?.is_some() {}
        Ok(())
    }
    /// Like [`Segments::begin`], for a reader that is advancing from an earlier checkpoint. The new manifest is the earlier one, minus the
    /// pairs whose keys are in `removed` (sorted and disjoint), plus `added`. Returns false if the store needs the complete manifest. Has
    /// no effect in that case, or after an error.
    fn update_manifest(
        &self,
        head: Slot,
        removed: &[RangeInclusive<Bytes>],
        added: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, StorageError> {
        let _ = (head, removed, added);
        Ok(false)
    }
    /// Returns the manifest for a checkpoint up to `end`, sorted by key. It is empty if the store discovers its segments by itself.
    fn manifest(&self, end: Slot) -> Vec<Arc<dyn ManifestEntry>> {
        let _ = end;
        Vec::new()
    }
    /// Notifies the store that the checkpoint up to `end` is now the journal's head, so no owner will recover from an earlier one.
    fn head_moved(&self, end: Slot) {
        let _ = end;
    }
    /// Compares the segments that the shard refers to with the contents of the store. It ignores the `dead` segments (sorted), which have no
    /// live records and may already be deleted.
    async fn check(&self, dead: &[SegmentId]) -> Result<StorageCheck, StorageError> {
        let _ = dead;
        let segments = self.list_except(&[]).await?;
        let bytes = segments.iter().map(|info| info.bytes).sum();
        Ok(StorageCheck { segments: segments.len(), bytes, ..StorageCheck::default() })
    }
    /// Deletes the orphaned data that earlier owners left unfinished. Call it after a checkpoint of this owner has become the head.
    async fn sweep(&self) -> Result<(), StorageError> {
        Ok(())
    }
    /// If the store is tiered, copies segments to the far store, and removes those past their local retention from the near store.
    async fn tier(&self, tiering: Tiering<'_>) -> Result<(), StorageError> {
        let _ = tiering;
        Ok(())
    }
    /// Replaces a damaged segment with another replica of it, if the store has several, and returns true if it did. Of a multipart segment,
    /// it replaces only the index, and the part that holds `batch`.
    async fn heal(&self, id: SegmentId, batch: Option<&BatchAt>) -> Result<bool, StorageError> {
        let _ = (id, batch);
        Ok(false)
    }
    /// Returns `Some` while the store's disks are short of space.
    fn pressure(&self) -> Option<SpacePressure> {
        None
    }

    /// Returns the size of the active journal file.
    fn active_bytes(&self) -> u64;
    /// Reserves disk space for `bytes` of appends, before their commands are decided. Returns `None` if there already is enough space, or
    /// if the disk is known to be full. After the future completes, [`Segments::room`] shows whether the appends fit.
    fn make_room(&self, bytes: u64) -> Option<BoxFuture<'_, ()>> {
        let _ = bytes;
        None
    }
    /// Returns the number of bytes that are available for appends. The caller must reject requests that need more. The number is exact once
    /// the disk is known to be full; until then, it includes space that is still being allocated.
    fn room(&self) -> u64;
    /// Like `room`, for appends that free space or that the shard is obliged to write. These may use most of the reserved space. The
    /// remainder is for takeovers and checkpoints, without which the shard can't make progress.
    fn room_owed(&self) -> u64;
    /// Starts a new journal file for the entries from slot `at` on. No lower slot may be put after this call, and no higher one before it.
    /// On [`StorageError::Full`], the active file stays in use, and the caller should retry later.
    async fn roll(&self, at: Slot) -> Result<(), StorageError>;
    /// Returns the slot ranges of the complete files that are not sealed yet, in order. The active file is not included.
    fn unsealed(&self) -> Vec<Range<Slot>>;
    /// Seals the file with these slots, all of which must be durable. `batches` lists all batches of the chain in that file, sorted by
    /// (partition, offset), each at a `Place::Journal`. The segment is durable when this returns.
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError>;
    /// Lists the segments, sorted by id, except the `skipped` ones (sorted) and those that a merge has replaced, so no two share a slot. The
    /// list stays valid until the next merge or deletion is requested: an earlier one whose caller stopped waiting has either completed or
    /// never will.
    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, StorageError>;
    /// Lists all segments with their extents decoded, which takes far more memory.
    async fn list(&self) -> Result<Vec<SegmentInfo>, StorageError> {
        Ok(self.list_except(&[]).await?.iter().map(CompressedSegment::decompress).collect())
    }
    /// Returns the batches of an extent, sorted by offset, each at a `Place::Segment`.
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError>;
    /// Reads the bytes of batches, and returns them in the given order. Adjacent batches are read together where that is faster.
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError>;
    /// Returns true if batches are stored in write order, with partitions interleaved. A fetch then passes the batches of all its
    /// partitions to one [`Segments::read`]. Otherwise it makes one call for each partition, several at a time.
    fn is_interleaved(&self) -> bool {
        false
    }
    /// Returns how many of these batches of an extent are in the same segment part as the first one. A fetch reads no more than that, so
    /// that a consumer of many partitions finishes one part before it needs the next.
    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize {
        batches.len()
    }
    /// Hints that a reader will soon request this extent's batches, starting at offset `from`. A remote store starts to load them into its
    /// cache.
    fn prefetch(&self, id: SegmentId, extent: &Extent, from: Offset) {
        let _ = (id, extent, from);
    }
    /// Hints that a reader is about to read these batches of an extent, in order. A remote store starts to load the first ones if they are
    /// scattered over several objects, and then returns true.
    fn prefetch_scattered(&self, batches: &[BatchAt]) -> bool {
        let _ = batches;
        false
    }
    /// Hints that a consumer is reading up to the batch `last`, and will continue with the next `bytes` of its partition. `extents` starts
    /// with the extent of that batch. A local disk starts to load the parts that are sorted by partition into the page cache.
    fn read_ahead(&self, last: &BatchAt, extents: &[(SegmentId, Extent)], bytes: u64) {
        let _ = (last, extents, bytes);
    }
    /// Returns the first segment within `slots` that is still in write order, and that [`MergeKind::Reorder`] can sort now. Returns `None`
    /// while the disk lacks the space, and for a store that sorts its segments by itself.
    async fn next_unsorted(&self, slots: Range<Slot>) -> Result<Option<SegmentInfo>, StorageError> {
        let _ = slots;
        Ok(None)
    }
    /// Returns true if [`MergeKind::Combine`] is cheaper than a copy.
    fn can_combine(&self) -> bool {
        false
    }
    /// Merges adjacent segments into one that contains only the batches that are still needed. The journal must no longer need any of their
    /// slots. The new segment is durable when this returns, and the inputs stay readable until they are deleted. If no batch is needed,
    /// nothing is written and the result is `None`. A crash during the merge leaves only the inputs. A crash after it leaves the merged
    /// segment. A store with replicas repairs a damaged input.
    async fn merge(&self, merge: &Merge, kind: MergeKind) -> Result<Option<SegmentInfo>, StorageError>;
    /// Returns the segments that merges have replaced. The caller deletes them once no reader is directed to them.
    fn replaced(&self) -> Vec<SegmentId>;
    /// Deletes a segment. The journal must no longer need any of its slots.
    async fn delete(&self, id: SegmentId) -> Result<(), StorageError>;
}

impl BatchAt {
    /// Returns the segment that holds the batch, or `None` if the batch is still in the journal.
    pub fn segment(&self) -> Option<SegmentId> {
        match self.place {
            Place::Segment { id, .. } => Some(id),
            Place::Journal { .. } => None,
        }
    }
}

/// Groups batches, sorted by partition and offset, into extents. Each extent's `index_at` is the index of its first batch in `batches`.
pub fn extents(batches: &[(PartitionId, BatchAt)]) -> Vec<Extent> {
    let mut extents: Vec<Extent> = Vec::new();
    for (number, (partition, batch)) in batches.iter().enumerate() {
        match extents.last_mut() {
            Some(extent) if extent.partition == *partition => {
                assert!(batch.base_offset > extent.last_offset, "batches are sorted and do not overlap");
                extent.last_offset = batch.last_offset;
                extent.max_timestamp = extent.max_timestamp.max(batch.time.max_timestamp());
                extent.age_from_ms = extent.age_from_ms.max(batch.time.age_from_ms());
                extent.bytes += u64::from(batch.bytes);
                extent.batches += 1;
            }
            _ => extents.push(Extent {
                partition: *partition,
                base_offset: batch.base_offset,
                last_offset: batch.last_offset,
                max_timestamp: batch.time.max_timestamp(),
                age_from_ms: batch.time.age_from_ms(),
                bytes: u64::from(batch.bytes),
                batches: 1,
                index_at: number as u64,
            }),
        }
    }
    extents
}
