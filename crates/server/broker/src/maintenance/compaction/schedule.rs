//! Decides when a partition is compacted: by its dirty ratio, by `max.compaction.lag.ms` (KIP-354), or because tombstones have expired
//! (KIP-534). Each of these also triggers on a partition that receives no further writes. Schedules are not persisted: a new owner derives
//! them from the log.

use std::{cmp::Reverse, sync::Arc};

use klamm_cluster::Topic;
use klamm_model::Offset;
use klamm_records::BatchHeader;
use klamm_shard::{PartitionView, Partitions};

use crate::LogConfig;

/// The default of `segment.ms`.
const DEFAULT_SEGMENT_MS: i64 = 7 * 86_400_000;

/// The reason why a partition is due for compaction. The most urgent reason sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CompactionTrigger {
    /// The oldest uncompacted record has this timestamp, which is older than `max.compaction.lag.ms` allows.
    Lag(i64),
    /// The partition's dirty ratio, in thousandths, exceeds the configured minimum.
    Ratio(Reverse<u32>),
    /// Tombstones may have expired.
    Tombstones,
}

/// The compaction deadlines of one partition. All times are wall-clock milliseconds.
pub(super) struct CompactionSchedule {
    pub(super) view: Arc<PartitionView>,
    pub(super) log: LogConfig,
    /// The time at which the first tombstone expires; `i64::MIN` until the log has been searched for tombstones.
    pub(super) horizon_ms: i64,
    pub(super) topic: Arc<Topic>,
    /// The first uncompacted offset and its timestamp. Tracked only for topics with `max.compaction.lag.ms`.
    first_dirty: Option<(Offset, i64)>,
    /// The first offset that is not in a segment yet, and the time when this schedule first saw it.
    first_unsealed: Option<(Offset, i64)>,
}

impl CompactionSchedule {
    /// Returns the schedule for the next round. It inherits the deadlines of `previous`, unless the shard has been reloaded since.
    pub(super) fn for_next_round(
        previous: Option<Self>,
        view: Arc<PartitionView>,
        topic: Arc<Topic>,
        log: LogConfig,
    ) -> Self {
        match previous.filter(|previous| Arc::ptr_eq(&previous.view, &view)) {
            Some(previous) => Self { topic, log, ..previous },
            None => Self { view, log, horizon_ms: i64::MIN, topic, first_dirty: None, first_unsealed: None },
        }
    }

    /// Updates the first unsealed offset and the first dirty offset. After each compaction, this reads one batch to get its timestamp.
    pub(super) async fn update_offsets(&mut self, partitions: &Partitions, now_ms: i64) {
        let (stable_end, dirt) = (self.view.watermarks().last_stable_offset, self.view.dirty_stats());
        let known = self.first_unsealed.filter(|(offset, _)| *offset == dirt.sealed_end);
        self.first_unsealed = known.or((dirt.sealed_end < stable_end).then_some((dirt.sealed_end, now_ms)));
        self.first_dirty = self.first_dirty.filter(|(offset, _)| *offset == dirt.compacted);
        if self.first_dirty.is_some()
            || dirt.compacted >= stable_end
            || self.log.compaction_lag_max_ms == i64::MAX
        {
            return;
        }
        // An extent stores only the timestamp of its newest batch, so read the batch itself. Read errors are left for compaction to report.
        let first = partitions.read(&self.view, dirt.compacted, 0, true).await.unwrap_or_default();
        let header = first.pieces.first().and_then(|head| BatchHeader::parse(head.first_chunk()?).ok());
        let timestamp = header.map(|header| header.max_timestamp).filter(|timestamp| *timestamp >= 0);
        // A timestamp in the future does not postpone compaction.
        let since_ms = timestamp.into_iter().chain(dirt.dirty_since_ms).fold(now_ms, i64::min);
        self.first_dirty = Some((dirt.compacted, since_ms));
    }

    fn overdue_since(&self, now_ms: i64) -> Option<i64> {
        let (_, since_ms) = self.first_dirty?;
        (now_ms.saturating_sub(since_ms) >= self.log.compaction_lag_max_ms).then_some(since_ms)
    }

    /// Returns true if the journal's active file must be sealed, because only segments can be compacted.
    pub(super) fn needs_journal_roll(&self, now_ms: i64) -> bool {
        let Some((_, since_ms)) = self.first_unsealed else { return false };
        let segment_ms = self.topic.configs.get("segment.ms").and_then(|value| value.trim().parse().ok());
        now_ms.saturating_sub(since_ms) >= segment_ms.unwrap_or(DEFAULT_SEGMENT_MS)
            || self.overdue_since(now_ms).is_some()
    }

    pub(super) fn has_expired_tombstones(&self, now_ms: i64) -> bool {
        // If the log start offset has passed the compacted range, it may lie inside a batch whose keys were never in an offset map.
        now_ms >= self.horizon_ms && self.view.dirty_stats().compacted > self.view.watermarks().log_start
    }

    pub(super) fn due(&self, now_ms: i64) -> Option<CompactionTrigger> {
        let dirt = self.view.dirty_stats();
        match self.overdue_since(now_ms) {
            Some(since_ms) if dirt.dirty_bytes > 0 => Some(CompactionTrigger::Lag(since_ms)),
            _ if dirt.ratio() > self.log.dirty_ratio_min => {
                Some(CompactionTrigger::Ratio(Reverse((dirt.ratio() * 1000.0) as u32)))
            }
            _ => self.has_expired_tombstones(now_ms).then_some(CompactionTrigger::Tombstones),
        }
    }
}
