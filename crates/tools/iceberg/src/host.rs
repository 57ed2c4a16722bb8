//! The resources and settings that a broker gives its exports.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use klamm_client::Client;
use klamm_iceberg_format::{Mode, OnIncompatible, Partitioning};
use klamm_registry_client::RegistryClient;

use crate::{error::Denial, error::NoWarehouse, outside::OutsideCatalog, warehouse::Warehouse};

/// The resources of a broker's exports.
pub struct Host {
    /// The broker's id.
    pub broker: i32,
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// A client of this cluster with all rights.
    pub client: Client,
    /// The registry of the topics' schemas.
    pub registry: RegistryClient,
    /// The rights of the exports' owners.
    pub owners: Box<dyn Owners>,
    /// The store of the tables, or the reason why there is none.
    pub warehouse: Result<Warehouse, Arc<NoWarehouse>>,
    /// The environment variables of object stores.
    pub store_variables: BTreeMap<String, String>,
    /// An existing folder for temporary files.
    pub scratch_folder: PathBuf,
    /// The memory that all exports share.
    pub memory_bytes: usize,
    /// The memory that they may take while they convert very large batches.
    pub peak_memory_bytes: usize,
    /// Another catalog, which gets each commit too.
    pub outside_catalog: Option<Arc<OutsideCatalog>>,
}

/// The rights of the users who started the exports. An export has no others.
pub trait Owners: Send + Sync {
    /// Checks that the owner may read the topic now.
    ///
    /// # Errors
    /// If the export must pause.
    fn authorize(&self, topic: &ExportedTopic) -> Result<(), Denial>;

    /// Returns a client of `registry` that reads only the schemas that the owner may read.
    fn restrict(&self, topic: &ExportedTopic, registry: &RegistryClient) -> RegistryClient;
}

/// An exported topic and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportedTopic {
    /// The topic's name.
    pub name: String,
    /// The topic's id.
    pub id: [u8; 16],
    /// The number of its partitions.
    pub partitions: usize,
    /// The user who started the export, in a form that only [`Owners`] reads.
    pub owner: Option<String>,
    /// True if this broker runs the export.
    pub is_local: bool,
    /// True while a mirror copies the topic.
    pub is_mirrored: bool,
    /// True if the cluster's format level lets a metadata file name the earlier ones.
    pub has_metadata_log: bool,
    /// True if the topic's `cleanup.policy` has `compact`.
    pub is_compacted: bool,
    /// `klamm.iceberg.namespace`, if it is set.
    pub namespace: Option<String>,
    /// `klamm.iceberg.table`, or else the topic's name.
    pub table: String,
    /// `klamm.iceberg.generation`
    pub generation: u32,
    /// `klamm.iceberg.partition.column`, if it is set.
    pub partition_column: Option<String>,
    /// `klamm.iceberg.mode`
    pub mode: Mode,
    /// `klamm.iceberg.partitioning`
    pub partitioning: Partitioning,
    /// `klamm.iceberg.incompatible.schema`
    pub on_incompatible: OnIncompatible,
    /// `klamm.iceberg.commit.interval.ms`
    pub commit_interval: Duration,
    /// `klamm.iceberg.snapshot.retention.ms`
    pub snapshot_retention_ms: i64,
    /// `klamm.iceberg.purge.interval.ms`
    pub purge_interval_ms: i64,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// For keys and for values: true if their subjects are named after the records' types.
    pub has_record_subjects: [bool; 2],
}
