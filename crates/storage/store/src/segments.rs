//! Segments: sealed parts of a journal, with an index sorted by (partition, offset).
//!
//! Contract: a segment never changes, and its extents name every batch of its slots. State names slots and
//! offsets, never positions. So the positions here are an index of this replica that can be rebuilt.
//!
//! A carrier writes its journal into *files* (or groups of entries). [`Segments::roll`] begins the next file.
//! A complete and durable file is sealed: it gets its index and is a segment from then on. Only
//! [`Segments::merge`] rewrites segments. It leaves out what nobody needs any more.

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
    BatchCheck, BatchTime, ExtentList, Key, ManifestEntry, ManifestStream, Merge, SpacePressure, Value,
};

/// A segment's name within its shard. A name is never used for other bytes: whoever holds a place in a segment that was
/// replaced is told that it is gone, and looks again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SegmentId {
    /// The first of its slots.
    pub first: Slot,
    /// 0 for a sealed file; one more than its newest input for a merged segment.
    pub generation: u32,
}

impl SegmentId {
    /// The segment that the file from this slot on becomes.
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

/// Where the bytes of a batch are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// In the payload of a journal entry, from this byte on.
    Journal {
        /// The entry.
        key: Key,
        /// The first byte within the payload.
        at: u32,
    },
    /// In a segment; the position means something to its store only.
    Segment {
        /// The segment.
        id: SegmentId,
        /// The store's own position.
        position: u64,
    },
}

/// A stored batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchAt {
    /// The first offset.
    pub base_offset: Offset,
    /// The last offset.
    pub last_offset: Offset,
    /// What it is found by, and what its age counts from.
    pub time: BatchTime,
    /// Where its bytes are.
    pub place: Place,
    /// How many bytes it has.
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
    /// The time that the age of its youngest batch counts from, in milliseconds; None if no batch says it.
    pub age_from_ms: Option<i64>,
    /// The bytes of its batches.
    pub bytes: u64,
    /// The number of its batches.
    pub batches: u32,
    /// Where the index of its batches is; means something to its store only.
    pub index_at: u64,
}

/// A segment as the shard sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Its name.
    pub id: SegmentId,
    /// The slots that it holds.
    pub slots: Range<Slot>,
    /// Its bytes in the store.
    pub bytes: u64,
    /// Its contents, sorted by partition.
    pub extents: Vec<Extent>,
}

/// A [`SegmentInfo`] whose extents are compressed. Clones share them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CompressedSegment {
    /// Its name.
    pub id: SegmentId,
    /// The slots that it holds.
    pub slots: Range<Slot>,
    /// Its bytes in the store.
    pub bytes: u64,
    /// Its contents, sorted by partition.
    pub extents: ExtentList,
}

impl CompressedSegment {
    /// Compresses a segment's extents.
    pub fn new(info: &SegmentInfo) -> Self {
        let extents = ExtentList::of_segment(info.id, &info.extents);
        Self { id: info.id, slots: info.slots.clone(), bytes: info.bytes, extents }
    }

    /// What it was made of.
    pub fn decompress(&self) -> SegmentInfo {
        let extents = self.extents.iter().map(|(_, extent)| extent).collect();
        SegmentInfo { id: self.id, slots: self.slots.clone(), bytes: self.bytes, extents }
    }
}

/// Why a segment could not be written or read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    /// Bytes that are not what was written, or that a later release wrote ([`Segments::is_newer`]).
    #[error("segment {id} {}: {what}", crate::newer::verdict(.what))]
    Damaged {
        /// The segment.
        id: SegmentId,
        /// What was found.
        what: String,
    },
    /// Deleted meanwhile.
    #[error("segment {0} is gone")]
    Gone(SegmentId),
    /// There is no space for it now. Nothing changed.
    #[error("there is no space: {0}")]
    Full(String),
    /// The store did not do it.
    #[error("the store did not respond: {0}")]
    Io(String),
}

impl SegmentError {
    /// True if this error of `segments` reports damage, which may be healed, and not data of a later release.
    pub fn is_damage(&self, segments: &dyn Segments) -> bool {
        matches!(self, Self::Damaged { id, .. } if !segments.is_newer(*id))
    }
}

/// What is kept of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keep {
    /// Batches that are older than this time go, in milliseconds (now less `retention.ms`); None for no limit.
    pub since_ms: Option<i64>,
    /// Never less than this many bytes stay because of their size (`retention.bytes`); None for no limit.
    pub bytes: Option<u64>,
}

/// What is kept of each partition; None for nothing.
pub type KeepOf<'a> = dyn Fn(PartitionId) -> Option<Keep> + Send + Sync + 'a;

/// How segments come to a far store.
#[derive(Clone, Copy)]
pub struct Tiering<'a> {
    /// The cluster's id: two of them can't share the far store's names.
    pub cluster: [u8; 16],
    /// What of each partition stays in the near store.
    pub keep: &'a KeepOf<'a>,
    /// Says whether a batch is whole.
    pub check: BatchCheck,
}

/// What a shard has in its stores beside the journal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageCheck {
    /// How many segments are named.
    pub segments: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Values that are named and are not there: their records are lost.
    pub missing: Vec<String>,
    /// Values that nothing names: an earlier owner did not finish them. The next checkpoint of a new owner removes them.
    pub left_over: Vec<String>,
}

/// The files of a shard's journal and what they become.
#[async_trait]
pub trait Segments: Send + Sync + 'static {
    /// An owner begins in this epoch. The journal begins at `head`; `manifest` is what the checkpoint there remembers of the
    /// segments. Before that call nothing else is asked.
    async fn begin(
        &self,
        epoch: Epoch,
        head: Slot,
        manifest: Vec<(Bytes, Bytes)>,
    ) -> Result<(), SegmentError> {
        let _ = (epoch, head, manifest);
        Ok(())
    }
    /// [`Segments::begin`] with a manifest that need not be in memory at once. Nothing changes if the stream fails.
    async fn begin_streamed(
        &self,
        epoch: Epoch,
        head: Slot,
        mut manifest: ManifestStream<'_>,
    ) -> Result<(), SegmentError> {
        let mut all = Vec::new();
        while let Some(pairs) = manifest.try_next().await? {
            all.extend(pairs);
        }
        self.begin(epoch, head, all).await
    }
    /// [`Segments::begin`] for a reader that has begun with an earlier checkpoint. The later one's manifest is that one without the
    /// pairs whose keys are in `removed` (sorted and disjoint), and with `added`. False if the store needs the whole manifest;
    /// nothing changes then, nor after an error.
    fn update_manifest(
        &self,
        head: Slot,
        removed: &[RangeInclusive<Bytes>],
        added: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, SegmentError> {
        let _ = (head, removed, added);
        Ok(false)
    }
    /// What a checkpoint up to `end` has to remember of the segments, as sorted pairs. Nothing where the store finds its
    /// segments by itself.
    fn manifest(&self, end: Slot) -> Vec<(Bytes, Bytes)> {
        let _ = end;
        Vec::new()
    }
    /// [`Segments::manifest`] with values that are encoded on demand. A checkpoint calls one of the two.
    fn manifest_entries(&self, end: Slot) -> Vec<Arc<dyn ManifestEntry>> {
        self.manifest(end).into_iter().map(|pair| Arc::new(pair) as Arc<dyn ManifestEntry>).collect()
    }
    /// The journal begins at the checkpoint up to `end` now: nobody will begin from an earlier one.
    fn head_moved(&self, end: Slot) {
        let _ = end;
    }
    /// Compares what is named with what is there.
    async fn check(&self) -> Result<StorageCheck, SegmentError> {
        let segments = self.list_compressed().await?;
        let bytes = segments.iter().map(|info| info.bytes).sum();
        Ok(StorageCheck { segments: segments.len(), bytes, ..StorageCheck::default() })
    }
    /// [`Segments::check`], where these segments (sorted) have no live records and may be deleted already.
    async fn check_except(&self, dead: &[SegmentId]) -> Result<StorageCheck, SegmentError> {
        let _ = dead;
        self.check().await
    }
    /// Removes what earlier owners left unfinished. Call it after a checkpoint of this owner became the head.
    async fn sweep(&self) -> Result<(), SegmentError> {
        Ok(())
    }
    /// Copies segments to the far store, if there are two, and removes from the near one what nobody wants there.
    async fn tier(&self, tiering: Tiering<'_>) -> Result<(), SegmentError> {
        let _ = tiering;
        Ok(())
    }
    /// True if a [`SegmentError::Damaged`] for this segment was caused by an index of a later release. It must not be healed.
    fn is_newer(&self, id: SegmentId) -> bool {
        let _ = id;
        false
    }
    /// Bytes of a segment were found damaged: has another copy take its place, if the store keeps several. Whether it did.
    async fn heal(&self, id: SegmentId) -> Result<bool, SegmentError> {
        let _ = id;
        Ok(false)
    }
    /// [`Segments::heal`] after a read of this batch failed. Of a multipart segment, `heal` covers the index only, and this also the
    /// batch's part.
    async fn heal_batch(&self, id: SegmentId, batch: &BatchAt) -> Result<bool, SegmentError> {
        let _ = batch;
        self.heal(id).await
    }
    /// Some while the store's disks are short of space.
    fn pressure(&self) -> Option<SpacePressure> {
        None
    }

    /// Bytes in the active file.
    fn active_bytes(&self) -> u64;
    /// Makes room for appends of so many bytes before they are decided. None where there is room already, or where the disk
    /// is known to be full. Afterwards [`Segments::room`] knows whether they fit.
    fn make_room(&self, bytes: u64) -> Option<BoxFuture<'_, ()>> {
        let _ = bytes;
        None
    }
    /// Bytes that appends may still take; refuse requests that need more. Sure on a disk that is known to be full;
    /// before that, space that is being made counts.
    fn room(&self) -> u64;
    /// The same for appends that free space, or that are owed: most of what is kept for them counts. The rest is for
    /// takeovers and checkpoints, without which nothing goes on.
    fn room_owed(&self) -> u64;
    /// Entries from `at` on (no lower slot may be put afterwards, no higher one before) go to a new file. On
    /// [`SegmentError::Full`] the active file goes on; ask again later.
    async fn roll(&self, at: Slot) -> Result<(), SegmentError>;
    /// The slots of complete files that are not sealed, in order; the active file is not among them.
    fn unsealed(&self) -> Vec<Range<Slot>>;
    /// Seals the file of these slots, all of which are durable. `batches` are all of the chain's batches in it, sorted
    /// by (partition, offset), each at a `Place::Journal`. Durable when it returns.
    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, SegmentError>;
    /// All segments, sorted by id, without those that a merge replaced: no two have a slot in common. They are so until
    /// the next merge or deletion is asked for: one whose caller did not wait for its end is done, or never will be.
    async fn list(&self) -> Result<Vec<SegmentInfo>, SegmentError>;
    /// [`Segments::list`] in a fraction of the memory.
    async fn list_compressed(&self) -> Result<Vec<CompressedSegment>, SegmentError> {
        let segments = self.list().await?;
        Ok(segments.iter().map(CompressedSegment::new).collect())
    }
    /// [`Segments::list_compressed`] without these segments (sorted), whose directories need not be read.
    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, SegmentError> {
        let mut segments = self.list_compressed().await?;
        segments.retain(|info| skipped.binary_search(&info.id).is_err());
        Ok(segments)
    }
    /// The batches of an extent, sorted by offset, each at a `Place::Segment`.
    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, SegmentError>;
    /// The bytes of batches, in the given order. Neighbours are read together where that pays.
    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, SegmentError>;
    /// Whether batches lie in the order in which they were written, with partitions mixed. A fetch then passes the batches of all
    /// its partitions to one [`Segments::read`]. Otherwise it reads each partition with a call of its own, several at a time.
    fn is_interleaved(&self) -> bool {
        false
    }
    /// How many of these batches of an extent lie in the same part as the first. A fetch takes no more, so that a consumer of many
    /// partitions is done with one part before it needs the next.
    fn count_in_first_part(&self, batches: &[BatchAt]) -> usize {
        batches.len()
    }
    /// A reader will soon want the batches of this extent from an offset on. A store that is far away begins to get them.
    fn prefetch(&self, id: SegmentId, extent: &Extent, from: Offset) {
        let _ = (id, extent, from);
    }
    /// Whether [`Segments::combine`] costs less than [`Segments::merge`].
    fn can_combine(&self) -> bool {
        false
    }
    /// [`Segments::merge`] into a multipart segment (`docs/adr/0036`): one new index, over the stored values of the inputs. Only a
    /// value with batches that are not needed is written again. It needs [`klamm_model::FormatLevel::MULTIPART_SEGMENTS`].
    async fn combine(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError> {
        self.merge(merge).await
    }
    /// Merges neighbouring segments into one that contains only the batches that are still needed. The
    /// journal must no longer need any of their slots. The new segment is durable when this returns. The
    /// inputs stay readable until they are deleted. If no batch is needed, nothing is written, and the result
    /// is None. A crash before the end leaves only the inputs. A crash after it leaves the merged segment.
    async fn merge(&self, merge: &Merge) -> Result<Option<SegmentInfo>, SegmentError>;
    /// Segments that a merge replaced, which are to be deleted once nobody is sent to them any more.
    fn replaced(&self) -> Vec<SegmentId>;
    /// Deletes a segment, none of whose slots the journal needs any more.
    async fn delete(&self, id: SegmentId) -> Result<(), SegmentError>;
}

impl BatchAt {
    /// The segment of a sealed batch.
    pub fn segment(&self) -> Option<SegmentId> {
        match self.place {
            Place::Segment { id, .. } => Some(id),
            Place::Journal { .. } => None,
        }
    }
}

/// Extents of sorted batches; `index_at` is the number of the extent's first batch. Shared by the stores.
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
