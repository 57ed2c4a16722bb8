//! Writes the journal entries of a broker's shards as one object, within a put budget. Rule numbers refer to `docs/adr/0073`.
//!
//! ```text
//! bundles/<writer>-<log>/<number>    a bundle, or the seal that ends the log
//! bundles/<writer>-<log>/staged      staged bytes that are too large for a bundle
//! ```
//! Code map:
//!
//! - [`BundlingBackend`] wraps an object store, and runs the tasks `writer` and `cleanup`.
//! - `driver` finds an entry in either of its two places, `direct_names` saves its trims their listings, and `reader` reads and seals logs.
//! - `gate` tells a shard when to write. `state` is the state that gates, drivers and tasks share.
//! - `budget` has the token buckets, `alignment` times the bundles of a proxy, and `format` has the names and encodings.
//! - [`JournalBackend`] is the alternative to a budget: it lies below the wrapper, and sends new entries to a database (`docs/adr/0095`).

mod alignment;
mod backend;
mod budget;
mod cleanup;
mod direct_names;
mod driver;
mod format;
mod gate;
mod journal_store;
mod reader;
mod recent_entries;
mod state;
#[cfg(test)]
mod tests;
mod unchained;
mod writer;

pub use backend::BundlingBackend;
pub use budget::PutIntervals;
pub use format::{FOLDER, WriterId};
pub use journal_store::{FIRST_DATABASE_EPOCH, JOURNAL_STORE_PACE, JournalBackend};
