//! The `View` trait: the state of a shard that readers see. It receives the records of durable entries in order, and tracks where batches
//! are stored.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Machine, ReplayContext};
use klamm_model::{FormatLevel, PartitionId, Slot};
use klamm_store::{BatchAt, CompressedSegment, Key, Merge, SegmentId, SegmentInfo, SpacePressure};
use tokio::sync::Semaphore;

/// The bytes of a record that are served to readers, in at most two shared pieces.
#[derive(Debug, Clone, Default)]
pub struct ServedBytes {
    /// The first piece.
    pub first: Bytes,
    /// The second piece; empty if there is only one.
    pub second: Bytes,
}

/// A record of a journal entry, with the position of its served bytes in the entry's payload.
#[derive(Debug)]
pub struct PositionedRecord<R> {
    /// The record.
    pub record: R,
    /// The position of the record's served bytes in the entry's payload.
    pub at: u32,
    /// The record's bytes that are served to readers.
    pub served: ServedBytes,
}

/// A durable journal entry, as it is published to a view.
#[derive(Debug)]
pub struct PublishedEntry<'a, R> {
    /// The entry's key in the journal.
    pub key: Key,
    /// The slot, epoch and time with which state machines replay the entry's records.
    pub at: ReplayContext,
    /// The entry's records, in order.
    pub records: &'a [PositionedRecord<R>],
}

/// The state of a shard that readers see. The shard's task updates it with durable entries only.
pub trait View<M: Machine>: Send + 'static {
    /// Resets the view to a snapshot's state and the segments below the snapshot.
    fn restore(&mut self, machine: &M, segments: &[CompressedSegment]);
    /// Signals that loading is complete: all entries that were durable at the takeover have been published.
    fn loaded(&mut self) {}
    /// Accounts for the memory of the owner's state machine. It is called whenever that may have changed.
    fn measure(&mut self, machine: &M) {
        let _ = machine;
    }

    /// Returns the format level whose layout checkpoints may use.
    fn format_level(&self) -> FormatLevel {
        FormatLevel::FIRST
    }

    /// Applies the next durable entry.
    fn publish(&mut self, entry: PublishedEntry<'_, M::Record>);
    /// Returns the batches in these slots, sorted by partition and offset.
    fn batches(&self, slots: &Range<Slot>) -> Vec<(PartitionId, BatchAt)>;
    /// Adds a placeholder to the result of [`View::batches`] if these slots have batches of deleted partitions, so that the segment's index
    /// reveals them to erasure.
    fn mark_orphans(&self, slots: &Range<Slot>, batches: &mut Vec<(PartitionId, BatchAt)>) {
        let _ = (slots, batches);
    }
    /// Returns the size to which the active file of a local store may grow. It is at least `file_bytes`, the configured size.
    fn grown_file_bytes(&self, file_bytes: u64) -> u64 {
        file_bytes
    }
    /// Returns the bytes of unsealed entries that a remote journal may keep in memory.
    fn unsealed_bytes_max(&self) -> u64 {
        u64::MAX
    }

    /// Returns the semaphore that limits how many of the broker's shards merge segments in memory at a time.
    fn merge_permits(&self) -> Option<Arc<Semaphore>> {
        None
    }

    /// Adapts to the free disk space and the free memory. It is called before each round of cleaning.
    fn adapt_to_pressure(&mut self, pressure: Option<SpacePressure>) {
        let _ = pressure;
    }

    /// Records that a range of slots was sealed, so that their batches are now read from `segment`.
    fn sealed(&mut self, segment: &SegmentInfo);
    /// Removes and returns the segments that end at or before `below` and have no live data.
    fn take_dead(&mut self, below: Slot) -> Vec<SegmentId>;
    /// Plans a merge of segments below `below` into one of about `file_bytes`, if one is worthwhile. The caller reports the outcome with
    /// [`View::merged`] or [`View::merge_failed`], and takes no dead segments until then.
    fn plan_merge(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        let _ = (below, file_bytes);
        None
    }
    /// Applies a finished merge, so that readers use the new segment from now on. `segment` is None if the inputs had no live data.
    fn merged(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        let _ = segment;
        unreachable!("{merge:?} was not planned here");
    }
    /// Like [`View::plan_merge`], for [`klamm_store::MergeKind::Combine`]. The caller reports the outcome with [`View::combined`] or
    /// [`View::merge_failed`].
    fn plan_combination(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        let _ = (below, file_bytes);
        None
    }
    /// Like [`View::plan_merge`], for [`klamm_store::MergeKind::Reorder`]. Returns None if the segment is gone or damaged.
    fn plan_reordering(&mut self, segment: SegmentId) -> Option<Merge> {
        let _ = segment;
        None
    }
    /// Like [`View::merged`], for a combination.
    fn combined(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        self.merged(merge, segment);
    }
    /// Reports that the planned merge failed. `damaged` is the segment that caused the failure, if one did.
    fn merge_failed(&mut self, damaged: Option<SegmentId>) {
        let _ = damaged;
    }
}
