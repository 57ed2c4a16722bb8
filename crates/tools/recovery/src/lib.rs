//! Offline repairs of a data folder (`docs/adr/0027`). [`salvage()`] repairs a single broker's damaged files, and [`recover()`] makes a
//! cluster of the last disk of one. Both only read, and return a [`Repair`], which has the [`Report`] and can be applied.
//!
//! ```text
//! salvage, recover   read the shards that are left, and plan the new files
//! replay, shards     the state of each shard, from a journal that may have holes
//! reconcile          the records that make the shards agree again
//! chain, segment     new journal entries and segments
//! folder, repair     the lock of a folder, and the exchange of its files
//! ```
//!
//! Invariants: no file is changed or deleted, only renamed. Only formats that every broker writes are written. Bytes with a good checksum
//! that this release can't read are refused, and never count as damage.

mod chain;
mod error;
mod folder;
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
pub use folder::unfinished;
pub use recover::recover;
pub use repair::Repair;
pub use report::Report;
pub use salvage::{Layout, salvage};
