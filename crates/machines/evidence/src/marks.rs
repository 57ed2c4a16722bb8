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
    pub fn name(&self, shard: ShardId, end: JournalEnd) -> String {
        self.combined_name(&[(shard, end)])
    }

    /// Returns the name of a mark of several journals, which costs only one put.
    pub fn combined_name(&self, ends: &[(ShardId, JournalEnd)]) -> String {
        let items = ends.iter().map(|(shard, (epoch, slot))| format!("{}-{}-{}", shard.0, epoch.0, slot.0));
        format!("{}/{}", self.folder, Vec::from_iter(items).join("_"))
    }

    /// Returns the ends in a name. There are none unless it is a mark of this cluster.
    pub fn parse(&self, name: &str) -> Vec<(ShardId, JournalEnd)> {
        let parse = |item: &str| {
            let (shard, end) = item.split_once('-')?;
            let (epoch, slot) = end.split_once('-')?;
            Some((ShardId(shard.parse().ok()?), (Epoch(epoch.parse().ok()?), Slot(slot.parse().ok()?))))
        };
        let items = name.strip_prefix(&self.folder).and_then(|name| name.strip_prefix('/'));
        items.and_then(|items| items.split('_').map(parse).collect()).unwrap_or_default()
    }

    /// Returns the marks among `names` that others have passed in all their journals.
    pub fn passed(&self, names: Vec<String>) -> Vec<String> {
        let mut highest = JournalEnds::new();
        Self::raise(&mut highest, names.iter().flat_map(|name| self.parse(name)));
        let is_passed = |name: &String| {
            let ends = self.parse(name);
            !ends.is_empty() && ends.iter().all(|(shard, end)| *end < highest[shard])
        };
        names.into_iter().filter(is_passed).collect()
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
        Self::raise(ends, String::from_utf8_lossy(&file).lines().flat_map(|name| self.parse(name)));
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

#[test]
fn a_mark_stays_while_it_is_the_highest_of_any_journal() {
    let marks = Marks { folder: "ends/c".to_owned() };
    let names = ["1-1-5", "1-1-7_2-1-3", "1-1-9_2-1-2", "1-1-8_2-1-1", "2-1-3_x"];
    let passed = marks.passed(names.map(|name| format!("ends/c/{name}")).into());
    assert_eq!(passed, ["ends/c/1-1-5", "ends/c/1-1-8_2-1-1"]);
}
