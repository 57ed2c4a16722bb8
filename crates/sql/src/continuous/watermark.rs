//! The event time up to which a view takes its input for complete. Pure.
//!
//! Invariant: the watermark never goes back. It is the least of the partitions' newest times, less a delay. Idle partitions are left out.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// After a longer time without an answer, a partition was out of reach and not idle. Its producers may be waiting, too.
const ANSWER_MAX: Duration = Duration::from_secs(3);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    ms: Option<i64>,
    /// By partition.
    newest_ms: BTreeMap<i32, i64>,
    /// From when to when a partition was seen to have nothing to read.
    #[serde(skip)]
    quiet: BTreeMap<i32, (Duration, Duration)>,
}

impl Watermark {
    pub(super) fn ms(&self) -> Option<i64> {
        self.ms
    }

    /// Notes the answer to a fetch.
    pub(super) fn fetched(&mut self, partition: i32, has_nothing: bool, now: Duration) {
        let before = self.quiet.remove(&partition).filter(|(_, until)| now - *until <= ANSWER_MAX);
        if has_nothing {
            self.quiet.insert(partition, (before.map_or(now, |(since, _)| since), now));
        }
    }

    /// Notes a record. One from the future counts as from now, or it would make all others late.
    pub(super) fn saw(&mut self, partition: i32, time_ms: i64, wall_ms: i64) {
        let newest = self.newest_ms.entry(partition).or_insert(i64::MIN);
        *newest = time_ms.min(wall_ms).max(*newest);
    }

    pub(super) fn advance(&mut self, partitions: impl Iterator<Item = i32>, delay_ms: i64, idle: Duration) {
        let least = self
            .active(partitions, idle)
            .first()
            .map_or(self.newest_ms.values().max().copied(), |(ms, _)| *ms);
        self.ms = self.ms.max(least.map(|ms| ms - delay_ms));
    }

    /// The partitions whose further records would close no window, since another is behind them.
    pub(super) fn ahead(&self, partitions: impl Iterator<Item = i32>, idle: Duration) -> Vec<i32> {
        let active = self.active(partitions, idle);
        active.iter().filter(|(ms, _)| *ms > active[0].0).map(|(_, partition)| *partition).collect()
    }

    /// The newest times of the partitions that are not idle, the least first.
    fn active(&self, partitions: impl Iterator<Item = i32>, idle: Duration) -> Vec<(Option<i64>, i32)> {
        let active = partitions.filter(|partition| {
            self.quiet.get(partition).is_none_or(|(since, until)| *until - *since < idle)
        });
        let mut newest: Vec<_> =
            active.map(|partition| (self.newest_ms.get(&partition).copied(), partition)).collect();
        newest.sort_unstable();
        newest
    }
}

#[cfg(test)]
#[test]
fn the_slowest_partition_counts_until_it_is_idle() {
    let mut watermark = Watermark::default();
    let mut step = |partition, time_ms: Option<i64>, second| {
        watermark.fetched(partition, time_ms.is_none(), Duration::from_secs(second));
        time_ms.inspect(|ms| watermark.saw(partition, *ms, 1000));
        watermark.advance(0..2, 10, Duration::from_secs(2));
        watermark.ms()
    };
    assert_eq!([step(0, Some(500), 0), step(1, Some(100), 0)], [None, Some(90)]);
    assert_eq!([step(1, None, 1), step(1, None, 60)], [Some(90); 2], "it was out of reach");
    assert_eq!([step(1, None, 62), step(1, Some(200), 63)], [Some(490); 2]);
    assert_eq!([step(0, Some(9999), 64), step(1, Some(9999), 64)], [Some(490), Some(990)]);
}
