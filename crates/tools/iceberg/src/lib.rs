//! Exports topics to Iceberg tables, and maintains them (`docs/adr/0075`).
//!
//! Code map: [`Exports`] runs a `task` for each topic that this broker exports. In each round, the task checks the topic (`verify`), reads
//! the new records (`round`), turns them into files (`sink`, `batch`, `key_index`), and commits those with the offsets (`export`, `table`).
//! Between rounds, it updates an outside catalog (`publication`), rewrites the files that `plan` selects (`compaction`), and deletes those
//! that no snapshot has (`sweep`).

mod batch;
mod compaction;
mod deleted_keys;
mod deletes;
mod disk_space;
mod error;
mod export;
mod exports;
mod file_name;
mod folder;
mod host;
mod inspect;
mod key_index;
mod lookups;
mod memory;
mod outside;
mod plan;
mod progress;
mod publication;
mod replay;
mod round;
mod scan;
mod schema_wait;
mod scratch;
mod shared;
mod sink;
mod snapshot;
mod spill;
mod sweep;
mod table;
mod task;
mod truncate;
mod vended;
mod verify;
mod warehouse;

#[cfg(test)]
mod tests;

pub use error::Denial;
pub use error::NoWarehouse;
pub use exports::Exports;
pub use host::{ExportedTopic, Host, Owners};
pub use klamm_iceberg_format::{Mode, OnIncompatible, Partitioning};
pub use outside::{InvalidCatalog, OutsideCatalog, OutsideCatalogSettings};
pub use warehouse::Warehouse;
