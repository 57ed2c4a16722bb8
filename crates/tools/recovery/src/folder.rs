//! A data directory that a repair has locked. Unlike a broker, a repair neither creates the directory nor upgrades its format when it opens
//! it.

use std::{
    io,
    path::{Path, PathBuf},
};

use klamm_env::{Disk, Env, FolderLock};
use klamm_model::{FormatLevel, ShardId};
use klamm_store_file::{DataFolder, FolderError};

use crate::RecoveryError;

/// The name of the file that holds the data directory's format version.
pub(crate) const FORMAT_FILE: &str = "format";
/// The name of the subdirectory in which a broker of a cluster stores its replicas.
pub(crate) const REPLICAS_DIRECTORY: &str = "replicas";
const FORMAT_FILE_LEVEL_1: &[u8] = b"klamm data format 1\n";

/// The kind of repair: the salvage of a single broker, or the recovery of a cluster from one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RepairKind {
    Salvage,
    Recover,
}

impl RepairKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Salvage => "salvage",
            Self::Recover => "recover",
        }
    }

    /// Returns the name of the marker file that exists while the repair is replacing files.
    pub(crate) fn marker_file_name(self) -> String {
        format!("{}.unfinished", self.name())
    }
}

/// Returns the repair command that was interrupted in a data directory, given the directory's file names. No broker may use the directory
/// until that command has run again.
pub fn interrupted_command(names: &[String]) -> Option<&'static str> {
    let commands =
        [(RepairKind::Salvage, "klamm storage salvage"), (RepairKind::Recover, "klamm cluster recover")];
    commands
        .into_iter()
        .find(|(kind, _)| names.contains(&kind.marker_file_name()))
        .map(|(_, command)| command)
}

/// Returns the name of a shard's subdirectory.
pub(crate) fn shard_directory_name(shard: ShardId) -> String {
    DataFolder::shard_dir_in(Path::new(""), shard).display().to_string()
}

fn parse_shard_directory_name(name: &str) -> Option<ShardId> {
    let shard = ShardId(name.strip_prefix("shard-")?.parse().ok()?);
    (shard_directory_name(shard) == name).then_some(shard)
}

/// Lists the names in a directory. A missing directory is treated as empty.
pub(crate) async fn list(disk: &dyn Disk, path: &Path) -> Result<Vec<String>, RecoveryError> {
    match disk.list(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(RecoveryError::io("list", path)),
    }
}

/// A data directory that was opened for a repair.
pub(crate) struct DataDirectory {
    pub(crate) path: PathBuf,
    names: Vec<String>,
    /// The contents of the format file; None if it is missing or damaged.
    format: Option<Vec<u8>>,
    /// None if the directory contains no data of Klamm.
    _lock: Option<Box<dyn FolderLock>>,
}

impl DataDirectory {
    /// Opens and locks a data directory. Fails if it is in use, or was written by a newer release.
    pub(crate) async fn open(env: &Env, path: &Path) -> Result<Self, RecoveryError> {
        let disk = &env.disk;
        let names = list(&**disk, path).await?;
        let is_known = |name: &String| {
            name == FORMAT_FILE || name == REPLICAS_DIRECTORY || parse_shard_directory_name(name).is_some()
        };
        if !names.iter().any(is_known) && interrupted_command(&names).is_none() {
            return Ok(Self { path: path.to_owned(), names, format: None, _lock: None });
        }
        let file = path.join(FORMAT_FILE);
        let mut format = match disk.read(&file).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.map_err(RecoveryError::io("read", &file))?),
        };
        // Skip `DataFolder::open` if the format file is missing or has format 1, because it would write the file.
        if format.as_deref().is_some_and(|bytes| bytes != FORMAT_FILE_LEVEL_1) {
            match DataFolder::open(disk, path).await {
                Ok(_) => {}
                Err(FolderError::Format { .. }) => format = None,
                Err(error) => return Err(error.into()),
            }
        }
        let lock = disk.lock(path).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => RecoveryError::from(FolderError::InUse { path: path.to_owned() }),
            _ => RecoveryError::io("lock", path)(error),
        })?;
        Ok(Self { path: path.to_owned(), names: list(&**disk, path).await?, format, _lock: Some(lock) })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|known| known == name)
    }

    /// Returns the shards that have a subdirectory here.
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.names.iter().filter_map(|name| parse_shard_directory_name(name)).collect()
    }

    /// Returns true if the format file exists and is intact.
    pub(crate) fn has_intact_format_file(&self) -> bool {
        self.format.is_some()
    }

    /// Returns the format level that the cluster had reached, according to the format file.
    pub(crate) fn level(&self) -> FormatLevel {
        let mut levels = (FormatLevel::FIRST.0..=FormatLevel::NEWEST.0).map(FormatLevel);
        levels.find(|level| self.format == Some(format_file_contents(*level))).unwrap_or(FormatLevel::FIRST)
    }
}

/// Returns the contents of the format file for a format level (`docs/adr/0025`). Format 2 is the first with merged segments, which a
/// salvage writes.
pub(crate) fn format_file_contents(level: FormatLevel) -> Vec<u8> {
    format!("klamm data format {}\n", level.0 + 1).into_bytes()
}
