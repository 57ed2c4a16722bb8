//! Offline repairs (`docs/adr/0027`). [`salvage()`] repairs a single broker's damaged files, and [`recover()`] rebuilds
//! a cluster from its last surviving disk. [`salvage_remote`] repairs shards in remote stores. All only read, and return a [`Repair`],
//! which has the [`Report`] and can be applied.
//!
//! ```text
//! salvage, recover   read the remaining data of the shards, and plan the new files
//! replay, shards     rebuild the state of each shard, from a journal that may have holes
//! reconcile          create the records that make the shards consistent again
//! rebuild            write the repaired shards of a cluster with remote stores
//! chain, segment     build new journal entries and segments
//! folder, repair     lock a data directory, and replace its files
//! ```
//!
//! Invariants: existing data is at most renamed, never modified or deleted. A repair writes only formats that brokers write too. Data with a
//! valid checksum that this release can't decode is an error, and is never treated as damage.

mod chain;
mod error;
mod folder;
mod rebuild;
mod reconcile;
mod recover;
mod repair;
mod replay;
mod report;
mod salvage;
mod segment;
mod shards;
#[cfg(test)]
mod tests;

pub use error::RecoveryError;
pub use folder::interrupted_command;
pub use rebuild::OpenedShard;
pub use recover::recover;
pub use repair::Repair;
pub use report::Report;
pub use salvage::{
    Layout,
    remote::{RemoteStores, salvage_remote},
    salvage,
};
