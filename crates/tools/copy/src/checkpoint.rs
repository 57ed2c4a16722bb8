//! A job's progress, and its form as the metadata of committed offsets. No I/O.
//!
//! Format: JSON, split into notes that fit Kafka's `offset.metadata.max.bytes`. The first note begins with their number and a colon. It
//! belongs to the group with the job's name, and note N to the group `NAME.N`.

use std::{collections::BTreeMap, ops::Range};

use klamm_client::Record;
use serde::{Deserialize, Serialize};

use crate::{CopyError, Partitioner, Placement, TimeWindow};

const NOTE_BYTES_MAX: usize = 4000;
const NOTES_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The fingerprint of the ids of the source and the anchor. The progress of deleted topics does not count.
    pub(crate) topics: String,
    /// The fingerprint of the job.
    pub(crate) selection: String,
    pub(crate) window: TimeWindow,
    pub(crate) placement: Option<Placement>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partitioner: Option<Partitioner>,
    /// The id of the anchor. Offsets are deleted with their topic, so another id shows that both were restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) anchor: Option<String>,
    /// The id of the source's cluster. A restored cluster has another, and so its jobs have other names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
    /// The numbers of partitions of the source and the anchor, for which the placement was chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<(usize, usize)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) times: Option<TargetTimes>,
    /// The time at which this run has fixed its end.
    pub(crate) started_ms: i64,
    /// For each partition, the next offset and the end of this run.
    pub(crate) unread: BTreeMap<i32, (i64, i64)>,
    /// For each partition, the first record that was too young for an end that is an age. The next run begins there.
    pub(crate) deferred: BTreeMap<i32, i64>,
    /// What the previous run has copied behind its deferred records: the end of its window, and its end in those partitions.
    pub(crate) passed: (i64, BTreeMap<i32, i64>),
    /// The number of records that all runs have written.
    pub(crate) records: u64,
    /// Whether this run also writes what earlier ones have written.
    pub(crate) repeats: bool,
    /// For each partition, the dead letters that any run has returned.
    pub(crate) returned: BTreeMap<i32, OffsetSet>,
}

/// The newest timestamps in a copy's target, by which a later run tells the records of others from its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TargetTimes {
    pub(crate) own_ms: Option<i64>,
    /// It is known only for a compacted target.
    pub(crate) others_ms: Option<i64>,
}

/// Ranges of offsets that do not touch, as a map from start to end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OffsetSet(BTreeMap<i64, i64>);

impl OffsetSet {
    /// Returns the end of the range that contains `offset`.
    pub(crate) fn end_of(&self, offset: i64) -> Option<i64> {
        self.0.range(..=offset).next_back().map(|(_, end)| *end).filter(|end| offset < *end)
    }

    pub(crate) fn insert(&mut self, Range { mut start, mut end }: Range<i64>) {
        while let Some((&other, &other_end)) =
            self.0.range(..=end).next_back().filter(|(_, end)| **end >= start)
        {
            (start, end) = (start.min(other), end.max(other_end));
            self.0.remove(&other);
        }
        self.0.insert(start, end);
    }

    pub(crate) fn forget_before(&mut self, offset: i64) {
        self.0.retain(|_, end| *end > offset);
    }
}

/// Returns the group that has a job's note.
pub(crate) fn group_of_note(name: &str, index: usize) -> String {
    if index == 0 { name.to_owned() } else { format!("{name}.{index}") }
}

/// Returns the number of notes, from the first one.
pub(crate) fn note_count(first: &str) -> Option<usize> {
    first.split_once(':')?.0.parse().ok().filter(|count| *count <= NOTES_MAX)
}

impl Checkpoint {
    pub(crate) fn offsets_left(&self) -> u64 {
        self.unread.values().map(|(next, end)| end.saturating_sub(*next).max(0).unsigned_abs()).sum()
    }

    /// Returns whether the previous run has copied a record that this one reads again.
    pub(crate) fn has_passed(&self, partition: i32, record: &Record) -> bool {
        let (until_ms, ends) = &self.passed;
        record.timestamp_ms < *until_ms && ends.get(&partition).is_some_and(|end| record.offset < *end)
    }

    pub(crate) fn encode(&self) -> Result<Vec<String>, CopyError> {
        let json = serde_json::to_vec(self).expect("a checkpoint is JSON");
        // The text is ASCII.
        let mut notes = Vec::from_iter(
            json.chunks(NOTE_BYTES_MAX).map(|note| String::from_utf8_lossy(note).into_owned()),
        );
        if notes.len() > NOTES_MAX {
            return Err(CopyError::ProgressTooLarge);
        }
        notes[0] = format!("{}:{}", notes.len(), notes[0]);
        Ok(notes)
    }

    pub(crate) fn decode(notes: &[String]) -> Option<Self> {
        serde_json::from_str(notes.concat().split_once(':')?.1).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn touching_ranges_merge() {
        let mut set = OffsetSet::default();
        [10..12, 2..4, 6..7, 4..6, 20..30, 11..21].into_iter().for_each(|range| set.insert(range));
        assert_eq!(set.0, [(2, 7), (10, 30)].into());
        assert_eq!([1, 2, 6, 7].map(|offset| set.end_of(offset)), [None, Some(7), Some(7), None]);
    }

    #[test]
    fn the_progress_of_many_partitions_is_split() {
        let unread = (0..10_000).map(|partition| (partition, (1 << 40, 1 << 41))).collect();
        let checkpoint = Checkpoint { unread, ..Checkpoint::default() };
        let notes = checkpoint.encode().unwrap();
        assert!(notes.iter().all(|note| note.len() <= 4096));
        assert_eq!(
            (note_count(&notes[0]), Checkpoint::decode(&notes)),
            (Some(notes.len()), Some(checkpoint))
        );
    }

    #[test]
    fn the_format_stays() {
        let note = r#"1:{"topics":"a","selection":"b","window":{"since_ms":5,"until_ms":null},"placement":"Key","started_ms":7,"unread":{"0":[3,9]},"deferred":{"0":2},"passed":[4,{"0":3}],"records":3,"repeats":false,"returned":{"0":{"1":2}}}"#;
        assert_eq!(Checkpoint::decode(&[note.to_owned()]).unwrap().encode().unwrap(), [note]);
    }
}
