//! One round of an export: it reads the records after the table's offsets, writes their files, and commits them.

mod order;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use klamm_api::iceberg::ExportGap;
use klamm_client::{At, Client, Fetched, Fetcher, Isolation, Record, TopicPartition};
use klamm_env::busy;
use klamm_iceberg_format::{Mode, Rejection, Truncation, system_columns::KafkaRecord};
use tokio::{sync::SemaphorePermit, time::timeout};

use self::order::{Pending, ReadOrder};
use crate::{
    error::{Error, Result},
    export::Export,
    host::{ExportedTopic, Host},
    inspect::{self, Unreadable},
    key_index::Origin,
    memory::Memory,
    progress::Mark,
    sink::{Refusal, Sink},
};

/// A round with a backlog commits after this time, so that rows stay fresh and other tables get their turn.
const READ_TIME_MAX: Duration = Duration::from_secs(4);
/// A round without any progress waits this long for a slow store.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// A round ends once the remaining partitions have failed for this long.
const FAILING_TIME_MAX: Duration = Duration::from_millis(500);
const RESPONSE_BYTES_MIN: usize = 64 << 10;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The fetcher's limit for a partition before the round has its turn.
const PROBE_BYTES_MAX: usize = 256 << 10;

/// The reason why a round stopped reading.
pub(crate) enum RoundEnd {
    /// It has reached the end that each partition had during the round.
    CaughtUp,
    /// It has reached one of its limits.
    Backlog,
    /// The schema of the next record, the earlier row of its key, or the location of the table's files may still be on its way.
    Waiting,
    /// The next record can't be read or converted.
    Stopped(Error),
}

impl Export {
    #[klamm_env::boxed]
    pub(crate) async fn run_round(
        &mut self,
        host: &Host,
        memory: &Memory,
        topic: &ExportedTopic,
    ) -> Result<RoundEnd> {
        self.progress.grow(topic.partitions);
        self.prepare_index(host, memory, topic).await?;
        let (started_ms, has_rows) = (self.table.now_ms(), self.table.rows() > 0);
        if !has_rows {
            (self.progress.caught_up_ms, self.progress.knows_source_tables) = (started_ms, true);
        }
        let (offsets, spec_id, mapping) =
            (self.progress.offsets.clone(), self.table.metadata.default_spec_id, self.table.mapping()?);
        let mut round = Round {
            host,
            topic,
            memory,
            turn: None,
            deadline: None,
            first_offsets: &offsets,
            needs_tombstones: has_rows && topic.mode == Mode::Upsert,
            order: ReadOrder::new(topic.partitions, memory.limits.buffer_bytes),
            truncation: None,
            sink: self.sink(host, memory.limits, topic, Origin::Topic)?,
        };
        let end = match round.read().await {
            Err(Error::AwaitsSchema) => RoundEnd::Waiting,
            Err(error) if error.is_of_source() => RoundEnd::Stopped(error),
            end => end?,
        };
        let Round { sink, turn, truncation, .. } = { round };
        let has_new_columns = *sink.converter.mapping() != mapping;
        let written = sink.finish().await?;
        if matches!(end, RoundEnd::CaughtUp) {
            self.progress.caught_up_ms = started_ms;
        }
        if self.progress.offsets != offsets
            || self.table.metadata.default_spec_id != spec_id
            || has_new_columns
        {
            self.commit_written(written, memory, turn).await?;
        } else {
            drop(turn);
        }
        if let Some(index) = self.index.as_mut().filter(|_| topic.partitions == 1) {
            let generation = index.end_generation();
            index.expire_tombstones(generation);
        }
        if let Some((truncation, mark)) = truncation {
            let index = truncation.partition as usize;
            (self.progress.offsets[index], self.progress.marks[index]) = (truncation.offset + 1, Some(mark));
            self.truncate(truncation, memory, topic).await?;
        }
        Ok(end)
    }
}

pub(crate) fn kafka_record(partition: i32, record: &Record) -> KafkaRecord<'_> {
    let Record { offset, timestamp_ms, ref key, ref value, ref headers } = *record;
    KafkaRecord { partition, offset, timestamp_ms, key: key.as_deref(), value: value.as_deref(), headers }
}

struct Round<'a, 'm> {
    host: &'a Host,
    topic: &'a ExportedTopic,
    memory: &'m Memory,
    /// It is taken when the first records arrive, so that an unavailable topic does not hold up others.
    turn: Option<SemaphorePermit<'m>>,
    /// The end of the time limit, which starts with the first records.
    deadline: Option<Duration>,
    /// The table's offsets before the round.
    first_offsets: &'a [i64],
    /// True if a missed tombstone could leave a deleted key in the table.
    needs_tombstones: bool,
    order: ReadOrder,
    /// The record that has ended the round, because it deletes all earlier rows.
    truncation: Option<(Truncation, Mark)>,
    /// The offsets of its progress always follow the last record that it has.
    sink: Sink<'a>,
}

impl Round<'_, '_> {
    #[klamm_env::boxed]
    async fn read(&mut self) -> Result<RoundEnd> {
        let (client, clock) = (self.host.client.apart(), &self.host.client.env().clock);
        let positions: BTreeMap<_, _> =
            self.topic.all_partitions().into_iter().zip(self.sink.progress.offsets.clone()).collect();
        let mut fetcher = Fetcher::new(client, Isolation::ReadCommitted, positions).at_once();
        fetcher.limit_memory(self.memory.limits.buffer_bytes);
        fetcher.client().refresh(Some(std::slice::from_ref(&self.topic.name)), false).await?;
        let (mut response_bytes, mut advanced_at) = (RESPONSE_BYTES_MIN, clock.monotonic());
        // One unreadable batch fails a whole response, so the batches before it are fetched one by one.
        let mut is_stepping = false;
        loop {
            let Some(unfinished) = self.order.unfinished().next() else {
                return Ok(if self.order.has_postponed { RoundEnd::Waiting } else { RoundEnd::CaughtUp });
            };
            let wait =
                self.deadline.map_or(FETCH_TIMEOUT, |deadline| deadline.saturating_sub(clock.monotonic()));
            if self.is_full() || wait.is_zero() {
                return Ok(RoundEnd::Backlog);
            }
            // Many tables may probe at once, so a large batch is decompressed only during a turn.
            fetcher.limit(if self.turn.is_some() { self.memory.partition_bytes } else { PROBE_BYTES_MAX });
            fetcher = fetcher.in_responses_of(if is_stepping { 1 } else { response_bytes as i32 });
            let Ok(response) = timeout(wait, self.fetch(&mut fetcher)).await else {
                return self.deadline.map(|_| RoundEnd::Backlog).ok_or(Error::Unavailable(unfinished));
            };
            let response = match response {
                Err(Error::Fetch(klamm_client::Error::Other(_))) if self.turn.is_none() => {
                    fetcher.forget();
                    (self.turn, advanced_at) = (Some(self.memory.turn().await), clock.monotonic());
                    continue;
                }
                Err(error @ Error::Fetch(klamm_client::Error::Other(_))) => {
                    if is_stepping
                        && !self.skip_unreadable(&mut fetcher, self.order.unfinished().collect()).await?
                    {
                        return Err(error);
                    }
                    fetcher.forget();
                    (is_stepping, advanced_at) = (!is_stepping, clock.monotonic());
                    continue;
                }
                response => response?,
            };
            let decoded_bytes: usize = response.iter().map(memory_of).sum();
            if response.is_empty() && clock.monotonic() > advanced_at + FAILING_TIME_MAX {
                return Err(Error::Unavailable(unfinished));
            } else if decoded_bytes > 0 && self.turn.is_none() {
                // The records are fetched again, because many tables may be waiting.
                for Fetched { of, .. } in response {
                    fetcher.seek(&of, self.sink.progress.offsets[of.partition as usize]);
                }
                (self.turn, advanced_at) = (Some(self.memory.turn().await), clock.monotonic());
                continue;
            }
            self.sink.converter.schemas.recheck();
            let offsets = &self.sink.progress.offsets;
            let has_advanced =
                response.iter().any(|fetched| fetched.next > offsets[fetched.of.partition as usize]);
            if !self.append_response(&mut fetcher, response).await? {
                return Ok(RoundEnd::Backlog);
            } else if has_advanced {
                advanced_at = clock.monotonic();
            } else if clock.monotonic() > advanced_at + FETCH_TIMEOUT {
                return Err(Error::Unavailable(unfinished));
            }
            // Compressed records grow by an unknown factor, and those beyond the fetcher's memory limit would be fetched twice.
            let is_small = decoded_bytes < self.memory.limits.buffer_bytes / 4;
            response_bytes = (response_bytes / 4 * if is_small { 8 } else { 3 })
                .clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        }
    }

    fn is_full(&self) -> bool {
        // A file that starts late would stay small, and compaction would write its rows again.
        let is_late = |deadline| self.host.client.env().clock.monotonic() + READ_TIME_MAX / 2 > deadline;
        self.truncation.is_some() || self.sink.is_full(self.deadline.is_some_and(is_late))
    }

    /// Returns the next response, after skipping any gaps.
    async fn fetch(&mut self, fetcher: &mut Fetcher) -> Result<Vec<Fetched>> {
        loop {
            let response = fetcher.poll().await;
            // The fetcher would follow the name to a recreated topic.
            if fetcher
                .client()
                .known()
                .topics
                .get(&self.topic.name)
                .is_none_or(|known| known.id.0 != self.topic.id)
            {
                return Err(Error::TopicDeleted);
            }
            let Err(klamm_client::Error::OutOfRange { of, offset }) = response else { return Ok(response?) };
            for (of, to) in self.host.client.offsets(&self.topic.all_partitions(), At::Earliest, true).await?
            {
                let (partition, from) = (of.partition, self.sink.progress.offsets[of.partition as usize]);
                if from < to {
                    tracing::warn!(
                        topic = of.topic,
                        partition,
                        from,
                        to,
                        "records were deleted before their export to Iceberg"
                    );
                    self.sink.progress.skip_gap(ExportGap { partition, from, to });
                    self.order.forget(partition);
                    fetcher.seek(&of, to);
                }
            }
            if self.sink.progress.offsets[of.partition as usize] == offset {
                return Err(Error::Diverged { partition: of.partition, offset });
            }
        }
    }

    /// Moves the unreadable batches at the partitions' offsets to the error table. Returns false if there is none.
    #[klamm_env::boxed]
    async fn skip_unreadable(&mut self, fetcher: &mut Fetcher, partitions: Vec<i32>) -> Result<bool> {
        let mut has_skipped = false;
        for partition in partitions {
            let (of, from) = (
                TopicPartition::new(&self.topic.name, partition),
                self.sink.progress.offsets[partition as usize],
            );
            let Some(Unreadable { offsets, batch, reason }) =
                inspect::unreadable(fetcher.client(), &of, from, self.memory.partition_bytes).await?
            else {
                continue;
            };
            let (offset, to, timestamp_ms) = (offsets.start, offsets.end, batch.header().max_timestamp);
            tracing::warn!(
                topic = of.topic,
                partition,
                from,
                to,
                "the export to Iceberg skips unreadable records"
            );
            let record = KafkaRecord {
                partition,
                offset,
                timestamp_ms,
                value: Some(batch.bytes()),
                ..KafkaRecord::default()
            };
            self.sink.reject(&record, &reason.to_string());
            self.sink.progress.skip_gap(ExportGap { partition, from, to });
            self.sink.free_memory().await?;
            fetcher.seek(&of, to);
            has_skipped = true;
        }
        self.deadline.get_or_insert(self.host.client.env().clock.monotonic() + READ_TIME_MAX);
        Ok(has_skipped)
    }

    /// Appends a response, and the records that have waited for it. Returns false if the round became full.
    async fn append_response(&mut self, fetcher: &mut Fetcher, response: Vec<Fetched>) -> Result<bool> {
        let can_keys_move = self.topic.mode == Mode::Upsert && self.topic.partitions > 1;
        for Fetched { of, records, end, high_watermark, .. } in &response {
            if can_keys_move && end < high_watermark && self.order.has_no_response(of.partition) {
                let open_ms = inspect::first_timestamp_ms(fetcher.client(), of, *end).await?;
                self.order.open_ms = self.order.open_ms.min(open_ms.unwrap_or(i64::MAX));
            }
            self.order.add_response(of.partition, *end, records.first().map(|record| record.timestamp_ms));
        }
        let mut response = response.into_iter();
        loop {
            let (of, mut pending) = match response.next() {
                Some(fetched) => (fetched.of.clone(), self.inspect(fetcher.client(), fetched).await?),
                None => {
                    let Some((partition, pending)) = self.order.release() else { return Ok(true) };
                    let of = TopicPartition::new(&self.topic.name, partition);
                    let Some(pending) = pending else {
                        fetcher.seek(&of, self.sink.progress.offsets[partition as usize]);
                        fetcher.resume([&of]);
                        continue;
                    };
                    (of, pending)
                }
            };
            let last_ms = pending.records.as_slice().last().map(|record| record.timestamp_ms);
            let result = self.append(of.partition, &mut pending).await;
            self.report_gaps(of.partition, &mut pending.gaps);
            result?;
            if pending.records.len() == 0 {
                match self.order.advance(of.partition, pending.next, last_ms) {
                    true => fetcher.pause([&of]),
                    false => fetcher.resume([&of]),
                }
            } else if self.is_full() {
                return Ok(false);
            } else {
                fetcher.pause([&of]);
                self.order.hold(of.partition, pending);
            }
        }
    }

    /// Finds the gaps that compaction has left in a partition's part of a response, and the records that can't be converted.
    async fn inspect(&mut self, client: &Client, fetched: Fetched) -> Result<Pending> {
        let (partition, progress) = (fetched.of.partition, &mut *self.sink.progress);
        // Until a tombstone can have expired, compaction has removed only records that a later one replaces.
        let behind_ms = client.env().clock.steady_ms() - progress.caught_up_ms;
        let may_lack_tombstones = self.needs_tombstones && behind_ms >= self.topic.delete_retention_ms;
        let mut gaps = Vec::new();
        if may_lack_tombstones || self.topic.is_compacted && self.topic.mode == Mode::Upsert {
            gaps = inspect::compacted_offsets(client, &fetched, progress.offsets[partition as usize]).await?;
        }
        if !gaps.is_empty() {
            progress.add_compacted(partition, self.first_offsets[partition as usize]..fetched.high_watermark);
        }
        gaps.retain(|_| may_lack_tombstones);
        let rejections = inspect::invalid_header_names(client, &fetched, self.memory.partition_bytes).await?;
        let bytes = memory_of(&fetched);
        Ok(Pending { records: fetched.records.into_iter(), next: fetched.next, bytes, gaps, rejections })
    }

    /// Reports and removes the gaps that the partition has passed. The next round finds the later ones again.
    fn report_gaps(&mut self, partition: i32, gaps: &mut Vec<Range<i64>>) {
        let offset = self.sink.progress.offsets[partition as usize];
        let passed = gaps.partition_point(|gap| gap.end <= offset);
        if let (Some(first), Some(last)) = (gaps.first(), gaps[..passed].last()) {
            let (topic, from, to) = (&self.topic.name, first.start, last.end);
            tracing::warn!(
                topic,
                partition,
                from,
                to,
                "records were compacted before their export to Iceberg"
            );
        }
        for gap in gaps.drain(..passed) {
            self.sink.progress.add_gap(ExportGap { partition, from: gap.start, to: gap.end });
        }
    }

    /// Appends records of a partition, until the round is full or one of them must wait for other partitions.
    async fn append(&mut self, partition: i32, pending: &mut Pending) -> Result<()> {
        let (index, limit_ms) = (partition as usize, self.order.limit_ms(partition));
        while pending.records.len() > 0 && !self.is_full() {
            let mut records = pending.records.as_slice();
            let refusal = busy(|| self.convert(partition, &mut records, &pending.rejections, limit_ms))?;
            let converted = pending.records.len() - records.len();
            if let Some(last) = converted.checked_sub(1).and_then(|last| pending.records.nth(last)) {
                let progress = &mut self.sink.progress;
                (progress.offsets[index], progress.marks[index]) = (last.offset + 1, Some(Mark::of(&last)));
                self.deadline.get_or_insert(self.host.client.env().clock.monotonic() + READ_TIME_MAX);
            }
            match (refusal, pending.records.as_slice()) {
                (Some(Refusal::Interrupted(interruption)), [next, ..]) => {
                    self.sink.resolve(interruption, partition, next.offset).await?
                }
                (Some(Refusal::Truncate(truncation)), [next, ..]) => {
                    self.truncation = Some((truncation, Mark::of(next)))
                }
                (Some(Refusal::Early), _) => return Ok(()),
                _ => {}
            }
            self.sink.free_memory().await?;
        }
        if pending.records.len() == 0 {
            self.sink.progress.offsets[index] = pending.next;
        }
        Ok(())
    }

    /// Converts and removes records from the start of `records`, until one is refused or I/O is needed.
    fn convert(
        &mut self,
        partition: i32,
        records: &mut &[Record],
        rejections: &BTreeMap<i64, Rejection>,
        limit_ms: i64,
    ) -> Result<Option<Refusal>> {
        while let [first, rest @ ..] = *records
            && !self.sink.is_over_limit()
        {
            let record = kafka_record(partition, first);
            if let Some(rejection) = rejections.get(&first.offset) {
                self.sink.reject(&record, &rejection.to_string());
            } else if let Some(refusal) = self.sink.push(&record, limit_ms)? {
                return Ok(Some(refusal));
            }
            *records = rest;
        }
        Ok(None)
    }
}

fn memory_of(fetched: &Fetched) -> usize {
    fetched.records.iter().map(|record| size_of::<Record>() + record.bytes_max()).sum()
}
