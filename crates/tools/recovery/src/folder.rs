//! A data folder that a repair has locked. Unlike a broker, a repair creates no folder and raises no format when it opens one.

use std::{
    io,
    path::{Path, PathBuf},
};

use klamm_env::{Disk, Env, FolderLock};
use klamm_model::{FormatLevel, ShardId};
use klamm_store_file::{DataFolder, FolderError};

use crate::RecoveryError;

/// The file with the folder's format.
pub(crate) const FORMAT: &str = "format";
/// Where a broker of a cluster keeps its replicas.
pub(crate) const REPLICAS: &str = "replicas";
const FORMAT_1: &[u8] = b"klamm data format 1\n";

/// Which repair it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Salvage,
    Recover,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Salvage => "salvage",
            Self::Recover => "recover",
        }
    }

    /// The file that exists while files are exchanged.
    pub(crate) fn marker(self) -> String {
        format!("{}.unfinished", self.name())
    }
}

/// The command that was interrupted in a data folder with these names, if one was. No broker may use the folder before it has run again.
pub fn unfinished(names: &[String]) -> Option<&'static str> {
    let commands = [(Kind::Salvage, "klamm storage salvage"), (Kind::Recover, "klamm cluster recover")];
    commands.into_iter().find(|(kind, _)| names.contains(&kind.marker())).map(|(_, command)| command)
}

/// The name of a shard's folder.
pub(crate) fn shard_name(shard: ShardId) -> String {
    DataFolder::shard_in(Path::new(""), shard).display().to_string()
}

fn shard_of(name: &str) -> Option<ShardId> {
    let shard = ShardId(name.strip_prefix("shard-")?.parse().ok()?);
    (shard_name(shard) == name).then_some(shard)
}

/// The names in a folder; none if it does not exist.
pub(crate) async fn list(disk: &dyn Disk, path: &Path) -> Result<Vec<String>, RecoveryError> {
    match disk.list(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(RecoveryError::io("list", path)),
    }
}

/// A data folder.
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    names: Vec<String>,
    /// The bytes of its format file; None if that is missing or damaged.
    format: Option<Vec<u8>>,
    /// None if it has nothing of Klamm.
    _lock: Option<Box<dyn FolderLock>>,
}

impl Folder {
    /// Locks a folder, and refuses one of a later release.
    pub(crate) async fn open(env: &Env, path: &Path) -> Result<Self, RecoveryError> {
        let disk = &env.disk;
        let names = list(&**disk, path).await?;
        let is_known = |name: &String| name == FORMAT || name == REPLICAS || shard_of(name).is_some();
        if !names.iter().any(is_known) && unfinished(&names).is_none() {
            return Ok(Self { path: path.to_owned(), names, format: None, _lock: None });
        }
        let file = path.join(FORMAT);
        let mut format = match disk.read(&file).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.map_err(RecoveryError::io("read", &file))?),
        };
        // This would write the file if it were missing, or of format 1.
        if format.as_deref().is_some_and(|bytes| bytes != FORMAT_1) {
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

    /// The shards that have a folder here.
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.names.iter().filter_map(|name| shard_of(name)).collect()
    }

    /// Whether its format file is whole.
    pub(crate) fn has_format(&self) -> bool {
        self.format.is_some()
    }

    /// The format level that its format file shows the cluster to have reached.
    pub(crate) fn level(&self) -> FormatLevel {
        let mut levels = (FormatLevel::FIRST.0..=FormatLevel::NEWEST.0).map(FormatLevel);
        levels.find(|level| self.format == Some(format_file(*level))).unwrap_or(FormatLevel::FIRST)
    }
}

/// The format file of a folder at a level (`docs/adr/0025`). Format 2 is the first with merged segments, which a salvage writes.
pub(crate) fn format_file(level: FormatLevel) -> Vec<u8> {
    format!("klamm data format {}\n", level.0 + 1).into_bytes()
}
