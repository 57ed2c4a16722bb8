//! End marks: names that state how far a journal has reached (`docs/adr/0082`). A remote store has a blob of each name, and a data
//! directory has a file with one name on each line.

use std::{io, path::Path};

use klamm_cluster::{Cluster, JournalEnd};
use klamm_env::Disk;
use klamm_model::{Epoch, ShardId, Slot};

use crate::JournalEnds;

const FILE_NAME: &str = "journal-ends";

/// The names of one cluster's end marks.
pub struct Marks {
    /// Their common prefix.
    pub folder: String,
}

impl Marks {
    /// Returns None for a cluster that is not initialized.
    pub fn of(cluster: &Cluster) -> Option<Self> {
        cluster.id().map(|id| Self { folder: format!("ends/{:032x}", u128::from_be_bytes(id)) })
    }

    /// Returns the name of a mark.
    pub fn name(&self, shard: ShardId, (epoch, slot): JournalEnd) -> String {
        format!("{}/{}-{}-{}", self.folder, shard.0, epoch.0, slot.0)
    }

    /// Returns None unless the name is a mark of this cluster.
    pub fn parse(&self, name: &str) -> Option<(ShardId, JournalEnd)> {
        let (shard, end) = name.strip_prefix(&self.folder)?.strip_prefix('/')?.split_once('-')?;
        let (epoch, slot) = end.split_once('-')?;
        Some((ShardId(shard.parse().ok()?), (Epoch(epoch.parse().ok()?), Slot(slot.parse().ok()?))))
    }

    /// Raises `ends` to these marks.
    pub fn raise(ends: &mut JournalEnds, marks: impl IntoIterator<Item = (ShardId, JournalEnd)>) {
        for (shard, end) in marks {
            ends.entry(shard).and_modify(|known| *known = end.max(*known)).or_insert(end);
        }
    }

    /// Raises `ends` to the marks in a data directory.
    ///
    /// # Errors
    /// If their file exists, but can't be read.
    pub async fn read_directory(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        ends: &mut JournalEnds,
    ) -> io::Result<()> {
        let file = match disk.read(&directory.join(FILE_NAME)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.map_err(|error| io::Error::new(error.kind(), format!("{FILE_NAME}: {error}")))?,
        };
        Self::raise(ends, String::from_utf8_lossy(&file).lines().filter_map(|name| self.parse(name)));
        Ok(())
    }

    /// Raises the marks in a data directory to `ends`.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn write_directory(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        mut ends: JournalEnds,
    ) -> io::Result<()> {
        self.read_directory(disk, directory, &mut ends).await?;
        let lines: String = ends.into_iter().map(|(shard, end)| self.name(shard, end) + "\n").collect();
        disk.replace(&directory.join(FILE_NAME), lines.as_bytes()).await
    }
}
