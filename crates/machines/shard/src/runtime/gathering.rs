//! Decides how long pending requests wait for others before they are written as one entry, like a producer's `linger.ms`. The caller
//! passes the time.

use std::{sync::Arc, time::Duration};

use klamm_store::Pace;
use parking_lot::Mutex;

/// Below this many bytes per interval the load is light, and an idle shard writes without lingering.
const LIGHT_LOAD_BYTES: usize = 1 << 20;

/// Counts the bytes recently written to journals that linger. A broker's partition shards share one counter, so that they start
/// lingering at the same total load as a single shard would.
#[derive(Debug, Clone, Default)]
pub struct RecentWrites(Arc<Mutex<WriteWindow>>);

/// The bytes written since the start of the current window, which lasts at most one linger interval.
#[derive(Debug, Default)]
struct WriteWindow {
    since: Duration,
    bytes: usize,
}

impl RecentWrites {
    fn is_load_light(&self, now: Duration, interval: Duration) -> bool {
        let window = self.0.lock();
        window.bytes < LIGHT_LOAD_BYTES || now.saturating_sub(window.since) >= 2 * interval
    }

    fn add(&self, bytes: usize, now: Duration, interval: Duration) {
        let mut window = self.0.lock();
        if now.saturating_sub(window.since) >= interval {
            *window = WriteWindow { since: now, bytes: 0 };
        }
        window.bytes += bytes;
    }
}

/// Tracks the size of the pending batch of requests, and decides how long it lingers before it becomes the next entry.
pub(super) struct BatchLinger {
    pace: Pace,
    bytes: usize,
    /// The monotonic time at which the last entry was written.
    last_write: Duration,
    recent: RecentWrites,
    /// True if the pending batch must not linger once no entry is in flight. See [`crate::Shard::expedite`].
    is_expedited: bool,
}

impl BatchLinger {
    pub(super) fn new(pace: Pace, recent: RecentWrites) -> Self {
        Self { pace, bytes: 0, last_write: Duration::ZERO, recent, is_expedited: false }
    }

    /// True if the batch fills an entry, so that no more requests may be received until it is written.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.pace.entry_bytes
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// Ends the linger of this batch as soon as no entry is in flight.
    pub(super) fn expedite(&mut self) {
        self.is_expedited = true;
    }

    /// Returns the remaining linger time. `is_idle` is true if no entry is in flight.
    pub(super) fn remaining_linger(&self, now: Duration, is_idle: bool) -> Duration {
        let interval = self.pace.interval;
        let skips_linger = || is_idle && (self.is_expedited || self.recent.is_load_light(now, interval));
        if interval.is_zero() || self.is_full() || skips_linger() {
            return Duration::ZERO;
        }
        interval.saturating_sub(now.saturating_sub(self.last_write))
    }

    /// Records that the batch was written, and starts the next one.
    pub(super) fn on_batch_written(&mut self, now: Duration) {
        let bytes = std::mem::take(&mut self.bytes);
        if !self.pace.interval.is_zero() {
            self.recent.add(bytes, now, self.pace.interval);
        }
        (self.last_write, self.is_expedited) = (now, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn local_journal_never_lingers() {
        let mut gathering = BatchLinger::new(Pace::LOCAL, RecentWrites::default());
        for bytes in [1, 10 << 20] {
            gathering.add(bytes);
            assert_eq!(gathering.remaining_linger(ms(5), false), ms(0));
            gathering.on_batch_written(ms(5));
        }
    }

    #[test]
    fn idle_shard_does_not_linger_under_light_load() {
        let mut gathering = BatchLinger::new(Pace::OBJECT, RecentWrites::default());
        for now in (1000..5000).step_by(60) {
            gathering.add(16 << 10);
            assert_eq!(gathering.remaining_linger(ms(now), true), ms(0));
            gathering.on_batch_written(ms(now));
        }
        gathering.add(100);
        assert_eq!(
            gathering.remaining_linger(ms(5010), false),
            ms(200),
            "another entry is in flight: this one gathers more"
        );
    }

    #[test]
    fn shards_linger_when_their_broker_is_under_load() {
        let recent = RecentWrites::default();
        let mut shards = [(); 3].map(|()| BatchLinger::new(Pace::OBJECT, recent.clone()));
        let mut local = BatchLinger::new(Pace::LOCAL, recent);
        local.add(10 << 20);
        local.on_batch_written(ms(1000));
        let waits = [0, 1, 2].map(|shard| {
            shards[shard].add(400 << 10);
            shards[shard].on_batch_written(ms(1000));
            shards[0].remaining_linger(ms(1060), true)
        });
        assert_eq!(waits, [ms(0), ms(0), ms(190)]);
        assert_eq!(local.remaining_linger(ms(1060), true), ms(0));
    }

    #[test]
    fn an_expedited_entry_waits_only_for_the_one_in_flight() {
        let mut gathering = BatchLinger::new(Pace::OBJECT, RecentWrites::default());
        gathering.add(3 << 20);
        gathering.on_batch_written(ms(1000));
        gathering.expedite();
        assert_eq!(
            [false, true].map(|is_idle| gathering.remaining_linger(ms(1060), is_idle)),
            [ms(190), ms(0)]
        );
        gathering.on_batch_written(ms(1060));
        assert_eq!(gathering.remaining_linger(ms(1100), true), ms(210), "the next one gathers again");
    }

    #[test]
    fn lingers_under_load_until_the_batch_is_full() {
        let mut gathering = BatchLinger::new(Pace::OBJECT, RecentWrites::default());
        gathering.add(3 << 20);
        gathering.on_batch_written(ms(1000));
        gathering.add(1 << 20);
        assert_eq!(gathering.remaining_linger(ms(1060), true), ms(190));
        assert!(!gathering.is_full());
        gathering.add(15 << 20);
        assert!(gathering.is_full());
        assert_eq!(gathering.remaining_linger(ms(1060), false), ms(0));
        gathering.on_batch_written(ms(1060));
        gathering.add(1);
        assert_eq!(gathering.remaining_linger(ms(1600), true), ms(0), "the load is over");
    }
}
