//! A topic's table and its error table, which change together.
//!
//! The commit to the topic's table decides for both: it has the offsets, and names the new files of the error table. Those are added
//! right after it, or at the next takeover.

use std::sync::Arc;

use klamm_client::{At, TopicPartition};
use klamm_iceberg_api::{ExportGap, Namespace};
use klamm_iceberg_format::{Mapping, Partitioning, manifest::TableFile, metadata::TableMetadata};
use klamm_schema::Guid;
use serde::{Deserialize, Serialize};
use serde_json::json;
use twox_hash::XxHash3_128;

use crate::{
    error::{Error, Result},
    host::{ExportedTopic, Host},
    key_index::KeyIndex,
    schema_wait::SchemaWait,
    snapshot::Change,
    table::{LiveFile, Table, property},
    warehouse::{TableFolder, Warehouse},
};

const PROGRESS_PROPERTY: &str = "klamm.progress";
const GAPS_LISTED_MAX: usize = 20;

/// The value of [`PROGRESS_PROPERTY`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The next offset of each partition. Partitions that were added since start at 0.
    pub(crate) offsets: Vec<i64>,
    pub(crate) gap_offsets: u64,
    pub(crate) gaps: Vec<ExportGap>,
    /// The table's rows reflect all tombstones that were committed before this time.
    #[serde(default)]
    pub(crate) caught_up_ms: i64,
    /// The files that the last round wrote for the error table.
    error_files: Vec<TableFile>,
}

impl Progress {
    pub(crate) fn of(metadata: &TableMetadata) -> Result<Self> {
        property(metadata, PROGRESS_PROPERTY)?
            .ok_or_else(|| Error::Missing(format!("the property {PROGRESS_PROPERTY}")))
    }

    pub(crate) fn store(&self, metadata: &mut TableMetadata) {
        metadata.properties.insert(PROGRESS_PROPERTY.to_owned(), json!(self).to_string());
    }

    pub(crate) fn skip_gap(&mut self, gap: ExportGap) {
        self.offsets[gap.partition as usize] = gap.to;
        self.add_gap(gap);
    }

    pub(crate) fn add_gap(&mut self, gap: ExportGap) {
        self.gap_offsets += gap.to.abs_diff(gap.from);
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_LISTED_MAX - 1));
        self.gaps.push(gap);
    }
}

impl ExportedTopic {
    pub(crate) fn all_partitions(&self) -> Vec<TopicPartition> {
        (0..self.partitions as i32).map(|index| TopicPartition::new(&self.name, index)).collect()
    }
}

impl Host {
    pub(crate) fn warehouse(&self) -> Result<&Warehouse> {
        self.warehouse.as_ref().map_err(|reason| Error::NoWarehouse(Arc::clone(reason)))
    }

    pub(crate) async fn table_folder(
        &self,
        topic: &ExportedTopic,
        namespace: Namespace,
    ) -> Result<TableFolder> {
        // A restored topic can have the id of its original, with other records at the same offsets.
        let id = XxHash3_128::oneshot(&[self.cluster_id, topic.id].concat()) as u64;
        let suffix = if namespace == Namespace::Errors { "/errors" } else { "" };
        self.warehouse()?
            .table_folder(&format!("{:.100}-{}-{id:016x}{suffix}", topic.name, topic.mode.name()))
            .await
    }
}

/// Returns the metadata of a table that does not exist yet.
pub(crate) fn new_metadata(
    folder: &TableFolder,
    mapping: &Mapping,
    partitioning: Partitioning,
) -> TableMetadata {
    TableMetadata::new(
        Guid(folder.env.entropy.bytes16()).to_string(),
        folder.location.clone(),
        mapping,
        partitioning,
    )
}

pub(crate) struct Export {
    pub(crate) table: Table,
    pub(crate) errors: Table,
    pub(crate) progress: Progress,
    /// The index of a table of upserts, once a record has needed it.
    pub(crate) index: Option<KeyIndex>,
    pub(crate) schema_wait: SchemaWait,
}

impl Export {
    /// Creates the tables, or takes them over.
    #[klamm_env::boxed]
    pub(crate) async fn open(host: &Host, topic: &ExportedTopic) -> Result<Self> {
        let folder = host.table_folder(topic, Namespace::Topics).await?;
        let (version, metadata) = match folder.metadata_for_takeover().await? {
            Some(current) => current,
            None => {
                let offsets = host
                    .client
                    .offsets(&topic.all_partitions(), At::Earliest, true)
                    .await?
                    .into_values()
                    .collect();
                let mut metadata = new_metadata(&folder, &Mapping::for_topic(), topic.partitioning);
                Progress { offsets, ..Progress::default() }.store(&mut metadata);
                (0, metadata)
            }
        };
        let table = Table::take_over(folder, version, metadata, None).await?;
        Self::recover(table, host.table_folder(topic, Namespace::Errors).await?).await
    }

    /// Takes the error table in `folder` over too, and completes the last commit.
    pub(crate) async fn recover(mut table: Table, folder: TableFolder) -> Result<Self> {
        let new = || (0, new_metadata(&folder, &Mapping::for_errors(), Partitioning::None));
        let (version, metadata) = folder.metadata_for_takeover().await?.unwrap_or_else(new);
        let errors = Table::take_over(folder, version, metadata, Some(table.epoch)).await?;
        table.load_delete_targets().await?;
        let mut export = Self {
            progress: Progress::of(&table.metadata)?,
            table,
            errors,
            index: None,
            schema_wait: SchemaWait::default(),
        };
        export.commit_error_files().await?;
        Ok(export)
    }

    /// Commits the files of a round with the current progress.
    #[klamm_env::boxed]
    pub(crate) async fn commit(&mut self, added: Vec<LiveFile>, error_files: Vec<LiveFile>) -> Result<()> {
        self.progress.error_files = error_files.into_iter().map(|live| live.file).collect();
        self.progress.store(&mut self.table.metadata);
        if !added.is_empty() {
            self.table.add_snapshot(Change { added, ..Change::default() }, &self.progress.offsets).await?;
        }
        self.errors.keep_uncommitted();
        self.table.commit().await?;
        self.commit_error_files().await
    }

    async fn commit_error_files(&mut self) -> Result<()> {
        let added = self.progress.error_files.drain(..).map(LiveFile::new).collect::<Result<Vec<_>>>()?;
        if added.first().is_some_and(|live| live.name.sequence > self.errors.metadata.sequence()) {
            self.errors.add_snapshot(Change { added, ..Change::default() }, &self.progress.offsets).await?;
            self.errors.commit().await?;
        }
        Ok(())
    }
}
