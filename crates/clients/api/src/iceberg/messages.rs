//! The requests and responses of the API. A response is a `Result` of the reply or a [`Failure`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// The API's key and version.
pub const API: (i16, i16) = klamm_client::PrivateApiKey::Iceberg.with_version();
/// The client id that callers must use: ApiVersions advertises this API only to such clients.
pub const CLIENT_ID: &str = klamm_client::PrivateApiKey::Iceberg.client_name();

/// A request, which any broker handles.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Returns the sorted names of the exported topics that the caller may describe.
    List,
    /// Returns the [`TableStatus`] of each exported topic that the caller may describe, sorted by name. Exports that run on other brokers
    /// are [`ExportState::Unassigned`] in the response.
    Status {
        /// Restricts the response to this topic.
        topic: Option<String>,
    },
    /// Returns a [`LoadedTable`]. It needs the right Read on the topic.
    Load {
        /// Which of the topic's tables to load.
        namespace: Namespace,
        /// The topic's name.
        topic: String,
    },
    /// Returns the [`Catalog`] with the tables of the topics that the caller may describe.
    Catalog,
    /// Waits until the table has the records that are committed now, and returns the reason if it does not get them. It goes to the broker
    /// that runs the export, and needs the right Delete on the topic.
    Flush {
        /// The topic's name.
        topic: String,
    },
    /// Starts a replay of the error table. It goes to the broker that runs the export, and needs the rights Read and AlterConfigs.
    Replay {
        /// The topic's name.
        topic: String,
    },
}

/// The content of the REST catalog.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Catalog {
    /// The tables, sorted by topic.
    pub tables: Vec<TableName>,
    /// Settings that readers need for the store, such as `s3.endpoint`. They hold no credentials.
    pub defaults: BTreeMap<String, String>,
}

/// The name of a topic's table in the REST catalog.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableName {
    /// The topic's name.
    pub topic: String,
    /// The table's namespace. That of the error table follows from it.
    pub namespace: String,
    /// The name of both tables.
    pub table: String,
}

impl TableName {
    /// Returns the namespace of one of the topic's tables.
    pub fn namespace_of(&self, kind: Namespace) -> String {
        match kind {
            _ if self.namespace == Namespace::Topics.name() => kind.name().to_owned(),
            Namespace::Topics => self.namespace.clone(),
            Namespace::Errors => format!("{}_errors", self.namespace),
        }
    }
}

/// One of a topic's two tables, named after its default namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Namespace {
    /// The tables with the topics' rows.
    Topics,
    /// The tables with the records that did not fit.
    Errors,
}

impl Namespace {
    /// All namespaces.
    pub const ALL: [Self; 2] = [Self::Topics, Self::Errors];

    /// Returns the namespace's name in the catalog.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Errors => "errors",
        }
    }
}

/// The reason why a broker rejects a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The broker was built without the feature, or does not know the request.
    #[error("{0}")]
    Unsupported(String),
    /// The caller lacks a right.
    #[error("{0}")]
    Denied(String),
    /// The topic does not exist, is not exported, or has no table yet.
    #[error("{0}")]
    NotFound(String),
    /// The tables' store failed. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// A table's current metadata, in the form of the REST catalog's `LoadTableResult`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LoadedTable {
    /// The URL of the metadata file.
    pub metadata_location: String,
    /// The content of that file.
    pub metadata: Box<RawValue>,
    /// Settings that override the reader's own. There are none.
    pub config: BTreeMap<String, String>,
}

/// The state of a topic's export.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExportState {
    /// No broker that responded runs the export, as during a failover.
    #[default]
    Unassigned,
    /// The broker is opening the table.
    Starting,
    /// The last round succeeded.
    Running,
    /// The last round failed, and the broker retries it.
    Failing,
    /// The export waits for a decision, which the message describes.
    Paused,
}

/// Offsets that were deleted from a partition before their export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExportGap {
    /// The partition's index.
    pub partition: i32,
    /// The first missing offset.
    pub from: i64,
    /// The offset after the last missing one.
    pub to: i64,
}

/// A way in which a table differs from its source, or from its settings, although the export goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExportWarning {
    /// The difference, and its remedy.
    pub message: String,
    /// How often it has occurred.
    pub count: u64,
    /// The partition of the first record that caused it, or null if none did.
    pub partition: Option<i32>,
    /// The offset of that record.
    pub offset: Option<i64>,
}

/// The last replay of an error table on the broker that runs the export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplayStatus {
    /// True until it has ended.
    pub is_running: bool,
    /// The number of rows that have left the error table.
    pub rows: u64,
    /// Why it has ended early.
    pub error: Option<String>,
}

/// The status of a topic's Iceberg table. Its figures are zero while the export is unassigned or starting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TableStatus {
    /// The topic's name.
    pub topic: String,
    /// The table's namespace in the built-in catalog.
    pub namespace: String,
    /// The table's name.
    pub table: String,
    /// `append` or `upsert`.
    pub mode: String,
    /// The state of the export.
    pub state: ExportState,
    /// Why the export is failing or paused.
    pub message: Option<String>,
    /// The broker that runs the export.
    pub broker: Option<i32>,
    /// The URL of the table's folder.
    pub location: Option<String>,
    /// The number of committed offsets that the table lacks, or null if it is unknown.
    pub lag: Option<u64>,
    /// The number of current rows.
    pub rows: u64,
    /// The number of rows in the error table.
    pub error_rows: u64,
    /// The number of data files in the current snapshot.
    pub data_files: u64,
    /// The number of delete files in the current snapshot.
    pub delete_files: u64,
    /// The size of those files.
    pub bytes: u64,
    /// The number of readable snapshots.
    pub snapshots: u64,
    /// The time of the current snapshot, in milliseconds since 1970.
    pub last_commit_ms: Option<i64>,
    /// The total number of offsets in gaps.
    pub gap_offsets: u64,
    /// The latest gaps.
    pub gaps: Vec<ExportGap>,
    /// The other differences between the table and its source.
    pub warnings: Vec<ExportWarning>,
    /// The last replay of the error table.
    pub replay: Option<ReplayStatus>,
}
