//! The part of the SQL engine that the broker and the browser share. It does no I/O.
//!
//! Code map:
//! - [`planning`] sets up a session's rules and plans statements. [`postgres`] gives them PostgreSQL's meaning, with the helpers in `rewrite`
//!   and `marker`.
//! - [`functions`] adds functions for geography and machine learning to DataFusion.
//! - [`infer`] infers types from values. [`json`] and [`cells`] build columns from JSON and CSV, with the rules in `column`, [`number`],
//!   `time` and [`bytes`]. `json_syntax` has the JSON parser that they share. Data that is lost in conversion is reported in [`Warnings`].
//! - [`text_files`] reads entire CSV and JSON files.
//! - [`windows`] translates `TUMBLE`, `HOP` and `SESSION` to plain SQL, and `names` resolves unquoted names to columns with upper-case
//!   letters.
//! - [`Statement`] is the text of one statement, [`TableSchema`] is a table definition that a program builds, and [`UpdateOrDelete`] is an `UPDATE`
//!   or a `DELETE`.
//! - [`zones`] implements `AT TIME ZONE`. [`legacy`] selects the rules that the views of earlier releases keep.
//! - [`Renderer`] writes rows as text or as Arrow.
//! - [`exact`] prevents literals, arithmetic and sums from changing values. `quantified` implements SQL's NULL rules for `ANY`.

pub mod bytes;
pub mod cells;
mod change;
mod column;
pub mod exact;
pub mod functions;
pub mod infer;
pub mod json;
mod json_syntax;
pub mod legacy;
mod marker;
mod names;
pub mod number;
pub mod operators;
pub mod planning;
pub mod postgres;
mod quantified;
mod render;
mod rewrite;
mod schema;
mod statement;
pub mod text_files;
mod time;
mod warnings;
pub mod windows;
pub mod zones;

pub use change::UpdateOrDelete;
pub use column::{ValueFault, ValueFaultKind};
pub use quantified::EQUALS_ANY;
pub use render::{Renderer, ResultFormat, UnknownResultFormat, terminal, unsupported_columns_as_text};
pub use schema::{ColumnSchema, TableSchema, quoted};
pub use statement::{Grammar, Statement, join_constraint, normalized_name, visit};
pub use warnings::{Warnings, excerpt};
