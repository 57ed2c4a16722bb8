//! Version 2 of Iceberg's table format, and the conversion of Kafka records to its rows. This crate does no I/O.
//!
//! Code map: a [`Converter`] decodes a record, lets the [`Mapping`] evolve the table's schema, and appends a row to [`Columns`]. A
//! [`FileWriter`] encodes those as Parquet. [`manifest`] and [`metadata`] have the files that describe a table. The readers accept only
//! files that this crate wrote.

mod chunk;
mod columns;
mod convert;
mod decoder;
mod file_reader;
mod file_writer;
mod json;
mod layout;
pub mod manifest;
mod mapping;
pub mod metadata;
mod partitioning;
mod rejection;
mod rle;
mod schema;
mod shred;
mod source;
mod stats;
pub mod system_columns;

#[cfg(test)]
mod tests;

pub use columns::Columns;
pub use convert::{Converter, Interruption, Mode, Outcome};
pub use file_reader::Footer;
pub use file_writer::{EncodedFile, FileWriter};
pub use layout::Layout;
pub use mapping::{Incompatible, Mapping, OnIncompatible};
pub use partitioning::Partitioning;
pub use rejection::Rejection;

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
