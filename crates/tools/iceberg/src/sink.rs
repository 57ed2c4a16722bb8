//! Turns records into the files of one commit: rows, deleted positions, and rows of the error table.

mod partial;

use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, Converter, Interruption, KeyHasher, Mapping, Mode, OnIncompatible, Outcome, PartialRows,
    PartitionRule, RowKey, Settings, Truncation, Warning, system_columns::KafkaRecord,
};
use tokio::sync::SemaphorePermit;

use crate::{
    batch::Batch,
    error::{Error, Result},
    export::Export,
    file_name::{PARTIAL_FILE, RowId},
    host::{ExportedTopic, Host},
    key_index::{KeyIndex, Origin, Replaced},
    lookups::Lookups,
    memory::{Limits, Memory},
    progress::Progress,
    snapshot::Change,
    table::{LiveFile, Table},
};

/// A commit ends once it has stored this many files, or has this many open.
const STORED_FILES_MAX: usize = 1000;
const OPEN_FILES_MAX: usize = 10_000;

/// The reason why a record was not taken.
pub(crate) enum Refusal {
    /// [`Sink::resolve`] must come first.
    Interrupted(Interruption),
    /// The record deletes all earlier rows, which needs a commit of its own.
    Truncate(Truncation),
    /// The record has a placeholder, and another partition may still have the earlier row of its key.
    Early,
}

pub(crate) struct Sink<'a> {
    topic: &'a ExportedTopic,
    table: &'a Table,
    pub(crate) error_table: &'a Table,
    limits: Limits,
    lookups: Lookups<'a>,
    pub(crate) converter: Converter,
    rule: Option<PartitionRule>,
    rows: Batch<'a>,
    errors: Batch<'a>,
    index: Option<&'a mut KeyIndex>,
    replaced: Replaced,
    /// The rows that wait for values of the rows that they replace. The index has them in [`PARTIAL_FILE`].
    partial: PartialRows,
    /// The hasher for their layout, which can be older than the converter's.
    partial_hasher: KeyHasher,
    pub(crate) progress: &'a mut Progress,
    /// The key that the last call of [`Self::push`] has changed.
    pub(crate) last_key: Option<RowKey>,
}

/// The files of a finished [`Sink`].
pub(crate) struct Written {
    rows: Vec<LiveFile>,
    pub(crate) errors: Change,
    mapping: Mapping,
}

impl Export {
    /// Builds the key index of a table of upserts, unless it has one. Rows that turn out to have the same key are deleted.
    #[klamm_env::boxed]
    pub(crate) async fn prepare_index(
        &mut self,
        host: &Host,
        memory: &Memory,
        topic: &ExportedTopic,
    ) -> Result<()> {
        if topic.mode != Mode::Upsert {
            return Ok(());
        }
        let keys = self.key_settings(topic);
        self.index.take_if(|index| index.keys != keys);
        KeyIndex::check_space(&self.table, &host.scratch_folder, self.index.as_ref()).await?;
        if self.index.is_none() {
            let deleted = self.deleted_keys.paths_for_new_index(&self.table);
            let are_unique = self.progress.unique_keys == Some(keys.has_several_types);
            let (index, duplicates) =
                KeyIndex::build(&self.table, keys, &deleted, are_unique, &host.scratch_folder, memory)
                    .await?;
            (self.index, self.progress.unique_keys) = (Some(index), Some(keys.has_several_types));
            if !duplicates.is_empty() {
                let _slot = memory.commit_slot().await;
                let added = self.table.put_deletes(duplicates, &[], self.table.now_ms()).await?;
                self.commit(Change { added, ..Change::default() }, Change::default()).await?;
            }
        }
        Ok(())
    }

    /// Starts the files of the next commit. A table of upserts must have its index.
    pub(crate) fn sink<'a>(
        &'a mut self,
        host: &'a Host,
        limits: Limits,
        topic: &'a ExportedTopic,
        origin: Origin,
    ) -> Result<Sink<'a>> {
        let policy = match topic.on_incompatible {
            OnIncompatible::Pause if origin != Origin::Topic => OnIncompatible::Reject,
            policy => policy,
        };
        self.index.iter_mut().for_each(|index| index.origin = origin);
        let (mapping, scratch) = (self.table.mapping()?, &host.scratch_folder);
        let rule = topic.partition_rule(&mapping);
        self.table.metadata.set_partition_rule(rule);
        if topic.partition_column.is_some() {
            self.table.require_current_format();
        }
        let settings = Settings {
            mode: topic.mode,
            policy,
            keys: self.key_settings(topic),
            has_several_partitions: topic.partitions > 1,
            knows_source_tables: self.progress.knows_source_tables,
            truncations: self.progress.truncations.clone(),
        };
        let converter = Converter::new(mapping, settings);
        let error_limits =
            Limits { file_bytes: limits.file_bytes / 4, buffer_bytes: limits.buffer_bytes / 4 };
        Ok(Sink {
            topic,
            table: &self.table,
            error_table: &self.errors,
            limits,
            lookups: Lookups::new(host, topic, &mut self.schema_wait),
            rule,
            rows: Batch::new(&self.table, converter.layout(), rule, limits, scratch),
            errors: Batch::new(&self.errors, &Mapping::for_errors().layout(), None, error_limits, scratch),
            index: self.index.as_mut(),
            replaced: Replaced::default(),
            partial: PartialRows::new(converter.layout()),
            partial_hasher: converter.hasher().clone(),
            converter,
            progress: &mut self.progress,
            last_key: None,
        })
    }

    /// Commits a sink's files. `turn` ends once the commit has its slot.
    pub(crate) async fn commit_written(
        &mut self,
        written: Written,
        memory: &Memory,
        turn: Option<SemaphorePermit<'_>>,
    ) -> Result<()> {
        if let Some(index) = &mut self.index {
            let keys = index.take_deleted_keys();
            if self.progress.offsets.len() > 1 {
                self.deleted_keys.store(&self.table, keys).await?;
            }
        }
        let _slot = memory.commit_slot().await;
        drop(turn);
        self.table.metadata.set_mapping(&written.mapping);
        self.commit(Change { added: written.rows, ..Change::default() }, written.errors).await
    }
}

impl Sink<'_> {
    /// Returns true if the commit should take no more records. `is_late` means that a new file would stay small.
    pub(crate) fn is_full(&self, is_late: bool) -> bool {
        (is_late && self.rows.is_stored())
            || self.rows.files.len() >= STORED_FILES_MAX
            || self.rows.open_files().len() >= OPEN_FILES_MAX
            || size_of_val(&*self.replaced.rows)
                + self.index.as_ref().map_or(0, |index| index.deleted_key_bytes())
                >= self.limits.buffer_bytes
            || self.needs_other_partitions()
    }

    /// Returns true once the table has got the column by which it is to be partitioned.
    fn needs_other_partitions(&self) -> bool {
        self.topic.partition_column.is_some()
            && self.topic.partition_rule(self.converter.mapping()) != self.rule
    }

    /// Returns true if [`Self::free_memory`] is due.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.rows.is_over_limit() || self.errors.is_over_limit() || self.has_many_partial_rows()
    }

    fn has_many_partial_rows(&self) -> bool {
        self.partial.columns().bytes() > self.limits.buffer_bytes / 2
    }

    pub(crate) async fn free_memory(&mut self) -> Result<()> {
        if self.has_many_partial_rows() {
            self.complete_partial_rows().await?;
        }
        self.rows.free_memory().await?;
        self.errors.free_memory().await
    }

    /// Appends a record to the error table.
    pub(crate) fn reject(&mut self, record: &KafkaRecord<'_>, reason: &str) {
        record.append_rejected(reason, &mut self.errors.buffer);
        self.errors.place_last_row();
    }

    /// Converts a record, and applies it. One with a placeholder is refused after `limit_ms`. This call may block.
    pub(crate) fn push(&mut self, record: &KafkaRecord<'_>, limit_ms: i64) -> Result<Option<Refusal>> {
        let outcome = self.converter.convert(record, &mut self.rows.buffer);
        self.last_key = None;
        let is_early = record.timestamp_ms > limit_ms
            && matches!(&outcome, Ok(Outcome::Upsert(_, unchanged)) if !unchanged.is_empty());
        for warning in
            self.converter.take_warnings().iter().filter(|warning| !is_early || warning.is_of_schema())
        {
            self.warn(warning, record.partition, record.offset);
        }
        let (key, row) = match outcome {
            _ if is_early => {
                self.rows.buffer.remove_last_row();
                return Ok(Some(Refusal::Early));
            }
            Err(interruption) => return Ok(Some(Refusal::Interrupted(interruption))),
            Ok(Outcome::Truncate(truncation)) => return Ok(Some(Refusal::Truncate(truncation))),
            Ok(Outcome::Truncated) => return Ok(None),
            Ok(Outcome::Rejected(reason)) => {
                self.reject(record, &reason.to_string());
                return Ok(None);
            }
            Ok(Outcome::Row) => {
                self.rows.place_last_row();
                return Ok(None);
            }
            Ok(Outcome::Delete(key)) => (key, None),
            Ok(Outcome::Upsert(key, unchanged)) if unchanged.is_empty() => {
                (key, Some(self.rows.place_last_row()))
            }
            Ok(Outcome::Upsert(key, unchanged)) => {
                let position = self.partial.columns().rows() as u32;
                self.partial.take_last_row(&mut self.rows.buffer, unchanged);
                (key, Some(RowId { file: PARTIAL_FILE, position }))
            }
        };
        self.last_key = Some(key);
        let index = self.index.as_mut().expect("a table of upserts has an index");
        index.upsert(key, self.converter.hasher(), record, row, &mut self.replaced).map(|()| None)
    }

    /// Applies a record that was exported before only if it deletes its key. `on_placeholder` gets the key of a record with a placeholder.
    /// `scratch` has the converter's layout. This call may block.
    pub(crate) fn push_if_deletion(
        &mut self,
        record: &KafkaRecord<'_>,
        scratch: &mut Columns,
        on_placeholder: impl FnOnce(RowKey),
    ) -> Result<Option<Interruption>> {
        let outcome = self.converter.convert(record, scratch);
        scratch.clear();
        for warning in self.converter.take_warnings().iter().filter(|warning| warning.is_of_schema()) {
            self.warn(warning, record.partition, record.offset);
        }
        match (outcome, &mut self.index) {
            (Ok(Outcome::Delete(key)), Some(index)) => {
                index.upsert(key, self.converter.hasher(), record, None, &mut self.replaced).map(|()| None)
            }
            (Ok(Outcome::Upsert(key, unchanged)), _) if !unchanged.is_empty() => {
                on_placeholder(key);
                Ok(None)
            }
            (outcome, _) => Ok(outcome.err()),
        }
    }

    fn warn(&mut self, warning: &Warning, partition: i32, offset: i64) {
        self.progress.warn(&self.topic.name, &warning.to_string(), partition, offset);
    }

    /// Does what the converter needs for the record at this partition and offset.
    #[klamm_env::boxed]
    pub(crate) async fn resolve(
        &mut self,
        interruption: Interruption,
        partition: i32,
        offset: i64,
    ) -> Result<()> {
        match interruption {
            Interruption::Lookup(lookup) => {
                self.lookups.answer(lookup, &mut self.converter.schemas, (partition, offset)).await
            }
            Interruption::LayoutChanged => {
                self.complete_partial_rows().await?;
                (self.partial, self.partial_hasher) =
                    (PartialRows::new(self.converter.layout()), self.converter.hasher().clone());
                self.rows.close_all(self.converter.layout()).await
            }
            Interruption::Incompatible(schema, reason) => {
                Err(Error::Incompatible { schema, partition, offset, reason: reason.into() })
            }
        }
    }

    /// Stores all files.
    pub(crate) async fn finish(mut self) -> Result<Written> {
        self.complete_partial_rows().await?;
        let Self { table, rows, errors, index, mut replaced, converter, .. } = self;
        let (mut rows, errors) = (rows.finish().await?, errors.finish().await?);
        if let Some(index) = index {
            busy(|| index.flush(&mut replaced))?;
            rows.extend(table.put_deletes(replaced.rows, &rows, table.now_ms()).await?);
        }
        Ok(Written {
            rows,
            errors: Change { added: errors, ..Change::default() },
            mapping: converter.mapping().clone(),
        })
    }
}
