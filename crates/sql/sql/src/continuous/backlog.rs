//! The backlog: the records that are already in the topic when a runner starts. They must not be treated as late, however out of order they
//! are.
//!
//! Invariant: the watermark never passes the event time of an unread backlog record. It does not advance until a look-ahead task has
//! decoded their times.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{common::runtime::JoinSet, error::Result};
use klamm_client::{Client, Fetched, Fetcher, Isolation};

use super::{MaterializedView, event_time::EventTimeExtractor, pipeline::Pipeline};
use crate::{ErrorKind, error::broker_error};

const FETCH_BYTES: usize = 1 << 20;

/// The minimum event time of each suffix of a partition, as `(until, ms)` pairs that ascend in both fields. While the read offset is below
/// `until`, the earliest unread record has the time `ms`.
#[derive(Default)]
struct EventTimeSuffixMinima(Vec<(i64, i64)>);

impl EventTimeSuffixMinima {
    fn push(&mut self, until: i64, ms: i64) {
        self.0.truncate(self.0.partition_point(|(_, earlier)| *earlier < ms));
        self.0.push((until, ms));
    }

    fn min_from(&self, offset: i64) -> Option<i64> {
        self.0.get(self.0.partition_point(|(until, _)| *until <= offset)).map(|(_, ms)| *ms)
    }
}

/// The unread part of the backlog. All maps are keyed by the view's partition numbers.
#[derive(Default)]
pub(super) struct Backlog {
    /// The offset at which the backlog ends, for each partition that still has one.
    end_offsets: BTreeMap<i32, i64>,
    look_ahead_task: JoinSet<Result<BTreeMap<i32, EventTimeSuffixMinima>>>,
    minima: Option<BTreeMap<i32, EventTimeSuffixMinima>>,
}

impl Backlog {
    pub(super) fn until(end_offsets: BTreeMap<i32, i64>) -> Self {
        Self { end_offsets, ..Self::default() }
    }

    /// Returns the highest watermark that the backlog allows at these read offsets, or `None` if the watermark must not advance.
    pub(super) fn watermark_limit_ms(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<Option<i64>> {
        self.end_offsets.retain(|partition, end| offsets[partition] < *end);
        if self.end_offsets.is_empty() {
            *self = Self::default();
            return Ok(Some(i64::MAX));
        }
        if let Some(found) = self.look_ahead_task.try_join_next() {
            self.minima = Some(found.map_err(|panic| ErrorKind::Internal.with_message(panic))??);
        }
        let least = |minima: &BTreeMap<i32, EventTimeSuffixMinima>| {
            let per_partition =
                minima.iter().filter_map(|(partition, minima)| minima.min_from(offsets[partition]));
            per_partition.min().unwrap_or(i64::MAX)
        };
        Ok(self.minima.as_ref().map(least).filter(|ms| *ms > i64::MIN))
    }

    /// Starts the look-ahead task that decodes the backlog's event times, unless it is running, finished or not needed.
    pub(super) fn look_ahead(
        &mut self,
        client: &Client,
        view: &MaterializedView,
        pipeline: &Pipeline,
        offsets: &BTreeMap<i32, i64>,
        watermark_ms: i64,
    ) {
        if self.end_offsets.is_empty() || self.minima.is_some() || !self.look_ahead_task.is_empty() {
            return;
        }
        let times = pipeline
            .inputs
            .iter()
            .filter_map(|input| Some((input.source.topic.clone(), input.time.clone()?)));
        let (times, view, mut ends) = (Vec::from_iter(times), view.clone(), self.end_offsets.clone());
        let start_offsets =
            ends.keys().map(|number| (view.topic_partition(*number), offsets[number])).collect();
        let mut fetcher = Fetcher::new(client.apart(), Isolation::ReadCommitted, start_offsets);
        fetcher.limit(FETCH_BYTES);
        self.look_ahead_task.spawn(async move {
            let mut minima = BTreeMap::<_, EventTimeSuffixMinima>::new();
            while !ends.is_empty() {
                for mut fetched in fetcher.poll().await.map_err(broker_error)? {
                    let number = view.partition_number(&fetched.of);
                    let Some(&end) = ends.get(&number) else { continue };
                    fetched.records.retain(|record| record.offset < end);
                    let mut earliest = None;
                    for (topic, time) in &times {
                        if *topic == fetched.of.topic {
                            let input_min = min_time_ms(time, &fetched, watermark_ms).await;
                            earliest = earliest.into_iter().chain(input_min).min();
                        }
                    }
                    if let Some(ms) = earliest {
                        minima.entry(number).or_default().push(fetched.next.min(end), ms);
                    }
                    if fetched.next >= end {
                        ends.remove(&number);
                        fetcher.pause([&fetched.of]);
                    }
                }
            }
            Ok(minima)
        });
    }

    /// Waits for the look-ahead task, if one is running.
    pub(super) async fn wait(&mut self) -> Result<()> {
        if let Some(found) = self.look_ahead_task.join_next().await {
            self.minima = Some(found.map_err(|panic| ErrorKind::Internal.with_message(panic))??);
        }
        Ok(())
    }

    /// Discards the decoded event times, so that the next look-ahead decodes them again.
    pub(super) fn reset_look_ahead(&mut self) {
        *self = Self::until(std::mem::take(&mut self.end_offsets));
    }
}

/// Returns the earliest event time among the records that are not already late. If the times cannot be decoded yet they could be anything,
/// so the result is `i64::MIN`; the runner handles those records when it reaches them.
async fn min_time_ms(time: &Arc<EventTimeExtractor>, fetched: &Fetched, watermark_ms: i64) -> Option<i64> {
    let decoded =
        time.decoder.decode(&fetched.of, &fetched.records).await.ok().filter(|rows| rows.misfits.is_empty());
    match decoded.and_then(|decoded| time.millis(&decoded.rows).ok()) {
        Some(times) => times.into_iter().flatten().filter(|ms| !time.is_late(*ms, watermark_ms)).min(),
        None => Some(i64::MIN),
    }
}

#[cfg(test)]
#[test]
fn early_time_lowers_minimum_of_earlier_offsets() {
    let mut minima = EventTimeSuffixMinima::default();
    [(10, 100), (20, 300), (30, 200), (40, 400)].into_iter().for_each(|(until, ms)| minima.push(until, ms));
    let least = [9, 10, 29, 30, 40].map(|offset| minima.min_from(offset));
    assert_eq!(least, [Some(100), Some(200), Some(200), Some(400), None]);
}
