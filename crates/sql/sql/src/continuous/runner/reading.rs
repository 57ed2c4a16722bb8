//! Which partitions a runner reads, and how far its watermark may go.
//!
//! Invariant: the watermark advances only when the runner knows all partitions that there were when it fetched.

use std::{collections::BTreeMap, time::Duration};

use datafusion::{common::plan_err, error::Result};
use klamm_client::{At, Fetcher, Isolation, Record, TopicPartition};
use tokio::time::timeout;

use super::{Records, Runner};
use crate::{continuous::backlog::Backlog, error::broker_error};

/// A step ends early once it has so much input, counted once for each window of a record.
const STEP_BYTES: usize = 16 << 20;
const FETCH_BYTES: usize = 4 << 20;

impl Runner {
    pub(super) fn offsets(&self) -> BTreeMap<TopicPartition, i64> {
        self.known
            .position
            .offsets
            .iter()
            .map(|(number, next)| (self.view.partition(*number), *next))
            .collect()
    }

    /// Reads all partitions that the topics have by now.
    pub(super) async fn fetcher(&mut self) -> Result<Fetcher> {
        let (client, position) = (self.scope.client()?, &mut self.known.position);
        let partitions = self.view.partitions(client).await?;
        for (of, begin) in client.offsets(&partitions, At::Earliest, true).await.map_err(broker_error)? {
            let next = position.offsets.entry(self.view.number(&of)).or_insert(begin);
            if *next < begin {
                let first = std::mem::replace(next, begin);
                tracing::warn!(view = self.view.id, partition = %of, offsets = begin - first, "records were deleted before a materialized view read them");
                let why = format!("{of} offsets {first} to {}: deleted before the view read them", begin - 1);
                position.note_undecoded((begin - first) as usize, why);
            }
        }
        let mut fetcher = Fetcher::new(client.apart(), Isolation::ReadCommitted, self.offsets());
        self.check_sources()?;
        fetcher.limit(FETCH_BYTES);
        Ok(fetcher)
    }

    /// All that the partitions have by now, if time matters to the view.
    pub(super) async fn backlog(&self) -> Result<Backlog> {
        if self.pipeline.inputs.iter().all(|input| input.time.is_none()) {
            return Ok(Backlog::default());
        }
        let partitions = Vec::from_iter(self.offsets().into_keys());
        let ends = self.scope.client()?.offsets(&partitions, At::Latest, true).await.map_err(broker_error)?;
        Ok(Backlog::until(ends.iter().map(|(of, end)| (self.view.number(of), *end)).collect()))
    }

    /// The offsets mean nothing in a new topic of the same name.
    pub(super) fn check_sources(&mut self) -> Result<()> {
        let (known, position) = (self.scope.client()?.known(), &mut self.known.position);
        for (source, id) in self.view.sources().zip([&mut position.source_id, &mut position.joined_id]) {
            let topic = &source.topic;
            if let Some(known) = known.topics.get(topic).filter(|known| known.error.is_ok())
                && *id.get_or_insert(known.id.0) != known.id.0
            {
                return plan_err!(
                    "the topic {topic} was deleted and created again; drop the view and create it again"
                );
            }
        }
        Ok(())
    }

    /// While the state is large, the view waits for its look-ahead, and partitions that are ahead wait for the others.
    /// Otherwise a backlog would open all its windows at once.
    pub(super) async fn align(&mut self, fetcher: &mut Fetcher) -> Result<()> {
        fetcher.resume(self.offsets().keys());
        if self.known.bytes() > self.scope.shared.limits.memory_bytes / 4 {
            self.look_ahead()?;
            self.backlog.wait().await?;
            let position = &self.known.position;
            for number in position.watermark.ahead(position.offsets.keys().copied(), self.view.idle_timeout())
            {
                fetcher.pause([&self.view.partition(number)]);
            }
        }
        Ok(())
    }

    /// What comes within the commit interval.
    pub(super) async fn fetch(&mut self, fetcher: &mut Fetcher) -> Result<Records> {
        let until = self.now() + Duration::from_millis(self.view.commit_interval_ms as u64);
        let bytes_max = STEP_BYTES / self.pipeline.window.map_or(1, |shape| shape.hops() as usize);
        let (mut records, mut bytes, mut patience) = (Records::new(), 0, Duration::MAX);
        while bytes < bytes_max
            && !patience.is_zero()
            && let Ok(polled) = timeout(patience, fetcher.poll()).await
        {
            for mut fetched in polled.map_err(broker_error)? {
                let (now, number, position) =
                    (self.now(), self.view.number(&fetched.of), &mut self.known.position);
                position.offsets.insert(number, fetched.next);
                position.watermark.fetched(number, fetched.next >= fetched.high_watermark, now);
                bytes += fetched.records.iter().map(Record::bytes_max).sum::<usize>();
                if !fetched.records.is_empty() {
                    records.entry(fetched.of).or_default().append(&mut fetched.records);
                }
            }
            patience = until.saturating_sub(self.now());
        }
        Ok(records)
    }

    /// Moves the watermark as far as the records, the backlog and new partitions allow.
    pub(super) async fn advance(&mut self) -> Result<()> {
        let Self { view, known, scope, backlog, .. } = self;
        let (watermark, offsets) = (&mut known.position.watermark, &known.position.offsets);
        watermark.catch_up(scope.shared.env.clock.wall_ms());
        let reached =
            watermark.reached(offsets.keys().copied(), view.watermark_delay_ms, view.idle_timeout());
        let next = reached.min(backlog.limit_ms(offsets)?);
        if next > watermark.ms() {
            match view.partitions(scope.client()?).await?.len() > offsets.len() {
                true => self.next_refresh = Duration::ZERO,
                false => watermark.advance(next),
            }
        }
        self.look_ahead()
    }

    fn look_ahead(&mut self) -> Result<()> {
        let position = &self.known.position;
        let watermark_ms = position.watermark.ms().unwrap_or(i64::MIN);
        self.backlog.look_ahead(
            self.scope.client()?,
            &self.view,
            &self.pipeline,
            &position.offsets,
            watermark_ms,
        );
        Ok(())
    }
}
