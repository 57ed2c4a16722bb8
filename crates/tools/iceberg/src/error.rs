//! The reasons why an export stops or fails. Their messages appear in its status.

use std::{io, path::PathBuf, sync::Arc};

use klamm_api::iceberg::ExportState;
use klamm_iceberg_format::{FormatError, Incompatible, SchemaName, Warning};
use klamm_store::{ConnectError, PutError, StorageError};

use crate::outside::PublishError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

const REBUILD: &str = "start a new table by raising klamm.iceberg.generation";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    NoWarehouse(Arc<NoWarehouse>),
    #[error("iceberg.store can't be opened: {0}")]
    Connect(#[from] ConnectError),
    #[error("the folder {0} can't be used: {1}")]
    Folder(String, io::Error),
    #[error("the disk of {0} is nearly full, and has no space for the table's files")]
    NoSpace(PathBuf),
    #[error("the disk of {0} is nearly full, and has no space for the key index")]
    NoIndexSpace(PathBuf),
    #[error("the table's store failed: {0}")]
    Store(#[from] StorageError),
    #[error("the commit to the table's store failed: {0}")]
    Commit(#[from] PutError),
    #[error("another broker has taken the table over")]
    Fenced,
    #[error("{0} is missing; restore it, or {REBUILD}")]
    Missing(String),
    #[error("{0} is damaged: {1}; restore it, or {REBUILD}")]
    Damaged(String, FormatError),
    #[error("a file can't be encoded: {0}")]
    Encode(#[from] FormatError),
    #[error("the table was written by a newer Klamm; upgrade this broker")]
    Newer,
    #[error(
        "the table's files name its earlier location, {0}; set iceberg.store to reach it there, or {REBUILD}"
    )]
    Moved(String),
    #[error(
        "another engine has written {0}; move it and all later versions away to continue without that change, or {REBUILD}"
    )]
    Foreign(String),
    #[error("the outside catalog has chosen the location {0:.500}, which this broker can't use")]
    Location(String),
    #[error("the export can't use its temporary files in {0}: {1}")]
    Scratch(PathBuf, io::Error),
    #[error("the topic can't be read: {0}")]
    Fetch(#[from] klamm_client::Error),
    #[error("a batch of the topic is damaged: {0}")]
    Batch(#[from] klamm_records::BatchError),
    #[error("partition {0} of the topic is not available")]
    Unavailable(i32),
    #[error("the export is waiting for the mirror to copy a schema")]
    AwaitsSchema,
    #[error("the topic was deleted")]
    TopicDeleted,
    #[error(
        "partition {partition} no longer has the records that the table took from it at offset {offset}, as after its disk was restored; {REBUILD}"
    )]
    Diverged { partition: i32, offset: i64 },
    #[error("the schema registry failed: {0}")]
    Registry(#[from] klamm_registry_client::Error),
    #[error(
        "{schema}, at offset {offset} of partition {partition}, is incompatible with the table: {reason}; \
         set klamm.iceberg.incompatible.schema to add-column or reject"
    )]
    Incompatible { schema: SchemaName, partition: i32, offset: i64, reason: Box<Incompatible> },
    #[error(
        "from offset {offset} of partition {partition} on, {warning}; set klamm.iceberg.incompatible.schema to add-column to go on with such rows"
    )]
    Incomplete { warning: Warning, partition: i32, offset: i64 },
    #[error(
        "the export is paused, because {0}; a reader of the topic takes it over by setting klamm.iceberg.mode again"
    )]
    Denied(Denial),
    #[error(transparent)]
    Publish(#[from] PublishError),
    #[error("the outside catalog gives no credentials for the table's files: {0}")]
    Credentials(PublishError),
}

impl Error {
    pub(crate) fn damaged(path: &str) -> impl Fn(FormatError) -> Self {
        move |error| Self::Damaged(path.to_owned(), error)
    }

    /// Returns true if the error only stops the reading of the topic, so that the records before it can be committed.
    pub(crate) fn is_of_source(&self) -> bool {
        matches!(
            self,
            Self::Fetch(_)
                | Self::Batch(_)
                | Self::Unavailable(_)
                | Self::Diverged { .. }
                | Self::Registry(_)
                | Self::Denied(_)
                | Self::Incompatible { .. }
        )
    }

    /// Returns true if only the outside catalog has failed, so that the table stays usable.
    pub(crate) fn is_of_catalog(&self) -> bool {
        matches!(self, Self::Publish(_) | Self::Location(_))
    }

    pub(crate) fn state(&self) -> ExportState {
        match self {
            Self::NoWarehouse(_)
            | Self::Newer
            | Self::Denied(_)
            | Self::Moved(_)
            | Self::Foreign(_)
            | Self::Diverged { .. }
            | Self::Incomplete { .. }
            | Self::Incompatible { .. } => ExportState::Paused,
            _ => ExportState::Failing,
        }
    }
}

/// The reason why an export's owner may not read its topic.
pub type Denial = Box<dyn std::error::Error + Send + Sync>;

/// The reason why a broker has no store for tables.
#[derive(Debug, thiserror::Error)]
pub enum NoWarehouse {
    /// `iceberg.store` is not set, and the cluster has no default.
    #[error("tables need a store that all brokers reach: set iceberg.store, such as s3://BUCKET/PREFIX")]
    NotConfigured,
    /// The store is neither a folder nor an object store.
    #[error("readers can't open tables in this kind of store")]
    UnsupportedStore,
    /// The store's URL is invalid.
    #[error(transparent)]
    Url(#[from] ConnectError),
    /// The folder's path can't be made absolute.
    #[error(transparent)]
    Folder(#[from] io::Error),
}
