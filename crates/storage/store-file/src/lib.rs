//! The file carrier: one shard's folder on a disk. When a journal file is complete, it gets a footer index and *is* a
//! segment from then on, so data is written once. Only merging writes data again: it copies what is still needed of
//! old segments.
//!
//! Code map: [`DataFolder`] is a broker's folder with its lock and its format; [`FileStore`] is a shard's folder.
//! `format/` has the formats on disk, one file each. `open` and `scan` find what a folder holds. `placing` takes puts
//! and stages them in the `writer`. `flush` writes what is `staged` and makes it durable, many entries with one `fdatasync`.
//! `load` tells it when to write no zeros ahead.
//! `preallocation` keeps as much space ahead of the writer as `ahead` says. `catalog` and `keys` are the index in
//! memory, which can be rebuilt. `driver`, `segments` and `snapshots` implement the three traits of `klamm-store`.
//! `merge` writes what is needed of several segments into one. `read` fetches bytes, in the ranges that `coalesce` plans. [`offline`] reads and
//! encodes single files for repairs. `space` watches the free space of the disk.
//!
//! Invariants: A file is named `<first slot>.log` only when its header is durable. A put is answered with Ok only
//! after `sync_data` has returned for it. A failed write or sync ends the process, with one exception: a full disk,
//! if the file already has its header and its name. When a put is refused, all puts that wait behind it are refused,
//! too.
//!
//! `docs/adr/0003` and `0008` say why.

mod ahead;
mod catalog;
mod coalesce;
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
pub use open::{Gap, Opened, Report};
pub use space::{DiskSpace, SpaceMonitor};
pub use store::{Fatal, FileStore, Options};
