//! Backs up a running cluster, and restores a backup into a new one (`docs/adr/0026`). This crate is a client of the brokers' private API
//! (`klamm_api::backup`), so it works with every store.
//!
//! Contract: a backup exists once its manifest is written, and by then all its parts are durable. Files in an archive are never modified,
//! and only [`prune()`] deletes them, so any number of runs may use an archive concurrently, and any run may be killed. A run holds only
//! the metadata, the schemas and a few parts in memory.
//!
//! Code map: [`create()`], [`verify()`], [`restore()`] and [`restore_topics()`] are the entry points. `archive` reads and writes the files
//! whose formats `manifest` and `part` define, and `encryption` encrypts them. `cluster` calls brokers, and `tables` finds the files of SQL
//! tables.

mod archive;
mod cluster;
mod create;
mod encryption;
mod error;
mod manifest;
mod part;
mod progress;
mod prune;
mod restore;
mod tables;
mod verify;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

pub use archive::Archive;
pub use create::{CreateOptions, create};
pub use encryption::{EncryptionKey, InvalidEncryptionKey};
pub use error::{Error, KeyMismatch, Result};
pub use klamm_api::backup::{CheckPage, check_page};
pub use manifest::Summary;
pub use progress::Progress;
pub use prune::{PruneOutcome, PrunePolicy, prune};
pub use restore::{
    RestoreOptions, TopicChoice, restore,
    topics::{TopicRestoreOptions, restore_topics},
};
pub use verify::verify;

/// The number of partitions or files that are processed concurrently. Each holds at most two parts in memory.
const CONCURRENCY: usize = 8;

/// Runs the futures, `CONCURRENCY` at a time, and stops at the first error. The results are in completion order.
async fn concurrently<T, F: Future<Output = Result<T>>>(work: impl IntoIterator<Item = F>) -> Result<Vec<T>> {
    stream::iter(work).buffer_unordered(CONCURRENCY).try_collect().await
}
