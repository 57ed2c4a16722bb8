//! Compares a partition's log at the source with its copy, allowing for each side to compact independently. This module does no I/O.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
};

use klamm_model::Offset;
use klamm_records::{BatchError, DecompressCap, RecordIter, ValidBatch, decompress, field};

use crate::fetch::FetchedBatch;

/// The maximum number of keys per partition whose latest values are compared. Each key takes about 50 bytes of memory.
pub(crate) const COMPARED_KEYS_MAX: usize = 2_000_000;
/// The sentinel offset of a key that has no value: it is absent, or its last record is a tombstone.
const NO_VALUE_OFFSET: Offset = -1;

/// The first difference between the two logs of a partition.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mismatch {
    #[error("the batch at offset {offset} differs")]
    Differs { offset: Offset },
    #[error("the batch at offset {offset} is aborted on one side only")]
    AbortedOnOneSide { offset: Offset },
    #[error("the source's batch at offset {offset} is missing here")]
    MissingHere { offset: Offset },
    #[error("the source lacks the batch at offset {offset}")]
    MissingAtSource { offset: Offset },
    #[error("the batch at offset {offset} can't be read: {error}")]
    Unreadable { offset: Offset, error: BatchError },
    #[error("{keys} keys end with other values than at the source; one is at offset {offset}")]
    LastValues { keys: usize, offset: Offset },
}

/// A record's offset, with hashes of its key and its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RecordDigest {
    offset: Offset,
    key: Option<u64>,
    is_tombstone: bool,
    contents: u64,
}

fn digests(batch: &ValidBatch, hasher: &RandomState) -> Result<Vec<RecordDigest>, BatchError> {
    let (header, plain) =
        (batch.header(), decompress(batch.codec(), &batch.payload(), DecompressCap::default())?);
    let digest = |record: Result<klamm_records::Record<'_>, _>| {
        let record = record?;
        let (offset, time) = (record.offset(header), record.timestamp(header));
        let (key, value, headers) = (record.key, record.value, Vec::from_iter(record.headers));
        let contents = hasher.hash_one((time, key, value, headers));
        Ok(RecordDigest {
            offset,
            key: key.map(|key| hasher.hash_one(key)),
            is_tombstone: value.is_none(),
            contents,
        })
    };
    RecordIter::new(&plain, header.record_count).map(digest).collect()
}

/// Returns true if a batch only stands in for offsets that were compacted away: it has no records, or it is the control batch without a
/// producer that Klamm's Fetch sends for them.
fn is_compaction_placeholder(batch: &ValidBatch) -> bool {
    let header = batch.header();
    header.record_count == 0 || (header.attributes.is_control() && !header.has_producer_id())
}

fn is_identical(left: &ValidBatch, right: &ValidBatch) -> bool {
    left.header().base_offset == right.header().base_offset
        && left.bytes()[field::CRC..] == right.bytes()[field::CRC..]
}

/// Returns true if the source's batch is its copy. A converted batch is compared by its records, because another release may have converted
/// the copy, and compressed it to other bytes.
fn is_same(source: &FetchedBatch, copy: &ValidBatch) -> bool {
    let has_same_records = || {
        let hasher = RandomState::new();
        digests(&source.batch, &hasher).is_ok_and(|records| Ok(records) == digests(copy, &hasher))
    };
    is_identical(&source.batch, copy) || (source.is_converted && has_same_records())
}

/// Returns true if two batches with overlapping offsets could both be the result of compacting the same original batch.
pub(crate) fn is_same_modulo_compaction(source: &FetchedBatch, copy: &ValidBatch) -> bool {
    let (left, right) = (&source.batch, copy);
    if is_identical(left, right) || is_compaction_placeholder(left) || is_compaction_placeholder(right) {
        return true;
    }
    let frame = |batch: &ValidBatch| {
        let header = batch.header();
        (header.base_offset, header.last_offset_delta, header.producer_id, header.attributes.is_control())
    };
    let hasher = RandomState::new();
    let (Ok(left_records), Ok(right_records)) = (digests(left, &hasher), digests(right, &hasher)) else {
        return false;
    };
    let agrees = |left: &RecordDigest| {
        let right = right_records.binary_search_by_key(&left.offset, |right| right.offset);
        right.is_err() || right.is_ok_and(|at| right_records[at] == *left)
    };
    // A message of format 0 or 1 has no offset range of its own, so compaction narrows it to the remaining records. Each replica does that
    // at its own time, and Kafka 4 writes the result in format 2.
    let has_no_producer = !left.header().has_producer_id() && !right.header().has_producer_id();
    let is_narrowed = left.header().base_offset >= right.header().base_offset
        && left.header().next_offset() <= right.header().next_offset();
    let has_matching_frame =
        frame(left) == frame(right) || (has_no_producer && (source.is_converted || is_narrowed));
    has_matching_frame && left_records.iter().all(agrees)
}

/// The running comparison of one partition. The caller adds the batches of both sides in offset order.
pub(crate) struct PartitionComparison {
    /// For each key's hash, the offset of its latest value at the source and in this cluster. None if the topic is not compacted.
    keys: Option<HashMap<u64, [Offset; 2]>>,
    hasher: RandomState,
    /// True if some keys were not compared, because the partition has more than `COMPARED_KEYS_MAX`.
    pub(crate) is_partial: bool,
}

impl PartitionComparison {
    pub(crate) fn new(is_compacted: bool) -> Self {
        Self { keys: is_compacted.then(HashMap::new), hasher: RandomState::new(), is_partial: false }
    }

    /// Compares two batches with overlapping offsets, or one batch that the other side lacks. Returns a difference as the error.
    pub(crate) fn add(
        &mut self,
        source: Option<&FetchedBatch>,
        here: Option<&FetchedBatch>,
    ) -> Result<(), Mismatch> {
        let Some(first) = source.or(here) else { return Ok(()) };
        let offset = first.batch.header().base_offset;
        let is_compacted = self.keys.is_some();
        match (source, here) {
            (Some(source), Some(here))
                if is_compaction_placeholder(&source.batch) && is_compaction_placeholder(&here.batch) => {}
            (Some(source), Some(here))
                if !(is_same(source, &here.batch)
                    || (is_compacted && is_same_modulo_compaction(source, &here.batch))) =>
            {
                return Err(Mismatch::Differs { offset });
            }
            (Some(source), Some(here)) => {
                if source.is_aborted != here.is_aborted
                    && !is_compaction_placeholder(&source.batch)
                    && !is_compaction_placeholder(&here.batch)
                {
                    return Err(Mismatch::AbortedOnOneSide { offset });
                }
            }
            _ if is_compacted || is_compaction_placeholder(&first.batch) => {}
            (Some(_), None) => return Err(Mismatch::MissingHere { offset }),
            (None, _) => return Err(Mismatch::MissingAtSource { offset }),
        }
        let Some(keys) = &mut self.keys else { return Ok(()) };
        for (side, fetched_batch) in [source, here].into_iter().enumerate() {
            let counts = |fetched: &&FetchedBatch| {
                !fetched.is_aborted && !fetched.batch.header().attributes.is_control()
            };
            let Some(FetchedBatch { batch, .. }) = fetched_batch.filter(counts) else { continue };
            let unreadable = |error| Mismatch::Unreadable { offset, error };
            for record in digests(batch, &self.hasher).map_err(unreadable)? {
                let Some(key) = record.key else { continue };
                if keys.len() >= COMPARED_KEYS_MAX && !keys.contains_key(&key) {
                    self.is_partial = true;
                    continue;
                }
                keys.entry(key).or_insert([NO_VALUE_OFFSET; 2])[side] =
                    if record.is_tombstone { NO_VALUE_OFFSET } else { record.offset };
            }
        }
        Ok(())
    }

    /// Returns a mismatch if any key's latest value differs between the sides. The result is meaningful only if neither side has records
    /// beyond those that were compared.
    pub(crate) fn latest_value_mismatch(&self) -> Option<Mismatch> {
        let differing = || self.keys.iter().flat_map(HashMap::values).filter(|[source, here]| source != here);
        let first = differing().map(|[source, here]| source.max(here)).min()?;
        Some(Mismatch::LastValues { keys: differing().count(), offset: *first })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::fixtures::{batch, fetched_batch, single_record};

    fn compare(is_compacted: bool, pairs: &[(Option<Bytes>, Option<Bytes>)]) -> Option<String> {
        let mut comparison = PartitionComparison::new(is_compacted);
        for (source, here) in pairs.iter().cloned() {
            if let Err(difference) =
                comparison.add(source.map(fetched_batch).as_ref(), here.map(fetched_batch).as_ref())
            {
                return Some(difference.to_string());
            }
        }
        comparison.latest_value_mismatch().map(|difference| difference.to_string())
    }

    #[test]
    fn detects_changed_missing_and_aborted_batches() {
        let (a, b) = (Some(single_record(0, "k", "a")), Some(single_record(0, "k", "b")));
        assert_eq!(compare(false, &[(a.clone(), a.clone())]), None);
        for is_compacted in [false, true] {
            assert!(compare(is_compacted, &[(a.clone(), b.clone())]).unwrap().contains("differs"));
            assert!(compare(is_compacted, &[(a.clone(), None)]).is_some());
            assert!(compare(is_compacted, &[(None, a.clone())]).is_some());
        }
        let (mut aborted, committed) =
            (fetched_batch(single_record(0, "k", "a")), fetched_batch(single_record(0, "k", "a")));
        aborted.is_aborted = true;
        assert!(
            PartitionComparison::new(false)
                .add(Some(&aborted), Some(&committed))
                .unwrap_err()
                .to_string()
                .contains("aborted")
        );
    }

    #[test]
    fn ignores_compaction_on_one_side() {
        let complete = Some(batch(0, 2, None, &[(0, "k", "old"), (1, "j", "v")]));
        let compacted = Some(batch(0, 2, None, &[(1, "j", "v")]));
        let new = Some(single_record(2, "k", "new"));
        assert_eq!(compare(true, &[(compacted.clone(), complete.clone()), (new.clone(), new)]), None);
        // The source has compacted away both the key and its tombstone.
        assert_eq!(
            compare(true, &[(compacted.clone(), complete.clone()), (None, Some(single_record(2, "k", "-")))]),
            None
        );
        // The key's tombstone was never copied to this cluster.
        assert!(compare(true, &[(compacted, complete)]).unwrap().contains("1 keys"));
    }
}
