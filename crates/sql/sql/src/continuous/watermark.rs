//! The event time up to which a view takes its input for complete. Pure.
//!
//! Invariant: the watermark never goes back. It is the least of the partitions' newest times, less a delay. Idle partitions are left out.
//! A time from the future counts only once the wall clock has reached it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// After a longer time without an answer, a partition was out of reach and not idle. Its producers may be waiting, too.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// A producer's clock may be so far ahead, and its times still count as now.
const SKEW_MS_MAX: i64 = 2000;
/// So many times from the future are kept of a partition.
const FUTURE_TIMES_MAX: usize = 32;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    ms: Option<i64>,
    /// By partition.
    newest_ms: BTreeMap<i32, i64>,
    /// Times that the wall clock has not reached, by partition and ascending.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    future_ms: BTreeMap<i32, Vec<i64>>,
    /// From when to when a partition was seen to have no record with a time that counts.
    #[serde(skip)]
    quiet: BTreeMap<i32, (Duration, Duration)>,
}

impl Watermark {
    pub(super) fn ms(&self) -> Option<i64> {
        self.ms
    }

    /// Notes the answer to a fetch, before its records.
    pub(super) fn fetched(&mut self, partition: i32, is_at_end: bool, now: Duration) {
        let before = self.quiet.remove(&partition).filter(|(_, until)| now - *until <= ANSWER_MAX);
        if is_at_end {
            self.quiet.insert(partition, (before.map_or(now, |(since, _)| since), now));
        }
    }

    /// Notes the times of records.
    pub(super) fn saw(&mut self, partition: i32, times_ms: impl Iterator<Item = i64>, wall_ms: i64) {
        let mut newest_ms = None;
        for ms in times_ms {
            if ms <= wall_ms + SKEW_MS_MAX {
                newest_ms = newest_ms.max(Some(ms));
            } else {
                remember(self.future_ms.entry(partition).or_default(), ms);
            }
        }
        if let Some(ms) = newest_ms {
            self.quiet.remove(&partition);
            raise(&mut self.newest_ms, partition, ms.min(wall_ms));
            if ms > wall_ms {
                remember(self.future_ms.entry(partition).or_default(), ms);
            }
        }
    }

    /// Lets the times count that are not in the future any more.
    pub(super) fn catch_up(&mut self, wall_ms: i64) {
        self.future_ms.retain(|partition, times| {
            if let Some(ms) = times.drain(..times.partition_point(|ms| *ms <= wall_ms)).next_back() {
                raise(&mut self.newest_ms, *partition, ms);
            }
            !times.is_empty()
        });
    }

    /// Where the partitions' times would put the watermark.
    pub(super) fn reached(
        &self,
        partitions: impl Iterator<Item = i32>,
        delay_ms: i64,
        idle: Duration,
    ) -> Option<i64> {
        let least = self
            .active(partitions, idle)
            .first()
            .map_or(self.newest_ms.values().max().copied(), |(ms, _)| *ms);
        least.map(|ms| ms - delay_ms)
    }

    pub(super) fn advance(&mut self, ms: Option<i64>) {
        self.ms = self.ms.max(ms);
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

fn raise(newest_ms: &mut BTreeMap<i32, i64>, partition: i32, ms: i64) {
    newest_ms.entry(partition).and_modify(|newest| *newest = ms.max(*newest)).or_insert(ms);
}

/// If there are too many, the time goes that is nearest to its neighbours. The first and the last stay.
fn remember(times: &mut Vec<i64>, ms: i64) {
    if let Err(at) = times.binary_search(&ms) {
        times.insert(at, ms);
    }
    if times.len() > FUTURE_TIMES_MAX
        && let Some(at) = (1..times.len() - 1).min_by_key(|at| times[at + 1] - times[at - 1])
    {
        times.remove(at);
    }
}

#[cfg(test)]
#[test]
fn the_slowest_partition_counts_until_it_is_idle() {
    let mut watermark = Watermark::default();
    let mut step = |partition, time_ms: Option<i64>, second| {
        watermark.fetched(partition, time_ms.is_none(), Duration::from_secs(second));
        watermark.saw(partition, time_ms.into_iter(), 1000);
        watermark.advance(watermark.reached(0..2, 10, Duration::from_secs(2)));
        watermark.ms()
    };
    assert_eq!([step(0, Some(500), 0), step(1, Some(100), 0)], [None, Some(90)]);
    assert_eq!([step(1, None, 1), step(1, None, 60)], [Some(90); 2], "it was out of reach");
    assert_eq!([step(1, None, 62), step(1, Some(200), 63)], [Some(490); 2]);
    assert_eq!([step(0, Some(1500), 64), step(1, Some(1500), 64)], [Some(490), Some(990)]);
}

#[cfg(test)]
#[test]
fn future_times_count_when_they_have_come() {
    let mut watermark = Watermark::default();
    watermark.saw(0, [100, 4_000_000_000].into_iter().chain(50_000..60_000), 1000);
    assert_eq!(watermark.future_ms[&0].len(), FUTURE_TIMES_MAX);
    let reached = [49_999, 50_000, 1_000_000].map(|wall_ms| {
        watermark.catch_up(wall_ms);
        watermark.reached(0..1, 0, Duration::MAX)
    });
    assert_eq!(reached, [Some(100), Some(50_000), Some(59_999)]);
}
