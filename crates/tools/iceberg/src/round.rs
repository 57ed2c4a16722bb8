//! One round of an export: it reads the records after the table's offsets, writes their files, and commits them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_client::{At, Fetcher, Isolation, Record, TopicPartition};
use klamm_env::busy;
use klamm_iceberg_api::ExportGap;
use klamm_iceberg_format::{Converter, Interruption, Mapping, Mode, Outcome, system_columns::KafkaRecord};
use klamm_registry_client::Error as RegistryError;
use tokio::time::timeout;

use crate::{
    batch::Batch,
    deletes::RowId,
    error::{Error, Result},
    export::{Export, Progress},
    host::{ExportedTopic, Host},
    key_index::KeyIndex,
    memory::{Limits, Memory},
};

/// A round with a backlog commits after this time, so that rows stay fresh and other tables get their turn.
const READ_TIME_MAX: Duration = Duration::from_secs(4);
/// A round without any progress waits this long for a slow store.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
const FILES_MAX: usize = 1000;
const RESPONSE_BYTES_MIN: usize = 64 << 10;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The fetcher accepts a single batch of eight times this size after decompression.
const PARTITION_BYTES_MAX: usize = 32 << 20;

/// Why a round stopped reading.
pub(crate) enum RoundEnd {
    /// It has reached the end that each partition had during the round.
    CaughtUp,
    /// It has reached one of its limits.
    Backlog,
    /// The next record can't be read or converted.
    Stopped(Error),
}

impl Export {
    #[klamm_env::boxed]
    pub(crate) async fn run_round(&mut self, host: &Host, memory: &Memory, topic: &ExportedTopic) -> Result<RoundEnd> {
        if topic.mode == Mode::Upsert && self.index.is_none() {
            self.index = Some(KeyIndex::build(&self.table, &host.scratch_folder, memory).await?);
        }
        let (turn, limits) = (memory.turn().await, memory.limits);
        self.progress.offsets.resize(self.progress.offsets.len().max(topic.partitions), 0);
        let (before, spec_id) = (self.progress.offsets.clone(), self.table.metadata.default_spec_id);
        self.table.metadata.set_partitioning(topic.partitioning);
        let mapping = self.table.metadata.mapping().map_err(Error::damaged(&self.table.folder.location))?;
        let converter = Converter::new(mapping, topic.mode, topic.on_incompatible);
        let error_limits = Limits { file_bytes: limits.file_bytes / 4, buffer_bytes: limits.buffer_bytes / 4 };
        let mut round = Round {
            host,
            topic,
            limits,
            rows: Batch::new(&self.table, Arc::clone(converter.layout()), limits),
            errors: Batch::new(&self.errors, Mapping::for_errors().layout(), error_limits),
            converter,
            index: self.index.as_mut(),
            replaced: Vec::new(),
            progress: &mut self.progress,
        };
        let end = match round.read().await {
            Err(error) if error.is_of_source() => RoundEnd::Stopped(error),
            end => end?,
        };
        let Round { rows, errors, converter, index, mut replaced, .. } = round;
        let (mut added, error_files) = (rows.finish().await?, errors.finish().await?);
        if let Some(index) = index {
            busy(|| index.flush(&mut replaced))?;
            if matches!(end, RoundEnd::CaughtUp) {
                busy(|| index.forget_tombstones())?;
            }
            added.extend(self.table.put_deletes(replaced, &added, self.table.now_ms()).await?);
        }
        drop(turn);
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
    limits: Limits,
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
        let positions: BTreeMap<_, _> = self.topic.all_partitions().into_iter().zip(self.progress.offsets.clone()).collect();
        // The partitions that are not finished, each with the first end that a fetch reported.
        let mut ends: BTreeMap<_, Option<i64>> = positions.keys().map(|of| (of.partition, None)).collect();
        let mut fetcher = Fetcher::new(client, Isolation::ReadCommitted, positions).at_once();
        fetcher.limit(PARTITION_BYTES_MAX);
        fetcher.client().refresh(Some(std::slice::from_ref(&self.topic.name)), false).await?;
        let (deadline, mut response_bytes, mut has_advanced) = (clock.monotonic() + READ_TIME_MAX, RESPONSE_BYTES_MIN, false);
        while let Some((&unfinished, _)) = ends.first_key_value() {
            if self.is_full() || clock.monotonic() >= deadline {
                return if has_advanced { Ok(RoundEnd::Backlog) } else { Err(Error::Unavailable(unfinished)) };
            }
            fetcher = fetcher.in_responses_of(response_bytes as i32);
            let response = timeout(FETCH_TIMEOUT, fetcher.poll()).await.map_err(|_| Error::Unavailable(unfinished))?;
            // The fetcher would follow the name to a recreated topic.
            if fetcher.client().known().topics.get(&self.topic.name).is_none_or(|known| known.id.0 != self.topic.id) {
                return Err(Error::TopicDeleted);
            }
            let response = match response {
                Err(klamm_client::Error::OutOfRange { of, offset }) => {
                    fetcher.seek(&of, self.skip_deleted_records(&of, offset).await?);
                    has_advanced = true;
                    continue;
                }
                response => response?,
            };
            let mut decoded_bytes = 0;
            self.converter.recheck_subjects();
            for fetched in response {
                let partition = fetched.of.partition;
                has_advanced |= fetched.next > self.progress.offsets[partition as usize];
                decoded_bytes += fetched.records.iter().map(|record| size_of::<Record>() + record.bytes_max()).sum::<usize>();
                if !self.append(partition, &fetched.records).await? {
                    return Ok(RoundEnd::Backlog);
                }
                self.progress.offsets[partition as usize] = fetched.next;
                if ends.get_mut(&partition).is_some_and(|end| fetched.next >= *end.get_or_insert(fetched.end)) {
                    ends.remove(&partition);
                    fetcher.pause([&fetched.of]);
                }
            }
            // Compressed records grow by an unknown factor, so the size of responses follows that of their records.
            response_bytes = if decoded_bytes < self.limits.buffer_bytes / 4 { response_bytes * 2 } else { response_bytes * 3 / 4 };
            response_bytes = response_bytes.clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
        }
        Ok(RoundEnd::CaughtUp)
    }

    fn is_full(&self) -> bool {
        self.rows.files.len() >= FILES_MAX || size_of_val(&*self.replaced) >= self.limits.buffer_bytes
    }

    /// Records the gap from `offset` to the start of the partition, and returns that start.
    async fn skip_deleted_records(&mut self, of: &TopicPartition, offset: i64) -> Result<i64> {
        let partition = of.partition;
        let start = self.host.client.offsets([of], At::Earliest, true).await?.remove(of).filter(|start| *start > offset);
        let start = start.ok_or(Error::Truncated { partition, offset })?;
        tracing::warn!(topic = of.topic, partition, from = offset, to = start, "records were deleted before their export to Iceberg");
        self.progress.skip_gap(ExportGap { partition, from: offset, to: start });
        Ok(start)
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
            let record = KafkaRecord { partition, offset: *offset, timestamp_ms: *timestamp_ms, key, value, headers };
            let table_partition = record.valid_timestamp_ms().and_then(|ms| self.topic.partitioning.apply(ms));
            let (outcome, row) = self.rows.append(table_partition, |columns| self.converter.convert(&record, columns));
            match (outcome, &mut self.index) {
                (Err(interruption), _) => return Ok(Some(interruption)),
                (Ok(Outcome::Rejected(reason)), _) => _ = self.errors.append(None, |columns| record.append_rejected(&reason, columns)),
                (Ok(outcome), Some(index)) => index.upsert(&record, (outcome == Outcome::Row).then_some(row), &mut self.replaced)?,
                (Ok(_), None) => {}
            }
            (self.progress.offsets[partition as usize], *records) = (offset + 1, rest);
            if self.rows.is_over_limit() || self.errors.is_over_limit() {
                break;
            }
        }
        Ok(None)
    }

    #[klamm_env::boxed]
    async fn resolve(&mut self, interruption: Interruption, partition: i32, offset: i64) -> Result<()> {
        let (registry, topic) = (&self.host.registry, self.topic);
        match interruption {
            Interruption::NeedsSubject(side) => {
                let has_subject = topic.has_record_subjects[side as usize]
                    || registry.api().version(&side.subject(&topic.name), None, true).await?.is_some();
                self.converter.set_has_subject(side, has_subject);
            }
            Interruption::NeedsSchema(side, id) => match registry.schema(&side.subject(&topic.name), id).await {
                Err(error @ (RegistryError::Record(_) | RegistryError::Invalid(_))) => self.converter.add_schema(id, Err(error.to_string())),
                schema => self.converter.add_schema(id, Ok(schema?)),
            },
            Interruption::LayoutChanged => self.rows.change_layout(self.converter.layout()).await?,
            Interruption::Incompatible(id, reason) => return Err(Error::Incompatible { id, partition, offset, reason: reason.into() }),
        }
        Ok(())
    }
}
