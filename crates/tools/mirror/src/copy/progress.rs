//! What a broker's tasks of one mirror share: how far each partition is, and the throttle.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use klamm_broker::mirror::Host;
use klamm_env::Clock;
use klamm_model::{Offset, PartitionId};
use parking_lot::Mutex;

use crate::peer::{Ends, Report};

/// What is known of a partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Seen {
    pub(super) source_end: Option<Offset>,
    /// Whether the source is known to have what was copied.
    pub(super) is_confirmed: bool,
    pub(super) copied_bytes: u64,
    /// Whether the source has deleted records before they were copied.
    pub(super) has_lost: bool,
    /// What holds it up.
    pub(super) error: Option<String>,
    /// Why it can't go on.
    pub(super) failure: Option<String>,
}

/// The partitions that this broker copies.
#[derive(Default)]
pub(crate) struct Progress {
    partitions: Mutex<BTreeMap<PartitionId, Seen>>,
    copied_bytes: AtomicU64,
}

impl Progress {
    /// These are the partitions from now on.
    pub(super) fn set_partitions(&self, ids: impl Iterator<Item = PartitionId>) {
        let mut partitions = self.partitions.lock();
        *partitions = ids.map(|id| (id, partitions.remove(&id).unwrap_or_default())).collect();
    }

    pub(super) fn update(&self, id: PartitionId, change: impl FnOnce(&mut Seen)) {
        self.partitions.lock().get_mut(&id).map(change);
    }

    pub(super) fn has_failed(&self, id: PartitionId) -> bool {
        self.partitions.lock().get(&id).is_some_and(|seen| seen.failure.is_some())
    }

    pub(super) fn count(&self, id: PartitionId, bytes: usize) {
        self.update(id, |seen| seen.copied_bytes += bytes as u64);
        self.copied_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn report(&self, host: &Host) -> Report {
        let (image, partitions) = (host.image(), self.partitions.lock().clone());
        let mut report = Report { copied_bytes: self.copied_bytes.load(Relaxed), ..Report::default() };
        for (id, seen) in partitions {
            let Some((topic, offsets)) = image.topic(id.topic).zip(host.offsets(id)) else { continue };
            let of_topic = report.topics.entry(topic.name.to_string()).or_default();
            of_topic.id = id.topic.0;
            of_topic.confirmed += usize::from(seen.is_confirmed);
            of_topic.has_lost |= seen.has_lost;
            of_topic.copied_bytes += seen.copied_bytes;
            if let Some(source_end) = seen.source_end {
                of_topic.partitions += 1;
                of_topic.lag += (source_end - offsets.end).max(0).unsigned_abs();
            }
            let named = |why: String| format!("partition {}: {why}", id.index);
            of_topic.error = of_topic.error.take().or(seen.error.map(named));
            of_topic.failure = of_topic.failure.take().or(seen.failure.map(named));
        }
        report
    }

    pub(crate) fn source_ends(&self, host: &Host) -> Ends {
        let (image, mut ends) = (host.image(), Ends::new());
        for (id, seen) in self.partitions.lock().iter() {
            if let Some((topic, end)) = image.topic(id.topic).zip(seen.source_end) {
                ends.entry(topic.name.to_string()).or_default().insert(id.index, end);
            }
        }
        ends
    }
}

/// Limits the bytes per second that this broker copies.
pub(crate) struct Throttle {
    /// Zero for no limit.
    rate: AtomicU64,
    /// When all bytes so far are paid for, by the monotonic clock.
    paid_at: Mutex<Duration>,
}

impl Throttle {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self { rate: AtomicU64::new(rate.map_or(0, |rate| rate.max(1))), paid_at: Mutex::default() }
    }

    /// Gives a throttled mirror another share.
    pub(crate) fn set(&self, rate: u64) {
        if self.rate.load(Relaxed) > 0 {
            self.rate.store(rate.max(1), Relaxed);
        }
    }

    /// The size of a response that takes a quarter of a second.
    pub(super) fn bytes_max(&self) -> usize {
        match self.rate.load(Relaxed) {
            0 => usize::MAX,
            rate => usize::try_from(rate / 4).unwrap_or(usize::MAX).max(1024),
        }
    }

    /// Waits until bytes that were asked for at `began` may be appended.
    pub(super) async fn pass(&self, bytes: usize, began: Duration, clock: &dyn Clock) {
        let rate = self.rate.load(Relaxed);
        if rate == 0 || bytes == 0 {
            return;
        }
        let due = {
            let mut paid_at = self.paid_at.lock();
            *paid_at = began.max(*paid_at) + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *paid_at
        };
        tokio::time::sleep(due.saturating_sub(clock.monotonic())).await;
    }
}
