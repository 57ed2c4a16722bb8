//! SQL over topics, tables and files, including continuous queries. DataFusion is the engine, and tables are stored in Delta Lake format.
//!
//! Contract: a query sees each topic up to its last stable offsets, and each table in one version. A transaction commits atomically.
//! Reads and writes are authorized by the ACLs of the topic with the same name. Topics are accessed only through a Kafka client, so the
//! broker may be Apache Kafka.
//!
//! Code map:
//!
//! - A [`Database`] owns the threads, the memory pools, the `caches`, the `view_metrics` and the `store`, all in `shared`.
//! - The store holds the `delta` tables and each `entry` of the catalog, which changes under a `lock`.
//! - A [`Session`] runs one caller's statements within the limits, in its `scope`. `resolve` maps names to tables.
//! - `plan` turns text into an action with `syntax`, `planner` and `parameters`. `execute` runs the action, with `define`, `new_table`,
//!   `alter`, `rename`, `index`, `write`, `export` and `show`. `dependents` finds the names that views read.
//! - A statement's changes collect in the session's `transaction`, which `control` begins and ends, and `commit` publishes. `snapshot` checks
//!   that a statement sees other transactions whole.
//! - `start` runs one attempt of a statement, `guess` tracks its assumptions, and `attempts` retries it if the data does not fit the
//!   inferred columns.
//! - `json_parameter` converts JSON to parameters, and `framed` has the SQL functions that decode with a schema registry.
//! - `topic`, `debezium`, `table` and `files` are the kinds of tables. `file_access` decides which files are allowed.
//! - `continuous` runs materialized views.
//! - `scans` corrects the scans of files and tables, and `unpack` decompresses files.

mod alter;
mod attempts;
mod caches;
mod commit;
mod continuous;
mod control;
mod database;
mod debezium;
mod define;
mod delta;
mod dependents;
mod dialect;
mod entry;
mod error;
mod execute;
mod export;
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
mod new_table;
mod options;
mod parameters;
mod plan;
mod planner;
mod progress;
mod rename;
mod resolve;
mod scans;
mod scope;
mod session;
mod shared;
mod show;
mod size;
mod snapshot;
mod start;
mod store;
mod streamed;
mod syntax;
mod table;
mod threads;
mod topic;
mod transaction;
mod unpack;
mod usage;
mod view_metrics;
mod write;

pub use control::{TransactionControl, TransactionModes};
pub use database::{Database, Settings};
pub use datafusion::arrow;
pub use dialect::{Dialect, Relation};
pub use error::{Error, ErrorKind};
pub use file_access::FileAccess;
pub use host::{Access, Caller, ClientHost, Host};
pub use json_parameter::{ParameterError, parameter, raw_parameter};
pub use klamm_sql_core::{
    ColumnSchema, Renderer, ResultFormat, Statement, TableSchema, UnknownResultFormat,
    exact::trim_quotient,
    json::values as json_rows,
    operators::call as call_expression,
    postgres::{format_clock, format_interval},
    quoted, terminal, unsupported_columns_as_text,
};
pub use parameters::{InexactNumber, parse_exact_numbers};
pub use progress::Progress;
pub use scope::CATALOG;
pub use session::{Answer, Description, Session};
pub use shared::Limits;
pub use store::{OpenStore, StoreFiles};
pub use transaction::TransactionStatus;
pub use view_metrics::ViewMetrics;
