//! Version 2 of Iceberg's table format, and the conversion of Kafka records to its rows. This crate does no I/O.
//!
//! Code map: a [`Converter`] finds a record's `decoder` in its [`Schemas`], lets the [`Mapping`] evolve the table's schema, and appends a row
//! to [`Columns`]. For upserts, `keys` identifies the row, and `truncation` and `unchanged` follow Debezium's events. A [`FileWriter`] encodes
//! columns as Parquet. [`manifest`] and [`metadata`] have the files that describe a table. The readers accept only files that this crate wrote.

mod change;
mod chunk;
mod columns;
mod conversion;
mod convert;
mod decoder;
mod file_reader;
mod file_writer;
mod json;
mod keys;
mod layout;
pub mod manifest;
mod mapping;
pub mod metadata;
mod partitioning;
mod rejection;
mod rle;
mod rows;
mod schema;
mod schemaless;
mod schemas;
mod shred;
mod snapshots;
mod source;
mod stats;
pub mod system_columns;
mod truncation;
mod unchanged;
mod warning;

#[cfg(test)]
mod tests;

pub use columns::Columns;
pub use convert::{Converter, Interruption, Mode, Outcome, Settings};
pub use file_reader::Footer;
pub use file_writer::{EncodedFile, FileWriter};
pub use keys::{KeyHasher, KeySettings, RowKey};
pub use layout::Layout;
pub use mapping::{Incompatible, Mapping, OnIncompatible};
pub use partitioning::{InvalidPartitionColumn, PartitionRule, PartitionValue, Partitioning};
pub use rejection::{Rejection, SchemaName};
pub use rows::RowIndex;
pub use schemas::{Lookup, Schemas};
pub use truncation::Truncation;
pub use unchanged::{PartialRows, Unchanged};
pub use warning::Warning;

/// A file of a table can't be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The file is a data file or a delete file.
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    /// The file is a manifest or a manifest list.
    #[error(transparent)]
    Avro(#[from] apache_avro::Error),
    /// The file is table metadata.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The named part of the file is missing or invalid.
    #[error("its {0} is missing or invalid")]
    Invalid(&'static str),
}
