//! The part of SQL that the broker and the browser share. It has no I/O.
//!
//! Code map: [`functions`] adds geography and machine learning to DataFusion. [`json`] makes columns of JSON objects, and infers them.
//! [`windows`] translates `TUMBLE`, `HOP` and `SESSION` to plain SQL. [`Statement`] is the text of one statement, [`TableSchema`] a table that a
//! program describes, and [`Change`] an `UPDATE` or a `DELETE`. [`Renderer`] writes rows as text or as Arrow.

mod change;
pub mod functions;
pub mod json;
mod render;
mod schema;
mod statement;
pub mod windows;

pub use change::Change;
pub use render::{Form, Renderer, as_text};
pub use schema::{ColumnSchema, TableSchema, quoted};
pub use statement::{Statement, spelled, visit};
