//! The stored placement: the disks of each group's replicas. The metadata group holds it as a value with the version in its name.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, PayloadReader, codec};
use klamm_store::entry::crc32c;

use super::{Nodes, place_by_hash};
use crate::{codec::RaftFormat, command::ValueName};

pub(crate) const TABLE_BLOB_PREFIX: &str = "placement/";

/// The default is version 0, which stands for a cluster without a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PlacementTable {
    pub(crate) version: u64,
    /// Both are always set. The previous release repairs and balances only a table that has them.
    pub(crate) is_original: bool,
    pub(crate) is_self_balancing: bool,
    /// The disks over which the replicas were spread, with their racks at that time.
    pub(crate) racks: BTreeMap<u64, String>,
    /// The disks that have been gone for so long that others get their replicas.
    pub(crate) lost: BTreeSet<u64>,
    pub(crate) groups: BTreeMap<u32, BTreeSet<u64>>,
}

codec! { in RaftFormat; struct PlacementTable { version, is_original, is_self_balancing, racks, lost, groups } }

impl PlacementTable {
    pub(crate) fn name_of(version: u64) -> ValueName {
        ValueName::Blob(format!("{TABLE_BLOB_PREFIX}{version:020}").into())
    }

    pub(crate) fn names_of(versions: Range<u64>) -> Range<ValueName> {
        Self::name_of(versions.start)..Self::name_of(versions.end)
    }

    /// Returns the disks that should hold a group's replicas. `nodes` may be older or newer than the table, and so lack some of them.
    pub(crate) fn disks_of(&self, nodes: &Nodes, group: u32) -> BTreeSet<u64> {
        self.groups.get(&group).cloned().unwrap_or_else(|| place_by_hash(nodes, group))
    }

    /// Returns whether the table has been adapted to the last disk that joined or started to leave.
    pub(crate) fn covers(&self, nodes: &Nodes) -> bool {
        let staying = nodes.iter().filter(|(_, info)| !info.is_leaving).map(|(disk, _)| disk);
        self.version == 0 || staying.eq(self.racks.keys())
    }

    pub(crate) fn encode(&self) -> Bytes {
        let body = RaftFormat::to_bytes(self);
        [&crc32c([&body[..]]).to_be_bytes()[..], &body].concat().into()
    }

    pub(crate) fn decode(value: &Bytes) -> Result<Self, Corrupt> {
        let input = &mut PayloadReader::new(value.clone());
        if input.u32()? != crc32c([&value[4..]]) {
            return Err(Corrupt::Malformed("a placement with a wrong checksum"));
        }
        let table = RaftFormat::get(input)?;
        input.finish().map(|()| table)
    }
}

#[test]
fn a_table_round_trips_and_shows_any_damage() {
    let table = PlacementTable {
        version: 9,
        is_original: true,
        is_self_balancing: false,
        racks: [(1, "a".to_owned())].into(),
        lost: [1].into(),
        groups: [(5, [1, 2, 3].into())].into(),
    };
    let value = table.encode();
    assert_eq!(PlacementTable::decode(&value), Ok(table));
    for index in 0..value.len() {
        let mut flipped = value.to_vec();
        flipped[index] ^= 1;
        assert!(
            [flipped.into(), value.slice(..index)].iter().all(|bad| PlacementTable::decode(bad).is_err())
        );
    }
}
