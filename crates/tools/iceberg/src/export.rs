//! A topic's table and its error table, which change together.
//!
//! The commit to the topic's table decides for both: it has the offsets, and names the files that the error table gains and loses. That
//! table is changed right after it, or at the next takeover.

use std::sync::Arc;

use klamm_api::iceberg::ExportGap;
use klamm_client::{At, TopicPartition};
use klamm_iceberg_format::{KeySettings, Mapping, Mode, PartitionRule, metadata::TableMetadata};
use klamm_schema::Guid;
use twox_hash::XxHash3_128;

use crate::{
    deleted_keys::DeletedKeys,
    error::{Error, Result},
    folder::TableFolder,
    host::{ExportedTopic, Host},
    key_index::KeyIndex,
    progress::Progress,
    schema_wait::SchemaWait,
    snapshot::Change,
    table::{ERRORS_BESIDE_PROPERTY, LiveFile, Table},
    warehouse::Warehouse,
};

const LATE_START: &str = "the topic had deleted its first records before the table was created";

impl ExportedTopic {
    pub(crate) fn all_partitions(&self) -> Vec<TopicPartition> {
        (0..self.partitions as i32).map(|index| TopicPartition::new(&self.name, index)).collect()
    }

    /// Returns the rule for a table with this mapping. An invalid column gives none, and the status reports it.
    pub(crate) fn partition_rule(&self, mapping: &Mapping) -> Option<PartitionRule> {
        mapping.partition_rule(self.partitioning, self.partition_column.as_deref()).ok()?
    }
}

impl Host {
    pub(crate) fn warehouse(&self) -> Result<&Warehouse> {
        self.warehouse.as_ref().map_err(|reason| Error::NoWarehouse(Arc::clone(reason)))
    }

    /// Returns the offsets of all partitions of a topic.
    pub(crate) async fn offsets(&self, topic: &ExportedTopic, at: At, committed: bool) -> Result<Vec<i64>> {
        Ok(self.client.offsets(&topic.all_partitions(), at, committed).await?.into_values().collect())
    }

    /// Returns the folder of a topic's table, or that of its error table if `table` is the former's metadata.
    pub(crate) async fn table_folder(
        &self,
        topic: &ExportedTopic,
        table: Option<&TableMetadata>,
    ) -> Result<TableFolder> {
        // A restored topic can have the id of its original, with other records at the same offsets.
        let mut identity = [self.cluster_id, topic.id].concat();
        identity.extend(topic.generation.to_le_bytes().into_iter().filter(|_| topic.generation > 0));
        let (id, mode) = (XxHash3_128::oneshot(&identity) as u64, topic.mode.name());
        let suffix = table.map_or("", |table| {
            if table.properties.contains_key(ERRORS_BESIDE_PROPERTY) { "-errors" } else { "/errors" }
        });
        self.warehouse()?.table_folder(&format!("{:.100}-{mode}-{id:016x}{suffix}", topic.name)).await
    }

    /// Returns the metadata of a topic's new table. `was_exported` is true if an earlier table should have existed.
    async fn first_metadata(
        &self,
        topic: &ExportedTopic,
        folder: &TableFolder,
        was_exported: bool,
    ) -> Result<TableMetadata> {
        let mut progress =
            Progress { offsets: self.offsets(topic, At::Earliest, true).await?, ..Progress::default() };
        for (partition, to) in (0..).zip(progress.offsets.clone()).filter(|(_, start)| *start > 0) {
            progress.warn(&topic.name, LATE_START, partition, to);
            if was_exported {
                progress.add_gap(ExportGap { partition, from: 0, to });
            }
        }
        let mapping = Mapping::for_topic();
        let mut metadata = new_metadata(folder, &mapping, topic.partition_rule(&mapping));
        progress.store(&mut metadata);
        metadata.properties.insert(ERRORS_BESIDE_PROPERTY.to_owned(), "true".to_owned());
        Ok(metadata)
    }
}

/// Returns the metadata of a table that does not exist yet.
pub(crate) fn new_metadata(
    folder: &TableFolder,
    mapping: &Mapping,
    rule: Option<PartitionRule>,
) -> TableMetadata {
    TableMetadata::new(Guid(folder.env.entropy.bytes16()).to_string(), folder.location.clone(), mapping, rule)
}

pub(crate) struct Export {
    pub(crate) table: Table,
    pub(crate) errors: Table,
    pub(crate) progress: Progress,
    /// The index of a table of upserts, once a record has needed it.
    pub(crate) index: Option<KeyIndex>,
    pub(crate) deleted_keys: DeletedKeys,
    pub(crate) schema_wait: SchemaWait,
    /// The leader and its epoch of each partition whose records were found to be the table's.
    pub(crate) verified_leaders: Vec<(i32, i32)>,
}

impl Export {
    /// Creates the tables, or takes them over.
    #[klamm_env::boxed]
    pub(crate) async fn open(host: &Host, topic: &ExportedTopic, was_exported: bool) -> Result<Self> {
        let folder = host.table_folder(topic, None).await?;
        let (version, metadata) = match folder.metadata_for_takeover().await? {
            Some(current) => current,
            None => (0, host.first_metadata(topic, &folder, was_exported).await?),
        };
        let error_folder = host.table_folder(topic, Some(&metadata)).await?;
        let files = host.files_folder(&folder, &metadata)?;
        let table = Table::take_over(folder, files, version, metadata, None, topic.has_metadata_log).await?;
        let mut export =
            Self::recover(table, error_folder, |folder, metadata| host.files_folder(folder, metadata))
                .await?;
        if topic.mode == Mode::Upsert && topic.partitions > 1 {
            export.deleted_keys = DeletedKeys::find(&export.table).await?;
        }
        Ok(export)
    }

    /// Takes the error table in `folder` over too, and completes the last commit.
    pub(crate) async fn recover(
        mut table: Table,
        folder: TableFolder,
        files_folder: impl FnOnce(&TableFolder, &TableMetadata) -> Result<TableFolder>,
    ) -> Result<Self> {
        let new = || (0, new_metadata(&folder, &Mapping::for_errors(), None));
        let (version, metadata) = folder.metadata_for_takeover().await?.unwrap_or_else(new);
        let files = files_folder(&folder, &metadata)?;
        let epoch = Some(table.epoch());
        let errors =
            Table::take_over(folder, files, version, metadata, epoch, table.has_metadata_log).await?;
        table.load_delete_targets().await?;
        let (progress, (deleted_keys, schema_wait, verified_leaders)) =
            (Progress::of(&table.metadata)?, Default::default());
        let mut export =
            Self { progress, table, errors, index: None, deleted_keys, schema_wait, verified_leaders };
        export.commit_error_files().await?;
        Ok(export)
    }

    pub(crate) fn key_settings(&self, topic: &ExportedTopic) -> KeySettings {
        let seed = XxHash3_128::oneshot(self.table.folder.location.as_bytes()) as u64;
        KeySettings { seed, has_several_types: topic.has_record_subjects[0] }
    }

    /// Commits the changes of both tables with the current progress.
    #[klamm_env::boxed]
    pub(crate) async fn commit(&mut self, change: Change, errors: Change) -> Result<()> {
        self.progress.error_files = errors.added.into_iter().map(|live| live.file).collect();
        self.progress.replayed_error_files = errors.removed.into_iter().collect();
        self.progress.store(&mut self.table.metadata);
        if !change.is_empty() {
            self.table.add_snapshot(change, &self.progress.offsets).await?;
        }
        self.errors.store_files().await?;
        self.table.commit().await?;
        self.commit_error_files().await
    }

    async fn commit_error_files(&mut self) -> Result<()> {
        let mut added = self.progress.error_files.drain(..).map(LiveFile::new).collect::<Result<Vec<_>>>()?;
        added.retain(|live| live.name.sequence > self.errors.metadata.sequence());
        let removed = self
            .progress
            .replayed_error_files
            .drain(..)
            .filter(|id| self.errors.files.contains_key(id))
            .collect();
        let change = Change { added, removed, is_rewrite: false };
        if !change.is_empty() {
            self.errors.add_snapshot(change, &self.progress.offsets).await?;
            self.errors.commit().await?;
        }
        Ok(())
    }
}
