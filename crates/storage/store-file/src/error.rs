//! Errors from opening a data directory or a shard, and the classification of I/O errors. Each message names the file and says what to do.

use std::{io, path::PathBuf};

use klamm_model::NEWER_RELEASE_PHRASE;

use crate::format::FormatError;

/// An error from opening a data directory.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// Another process holds the directory's lock.
    #[error("the data folder {} is in use by another process; stop it, or choose another folder", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory was written by a newer release.
    #[error(
        "the data folder {} was {newer}: it has format {found}; this release reads formats up to {known}: use a newer release",
        path.display(),
        newer = NEWER_RELEASE_PHRASE
    )]
    Newer {
        /// The data directory.
        path: PathBuf,
        /// The directory's format version.
        found: u32,
        /// The newest format version that this release can read.
        known: u32,
    },
    /// The format file is missing or invalid: the directory is not a data directory, or is damaged.
    #[error("{} is not a format file of Klamm: {what}", path.display())]
    Format {
        /// The format file.
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// A file system operation failed.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// The operation that failed, as a verb phrase.
        what: &'static str,
        /// The path that the operation was applied to.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
}

/// An error from opening a shard's directory.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file was written by a newer release.
    #[error(
        "{} was {newer}: {what} has version {found}; this release reads up to {known}: use a newer release",
        path.display(),
        newer = NEWER_RELEASE_PHRASE
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// The part of the file that has the unknown version, such as "the trailer".
        what: &'static str,
        /// The version found in the file.
        found: u8,
        /// The newest version that this release can read.
        known: u8,
    },
    /// A file is corrupt or unreadable.
    #[error("{} is damaged at byte {position}: {what}; see `klamm storage salvage`", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The byte position of the damage.
        position: u64,
        /// A description of the damage.
        what: String,
    },
    /// A file system operation failed.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// The operation that failed, as a verb phrase.
        what: &'static str,
        /// The path that the operation was applied to.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
}

impl OpenError {
    pub(crate) fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |error| Self::Io { what, path, error }
    }

    /// Converts a decoding error. `what` names the structure at `position` that could not be decoded, and `known` is the newest version of
    /// it that this release can read.
    pub(crate) fn format(
        path: PathBuf,
        position: u64,
        what: &'static str,
        known: u8,
        error: FormatError,
    ) -> Self {
        match error {
            FormatError::Newer(found) => Self::Newer { path, what, found, known },
            FormatError::Damaged(reason) => {
                Self::Damaged { path, position, what: format!("{what}: {reason}") }
            }
        }
    }
}

/// Returns true if the disk is full or a quota is exceeded. This is the only write error that is returned to the caller and is not fatal.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns true if an operation failed for lack of disk space or file descriptors. Such an error is reported and retried, and is not fatal.
pub(crate) fn is_resource_exhausted(error: &io::Error) -> bool {
    is_disk_full(error) || klamm_env::is_out_of_descriptors(error)
}

/// Returns advice for the operator on an error for which [`is_resource_exhausted`] is true.
pub(crate) fn exhaustion_advice(error: &io::Error) -> &'static str {
    if klamm_env::is_out_of_descriptors(error) {
        "raise the limit of open files (ulimit -n), or lower max.connections"
    } else {
        "delete records or make space"
    }
}
