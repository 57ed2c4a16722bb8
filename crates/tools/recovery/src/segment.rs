//! The plan for one file of a shard's journal in a salvage: it is either left unchanged, or rewritten as a merged segment.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use klamm_env::Disk;
use klamm_model::{Offset, PartitionId, ShardId, Slot};
use klamm_records::{BatchHeader, Limits, ValidBatch, batches, validate};
use klamm_store::{BatchAt, BatchTime, Place, SegmentId};
use klamm_store_file::offline::{ListedFile, RawFile, encode_segment};

use crate::RecoveryError;

/// One file of a journal, with the batches that a salvage keeps from it or adds to it.
pub(crate) struct SalvagedSegment {
    pub(crate) shard: ShardId,
    /// The existing file. None for the extra segment after the last file, which can only take filler batches, and in remote stores.
    pub(crate) listed: Option<ListedFile>,
    pub(crate) slots: Range<Slot>,
    /// True if this file, or the journal just before it, may have lost batches.
    pub(crate) has_loss: bool,
    /// The file's intact batches, with the partition ids under which segments store them. None if the file is sealed and entirely intact.
    pub(crate) batches: Option<Vec<(PartitionId, BatchAt)>>,
    /// Filler batches of one offset each, which stand in for lost batches.
    pub(crate) fillers: BTreeMap<(PartitionId, Offset), Bytes>,
}

impl SalvagedSegment {
    /// Returns true if the salvage replaces the file.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.batches.is_some() || !self.fillers.is_empty()
    }

    /// Returns true if no batches remain, so that no new file replaces the old one.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.as_ref().is_some_and(Vec::is_empty) && self.fillers.is_empty()
    }

    /// Returns the id of the replacement file, which has the next generation.
    pub(crate) fn replacement_id(&self) -> SegmentId {
        let generation = self.listed.as_ref().map_or(0, |listed| listed.id.generation);
        SegmentId { first: self.slots.start, generation: generation.saturating_add(1) }
    }

    /// Encodes the replacement file.
    pub(crate) async fn encode(&self, disk: &dyn Disk) -> Result<Vec<u8>, RecoveryError> {
        let (id, mut all) = (self.replacement_id(), Vec::<(PartitionId, BatchAt, Bytes)>::new());
        if let Some(listed) = &self.listed {
            let raw = RawFile::read(disk, listed).await?;
            let mut batches = self.batches.clone().unwrap_or_default();
            if self.batches.is_none() {
                for (stored_id, block) in raw.index()?.blocks {
                    batches.extend(block.into_iter().map(|batch| (stored_id, batch)));
                }
            }
            all.extend(
                batches.into_iter().map(|(stored_id, batch)| (stored_id, batch, batch_bytes(&raw, &batch))),
            );
        }
        all.extend(self.filler_batches());
        all.sort_by_key(|(stored_id, batch, _)| (*stored_id, batch.base_offset));
        Ok(encode_segment(self.shard, id, self.slots.clone(), &all))
    }

    /// Returns the fillers with their index entries.
    pub(crate) fn filler_batches(&self) -> impl Iterator<Item = (PartitionId, BatchAt, Bytes)> {
        self.fillers.iter().map(|((stored_id, offset), bytes)| {
            let batch = BatchAt {
                base_offset: *offset,
                last_offset: *offset,
                // With time 0, no search by timestamp finds the filler, and it does not delay retention.
                time: BatchTime::Appended(0),
                place: Place::Segment { id: self.replacement_id(), position: 0 },
                bytes: bytes.len() as u32,
            };
            (*stored_id, batch, bytes.clone())
        })
    }
}

/// Returns the batch with which these bytes start, unless it is damaged.
pub(crate) fn first_valid_batch(bytes: &Bytes) -> Option<ValidBatch> {
    validate(batches(bytes).next()?.ok()?, &Limits::broker()).ok()
}

/// See [`klamm_store_blobs::BatchParser`].
pub(crate) fn parse_batch(bytes: &Bytes) -> Option<BatchAt> {
    first_valid_batch(bytes).map(|batch| index_entry_for(batch.header(), SegmentId::sealed(Slot(0)), 0, 0))
}

/// Builds the index entry for a batch at `position` in the file `id`.
pub(crate) fn index_entry_for(
    header: &BatchHeader,
    id: SegmentId,
    position: u64,
    appended_ms: i64,
) -> BatchAt {
    BatchAt {
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        time: BatchTime::of(header.max_timestamp, appended_ms),
        place: Place::Segment { id, position },
        bytes: header.batch_bytes() as u32,
    }
}

/// Returns the bytes of a batch in the file `raw`. They are empty if the file ends before the batch.
pub(crate) fn batch_bytes(raw: &RawFile, batch: &BatchAt) -> Bytes {
    match batch.place {
        Place::Segment { position, .. } => raw.slice(position, u64::from(batch.bytes)),
        Place::Journal { .. } => unreachable!("a salvage locates batches by their position"),
    }
}
