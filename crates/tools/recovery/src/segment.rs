//! A file of a shard's journal as a salvage leaves it: unchanged, or written anew as a merged segment.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use klamm_env::Disk;
use klamm_model::{Offset, PartitionId, ShardId, Slot};
use klamm_records::BatchHeader;
use klamm_store::{BatchAt, BatchTime, Place, SegmentId};
use klamm_store_file::offline::{ListedFile, RawFile, encode_segment};

use crate::RecoveryError;

/// A file of a journal.
pub(crate) struct Segment {
    pub(crate) shard: ShardId,
    /// None for the one after the last file, which can only get fillers.
    pub(crate) listed: Option<ListedFile>,
    pub(crate) slots: Range<Slot>,
    /// Whether it, or the journal just before it, may have lost batches.
    pub(crate) has_loss: bool,
    /// Its whole batches, by the ids under which segments have them; None if it is sealed and whole.
    pub(crate) batches: Option<Vec<(PartitionId, BatchAt)>>,
    /// Batches of one offset each, which stand for lost ones.
    pub(crate) fillers: BTreeMap<(PartitionId, Offset), Bytes>,
}

impl Segment {
    /// Whether its file is replaced.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.batches.is_some() || !self.fillers.is_empty()
    }

    /// Whether nothing takes the place of its file.
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.as_ref().is_some_and(Vec::is_empty) && self.fillers.is_empty()
    }

    /// The name of the new file.
    pub(crate) fn new_id(&self) -> SegmentId {
        let generation = self.listed.as_ref().map_or(0, |listed| listed.id.generation);
        SegmentId { first: self.slots.start, generation: generation.saturating_add(1) }
    }

    /// The bytes of the new file.
    pub(crate) async fn encode(&self, disk: &dyn Disk) -> Result<Vec<u8>, RecoveryError> {
        let (id, mut all) = (self.new_id(), Vec::<(PartitionId, BatchAt, Bytes)>::new());
        if let Some(listed) = &self.listed {
            let raw = RawFile::read(disk, listed).await?;
            let mut batches = self.batches.clone().unwrap_or_default();
            if self.batches.is_none() {
                for (stored, block) in raw.index()?.blocks {
                    batches.extend(block.into_iter().map(|batch| (stored, batch)));
                }
            }
            all.extend(batches.into_iter().map(|(stored, batch)| (stored, batch, bytes_of(&raw, &batch))));
        }
        for ((stored, offset), bytes) in &self.fillers {
            let batch = BatchAt {
                base_offset: *offset,
                last_offset: *offset,
                // No search by time finds it, and it holds up no retention.
                time: BatchTime::Appended(0),
                place: Place::Segment { id, position: 0 },
                bytes: bytes.len() as u32,
            };
            all.push((*stored, batch, bytes.clone()));
        }
        all.sort_by_key(|(stored, batch, _)| (*stored, batch.base_offset));
        Ok(encode_segment(self.shard, id, self.slots.clone(), &all))
    }
}

/// The index entry of a batch that lies at `position` of a file.
pub(crate) fn locate(header: &BatchHeader, id: SegmentId, position: u64, appended_ms: i64) -> BatchAt {
    BatchAt {
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        time: BatchTime::of(header.max_timestamp, appended_ms),
        place: Place::Segment { id, position },
        bytes: header.batch_bytes() as u32,
    }
}

/// The bytes of a batch of this file; none if the file ends before them.
pub(crate) fn bytes_of(raw: &RawFile, batch: &BatchAt) -> Bytes {
    match batch.place {
        Place::Segment { position, .. } => raw.slice(position, u64::from(batch.bytes)),
        Place::Journal { .. } => unreachable!("a salvage locates batches by their position"),
    }
}
