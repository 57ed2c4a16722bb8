//! The part of SQL that the broker and the browser share. It has no I/O.
//!
//! Code map: [`functions`] adds geography and machine learning to DataFusion. [`infer`] learns types from values. [`json`] and [`cells`] make
//! columns of JSON and of CSV, by the rules in `column`, with [`number`], `time` and [`bytes`]. What is lost on the way ends in [`Warnings`].
//! [`text_files`] reads whole files of both. `json_syntax` has the JSON parser that they share.
//! [`windows`] translates `TUMBLE`, `HOP` and `SESSION` to plain SQL, and [`names`] finds columns with capitals. [`Statement`] is the text of
//! one statement, [`TableSchema`] a table that a program describes, and [`Change`] an `UPDATE` or a `DELETE`. [`Renderer`] writes rows as text
//! or as Arrow. [`exact`] keeps literals, arithmetic and sums from changing values. `quantified` gives `ANY` its NULLs.

pub mod bytes;
pub mod cells;
mod change;
mod column;
pub mod exact;
pub mod functions;
pub mod infer;
pub mod json;
mod json_syntax;
pub mod names;
pub mod number;
pub mod operators;
mod quantified;
mod render;
mod schema;
mod statement;
pub mod text_files;
mod time;
mod warnings;
pub mod windows;

pub use change::Change;
pub use column::{Fault, FaultKind};
pub use quantified::EQUALS_ANY;
pub use render::{Form, Renderer, UnknownForm, as_text, terminal};
pub use schema::{ColumnSchema, TableSchema, quoted};
pub use statement::{Statement, join_constraint, spelled, visit};
pub use warnings::{Warnings, excerpt};
