//! Why a folder is not repaired. Each message says what to do.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
};

use klamm_machine::Corrupt;
use klamm_store_file::{FolderError, OpenError};

/// Why a folder is not repaired.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The folder is in use, or a later release's.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// A file can't be read, or is a later release's.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk refuses.
    #[error("cannot {what} {}: {error}; remove the cause, and run the command again", path.display())]
    Io {
        /// What was tried.
        what: &'static str,
        /// On what.
        path: PathBuf,
        /// The answer.
        error: io::Error,
    },
    /// Bytes with a good checksum can't be decoded.
    #[error("{place} is not damaged, and was probably written by a newer Klamm ({why}); use a newer release")]
    Unreadable {
        /// The file or the shard.
        place: String,
        /// What the decoder found.
        why: &'static str,
    },
    /// The folder has no shards.
    #[error("{} has no data of Klamm; name the broker's data folder with --data", .0.display())]
    NoData(PathBuf),
    /// A salvage was asked for the disk of a cluster.
    #[error(
        "{} belongs to a broker of a cluster, and is not salvaged. If the other brokers run, they have its data: move this folder away, \
         start the broker with an empty one, and run `klamm cluster replace-disk`. If most disks are lost, run `klamm cluster recover` on \
         an undamaged one. If there is none, restore a backup",
        .0.display()
    )]
    Replicated(PathBuf),
    /// A recovery was asked for the folder of a single broker.
    #[error("{} belongs to a single broker; if it is damaged, run `klamm storage salvage`", .0.display())]
    NotReplicated(PathBuf),
    /// The stores are not supported, or are not those that the data was written with.
    #[error("{0}")]
    Stores(String),
    /// The disk can't be made a cluster.
    #[error("no cluster can be made of {}: {why}; use another disk of the cluster, or restore a backup", path.display())]
    Survivor {
        /// The folder.
        path: PathBuf,
        /// What was found.
        why: String,
    },
    /// The list of steps of an interrupted repair can't be used.
    #[error("{} does not fit these folders; run the command with the flags of the interrupted run", .0.display())]
    Steps(PathBuf),
}

impl RecoveryError {
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self::Io { what, path, error }
    }

    pub(crate) fn unreadable(place: impl Display, corrupt: Corrupt) -> Self {
        Self::Unreadable { place: place.to_string(), why: corrupt.detail() }
    }

    pub(crate) fn survivor(path: &Path, why: impl Display) -> Self {
        Self::Survivor { path: path.to_owned(), why: why.to_string() }
    }
}
