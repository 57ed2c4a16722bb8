//! Maps each shard of the storage class `disk` to its data directory (`docs/adr/0034`). This module does no I/O.
//!
//! The mapping is not stored: a shard belongs to the data directory in which it is found. So the directories may be renamed, and an
//! operator may move a shard from one to another while the broker is stopped.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use klamm_model::ShardId;

/// The partition shards in a broker's data directories.
#[derive(Debug, Clone, Default)]
pub(super) struct ShardFolders {
    folders: Vec<PathBuf>,
    /// For each shard, its index in `folders`.
    shards: BTreeMap<ShardId, usize>,
}

impl ShardFolders {
    pub(super) fn new(folders: Vec<PathBuf>, shards: BTreeMap<ShardId, usize>) -> Self {
        Self { folders, shards }
    }

    /// Returns the data directory that contains a shard.
    pub(super) fn get(&self, shard: ShardId) -> Option<&Path> {
        self.shards.get(&shard).map(|index| self.folders[*index].as_path())
    }

    /// Returns all shards with their data directories.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ShardId, &Path)> {
        self.shards.iter().map(|(shard, index)| (*shard, self.folders[*index].as_path()))
    }

    /// Returns the data directory of a shard, and assigns a new shard to the first directory with the fewest shards. Returns `None` if
    /// there are no directories.
    pub(super) fn assign(&mut self, shard: ShardId) -> Option<PathBuf> {
        let emptiest = (0..self.folders.len()).min_by_key(|index| self.count(*index))?;
        let index = *self.shards.entry(shard).or_insert(emptiest);
        Some(self.folders[index].clone())
    }

    /// Returns the number of shards needed for each directory to have its share of `wanted`, without moving any shard.
    pub(super) fn shards_needed_for_balance(&self, wanted: usize) -> usize {
        let share = wanted.div_ceil(self.folders.len().max(1));
        (0..self.folders.len()).map(|index| self.count(index).max(share)).sum()
    }

    fn count(&self, index: usize) -> usize {
        self.shards.values().filter(|other| **other == index).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_folder_gets_its_share() {
        let existing = [1, 4, 5, 6].map(|id| (ShardId(id), 0usize));
        let mut folders = ShardFolders::new(vec!["a".into(), "b".into()], existing.into());
        assert_eq!([1, 3, 4, 9].map(|wanted| folders.shards_needed_for_balance(wanted)), [5, 6, 6, 10]);
        let placed = [1, 7, 8].map(|id| folders.assign(ShardId(id)).unwrap());
        assert_eq!(placed, ["a", "b", "b"].map(PathBuf::from));
        assert_eq!(folders.shards_needed_for_balance(4), 6, "a restart adds none");
    }
}
