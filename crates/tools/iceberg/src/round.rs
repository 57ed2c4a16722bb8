//! One round of an export: it reads the records after the table's offsets, writes their files, and commits them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_client::{At, Client, Fetched, Fetcher, Isolation, Record, TopicPartition};
use klamm_env::busy;
use klamm_iceberg_api::ExportGap;
use klamm_iceberg_format::{
    Converter, Interruption, Mapping, Mode, Outcome, Rejection, system_columns::KafkaRecord,
};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::Mismatch;
use tokio::{sync::SemaphorePermit, time::timeout};

use crate::{
    batch::Batch,
    error::{Error, Result},
    export::{Export, Progress},
    file_name::RowId,
    host::{ExportedTopic, Host},
    inspect::{self, Unreadable},
    key_index::KeyIndex,
    memory::{Limits, Memory},
    schema_wait::SchemaWait,
};

/// A round with a backlog commits after this time, so that rows stay fresh and other tables get their turn.
const READ_TIME_MAX: Duration = Duration::from_secs(4);
/// A round without any progress waits this long for a slow store.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// A round ends once the remaining partitions have failed for this long.
const FAILING_TIME_MAX: Duration = Duration::from_millis(500);
const FILES_MAX: usize = 1000;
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
    /// The schema of the next record may still be on its way.
    AwaitsSchema,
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
        if topic.mode == Mode::Upsert {
            KeyIndex::check_space(&self.table, &host.scratch_folder, self.index.as_ref()).await?;
            if self.index.is_none() {
                self.index = Some(KeyIndex::build(&self.table, &host.scratch_folder, memory).await?);
            }
        }
        let (limits, started_ms) = (memory.limits, self.table.now_ms());
        let has_rows = self.table.rows() > 0;
        if !has_rows {
            self.progress.caught_up_ms = started_ms;
        }
        self.progress.offsets.resize(self.progress.offsets.len().max(topic.partitions), 0);
        let (before, spec_id) = (self.progress.offsets.clone(), self.table.metadata.default_spec_id);
        self.table.metadata.set_partitioning(topic.partitioning);
        let mapping = self.table.metadata.mapping().map_err(Error::damaged(&self.table.folder.location))?;
        let converter = Converter::new(mapping, topic.mode, topic.on_incompatible);
        let error_limits =
            Limits { file_bytes: limits.file_bytes / 4, buffer_bytes: limits.buffer_bytes / 4 };
        let mut round = Round {
            host,
            topic,
            memory,
            registry: host.owners.restrict(topic, &host.registry),
            turn: None,
            deadline: None,
            needs_tombstones: has_rows && topic.mode == Mode::Upsert,
            rejections: BTreeMap::new(),
            schema_wait: &mut self.schema_wait,
            rows: Batch::new(&self.table, Arc::clone(converter.layout()), limits),
            errors: Batch::new(&self.errors, Mapping::for_errors().layout(), error_limits),
            converter,
            index: self.index.as_mut(),
            replaced: Vec::new(),
            progress: &mut self.progress,
        };
        let end = match round.read().await {
            Err(Error::AwaitsSchema) => RoundEnd::AwaitsSchema,
            Err(error) if error.is_of_source() => RoundEnd::Stopped(error),
            end => end?,
        };
        let Round { rows, errors, converter, index, mut replaced, turn, .. } = { round };
        let (mut added, error_files) = (rows.finish().await?, errors.finish().await?);
        if let Some(index) = index {
            busy(|| index.flush(&mut replaced))?;
            if matches!(end, RoundEnd::CaughtUp) {
                index.expire_tombstones();
            }
            added.extend(self.table.put_deletes(replaced, &added, self.table.now_ms()).await?);
        }
        drop(turn);
        if matches!(end, RoundEnd::CaughtUp) {
            self.progress.caught_up_ms = started_ms;
        }
        if self.progress.offsets != before || self.table.metadata.default_spec_id != spec_id {
            self.table.metadata.set_mapping(converter.mapping());
            self.commit(added, error_files).await?;
        }
        Ok(end)
    }
}

struct Round<'a> {
    host: &'a Host,
    topic: &'a ExportedTopic,
    memory: &'a Memory,
    /// It has the rights of the export's owner.
    registry: RegistryClient,
    /// It is taken when the first records arrive, so that an unavailable topic does not hold up others.
    turn: Option<SemaphorePermit<'a>>,
    /// The end of the time limit, which starts with the first records.
    deadline: Option<Duration>,
    /// True if a missed tombstone could leave a deleted key in the table.
    needs_tombstones: bool,
    /// The records of the current fetch that go to the error table without a conversion, by offset.
    rejections: BTreeMap<i64, Rejection>,
    schema_wait: &'a mut SchemaWait,
    converter: Converter,
    rows: Batch<'a>,
    errors: Batch<'a>,
    index: Option<&'a mut KeyIndex>,
    /// The rows that this round deletes.
    replaced: Vec<RowId>,
    /// Its offsets always follow the last record that the batches or the index have.
    progress: &'a mut Progress,
}

impl Round<'_> {
    #[klamm_env::boxed]
    async fn read(&mut self) -> Result<RoundEnd> {
        let (client, clock) = (self.host.client.apart(), &self.host.client.env().clock);
        let positions: BTreeMap<_, _> =
            self.topic.all_partitions().into_iter().zip(self.progress.offsets.clone()).collect();
        // The partitions that are not finished, each with the first end that a fetch reported.
        let mut ends: BTreeMap<_, Option<i64>> = positions.keys().map(|of| (of.partition, None)).collect();
        let mut fetcher = Fetcher::new(client, Isolation::ReadCommitted, positions).at_once();
        fetcher.limit_memory(self.memory.limits.buffer_bytes);
        fetcher.client().refresh(Some(std::slice::from_ref(&self.topic.name)), false).await?;
        let (mut response_bytes, mut advanced_at) = (RESPONSE_BYTES_MIN, clock.monotonic());
        // One unreadable batch fails a whole response, so the batches before it are fetched one by one.
        let mut is_stepping = false;
        while let Some((&unfinished, _)) = ends.first_key_value() {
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
                        && !self.skip_unreadable(&mut fetcher, ends.keys().copied().collect()).await?
                    {
                        return Err(error);
                    }
                    fetcher.forget();
                    (is_stepping, advanced_at) = (!is_stepping, clock.monotonic());
                    continue;
                }
                response => response?,
            };
            let records = response.iter().flat_map(|fetched| &fetched.records);
            let decoded_bytes: usize = records.map(|record| size_of::<Record>() + record.bytes_max()).sum();
            if response.is_empty() && clock.monotonic() > advanced_at + FAILING_TIME_MAX {
                return Err(Error::Unavailable(unfinished));
            } else if decoded_bytes > 0 && self.turn.is_none() {
                // The records are fetched again, because many tables may be waiting.
                for Fetched { of, .. } in response {
                    fetcher.seek(&of, self.progress.offsets[of.partition as usize]);
                }
                (self.turn, advanced_at) = (Some(self.memory.turn().await), clock.monotonic());
                continue;
            }
            self.converter.recheck_subjects();
            for fetched in response {
                let partition = fetched.of.partition;
                let has_advanced = fetched.next > self.progress.offsets[partition as usize];
                if !self.append_fetched(fetcher.client(), &fetched).await? {
                    return Ok(RoundEnd::Backlog);
                }
                if has_advanced {
                    advanced_at = clock.monotonic();
                }
                if ends.get_mut(&partition).is_some_and(|end| fetched.next >= *end.get_or_insert(fetched.end))
                {
                    ends.remove(&partition);
                    fetcher.pause([&fetched.of]);
                }
            }
            if decoded_bytes > 0 {
                self.deadline.get_or_insert(clock.monotonic() + READ_TIME_MAX);
            } else if clock.monotonic() > advanced_at + FETCH_TIMEOUT {
                return Err(Error::Unavailable(unfinished));
            }
            // Compressed records grow by an unknown factor, and those beyond the fetcher's memory limit would be fetched twice.
            let is_small = decoded_bytes < self.memory.limits.buffer_bytes / 4;
            response_bytes = (response_bytes / 4 * if is_small { 8 } else { 3 })
                .clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        }
        Ok(RoundEnd::CaughtUp)
    }

    fn is_full(&self) -> bool {
        // A file that starts late would stay small, and compaction would write its rows again.
        let is_late = |deadline| self.host.client.env().clock.monotonic() + READ_TIME_MAX / 2 > deadline;
        (self.rows.is_stored() && self.deadline.is_some_and(is_late))
            || self.rows.files.len() >= FILES_MAX
            || size_of_val(&*self.replaced) >= self.memory.limits.buffer_bytes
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
                let (partition, from) = (of.partition, self.progress.offsets[of.partition as usize]);
                if from < to {
                    tracing::warn!(
                        topic = of.topic,
                        partition,
                        from,
                        to,
                        "records were deleted before their export to Iceberg"
                    );
                    self.progress.skip_gap(ExportGap { partition, from, to });
                    fetcher.seek(&of, to);
                }
            }
            if self.progress.offsets[of.partition as usize] == offset {
                return Err(Error::Truncated { partition: of.partition, offset });
            }
        }
    }

    /// Moves the unreadable batches at the partitions' offsets to the error table. Returns false if there is none.
    #[klamm_env::boxed]
    async fn skip_unreadable(&mut self, fetcher: &mut Fetcher, partitions: Vec<i32>) -> Result<bool> {
        let mut has_skipped = false;
        for partition in partitions {
            let (of, from) =
                (TopicPartition::new(&self.topic.name, partition), self.progress.offsets[partition as usize]);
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
            self.errors.append(None, |columns| record.append_rejected(&reason.to_string(), columns));
            self.progress.skip_gap(ExportGap { partition, from, to });
            self.errors.free_memory().await?;
            fetcher.seek(&of, to);
            has_skipped = true;
        }
        self.deadline.get_or_insert(self.host.client.env().clock.monotonic() + READ_TIME_MAX);
        Ok(has_skipped)
    }

    /// Appends a partition's part of a response, and reports the gaps that compaction left in it. Returns false if the round became full.
    async fn append_fetched(&mut self, client: &Client, fetched: &Fetched) -> Result<bool> {
        let (partition, index) = (fetched.of.partition, fetched.of.partition as usize);
        // Until a tombstone can have expired, compaction has removed only records that a later one replaces.
        let behind_ms = client.env().clock.steady_ms() - self.progress.caught_up_ms;
        let mut gaps = match self.needs_tombstones && behind_ms >= self.topic.delete_retention_ms {
            true => inspect::compacted_offsets(client, fetched, self.progress.offsets[index]).await?,
            false => Vec::new(),
        };
        self.rejections = inspect::invalid_header_names(client, fetched, self.memory.partition_bytes).await?;
        let result = self.append(partition, &fetched.records).await;
        if matches!(result, Ok(true)) {
            self.progress.offsets[index] = fetched.next;
        }
        // The next round finds the later gaps again.
        gaps.retain(|gap| gap.end <= self.progress.offsets[index]);
        if let (Some(first), Some(last)) = (gaps.first(), gaps.last()) {
            let (topic, from, to) = (&self.topic.name, first.start, last.end);
            tracing::warn!(
                topic,
                partition,
                from,
                to,
                "records were compacted before their export to Iceberg"
            );
        }
        for gap in gaps {
            self.progress.add_gap(ExportGap { partition, from: gap.start, to: gap.end });
        }
        result
    }

    /// Appends records of a partition. Returns false if the round became full before the last one.
    async fn append(&mut self, partition: i32, mut records: &[Record]) -> Result<bool> {
        while !records.is_empty() && !self.is_full() {
            if let Some(interruption) = busy(|| self.convert(partition, &mut records))? {
                self.resolve(interruption, partition, records[0].offset).await?;
            }
            self.rows.free_memory().await?;
            self.errors.free_memory().await?;
        }
        Ok(records.is_empty())
    }

    /// Converts and removes records from the start of `records`, until I/O is needed.
    fn convert(&mut self, partition: i32, records: &mut &[Record]) -> Result<Option<Interruption>> {
        while let [Record { offset, timestamp_ms, key, value, headers }, rest @ ..] = *records {
            let (key, value) = (key.as_deref(), value.as_deref());
            let record =
                KafkaRecord { partition, offset: *offset, timestamp_ms: *timestamp_ms, key, value, headers };
            let table_partition =
                record.valid_timestamp_ms().and_then(|ms| self.topic.partitioning.apply(ms));
            let (outcome, row) =
                self.rows.append(table_partition, |columns| match self.rejections.remove(offset) {
                    Some(rejection) => Ok(Outcome::Rejected(rejection)),
                    None => self.converter.convert(&record, columns),
                });
            match (outcome, &mut self.index) {
                (Err(interruption), _) => return Ok(Some(interruption)),
                (Ok(Outcome::Rejected(reason)), _) => {
                    _ = self
                        .errors
                        .append(None, |columns| record.append_rejected(&reason.to_string(), columns))
                }
                (Ok(outcome), Some(index)) => {
                    index.upsert(&record, (outcome == Outcome::Row).then_some(row), &mut self.replaced)?
                }
                (Ok(_), None) => {}
            }
            (self.progress.offsets[partition as usize], *records) = (offset + 1, rest);
            if self.rows.is_over_limit() || self.errors.is_over_limit() {
                break;
            }
        }
        Ok(None)
    }

    /// Stops the round if a mirror may still copy the schema that this record lacks.
    async fn await_mirror(&mut self, partition: i32, offset: i64) -> Result<()> {
        let (client, now) = (&self.host.client, self.host.client.env().clock.monotonic());
        if !self.topic.is_mirrored || self.schema_wait.has_waited(partition, offset, now) {
            return Ok(());
        }
        let ends = client.offsets(&self.topic.all_partitions(), At::Latest, true).await?;
        self.schema_wait.start(ends.into_values().collect(), now);
        Err(Error::AwaitsSchema)
    }

    #[klamm_env::boxed]
    async fn resolve(&mut self, interruption: Interruption, partition: i32, offset: i64) -> Result<()> {
        let (registry, topic) = (&self.host.registry, self.topic);
        match interruption {
            Interruption::NeedsSubject(side) => {
                let has_subject = topic.has_record_subjects[side as usize]
                    || registry.api().version(&side.subject(&topic.name), None, true).await?.is_some();
                if !has_subject {
                    self.await_mirror(partition, offset).await?;
                }
                self.converter.set_has_subject(side, has_subject);
            }
            Interruption::NeedsSchema(side, id) => {
                match self.registry.schema(&side.subject(&topic.name), id).await {
                    Err(error) if error.is_denied() => {
                        // An owner who has just lost the whole topic pauses the export instead.
                        self.host.owners.authorize(topic).map_err(Error::Denied)?;
                        self.converter.add_schema(id, Err(Mismatch::new(error.to_string())));
                    }
                    Err(error @ (RegistryError::Record(_) | RegistryError::Invalid(_))) => {
                        self.await_mirror(partition, offset).await?;
                        self.converter.add_schema(id, Err(Mismatch::new(error.to_string())));
                    }
                    schema => self.converter.add_schema(id, Ok(schema?)),
                }
            }
            Interruption::LayoutChanged => self.rows.change_layout(self.converter.layout()).await?,
            Interruption::Incompatible(id, reason) => {
                return Err(Error::Incompatible { id, partition, offset, reason: reason.into() });
            }
        }
        Ok(())
    }
}
