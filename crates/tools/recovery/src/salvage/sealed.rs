//! Verifies the index and the batches of a sealed file or a merged segment, and finds what is left of them. Pure.

use std::collections::BTreeSet;

use klamm_model::PartitionId;
use klamm_records::{Limits, ValidBatch, batches, single, validate};
use klamm_store::{BatchAt, Extent};
use klamm_store_file::offline::RawFile;

use crate::{
    RecoveryError,
    segment::{bytes_of, locate},
};

/// Whole batches of one partition, between which none is lost. Compaction may have left gaps in it.
pub(super) type Run = (PartitionId, Vec<BatchAt>);

/// What a file's index leads to.
pub(super) struct Sealed {
    pub(super) runs: Vec<Run>,
    /// The partitions whose index block is whole.
    pub(super) indexed: BTreeSet<PartitionId>,
    pub(super) is_index_whole: bool,
    pub(super) damaged_batches: usize,
}

impl Sealed {
    pub(super) fn read(raw: &RawFile) -> Result<Self, RecoveryError> {
        let index = raw.index()?;
        let is_index_whole = index.extents.is_some() && index.damaged.is_empty();
        let mut sealed =
            Self { runs: Vec::new(), indexed: BTreeSet::new(), is_index_whole, damaged_batches: 0 };
        // The zero id marks the batches of deleted topics.
        for (stored, block) in index.blocks.iter().filter(|(stored, _)| !stored.topic.is_zero()) {
            sealed.indexed.insert(*stored);
            let runs: Vec<&[BatchAt]> = block.split(|batch| valid(raw, batch).is_none()).collect();
            sealed.damaged_batches += runs.len().saturating_sub(1);
            sealed.runs.extend(runs.into_iter().map(|run| (*stored, run.to_vec())));
        }
        if raw.listed.id.generation > 0 {
            for extent in index.damaged.iter().filter(|extent| !extent.partition.topic.is_zero()) {
                let found = without_index(raw, extent);
                if found.len() == extent.batches as usize {
                    sealed.runs.push((extent.partition, found));
                } else {
                    sealed.runs.extend(found.into_iter().map(|batch| (extent.partition, vec![batch])));
                }
            }
        }
        Ok(sealed)
    }
}

/// A batch, if its bytes match its checksum and its offsets.
pub(super) fn valid(raw: &RawFile, batch: &BatchAt) -> Option<ValidBatch> {
    let valid = validate(single(&bytes_of(raw, batch)).ok()?, &Limits::broker()).ok()?;
    let offsets = (valid.header().base_offset, valid.header().last_offset());
    (offsets == (batch.base_offset, batch.last_offset)).then_some(valid)
}

/// In a merged segment, the batches of an extent lie one after the other, just before its index block.
fn without_index(raw: &RawFile, extent: &Extent) -> Vec<BatchAt> {
    let mut position = extent.index_at.saturating_sub(extent.bytes);
    let (mut next, mut found) = (extent.base_offset, Vec::new());
    for batch in batches(&raw.slice(position, extent.bytes)).map_while(Result::ok) {
        let at = locate(batch.header(), raw.listed.id, position, extent.age_from_ms.unwrap_or_default());
        position += u64::from(at.bytes);
        // No checksum covers a batch's base offset.
        if next <= at.base_offset
            && at.last_offset <= extent.last_offset
            && validate(batch, &Limits::broker()).is_ok()
        {
            next = at.last_offset + 1;
            found.push(at);
        }
    }
    found
}
