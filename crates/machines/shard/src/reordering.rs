//! Chooses the cold segments of a local shard that are worth sorting by partition, and hands them to the shard's cleaner
//! (`docs/adr/0071`). Each segment is judged once, oldest first, and again when replays begin.
//! No state has to survive a restart: a sorted segment has a new id.

mod rules;

use std::time::Duration;

use klamm_model::Slot;
use klamm_partition::Partitions as Machine;
use klamm_store::{Extent, Item, KeepOf, SegmentInfo, StorageError};
use tokio::sync::oneshot;

use self::rules::ColdHorizon;
use crate::{
    Partitions, Shard, ShardState,
    handle::ReorderRequest,
    partitions::scatter::{SCATTERED_RUNS_MIN, SEQUENTIAL_RUN_BYTES, byte_range, is_scattered},
};

/// A segment is skipped after this many failures, so that it does not block the later ones.
const ATTEMPTS_MAX: u32 = 3;
/// A shard counts as replayed for this long after a fetch has gathered cold batches from scattered places.
const REPLAYED_FOR: Duration = Duration::from_hours(24);

/// The progress of reordering in one shard.
#[derive(Debug)]
pub struct Reorderer {
    age: Duration,
    horizon: ColdHorizon,
    /// All segments that start below this slot have been judged.
    next: Slot,
    failures: u32,
    replayed_until: Duration,
}

impl Reorderer {
    /// Creates a reorderer for the segments that have existed for `age`, counted from its first step at the earliest.
    pub fn new(age: Duration) -> Self {
        Self {
            age,
            horizon: ColdHorizon::default(),
            next: Slot(0),
            failures: 0,
            replayed_until: Duration::ZERO,
        }
    }

    /// Returns true if consumers have recently replayed cold partitions of the shard in small reads. `now` is the monotonic time.
    pub fn is_replayed(&mut self, partitions: &Partitions, now: Duration) -> bool {
        if partitions.take_scattered_read().is_some_and(|slot| slot < self.horizon.cold_below()) {
            if now >= self.replayed_until {
                (self.next, self.failures) = (Slot(0), 0);
            }
            self.replayed_until = now + REPLAYED_FOR;
        }
        now < self.replayed_until
    }

    /// Judges the next cold segment, and waits until it is sorted if that pays. Only records within the limits of `keep` count as a
    /// gain. `now` is the monotonic time. Returns false if no segment is due, or after a failure that a later step retries.
    pub async fn step(
        &mut self,
        shard: &Shard<Machine>,
        partitions: &Partitions,
        now: Duration,
        keep: &KeepOf<'_>,
    ) -> bool {
        // The view of a shard that is loading lacks extents, so its segments would be misjudged.
        if !matches!(shard.state(), ShardState::Serving(_)) {
            return false;
        }
        let cold_below = self.horizon.advance(now, shard.durable(), self.age);
        let segment = match partitions.segment_store().next_unsorted(self.next..cold_below).await {
            Ok(Some(segment)) => segment,
            Err(StorageError::Damaged(Item::Segment(id), _) | StorageError::TooNew(Item::Segment(id), _)) => {
                self.next = id.first.next();
                return true;
            }
            Ok(None) | Err(_) => return false,
        };
        let is_done = match is_worth_sorting(partitions, &segment, keep).await {
            Ok(true) => request_reordering(shard, &segment).await,
            Ok(false) => true,
            // Fetches and the scrub report an unreadable index.
            Err(_) => false,
        };
        self.failures += u32::from(!is_done);
        if is_done || self.failures == ATTEMPTS_MAX {
            (self.next, self.failures) = (segment.slots.end, 0);
        }
        is_done
    }
}

/// Returns true if at least half of the segment's batch bytes are in extents that are scattered, and that `keep` retains.
async fn is_worth_sorting(
    partitions: &Partitions,
    segment: &SegmentInfo,
    keep: &KeepOf<'_>,
) -> Result<bool, StorageError> {
    let bytes = total_bytes(&segment.extents);
    if !segment.extents.iter().any(|extent| may_be_scattered(extent, bytes)) {
        return Ok(false);
    }
    let mut extents = partitions.retained_extents(segment.id, keep);
    extents.retain(|extent| may_be_scattered(extent, bytes));
    if extents.is_empty() || total_bytes(&extents) * 2 < bytes {
        return Ok(false);
    }
    // The directory does not show whether the partitions were written one after another, so sample one index.
    let batches = partitions.segment_store().index(segment.id, &extents[extents.len() / 2]).await?;
    let ranges: Vec<_> = batches.iter().filter_map(byte_range).collect();
    Ok(is_scattered(&ranges))
}

/// Returns true if an extent has several small batches, and no more than half of the `segment_bytes`.
fn may_be_scattered(extent: &Extent, segment_bytes: u64) -> bool {
    let batches = u64::from(extent.batches);
    batches >= SCATTERED_RUNS_MIN
        && extent.bytes < batches * SEQUENTIAL_RUN_BYTES
        && extent.bytes * 2 <= segment_bytes
}

fn total_bytes(extents: &[Extent]) -> u64 {
    extents.iter().map(|extent| extent.bytes).sum()
}

/// Has the shard's cleaner sort a segment. Returns false if the request should be repeated.
async fn request_reordering(shard: &Shard<Machine>, segment: &SegmentInfo) -> bool {
    let (done, receiver) = oneshot::channel();
    let progress = shard.progress();
    *progress.reorder_request.lock() =
        Some(ReorderRequest { segment: segment.id, end: segment.slots.end, done });
    // The empty request wakes an idle shard.
    if shard.wait_until_durable().await.is_err() {
        return false;
    }
    tokio::select! { biased;
        result = receiver => result.is_ok(),
        () = shard.terminated() => false,
    }
}
