//! The records that wait when a runner starts. They must not become late, however disordered they are.
//!
//! Invariant: the watermark does not pass the time of an unread one. It stands still until a look-ahead has decoded their times.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{common::runtime::JoinSet, error::Result};
use klamm_client::{Client, Fetched, Fetcher, Isolation};

use super::{View, event_time::EventTime, pipeline::Pipeline};
use crate::{ErrorKind, error::broker_error};

const FETCH_BYTES: usize = 1 << 20;

/// The least times of a partition's suffixes: the unread records have `ms` as their least time until the offset `until` is reached. Both ascend.
#[derive(Default)]
struct Minima(Vec<(i64, i64)>);

impl Minima {
    fn push(&mut self, until: i64, ms: i64) {
        self.0.truncate(self.0.partition_point(|(_, earlier)| *earlier < ms));
        self.0.push((until, ms));
    }

    fn least_from(&self, offset: i64) -> Option<i64> {
        self.0.get(self.0.partition_point(|(until, _)| *until <= offset)).map(|(_, ms)| *ms)
    }
}

/// All maps are by the partitions' numbers in the view.
#[derive(Default)]
pub(super) struct Backlog {
    /// Where it ends in the partitions that have some left.
    ends: BTreeMap<i32, i64>,
    looking: JoinSet<Result<BTreeMap<i32, Minima>>>,
    minima: Option<BTreeMap<i32, Minima>>,
}

impl Backlog {
    pub(super) fn until(ends: BTreeMap<i32, i64>) -> Self {
        Self { ends, ..Self::default() }
    }

    /// How far the watermark may go at these offsets. None if it must stand still.
    pub(super) fn limit_ms(&mut self, offsets: &BTreeMap<i32, i64>) -> Result<Option<i64>> {
        self.ends.retain(|partition, end| offsets[partition] < *end);
        if self.ends.is_empty() {
            *self = Self::default();
            return Ok(Some(i64::MAX));
        }
        if let Some(found) = self.looking.try_join_next() {
            self.minima = Some(found.map_err(|panic| ErrorKind::Internal.because(panic))??);
        }
        let least = |minima: &BTreeMap<i32, Minima>| {
            let each = minima.iter().filter_map(|(partition, minima)| minima.least_from(offsets[partition]));
            each.min().unwrap_or(i64::MAX)
        };
        Ok(self.minima.as_ref().map(least).filter(|ms| *ms > i64::MIN))
    }

    /// Starts the look-ahead, unless it is under way, done or not needed.
    pub(super) fn look_ahead(
        &mut self,
        client: &Client,
        view: &View,
        pipeline: &Pipeline,
        offsets: &BTreeMap<i32, i64>,
        watermark_ms: i64,
    ) {
        if self.ends.is_empty() || self.minima.is_some() || !self.looking.is_empty() {
            return;
        }
        let times = pipeline
            .inputs
            .iter()
            .filter_map(|input| Some((input.source.topic.clone(), input.time.clone()?)));
        let (times, view, mut ends) = (Vec::from_iter(times), view.clone(), self.ends.clone());
        let begins = ends.keys().map(|number| (view.partition(*number), offsets[number])).collect();
        let mut fetcher = Fetcher::new(client.apart(), Isolation::ReadCommitted, begins);
        fetcher.limit(FETCH_BYTES);
        self.looking.spawn(async move {
            let mut all = BTreeMap::<_, Minima>::new();
            while !ends.is_empty() {
                for mut fetched in fetcher.poll().await.map_err(broker_error)? {
                    let number = view.number(&fetched.of);
                    let Some(&end) = ends.get(&number) else { continue };
                    fetched.records.retain(|record| record.offset < end);
                    let mut least = None;
                    for (topic, time) in &times {
                        if *topic == fetched.of.topic {
                            let own = least_ms(time, &fetched, watermark_ms).await;
                            least = least.into_iter().chain(own).min();
                        }
                    }
                    if let Some(ms) = least {
                        all.entry(number).or_default().push(fetched.next.min(end), ms);
                    }
                    if fetched.next >= end {
                        ends.remove(&number);
                        fetcher.pause([&fetched.of]);
                    }
                }
            }
            Ok(all)
        });
    }

    /// Waits for a look-ahead that is under way.
    pub(super) async fn wait(&mut self) -> Result<()> {
        if let Some(found) = self.looking.join_next().await {
            self.minima = Some(found.map_err(|panic| ErrorKind::Internal.because(panic))??);
        }
        Ok(())
    }

    /// The times are to be decoded anew.
    pub(super) fn forget_times(&mut self) {
        *self = Self::until(std::mem::take(&mut self.ends));
    }
}

/// Of the records that are not late already. Times that can't be read yet may be any: the runner deals with them when it gets there.
async fn least_ms(time: &Arc<EventTime>, fetched: &Fetched, watermark_ms: i64) -> Option<i64> {
    let decoded =
        time.decoder.decode(&fetched.of, &fetched.records).await.ok().filter(|rows| rows.misfits.is_empty());
    match decoded.and_then(|decoded| time.millis(&decoded.rows).ok()) {
        Some(times) => times.into_iter().flatten().filter(|ms| !time.is_late(*ms, watermark_ms)).min(),
        None => Some(i64::MIN),
    }
}

#[cfg(test)]
#[test]
fn an_early_time_holds_all_before_it() {
    let mut minima = Minima::default();
    [(10, 100), (20, 300), (30, 200), (40, 400)].into_iter().for_each(|(until, ms)| minima.push(until, ms));
    let least = [9, 10, 29, 30, 40].map(|offset| minima.least_from(offset));
    assert_eq!(least, [Some(100), Some(200), Some(200), Some(400), None]);
}
