//! The watermark: the event time up to which a view considers its input complete. No I/O.
//!
//! Invariant: the watermark never decreases. It is the minimum of the partitions' latest event times, minus a delay. Idle partitions are
//! ignored. An event time in the future counts only once the wall clock has reached it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// The longest gap between fetch responses that still counts as idle time. After a longer gap the partition was unreachable, and its
/// producers may be waiting too.
const FETCH_GAP_MAX: Duration = Duration::from_secs(3);

/// The tolerated clock skew. An event time at most this far ahead of the wall clock counts as the current time.
const CLOCK_SKEW_MS_MAX: i64 = 2000;
/// The maximum number of future event times that are retained for each partition.
const FUTURE_TIMES_MAX: usize = 32;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Watermark {
    ms: Option<i64>,
    /// The latest event time of each partition.
    newest_ms: BTreeMap<i32, i64>,
    /// For each partition, the event times that the wall clock has not reached yet, in ascending order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    future_ms: BTreeMap<i32, Vec<i64>>,
    /// For each partition, the start and end of the period in which it was fully read and had no record whose event time counts.
    #[serde(skip)]
    quiet: BTreeMap<i32, (Duration, Duration)>,
}

impl Watermark {
    pub(super) fn ms(&self) -> Option<i64> {
        self.ms
    }

    /// Records a fetch response for idle detection. Call it before `observe_times` for the response's records.
    pub(super) fn record_fetch(&mut self, partition: i32, is_at_end: bool, now: Duration) {
        let before = self.quiet.remove(&partition).filter(|(_, until)| now - *until <= FETCH_GAP_MAX);
        if is_at_end {
            self.quiet.insert(partition, (before.map_or(now, |(since, _)| since), now));
        }
    }

    /// Records the event times of a partition's records.
    pub(super) fn observe_times(
        &mut self,
        partition: i32,
        times_ms: impl Iterator<Item = i64>,
        wall_ms: i64,
    ) {
        let mut newest_ms = None;
        for ms in times_ms {
            if ms <= wall_ms + CLOCK_SKEW_MS_MAX {
                newest_ms = newest_ms.max(Some(ms));
            } else {
                insert_future_time(self.future_ms.entry(partition).or_default(), ms);
            }
        }
        if let Some(ms) = newest_ms {
            self.quiet.remove(&partition);
            raise_newest_event_time(&mut self.newest_ms, partition, ms.min(wall_ms));
            if ms > wall_ms {
                insert_future_time(self.future_ms.entry(partition).or_default(), ms);
            }
        }
    }

    /// Applies the future event times that the wall clock has now reached.
    pub(super) fn apply_due_future_times(&mut self, wall_ms: i64) {
        self.future_ms.retain(|partition, times| {
            if let Some(ms) = times.drain(..times.partition_point(|ms| *ms <= wall_ms)).next_back() {
                raise_newest_event_time(&mut self.newest_ms, *partition, ms);
            }
            !times.is_empty()
        });
    }

    /// Returns the watermark that the partitions' event times would allow, without advancing to it.
    pub(super) fn candidate_ms(
        &self,
        partitions: impl Iterator<Item = i32>,
        delay_ms: i64,
        idle: Duration,
    ) -> Option<i64> {
        let least = self
            .active_partitions(partitions, idle)
            .first()
            .map_or(self.newest_ms.values().max().copied(), |(ms, _)| *ms);
        least.map(|ms| ms - delay_ms)
    }

    pub(super) fn advance(&mut self, ms: Option<i64>) {
        self.ms = self.ms.max(ms);
    }

    /// Returns the partitions that are ahead of the slowest active one, so that reading more of them would close no window.
    pub(super) fn partitions_ahead(&self, partitions: impl Iterator<Item = i32>, idle: Duration) -> Vec<i32> {
        let active = self.active_partitions(partitions, idle);
        active.iter().filter(|(ms, _)| *ms > active[0].0).map(|(_, partition)| *partition).collect()
    }

    /// Returns the partitions that are not idle, each with its latest event time, earliest first.
    fn active_partitions(
        &self,
        partitions: impl Iterator<Item = i32>,
        idle: Duration,
    ) -> Vec<(Option<i64>, i32)> {
        let active = partitions.filter(|partition| {
            self.quiet.get(partition).is_none_or(|(since, until)| *until - *since < idle)
        });
        let mut newest: Vec<_> =
            active.map(|partition| (self.newest_ms.get(&partition).copied(), partition)).collect();
        newest.sort_unstable();
        newest
    }
}

fn raise_newest_event_time(newest_ms: &mut BTreeMap<i32, i64>, partition: i32, ms: i64) {
    newest_ms.entry(partition).and_modify(|newest| *newest = ms.max(*newest)).or_insert(ms);
}

/// Inserts a time into the sorted list. If the list is then too long, drops the time whose neighbors are closest together, but never the
/// first or the last.
fn insert_future_time(times: &mut Vec<i64>, ms: i64) {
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
fn slowest_partition_holds_watermark_until_idle() {
    let mut watermark = Watermark::default();
    let mut step = |partition, time_ms: Option<i64>, second| {
        watermark.record_fetch(partition, time_ms.is_none(), Duration::from_secs(second));
        watermark.observe_times(partition, time_ms.into_iter(), 1000);
        watermark.advance(watermark.candidate_ms(0..2, 10, Duration::from_secs(2)));
        watermark.ms()
    };
    assert_eq!([step(0, Some(500), 0), step(1, Some(100), 0)], [None, Some(90)]);
    assert_eq!([step(1, None, 1), step(1, None, 60)], [Some(90); 2], "it was out of reach");
    assert_eq!([step(1, None, 62), step(1, Some(200), 63)], [Some(490); 2]);
    assert_eq!([step(0, Some(1500), 64), step(1, Some(1500), 64)], [Some(490), Some(990)]);
}

#[cfg(test)]
#[test]
fn future_times_count_once_wall_clock_reaches_them() {
    let mut watermark = Watermark::default();
    watermark.observe_times(0, [100, 4_000_000_000].into_iter().chain(50_000..60_000), 1000);
    assert_eq!(watermark.future_ms[&0].len(), FUTURE_TIMES_MAX);
    let reached = [49_999, 50_000, 1_000_000].map(|wall_ms| {
        watermark.apply_due_future_times(wall_ms);
        watermark.candidate_ms(0..1, 0, Duration::MAX)
    });
    assert_eq!(reached, [Some(100), Some(50_000), Some(59_999)]);
}
