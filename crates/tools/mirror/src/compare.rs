//! Whether two logs are the same, although each side compacts by itself. Pure.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
};

use klamm_model::Offset;
use klamm_records::{BatchError, DecompressCap, RecordIter, ValidBatch, decompress, field};

use crate::fetch::Decided;

/// The most keys of a partition whose last records are compared; each takes about 50 bytes.
pub(crate) const KEYS_MAX: usize = 2_000_000;
/// In place of an offset: the key has no value.
const DELETED: Offset = -1;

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

/// A record, by hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digest {
    offset: Offset,
    key: Option<u64>,
    is_tombstone: bool,
    contents: u64,
}

fn digests(batch: &ValidBatch, hasher: &RandomState) -> Result<Vec<Digest>, BatchError> {
    let (header, plain) =
        (batch.header(), decompress(batch.codec(), &batch.payload(), DecompressCap::default())?);
    let digest = |record: Result<klamm_records::Record<'_>, _>| {
        let record = record?;
        let (offset, time) = (record.offset(header), record.timestamp(header));
        let (key, value, headers) = (record.key, record.value, Vec::from_iter(record.headers));
        let contents = hasher.hash_one((time, key, value, headers));
        Ok(Digest {
            offset,
            key: key.map(|key| hasher.hash_one(key)),
            is_tombstone: value.is_none(),
            contents,
        })
    };
    RecordIter::new(&plain, header.record_count).map(digest).collect()
}

/// Whether a batch says no more than that its offsets were compacted. Klamm's Fetch sends a marker of no producer for that.
fn is_void(batch: &ValidBatch) -> bool {
    let header = batch.header();
    header.record_count == 0 || (header.attributes.is_control() && !header.has_producer_id())
}

fn is_identical(one: &ValidBatch, other: &ValidBatch) -> bool {
    one.header().base_offset == other.header().base_offset
        && one.bytes()[field::CRC..] == other.bytes()[field::CRC..]
}

/// Whether two batches that share an offset can be what compaction left of the same one.
pub(crate) fn is_same(one: &ValidBatch, other: &ValidBatch) -> bool {
    if is_identical(one, other) || is_void(one) || is_void(other) {
        return true;
    }
    let frame = |batch: &ValidBatch| {
        let header = batch.header();
        (header.base_offset, header.last_offset_delta, header.producer_id, header.attributes.is_control())
    };
    let hasher = RandomState::new();
    let (Ok(ones), Ok(others)) = (digests(one, &hasher), digests(other, &hasher)) else { return false };
    let agrees = |one: &Digest| {
        let other = others.binary_search_by_key(&one.offset, |other| other.offset);
        other.is_err() || other.is_ok_and(|at| others[at] == *one)
    };
    frame(one) == frame(other) && ones.iter().all(agrees)
}

/// The comparison of a partition. It is given the batches of both sides in the order of their offsets.
pub(crate) struct Comparison {
    /// The offset of each key's value at the source and here. None if the topic is not compacted.
    keys: Option<HashMap<u64, [Offset; 2]>>,
    hasher: RandomState,
    /// Whether keys were left out.
    pub(crate) is_partial: bool,
}

impl Comparison {
    pub(crate) fn new(is_compacted: bool) -> Self {
        Self { keys: is_compacted.then(HashMap::new), hasher: RandomState::new(), is_partial: false }
    }

    /// Takes two batches that share an offset, or one that the other side lacks. The error is the difference.
    pub(crate) fn add(&mut self, source: Option<&Decided>, here: Option<&Decided>) -> Result<(), Mismatch> {
        let Some(first) = source.or(here) else { return Ok(()) };
        let offset = first.batch.header().base_offset;
        let is_compacted = self.keys.is_some();
        match (source, here) {
            (Some(source), Some(here)) if is_void(&source.batch) && is_void(&here.batch) => {}
            (Some(Decided { batch: one, .. }), Some(Decided { batch: other, .. }))
                if !(is_identical(one, other) || (is_compacted && is_same(one, other))) =>
            {
                return Err(Mismatch::Differs { offset });
            }
            (Some(source), Some(here)) => {
                if source.is_aborted != here.is_aborted && !is_void(&source.batch) && !is_void(&here.batch) {
                    return Err(Mismatch::AbortedOnOneSide { offset });
                }
            }
            _ if is_compacted || is_void(&first.batch) => {}
            (Some(_), None) => return Err(Mismatch::MissingHere { offset }),
            (None, _) => return Err(Mismatch::MissingAtSource { offset }),
        }
        let Some(keys) = &mut self.keys else { return Ok(()) };
        for (side, decided) in [source, here].into_iter().enumerate() {
            let counts = |one: &&Decided| !one.is_aborted && !one.batch.header().attributes.is_control();
            let Some(Decided { batch, .. }) = decided.filter(counts) else { continue };
            let unreadable = |error| Mismatch::Unreadable { offset, error };
            for record in digests(batch, &self.hasher).map_err(unreadable)? {
                let Some(key) = record.key else { continue };
                if keys.len() >= KEYS_MAX && !keys.contains_key(&key) {
                    self.is_partial = true;
                    continue;
                }
                keys.entry(key).or_insert([DELETED; 2])[side] =
                    if record.is_tombstone { DELETED } else { record.offset };
            }
        }
        Ok(())
    }

    /// How the keys' last values differ, if they do. It counts only if neither side has later records.
    pub(crate) fn difference_of_keys(&self) -> Option<Mismatch> {
        let differing = || self.keys.iter().flat_map(HashMap::values).filter(|[source, here]| source != here);
        let first = differing().map(|[source, here]| source.max(here)).min()?;
        Some(Mismatch::LastValues { keys: differing().count(), offset: *first })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::fixtures::{batch, decided, one};

    fn compare(is_compacted: bool, pairs: &[(Option<Bytes>, Option<Bytes>)]) -> Option<String> {
        let mut comparison = Comparison::new(is_compacted);
        for (source, here) in pairs.iter().cloned() {
            if let Err(difference) = comparison.add(source.map(decided).as_ref(), here.map(decided).as_ref())
            {
                return Some(difference.to_string());
            }
        }
        comparison.difference_of_keys().map(|difference| difference.to_string())
    }

    #[test]
    fn other_bytes_and_missing_batches_differ() {
        let (a, b) = (Some(one(0, "k", "a")), Some(one(0, "k", "b")));
        assert_eq!(compare(false, &[(a.clone(), a.clone())]), None);
        for is_compacted in [false, true] {
            assert!(compare(is_compacted, &[(a.clone(), b.clone())]).unwrap().contains("differs"));
            assert!(compare(is_compacted, &[(a.clone(), None)]).is_some());
            assert!(compare(is_compacted, &[(None, a.clone())]).is_some());
        }
        let (mut aborted, committed) = (decided(one(0, "k", "a")), decided(one(0, "k", "a")));
        aborted.is_aborted = true;
        assert!(
            Comparison::new(false)
                .add(Some(&aborted), Some(&committed))
                .unwrap_err()
                .to_string()
                .contains("aborted")
        );
    }

    #[test]
    fn compaction_on_one_side_is_no_difference() {
        let whole = Some(batch(0, 2, None, &[(0, "k", "old"), (1, "j", "v")]));
        let thinned = Some(batch(0, 2, None, &[(1, "j", "v")]));
        let new = Some(one(2, "k", "new"));
        assert_eq!(compare(true, &[(thinned.clone(), whole.clone()), (new.clone(), new)]), None);
        // The source has forgotten the key and its tombstone.
        assert_eq!(compare(true, &[(thinned.clone(), whole.clone()), (None, Some(one(2, "k", "-")))]), None);
        // The tombstone never came here.
        assert!(compare(true, &[(thinned, whole)]).unwrap().contains("1 keys"));
    }
}
