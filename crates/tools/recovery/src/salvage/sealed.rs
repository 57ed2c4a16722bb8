//! Verifies the index and the batches of a sealed journal file or a merged segment, and finds the batches that are intact. This module does
//! no I/O.

use std::collections::BTreeSet;

use klamm_model::PartitionId;
use klamm_records::{Limits, ValidBatch, batches, single, validate};
use klamm_store::{BatchAt, Extent};
use klamm_store_file::offline::RawFile;

use crate::{
    RecoveryError,
    segment::{batch_bytes, index_entry_for},
};

/// Consecutive intact batches of one partition, with no lost batch between them. Compaction may still have left gaps in their offsets.
pub(super) type BatchRun = (PartitionId, Vec<BatchAt>);

/// The result of verifying a sealed file: the intact batches that its index points to, and the damage found.
pub(super) struct SealedFileScan {
    pub(super) runs: Vec<BatchRun>,
    /// The partitions whose index block is intact.
    pub(super) indexed: BTreeSet<PartitionId>,
    pub(super) is_index_intact: bool,
    pub(super) damaged_batches: usize,
}

impl SealedFileScan {
    pub(super) fn read(raw: &RawFile) -> Result<Self, RecoveryError> {
        let index = raw.index()?;
        let is_index_intact = index.extents.is_some() && index.damaged.is_empty();
        let mut sealed =
            Self { runs: Vec::new(), indexed: BTreeSet::new(), is_index_intact, damaged_batches: 0 };
        // Skip the topic id zero, which marks the batches of deleted topics.
        for (stored, block) in index.blocks.iter().filter(|(stored, _)| !stored.topic.is_zero()) {
            sealed.indexed.insert(*stored);
            let runs: Vec<&[BatchAt]> = block.split(|batch| read_valid_batch(raw, batch).is_none()).collect();
            sealed.damaged_batches += runs.len().saturating_sub(1);
            sealed.runs.extend(runs.into_iter().map(|run| (*stored, run.to_vec())));
        }
        if raw.listed.id.generation > 0 {
            for extent in index.damaged.iter().filter(|extent| !extent.partition.topic.is_zero()) {
                let found = scan_without_index(raw, extent);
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

/// Reads a batch, and returns it if it matches its checksum and the offsets in its index entry.
pub(super) fn read_valid_batch(raw: &RawFile, batch: &BatchAt) -> Option<ValidBatch> {
    let valid = validate(single(&batch_bytes(raw, batch)).ok()?, &Limits::broker()).ok()?;
    let offsets = (valid.header().base_offset, valid.header().last_offset());
    (offsets == (batch.base_offset, batch.last_offset)).then_some(valid)
}

/// Finds the batches of an extent whose index block is damaged. In a merged segment, they are contiguous and directly precede that block.
fn scan_without_index(raw: &RawFile, extent: &Extent) -> Vec<BatchAt> {
    let mut position = extent.index_at.saturating_sub(extent.bytes);
    let (mut next, mut found) = (extent.base_offset, Vec::new());
    for batch in batches(&raw.slice(position, extent.bytes)).map_while(Result::ok) {
        let at =
            index_entry_for(batch.header(), raw.listed.id, position, extent.age_from_ms.unwrap_or_default());
        position += u64::from(at.bytes);
        // Check the offsets too, because the batch's checksum does not cover its base offset.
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
