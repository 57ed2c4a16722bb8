//! Backs up a running cluster, and restores a backup into a new one (`docs/adr/0026`). It is a client of the brokers' private
//! API (`klamm-backup-api`), so it works with every store.
//!
//! Contract: a backup exists once its manifest does, and then all its parts are durable. Nothing in an archive is changed, and only
//! [`prune()`] deletes, so any number of runs may use it at once. Each may be killed.
//! Memory holds the metadata, the schemas and a few parts.
//!
//! Code map: [`create()`], [`verify()`], [`restore()`] and [`restore_topics()`] are the procedures. `archive` reads and writes the formats `manifest`
//! and `part`, within `encryption`. `cluster` calls brokers, and `tables` finds SQL's files.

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
pub use create::create;
pub use encryption::{BadKey, EncryptionKey};
pub use error::{Error, KeyMismatch, Result};
pub use klamm_backup_api::{CheckPage, check_page};
pub use manifest::Summary;
pub use progress::Progress;
pub use prune::{PrunePolicy, Pruned, prune};
pub use restore::{
    RestoreOptions, restore,
    topics::{TopicChoice, TopicsOptions, restore_topics},
};
pub use verify::verify;

/// How many partitions or files are worked on at a time. Each holds at most two parts in memory.
const CONCURRENCY: usize = 8;

/// Runs some of the work at a time, up to the first failure. The results come in any order.
async fn concurrently<T, F: Future<Output = Result<T>>>(work: impl IntoIterator<Item = F>) -> Result<Vec<T>> {
    stream::iter(work).buffer_unordered(CONCURRENCY).try_collect().await
}
