//! Decides when a partition is compacted: by its dirty ratio, by `max.compaction.lag.ms` (KIP-354), or because tombstones have
//! expired (KIP-534). None of these needs a further write. Nothing here is persisted: a new owner reads it from the log.

use std::{cmp::Reverse, sync::Arc};

use klamm_cluster::Topic;
use klamm_model::Offset;
use klamm_records::BatchHeader;
use klamm_shard::{PartitionView, Partitions};

use crate::LogConfig;

/// The default of `segment.ms`.
const SEGMENT_MS: i64 = 7 * 86_400_000;

/// Why a partition is compacted, in the order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// It has uncompacted records from this time, which is longer ago than `max.compaction.lag.ms`.
    Lag(i64),
    /// So many thousandths of it are new.
    Ratio(Reverse<u32>),
    /// Tombstones may have expired.
    Tombstones,
}

/// The deadlines of a compacted partition. Times are of the wall clock.
pub(super) struct Schedule {
    pub(super) view: Arc<PartitionView>,
    pub(super) log: LogConfig,
    /// When the first tombstone expires; `i64::MIN` until the log was searched for them.
    pub(super) horizon_ms: i64,
    topic: Arc<Topic>,
    /// The first offset that is not compacted, and its time. Known only for topics with `max.compaction.lag.ms`.
    first_dirty: Option<(Offset, i64)>,
    /// The first offset that is not sealed, and when it was first seen.
    first_unsealed: Option<(Offset, i64)>,
    fork_is_reported: bool,
}

impl Schedule {
    /// Keeps the known deadlines, unless the shard was loaded again.
    pub(super) fn renew(
        known: Option<Self>,
        view: Arc<PartitionView>,
        topic: Arc<Topic>,
        log: LogConfig,
    ) -> Self {
        match known.filter(|known| Arc::ptr_eq(&known.view, &view)) {
            Some(known) => Self { topic, log, ..known },
            None => Self {
                view,
                log,
                horizon_ms: i64::MIN,
                topic,
                first_dirty: None,
                first_unsealed: None,
                fork_is_reported: false,
            },
        }
    }

    /// Notes new records. Reads one batch after each compaction.
    pub(super) async fn observe(&mut self, partitions: &Partitions, now_ms: i64) {
        let (stable_end, dirt) = (self.view.watermarks().last_stable_offset, self.view.dirt());
        let known = self.first_unsealed.filter(|(offset, _)| *offset == dirt.sealed_end);
        self.first_unsealed = known.or((dirt.sealed_end < stable_end).then_some((dirt.sealed_end, now_ms)));
        self.first_dirty = self.first_dirty.filter(|(offset, _)| *offset == dirt.compacted);
        if self.first_dirty.is_some()
            || dirt.compacted >= stable_end
            || self.log.compaction_lag_max_ms == i64::MAX
        {
            return;
        }
        // An extent has the time of its youngest batch only. Compaction reports a batch that can't be read.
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

    /// Whether the journal's active file has to be sealed, since only segments are compacted.
    pub(super) fn needs_roll(&self, now_ms: i64) -> bool {
        let Some((_, since_ms)) = self.first_unsealed else { return false };
        let configured = self.topic.configs.get("segment.ms").and_then(|value| value.trim().parse().ok());
        now_ms.saturating_sub(since_ms) >= configured.unwrap_or(SEGMENT_MS)
            || self.overdue_since(now_ms).is_some()
    }

    pub(super) fn has_expired_tombstones(&self, now_ms: i64) -> bool {
        // A log start that passed the compacted part may lie within a batch whose keys were never learned.
        now_ms >= self.horizon_ms && self.view.dirt().compacted > self.view.watermarks().log_start
    }

    pub(super) fn due(&self, now_ms: i64) -> Option<Due> {
        let dirt = self.view.dirt();
        match self.overdue_since(now_ms) {
            Some(since_ms) if dirt.dirty_bytes > 0 => Some(Due::Lag(since_ms)),
            _ if dirt.ratio() > self.log.dirty_ratio_min => {
                Some(Due::Ratio(Reverse((dirt.ratio() * 1000.0) as u32)))
            }
            _ => self.has_expired_tombstones(now_ms).then_some(Due::Tombstones),
        }
    }

    /// Warns once that compaction is due and can't run.
    pub(super) fn report_fork(&mut self) {
        if !std::mem::replace(&mut self.fork_is_reported, true) {
            tracing::warn!(topic = %self.topic.name, partition = self.view.id.index,
                "a partition is not compacted while a fork shares its records; delete or move the fork or its source");
        }
    }
}
