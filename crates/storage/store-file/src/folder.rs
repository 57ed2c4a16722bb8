//! A broker's data directory: `DATA/format`, `DATA/lock`, `DATA/shard-NNNN/{head,journal/,snapshots/}`. Invariant: while a [`DataFolder`]
//! exists, no other process can use the directory.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use klamm_env::{Disk, FolderLock};
use klamm_model::{FormatLevel, ShardId, record_format_level_use};

use crate::FolderError;

/// The format of a new data directory. Format 2 allows merged segments, which a release with format 1 would overlook. A directory with an
/// older format is upgraded when it is opened. Later formats follow the cluster's format level.
const INITIAL_FORMAT_VERSION: u32 = format_version_for(FormatLevel::FIRST);
/// The newest format that this release reads.
const READABLE_FORMAT_VERSION_MAX: u32 = format_version_for(FormatLevel::NEWEST);
const FORMAT_FILE_PREFIX: &str = "klamm data format ";

/// A data directory that this process has locked for its exclusive use.
pub struct DataFolder {
    path: PathBuf,
    format: AtomicU32,
    _lock: Box<dyn FolderLock>,
}

impl DataFolder {
    /// Creates the directory if necessary, locks it and checks its format.
    pub async fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, FolderError> {
        let failed = |what: &'static str| {
            let path = path.to_owned();
            move |error| FolderError::Io { what, path, error }
        };
        disk.create_folder(path).await.map_err(failed("create the data folder"))?;
        let lock = disk.lock(path).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => FolderError::InUse { path: path.to_owned() },
            _ => failed("lock the data folder")(error),
        })?;
        let names = disk.list(path).await.map_err(failed("list the data folder"))?;
        let (format, mut current) = (path.join("format"), INITIAL_FORMAT_VERSION);
        if names.iter().any(|name| name == "format") {
            let bytes = disk.read(&format).await.map_err(failed("read the format of"))?;
            match decode_format(&bytes) {
                Ok(found @ INITIAL_FORMAT_VERSION..=READABLE_FORMAT_VERSION_MAX) => current = found,
                Ok(1..INITIAL_FORMAT_VERSION) => {
                    write_format(disk, &format).await.map_err(failed("raise the format of"))?
                }
                Ok(found) => {
                    return Err(FolderError::Newer {
                        path: path.to_owned(),
                        found,
                        known: READABLE_FORMAT_VERSION_MAX,
                    });
                }
                Err(error) => return Err(FolderError::Format { path: format, what: error.to_string() }),
            }
        } else if names.iter().any(|name| name.starts_with("shard-")) {
            let what = "the file is missing, yet there are shards; restore it from a backup, or run `klamm storage salvage`".to_owned();
            return Err(FolderError::Format { path: format, what });
        } else {
            write_format(disk, &format).await.map_err(failed("write the format into"))?;
        }
        Ok(Self { path: path.to_owned(), format: AtomicU32::new(current), _lock: lock })
    }

    /// Fails if the directory was written by a newer release, whose layout may differ. All other problems are left to [`Self::open`].
    pub async fn reject_newer_format(disk: &dyn Disk, path: &Path) -> Result<(), FolderError> {
        match disk.read(&path.join("format")).await.map(|bytes| decode_format(&bytes)) {
            Ok(Ok(found)) if found > READABLE_FORMAT_VERSION_MAX => {
                Err(FolderError::Newer { path: path.to_owned(), found, known: READABLE_FORMAT_VERSION_MAX })
            }
            _ => Ok(()),
        }
    }

    /// Raises the directory's format to match the cluster's format level, so that older releases reject it before they touch a file.
    pub async fn raise_format(&self, disk: &dyn Disk, level: FormatLevel) -> Result<(), FolderError> {
        let format = format_version_for(level);
        if format <= self.format.load(Ordering::Relaxed) {
            return Ok(());
        }
        record_format_level_use(level);
        let written = disk.replace(&self.path.join("format"), encode_format(format).as_bytes()).await;
        written.map_err(|error| FolderError::Io {
            what: "raise the format of",
            path: self.path.clone(),
            error,
        })?;
        self.format.store(format, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a shard's directory, for [`crate::FileStore::open`].
    pub fn shard(&self, shard: ShardId) -> PathBuf {
        Self::shard_dir_in(&self.path, shard)
    }

    /// Returns a shard's directory within the data directory `data`, which need not be open.
    pub fn shard_dir_in(data: &Path, shard: ShardId) -> PathBuf {
        data.join(format!("shard-{:04}", shard.0))
    }
}

const fn format_version_for(level: FormatLevel) -> u32 {
    level.0.unsigned_abs() as u32 + 1
}

async fn write_format(disk: &Arc<dyn Disk>, path: &Path) -> io::Result<()> {
    disk.replace(path, encode_format(INITIAL_FORMAT_VERSION).as_bytes()).await
}

fn encode_format(version: u32) -> String {
    format!("{FORMAT_FILE_PREFIX}{version}\n")
}

/// The error for a format file that does not contain a valid version.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it says {start:?}, not \"{prefix}N\"", prefix = FORMAT_FILE_PREFIX)]
struct InvalidFormatFile {
    /// The first characters of the file.
    start: String,
}

fn decode_format(bytes: &[u8]) -> Result<u32, InvalidFormatFile> {
    let text = String::from_utf8_lossy(bytes);
    let version = text.strip_prefix(FORMAT_FILE_PREFIX).and_then(|rest| rest.trim_end().parse().ok());
    version
        .filter(|version| *version > 0)
        .ok_or_else(|| InvalidFormatFile { start: text.chars().take(40).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_round_trip() {
        assert_eq!(
            decode_format(encode_format(INITIAL_FORMAT_VERSION).as_bytes()),
            Ok(INITIAL_FORMAT_VERSION)
        );
        assert_eq!(decode_format(b"klamm data format 12"), Ok(12));
        for bad in [&b""[..], b"klamm data format ", b"klamm data format 0", b"klamm data format x", b"\xff"]
        {
            assert!(decode_format(bad).is_err());
        }
    }
}
