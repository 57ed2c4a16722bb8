//! The file carrier, which stores one shard in a directory on a local disk. When a journal file is complete, an index is appended to it and
//! the same file becomes a segment, so data is written once. Only merging rewrites data: it copies the batches that are still needed out of
//! old segments, sorted by partition.
//!
//! Code map:
//!
//! - [`DataFolder`] is a broker's data directory, with its lock and format file. [`FileStore`] is one shard's directory.
//! - `format/` has the on-disk formats, one file each. `open` and `scan` recover a directory's contents.
//! - `placing` assigns file positions to puts, and stages them in the `writer`. `flush` writes the `staged` entries and makes many of them
//!   durable with one `fdatasync`. `load` decides when `flush` stops writing zeros ahead.
//! - `preallocation` allocates space ahead of the writer, and `ahead` decides how much.
//! - `catalog` and `keys` are the in-memory index, which can be rebuilt.
//! - `driver`, `segments` and `snapshots` implement the internal traits of `klamm-store`.
//! - `merge` writes the needed batches of several segments into one, with a part for each lifetime. `reorder` uses it to sort a cold segment by partition.
//! - `deletions` records which segments were deleted, to tell them from lost ones. `clean_stop` tells a damaged end from a torn write.
//! - `read` reads bytes, in the ranges that `coalesce` plans. `read_ahead` loads a partition's next batches from merged segments.
//! - [`offline`] reads and encodes single files for repairs.
//! - `space` monitors the disk's free space.
//!
//! Invariants: A file is named `<first slot>.log` only when its header is durable. A put returns Ok only after `sync_data` has returned for
//! it. A failed write or sync stops the process, with one exception: a full disk, if the file already has its header and its name. When a
//! put is rejected, all puts queued behind it are rejected too.
//!
//! `docs/adr/0003`, `0008` and `0071` give the reasons.

mod ahead;
mod catalog;
mod clean_stop;
mod coalesce;
mod deletions;
mod driver;
mod error;
mod flush;
mod folder;
mod format;
mod keys;
mod load;
mod look;
mod merge;
pub mod offline;
mod open;
mod open_merged;
mod placing;
mod preallocation;
mod read;
mod read_ahead;
mod reorder;
mod scan;
mod segments;
mod shared;
mod snapshots;
mod space;
mod staged;
mod store;
mod writer;

pub use error::{FolderError, OpenError};
pub use folder::DataFolder;
pub use open::{DamagedRange, OpenReport, OpenedStore};
pub use space::{DiskSpace, SpaceMonitor};
pub use store::{FatalHandler, FileStore, Options};
