//! The table that says which of a broker's data directories holds each group's replica (`docs/adr/0094`). Each directory has a copy, and
//! the highest version counts. A broker that never had a second directory has no table.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use klamm_env::Env;
use klamm_machine::{Corrupt, Format as _, PayloadReader, codec};
use klamm_store::entry::crc32c;

use crate::codec::RaftFormat;

pub(crate) const TABLE_FILE: &str = "directories";
const TABLE_VERSION: u8 = 1;

/// Each directory is identified by a random number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DirectoryTable {
    pub(crate) version: u64,
    /// A slot below which each directory's log is durable, for former members too. These only rise, and without a new version.
    pub(crate) log_ends: BTreeMap<u64, u64>,
    /// The directories with which the broker last started.
    pub(crate) members: BTreeSet<u64>,
    /// The directory of each group. If that is no member, the replica is lost.
    pub(crate) groups: BTreeMap<u32, u64>,
}

/// One directory's copy of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableFile {
    pub(crate) directory: u64,
    pub(crate) table: DirectoryTable,
}

codec! {
    in RaftFormat;
    struct DirectoryTable { version, log_ends, members, groups }
    struct TableFile { directory, table }
}

impl DirectoryTable {
    /// Returns the highest version among the copies, with the highest log ends of all.
    pub(crate) fn newest<'a>(files: impl Iterator<Item = &'a TableFile> + Clone) -> Option<Self> {
        let mut newest = files.clone().map(|file| &file.table).max_by_key(|table| table.version)?.clone();
        newest.raise_log_ends(files.flat_map(|file| file.table.log_ends.clone()));
        Some(newest)
    }

    pub(crate) fn raise_log_ends(&mut self, ends: impl IntoIterator<Item = (u64, u64)>) {
        for (directory, end) in ends {
            let known = self.log_ends.entry(directory).or_default();
            *known = end.max(*known);
        }
    }

    /// Returns true if the two differ in nothing but their log ends.
    pub(crate) fn has_layout_of(&self, other: &Self) -> bool {
        (self.version, &self.members, &self.groups) == (other.version, &other.members, &other.groups)
    }

    /// Returns true if a directory's records of a group are outdated, because the group has been rebuilt in another one.
    pub(crate) fn is_elsewhere(&self, group: u32, directory: u64) -> bool {
        self.groups.get(&group).is_some_and(|holder| *holder != directory)
    }

    /// Returns true if a directory has a group, or if none has one yet.
    pub(crate) fn is_used(&self, directory: u64) -> bool {
        self.groups.is_empty() || self.groups.values().any(|holder| *holder == directory)
    }

    pub(crate) fn is_lost(&self, group: u32) -> bool {
        self.groups.get(&group).is_some_and(|holder| !self.members.contains(holder))
    }

    /// Chooses the directory with the fewest groups of the same kind. Those with partitions get nearly all writes, so they count apart.
    pub(crate) fn choose(
        &self,
        group: u32,
        directories: &[u64],
        has_partitions: impl Fn(u32) -> bool,
    ) -> Option<u64> {
        directories.iter().copied().min_by_key(|directory| {
            let held = self.groups.iter().filter(|(_, holder)| *holder == directory);
            let alike = held.clone().filter(|(other, _)| has_partitions(**other) == has_partitions(group));
            (alike.count(), held.count())
        })
    }
}

impl TableFile {
    /// Reads the copy in a replicas' directory, if there is one.
    pub(crate) async fn find(env: &Env, folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(TABLE_FILE);
        match env.disk.read(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Self::decode(&bytes?)
                .map(Some)
                .map_err(|corrupt| io::Error::other(format!("{}: {corrupt}", path.display()))),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = [&[TABLE_VERSION], &RaftFormat::to_bytes(self)[..]].concat();
        bytes.extend(crc32c([&bytes[..]]).to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<Self, Corrupt> {
        let checked =
            bytes.split_last_chunk::<4>().filter(|(body, crc)| crc32c([*body]).to_be_bytes() == **crc);
        let (body, _) = checked.ok_or(Corrupt::Malformed("a table of directories with a wrong checksum"))?;
        let input = &mut PayloadReader::new(body.to_vec().into());
        if input.u8()? != TABLE_VERSION {
            return Err(Corrupt::Unknown("a table of directories of an unknown version"));
        }
        let file = RaftFormat::get(input)?;
        input.finish().map(|()| file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(
        table: &mut DirectoryTable,
        groups: impl IntoIterator<Item = u32>,
        directories: &[u64],
    ) -> Vec<u64> {
        let place = |group| {
            let directory = table.choose(group, directories, |group| group == 1 || group >= 7).unwrap();
            *table.groups.entry(group).or_insert(directory)
        };
        groups.into_iter().map(place).collect()
    }

    #[test]
    fn partition_shards_spread_evenly_in_any_order() {
        let directories = [10, 20, 30, 40];
        for first in 0..6 {
            let (mut table, mut founding) = (DirectoryTable::default(), [0, 1, 3, 4, 5, 6]);
            founding.rotate_left(first);
            place(&mut table, founding, &directories);
            let mut holders = place(&mut table, 7..18, &directories);
            holders.push(table.groups[&1]);
            holders.sort_unstable();
            assert_eq!(holders, directories.map(|directory| [directory; 3]).concat());
            assert_eq!(
                place(&mut table, 18..21, &[10, 20, 30, 40, 50]),
                [50; 3],
                "a new directory catches up"
            );
        }
    }

    #[test]
    fn round_trip_and_flipped_bits() {
        let (log_ends, groups) = ([(7, 20), (8, 2)].into(), [(0, 7), (1, 8)].into());
        let table = DirectoryTable { version: 3, log_ends, members: [7].into(), groups };
        assert_eq!([0, 1, 2].map(|group| table.is_lost(group)), [false, true, false]);
        assert_eq!([7, 9].map(|directory| table.is_used(directory)), [true, false]);
        let file = TableFile { directory: 7, table };
        let bytes = file.encode();
        assert_eq!(TableFile::decode(&bytes), Ok(file));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(TableFile::decode(&bad).is_err(), "bit {bit}");
        }
    }
}
