//! Measures a broker's write load, which decides whether an idle shard lingers.

use std::{sync::Arc, time::Duration};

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
    pub(super) fn is_load_light(&self, now: Duration, interval: Duration) -> bool {
        let window = self.0.lock();
        window.bytes < LIGHT_LOAD_BYTES || now.saturating_sub(window.since) >= 2 * interval
    }

    pub(super) fn add(&self, bytes: usize, now: Duration, interval: Duration) {
        let mut window = self.0.lock();
        if now.saturating_sub(window.since) >= interval {
            *window = WriteWindow { since: now, bytes: 0 };
        }
        window.bytes += bytes;
    }
}
