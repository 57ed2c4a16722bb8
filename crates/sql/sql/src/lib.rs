//! SQL over topics, tables and files, and queries that never end. DataFusion is the engine, and tables are Delta Lake.
//!
//! Contract: a query sees each topic up to its last stable offsets, and each table in one version. A statement changes a table completely or
//! not at all. Nobody reads or writes more than the access control lists allow for the topic of that name. Topics are reached through a Kafka
//! client only, so the broker may be Apache Kafka.
//!
//! Code map: a [`Database`] has the threads, the memory, the `caches`, the `view_metrics` and the `store`, all in `shared`.
//! The store keeps each `entry` of the catalog,
//! which changes under a `lock`, and the `delta` tables. A [`Session`] runs a caller's statements within the limits, in its `scope`.
//! `resolve` finds what a name means, `plan` turns text into an action with `syntax`, `planner` and `parameters`, and `execute` carries it out;
//! `define`, `alter`, `index` and `show` help it.
//! `start` makes an attempt at a statement, `guess` keeps what it assumes, and `attempts` makes another if the data don't fit their inferred columns.
//! `json_parameter` makes parameters of JSON, and `framed` has the functions that decode by a schema registry.
//! `topic`, `debezium`, `table` and `files` are the kinds of tables; `file_access` says which files are allowed. `continuous` runs materialized views.
//! `scans` corrects the scans of files and tables, and `unpack` decompresses files.

mod alter;
mod attempts;
mod caches;
mod continuous;
mod database;
mod debezium;
mod define;
mod delta;
mod dialect;
mod entry;
mod error;
mod execute;
mod file_access;
mod files;
mod framed;
mod gc;
mod guess;
mod host;
mod index;
mod json_parameter;
mod lock;
mod lossless;
mod options;
mod parameters;
mod plan;
mod planner;
mod progress;
mod resolve;
mod scans;
mod scope;
mod session;
mod shared;
mod show;
mod size;
mod start;
mod store;
mod streamed;
mod syntax;
mod table;
mod threads;
mod topic;
mod unpack;
mod usage;
mod view_metrics;

pub use database::{Database, Settings};
pub use datafusion::arrow;
pub use dialect::{Dialect, Relation};
pub use error::{Error, ErrorKind};
pub use file_access::FileAccess;
pub use host::{Access, Caller, Host, OverClient};
pub use json_parameter::{ParameterError, parameter, raw_parameter};
pub use klamm_sql_core::{
    ColumnSchema, Form, Renderer, Statement, TableSchema, UnknownForm, as_text, json::values as json_rows,
    quoted, terminal,
};
pub use parameters::{InexactNumber, exact_numbers};
pub use progress::Progress;
pub use scope::CATALOG;
pub use session::{Answer, Description, Session};
pub use shared::Limits;
pub use store::{OpenStore, StoreFiles};
pub use view_metrics::ViewMetrics;
