//! The errors that prevent a repair. Each message tells the user what to do next.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
};

use klamm_machine::Corrupt;
use klamm_store_file::{FolderError, OpenError};

/// The reason why a data directory can't be repaired.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The data directory is in use, or was written by a newer release.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// A file can't be read, or was written by a newer release.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A disk operation failed.
    #[error("cannot {what} {}: {error}; remove the cause, and run the command again", path.display())]
    Io {
        /// The operation that failed, such as `read` or `rename`.
        what: &'static str,
        /// The file or directory of the failed operation.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Data with a valid checksum can't be decoded, so it was probably written by a newer release.
    #[error("{place} is not damaged, and was probably written by a newer Klamm ({why}); use a newer release")]
    Unreadable {
        /// The file or shard that holds the data.
        place: String,
        /// The decoder's description of the problem.
        why: &'static str,
    },
    /// The data directory has no shards.
    #[error("{} has no data of Klamm; name the broker's data folder with --data", .0.display())]
    NoData(PathBuf),
    /// A salvage was requested for the disk of a broker that belongs to a replicated cluster.
    #[error(
        "{} belongs to a broker of a cluster, and is not salvaged. If the other brokers run, they have its data: move this folder away, \
         start the broker with an empty one, and run `klamm cluster replace-disk`. If most disks are lost, run `klamm cluster recover` on \
         an undamaged one. If there is none, restore a backup. Lost objects of the class tiered must be restored in their bucket",
        .0.display()
    )]
    Replicated(PathBuf),
    /// A cluster recovery was requested for the data directory of a standalone broker.
    #[error("{} belongs to a single broker; if it is damaged, run `klamm storage salvage`", .0.display())]
    NotReplicated(PathBuf),
    /// The configured stores are not supported, or differ from those that the data was written with.
    #[error("{0}")]
    Stores(String),
    /// A remote store failed.
    #[error("{0}; remove the cause, and run the command again")]
    Remote(String),
    /// A broker still uses the stores.
    #[error("broker {0} is running; stop all brokers of the cluster first")]
    Running(i32),
    /// A cluster can't be recovered from this surviving disk.
    #[error("no cluster can be made of {}: {why}; use another disk of the cluster, or restore a backup", path.display())]
    Survivor {
        /// The disk's data directory.
        path: PathBuf,
        /// The reason why the disk can't be used.
        why: String,
    },
    /// The marker file of an interrupted repair has steps that do not match the given data directories.
    #[error("{} does not fit these folders; run the command with the flags of the interrupted run", .0.display())]
    Steps(PathBuf),
}

impl RecoveryError {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self::Io { what: operation, path, error }
    }

    pub(crate) fn unreadable(place: impl Display, corrupt: Corrupt) -> Self {
        Self::Unreadable { place: place.to_string(), why: corrupt.detail() }
    }

    pub(crate) fn remote(error: impl Display) -> Self {
        Self::Remote(error.to_string())
    }

    pub(crate) fn survivor(path: &Path, reason: impl Display) -> Self {
        Self::Survivor { path: path.to_owned(), why: reason.to_string() }
    }
}
