//! Decides which rows a truncation of the source table deletes.
//!
//! Offsets decide within the truncation's partition. The rows of other partitions have their positions in the column `kafka_source`.

use std::cmp::Ordering;

use klamm_debezium::SourcePosition;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::{
    columns::{Cell, Columns},
    layout::Levels,
    mapping::Mapping,
    system_columns::places,
};

/// A change event that deletes all earlier rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncation {
    /// The event's partition.
    pub partition: i32,
    /// The event's offset.
    pub offset: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) position: SourcePosition,
}

impl Truncation {
    /// Returns whether a record is earlier or later than this. One that is no change event is later, unless its offset says otherwise.
    pub(crate) fn order_of(&self, partition: i32, offset: i64, position: Option<SourcePosition>) -> Ordering {
        match partition == self.partition {
            true => offset.cmp(&self.offset),
            false => {
                position.map_or(Ordering::Greater, |position| position.compare_to_truncation(&self.position))
            }
        }
    }

    /// Returns the order of each row, whose layout has at least the columns of [`Mapping::key_layout`].
    pub fn order_of_rows(&self, columns: &Columns, mapping: &Mapping) -> Vec<Ordering> {
        let first_leaf = mapping.origins.position.map(|id| columns.layout.fields[&id].leaves.start);
        let mut positions =
            first_leaf.into_iter().flat_map(|leaf| columns.words(leaf).zip(columns.words(leaf + 1)));
        let order =
            |(partition, offset, timestamp_ms): (i32, i64, i64)| match positions.next().unwrap_or_default() {
                (Some(handled_ns), lsn) => {
                    self.order_of(partition, offset, Some(SourcePosition::new(lsn, handled_ns)))
                }
                _ if partition == self.partition => offset.cmp(&self.offset),
                // The row is older than the column.
                _ => timestamp_ms.cmp(&self.timestamp_ms),
            };
        places(columns).map(order).collect()
    }
}

/// Returns a hash of the table that an event's field `source` names. Debezium can route several tables to one topic.
pub(crate) fn source_table<'a>(source: impl Fn(&str) -> Option<&'a [u8]>) -> Option<u32> {
    let names = [source("db").unwrap_or_default(), source("schema").unwrap_or_default(), source("table")?];
    Some(names.iter().fold(0, |seed, name| XxHash3_128::oneshot_with_seed(seed, name) as u64) as u32)
}

pub(crate) fn write_position(position: SourcePosition, first_leaf: usize, columns: &mut Columns) {
    columns.push(first_leaf, 0, Cell::Word(position.handled_ns));
    match position.lsn {
        Some(lsn) => columns.push(first_leaf + 1, 0, Cell::Word(lsn)),
        None => columns.push_nulls([first_leaf + 1], Levels { definition: 1, repetition: 0 }),
    }
}
