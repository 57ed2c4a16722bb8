//! SQL over topics, tables and files, and queries that never end. DataFusion is the engine, and tables are Delta Lake.
//!
//! Contract: a query sees each topic up to its last stable offsets, and each table in one version. A statement changes a table completely or
//! not at all. Nobody reads or writes more than the access control lists allow for the topic of that name. Topics are reached through a Kafka
//! client only, so the broker may be Apache Kafka.
//!
//! Code map: a [`Database`] has the threads, the memory and the `store`. A [`Session`] runs a caller's statements within the limits.
//! `scope` finds what a name means, `plan` turns text into an action, and `execute` carries it out; `define` and `show` help it.
//! `topic`, `table` and `files` are the kinds of tables. `continuous` runs materialized views.

mod continuous;
mod database;
mod define;
mod error;
mod execute;
mod files;
mod gc;
mod host;
mod options;
mod plan;
mod scope;
mod session;
mod show;
mod size;
mod store;
mod table;
mod threads;
mod topic;

pub use database::{Database, Limits, Settings};
pub use datafusion::arrow;
pub use error::{Error, ErrorKind};
pub use files::FileAccess;
pub use host::{Access, Caller, Host, OverClient};
pub use klamm_sql_core::{ColumnSchema, Form, Renderer, Statement, TableSchema, as_text, quoted};
pub use plan::Dialect;
pub use scope::CATALOG;
pub use session::{Answer, Description, Session, parameter};
pub use store::OpenStore;
pub use topic::Progress;
