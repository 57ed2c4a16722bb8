//! What a table's metadata says about its topic: the offsets that it has, and where it differs from the topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use klamm_api::iceberg::{ExportGap, ExportWarning};
use klamm_client::Record;
use klamm_iceberg_format::{Truncation, manifest::TableFile, metadata::TableMetadata};
use serde::{Deserialize, Serialize};
use serde_json::json;
use twox_hash::XxHash3_128;

use crate::{
    error::{Error, Result},
    file_name::FileId,
    key_index::Place,
    table::property,
};

const PROGRESS_PROPERTY: &str = "klamm.progress";
const GAPS_LISTED_MAX: usize = 20;
const WARNINGS_LISTED_MAX: usize = 20;
const OTHER_WARNINGS: &str = "there are further warnings, which this list has no space for";

/// The value of [`PROGRESS_PROPERTY`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The next offset of each partition. Partitions that were added since start at 0.
    pub(crate) offsets: Vec<i64>,
    /// The last exported record of each partition, if it is known.
    #[serde(default)]
    pub(crate) marks: Vec<Option<Mark>>,
    /// The partitions that have failed the check of their marks. Only the marked record clears that.
    #[serde(default)]
    pub(crate) diverged: BTreeSet<i32>,
    /// In each partition, the last offsets among which compaction has removed records before their export.
    #[serde(default)]
    pub(crate) compacted: BTreeMap<i32, Range<i64>>,
    pub(crate) gap_offsets: u64,
    pub(crate) gaps: Vec<ExportGap>,
    #[serde(default)]
    pub(crate) warnings: Vec<ExportWarning>,
    /// The table's rows reflect all tombstones that were committed before this time.
    #[serde(default)]
    pub(crate) caught_up_ms: i64,
    /// The last truncation in each partition that had one.
    #[serde(default)]
    pub(crate) truncations: Vec<Truncation>,
    /// False for a table of 0.1.3, which did not note the source tables of its change events.
    #[serde(default)]
    pub(crate) knows_source_tables: bool,
    /// The `KeySettings::has_several_types` under which no two rows have the same key. None if that was never checked.
    #[serde(default)]
    pub(crate) unique_keys: Option<bool>,
    /// The files that the last commit adds to the error table, and those that it removes.
    pub(crate) error_files: Vec<TableFile>,
    #[serde(default)]
    pub(crate) replayed_error_files: Vec<FileId>,
}

/// A record's offset, and a hash of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark(pub(crate) i64, pub(crate) u32);

impl Mark {
    pub(crate) fn of(record: &Record) -> Self {
        let parts = [&record.key, &record.value].map(|part| part.as_deref().unwrap_or_default());
        let hash = parts
            .iter()
            .fold(record.timestamp_ms as u64, |seed, part| XxHash3_128::oneshot_with_seed(seed, part) as u64);
        Self(record.offset, hash as u32)
    }
}

/// Returns true if a table with these offsets has all records below `ends`.
pub(crate) fn has_reached(offsets: &[i64], ends: &[i64]) -> bool {
    ends.iter().enumerate().all(|(index, end)| offsets.get(index).unwrap_or(&0) >= end)
}

impl Progress {
    pub(crate) fn of(metadata: &TableMetadata) -> Result<Self> {
        property(metadata, PROGRESS_PROPERTY)?
            .ok_or_else(|| Error::Missing(format!("the property {PROGRESS_PROPERTY}")))
    }

    pub(crate) fn store(&self, metadata: &mut TableMetadata) {
        metadata.properties.insert(PROGRESS_PROPERTY.to_owned(), json!(self).to_string());
    }

    /// Makes space for a topic with this many partitions.
    pub(crate) fn grow(&mut self, partitions: usize) {
        self.offsets.resize(self.offsets.len().max(partitions), 0);
        self.marks.resize(self.offsets.len(), None);
    }

    pub(crate) fn skip_gap(&mut self, gap: ExportGap) {
        (self.offsets[gap.partition as usize], self.marks[gap.partition as usize]) = (gap.to, None);
        self.add_gap(gap);
    }

    pub(crate) fn add_gap(&mut self, gap: ExportGap) {
        self.gap_offsets += gap.to.abs_diff(gap.from);
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_LISTED_MAX - 1));
        self.gaps.push(gap);
    }

    pub(crate) fn add_compacted(&mut self, partition: i32, offsets: Range<i64>) {
        let known = self.compacted.get(&partition).filter(|known| known.contains(&offsets.start));
        self.compacted.insert(partition, known.map_or(offsets.start, |known| known.start)..offsets.end);
    }

    /// Returns true if compaction may have removed a record of a key between these two of it.
    pub(crate) fn may_have_missed(&self, earlier: Place, later: Place) -> bool {
        self.compacted.get(&later.partition).is_some_and(|offsets| {
            offsets.contains(&later.offset)
                && (earlier.partition != later.partition || earlier.offset < offsets.start)
        })
    }

    /// Counts a difference between the table and its source, which this record has caused. The first of its kind is logged.
    pub(crate) fn warn(&mut self, topic: &str, message: &str, partition: i32, offset: i64) {
        let is_listed = self.warnings.iter().any(|warning| warning.message == message);
        let listed =
            if is_listed || self.warnings.len() < WARNINGS_LISTED_MAX { message } else { OTHER_WARNINGS };
        match self.warnings.iter_mut().find(|warning| warning.message == listed) {
            Some(warning) => warning.count += 1,
            None => {
                tracing::warn!(
                    topic,
                    partition,
                    offset,
                    why = message,
                    "an Iceberg table differs from its source"
                );
                let (partition, offset) = (Some(partition), Some(offset));
                self.warnings.push(ExportWarning { message: listed.to_owned(), count: 1, partition, offset });
            }
        }
    }
}
