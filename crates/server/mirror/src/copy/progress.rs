//! The state that a broker's tasks for one mirror share: each partition's progress, and the throttle.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use klamm_broker::mirror::Host;
use klamm_env::Clock;
use klamm_model::{Offset, PartitionId};
use parking_lot::Mutex;

use crate::peer::{BrokerReport, EndOffsets};

/// The copy progress of one partition.
#[derive(Debug, Clone, Default)]
pub(super) struct PartitionProgress {
    pub(super) source_end: Option<Offset>,
    /// True once the source's log is known to match the copied records.
    pub(super) is_confirmed: bool,
    pub(super) copied_bytes: u64,
    /// True if the source deleted records before they were copied.
    pub(super) has_lost: bool,
    /// The last throttle time from the partition's leader at the source, if it is recent.
    pub(super) source_throttle_time_ms: Option<u32>,
    /// The transient error that currently stalls the partition.
    pub(super) error: Option<String>,
    /// The permanent error that stopped the partition.
    pub(super) failure: Option<String>,
}

/// The progress of all partitions that this broker copies for a mirror.
#[derive(Default)]
pub(crate) struct Progress {
    partitions: Mutex<BTreeMap<PartitionId, PartitionProgress>>,
    copied_bytes: AtomicU64,
}

impl Progress {
    /// Replaces the set of tracked partitions, keeping the progress of those that remain.
    pub(super) fn set_partitions(&self, ids: impl Iterator<Item = PartitionId>) {
        let mut partitions = self.partitions.lock();
        *partitions = ids.map(|id| (id, partitions.remove(&id).unwrap_or_default())).collect();
    }

    pub(super) fn update(&self, id: PartitionId, change: impl FnOnce(&mut PartitionProgress)) {
        self.partitions.lock().get_mut(&id).map(change);
    }

    pub(super) fn has_failed(&self, id: PartitionId) -> bool {
        self.partitions.lock().get(&id).is_some_and(|progress| progress.failure.is_some())
    }

    pub(super) fn add_copied_bytes(&self, id: PartitionId, bytes: usize) {
        self.update(id, |progress| progress.copied_bytes += bytes as u64);
        self.copied_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn report(&self, host: &Host) -> BrokerReport {
        let (image, partitions) = (host.image(), self.partitions.lock().clone());
        let mut report =
            BrokerReport { copied_bytes: self.copied_bytes.load(Relaxed), ..BrokerReport::default() };
        for (id, progress) in partitions {
            let Some((topic, offsets)) = image.topic(id.topic).zip(host.offsets(id)) else { continue };
            report.source_throttle_time_ms =
                report.source_throttle_time_ms.max(progress.source_throttle_time_ms);
            let topic_report = report.topics.entry(topic.name.to_string()).or_default();
            topic_report.id = id.topic.0;
            topic_report.confirmed += usize::from(progress.is_confirmed);
            topic_report.has_lost |= progress.has_lost;
            topic_report.copied_bytes += progress.copied_bytes;
            if let Some(source_end) = progress.source_end {
                topic_report.partitions += 1;
                topic_report.lag += (source_end - offsets.end).max(0).unsigned_abs();
            }
            let with_partition = |reason: String| format!("partition {}: {reason}", id.index);
            topic_report.error = topic_report.error.take().or(progress.error.map(with_partition));
            topic_report.failure = topic_report.failure.take().or(progress.failure.map(with_partition));
        }
        report
    }

    pub(crate) fn source_end_offsets(&self, host: &Host) -> EndOffsets {
        let (image, mut ends) = (host.image(), EndOffsets::new());
        for (id, progress) in self.partitions.lock().iter() {
            if let Some((topic, end)) = image.topic(id.topic).zip(progress.source_end) {
                ends.entry(topic.name.to_string()).or_default().insert(id.index, end);
            }
        }
        ends
    }
}

/// Limits the bytes per second that this broker copies.
pub(crate) struct Throttle {
    /// The limit in bytes per second; zero for no limit.
    rate: AtomicU64,
    /// The time, on the monotonic clock, at which all bytes so far will be within the rate.
    paid_at: Mutex<Duration>,
}

impl Throttle {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self { rate: AtomicU64::new(rate.map_or(0, |rate| rate.max(1))), paid_at: Mutex::default() }
    }

    /// Sets this broker's share of the rate. Does nothing if the mirror is not throttled.
    pub(crate) fn set_rate(&self, rate: u64) {
        if self.rate.load(Relaxed) > 0 {
            self.rate.store(rate.max(1), Relaxed);
        }
    }

    /// Returns the maximum size of a fetch response: the bytes that the rate allows in a quarter of a second.
    pub(super) fn bytes_max(&self) -> usize {
        match self.rate.load(Relaxed) {
            0 => usize::MAX,
            rate => usize::try_from(rate / 4).unwrap_or(usize::MAX).max(1024),
        }
    }

    /// Waits until the rate allows appending `bytes` that were requested at `requested_at`.
    pub(super) async fn acquire(&self, bytes: usize, requested_at: Duration, clock: &dyn Clock) {
        let rate = self.rate.load(Relaxed);
        if rate == 0 || bytes == 0 {
            return;
        }
        let due = {
            let mut paid_at = self.paid_at.lock();
            *paid_at = requested_at.max(*paid_at) + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *paid_at
        };
        tokio::time::sleep(due.saturating_sub(clock.monotonic())).await;
    }
}
