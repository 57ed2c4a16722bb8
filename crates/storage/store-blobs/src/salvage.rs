//! Finds, verifies and rewrites the segments of a damaged shard (`docs/adr/0082`). It deletes nothing, and holds one part at a time in
//! memory, unless an index is damaged.

mod unlisted;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
    ops::Range,
    sync::atomic::Ordering,
};

use bytes::Bytes;
use klamm_model::{Epoch, PartitionId, Slot};
use klamm_store::{
    BatchAt, BatchTime, Extent, Place, SegmentId, StorageError, extents,
    index::{block_bytes, check_block, decode_block},
};

use crate::{
    RemoteShard,
    combining::{PartBatches, SegmentBuilder},
    parts::{Part, byte_range},
    segments::io,
    table::{SegmentTable, StoredSegment},
};

/// The most parts in which the batches of a damaged index block are searched. All of them are in memory then.
const SEARCHED_PARTS_MAX: usize = 16;

/// Returns the index entry of the batch with which these bytes start, unless it is damaged. The entry's place is ignored.
pub type BatchParser = fn(&Bytes) -> Option<BatchAt>;

/// The remains of a segment.
#[derive(Debug, Default)]
pub struct SegmentScan {
    /// Runs of intact batches between which nothing is lost, sorted by partition and offset.
    pub runs: Vec<(PartitionId, Vec<BatchAt>)>,
    /// One line for each blob that is damaged or missing.
    pub faults: Vec<String>,
}

/// Returns true if a key-value pair of a snapshot describes a segment.
pub fn is_manifest_pair(pair: &(Bytes, Bytes)) -> bool {
    StoredSegment::decode(pair.clone()).is_ok()
}

/// Disjoint ranges of slots.
#[derive(Default)]
struct CoveredSlots(BTreeMap<Slot, Slot>);

impl CoveredSlots {
    fn overlaps(&self, slots: &Range<Slot>) -> bool {
        self.0.range(..slots.end).next_back().is_some_and(|(_, end)| *end > slots.start)
    }

    fn insert(&mut self, slots: &Range<Slot>) {
        self.0.insert(slots.start, slots.end);
    }
}

/// Returns a range of `bytes`, truncated at their end.
fn clamped(bytes: &Bytes, range: Range<u64>) -> Bytes {
    let [start, end] = [range.start, range.end].map(|at| at.min(bytes.len() as u64) as usize);
    bytes.slice(start..end)
}

/// Returns a batch's bytes if they are intact. `part` starts at the segment's position `start`.
fn intact_bytes(part: &Bytes, start: u64, batch: &BatchAt, parse: BatchParser) -> Option<Bytes> {
    let range = byte_range(batch);
    let bytes = clamped(part, range.start - start..range.end - start);
    let identity = |batch: &BatchAt| (batch.base_offset, batch.last_offset, batch.bytes);
    (identity(&parse(&bytes)?) == identity(batch)).then_some(bytes)
}

/// Finds an extent's batches without their index block. They follow each other in `bytes`, which are at the segment's position `start`.
fn scan_extent(
    id: SegmentId,
    bytes: &Bytes,
    start: u64,
    extent: &Extent,
    parse: BatchParser,
) -> Vec<BatchAt> {
    let (mut position, mut next, mut batches) = (start, extent.base_offset, Vec::new());
    while let Some(batch) = parse(&clamped(bytes, position - start..extent.bytes))
        && next <= batch.base_offset
        && batch.last_offset <= extent.last_offset
    {
        let time = BatchTime::of(batch.time.max_timestamp(), extent.age_from_ms.unwrap_or_default());
        batches.push(BatchAt { place: Place::Segment { id, position }, time, ..batch });
        (position, next) = (position + u64::from(batch.bytes), batch.last_offset + 1);
    }
    batches
}

impl RemoteShard {
    /// Loads the segments of `manifest`, which may mix several checkpoints. Adds the stores' other segments whose slots are free and
    /// `is_wanted`. Returns the highest epoch of any blob, and the wanted blobs that no index explains.
    ///
    /// # Errors
    /// If a store fails.
    pub async fn load_remaining_segments(
        &self,
        manifest: Vec<(Bytes, Bytes)>,
        is_wanted: &(dyn Fn(&Range<Slot>) -> bool + Sync),
        parse: BatchParser,
    ) -> Result<(Epoch, Vec<String>), StorageError> {
        let mut listed: Vec<_> =
            manifest.into_iter().filter_map(|pair| StoredSegment::decode(pair).ok()).collect();
        listed.sort_by_key(|stored| Reverse((stored.blob_name.epoch, stored.blob_name.serial)));
        let (mut table, mut covered) = (SegmentTable::default(), CoveredSlots::default());
        for stored in listed {
            if stored.data_bytes > 0 && !covered.overlaps(&stored.info.slots) {
                covered.insert(&stored.info.slots);
                table.insert(stored, &[]);
            }
        }
        *self.table.lock() = table;
        self.add_unlisted_segments(covered, is_wanted, parse).await
    }

    /// Reads and verifies all batches of a segment.
    ///
    /// # Errors
    /// If a store fails, or a later release wrote the index.
    pub async fn scan_segment(&self, id: SegmentId, parse: BatchParser) -> Result<SegmentScan, StorageError> {
        let stored = self.table.lock().get(id)?;
        let (mut scan, mut all) = (SegmentScan::default(), Vec::new());
        for (part, batches) in
            stored.parts.iter().zip(self.remaining_index(&stored, parse, &mut scan.faults).await?)
        {
            let (bytes, first) = (self.read_part(part).await?, all.len());
            for (partition, batch) in batches {
                all.push((partition, batch, intact_bytes(&bytes, part.start, &batch, parse).is_some()));
            }
            let (name, damaged) =
                (self.segment_name(&part.blob_name), all[first..].iter().filter(|batch| !batch.2).count());
            if bytes.is_empty() {
                scan.faults.push(format!("{name}: it is missing"));
            } else if damaged > 0 {
                scan.faults.push(format!("{name}: damaged batches: {damaged}"));
            }
        }
        all.sort_unstable_by_key(|(partition, batch, _)| (*partition, batch.base_offset));
        let intact = all.chunk_by(|one, other| (one.0, one.2) == (other.0, other.2)).filter(|run| run[0].2);
        scan.runs = intact.map(|run| (run[0].0, run.iter().map(|(_, batch, _)| *batch).collect())).collect();
        Ok(scan)
    }

    /// Writes a segment for `slots` in an unused `epoch`. It replaces `old`, and has that segment's intact batches and the `added` ones.
    ///
    /// # Errors
    /// If a store fails.
    pub async fn rewrite_segment(
        &self,
        (old, slots): (Option<SegmentId>, Range<Slot>),
        added: Vec<(PartitionId, BatchAt, Bytes)>,
        epoch: Epoch,
        parse: BatchParser,
    ) -> Result<(), StorageError> {
        self.epoch.store(epoch.0, Ordering::Relaxed);
        let id = SegmentId {
            first: slots.start,
            generation: old.map_or(0, |old| old.generation).saturating_add(1),
        };
        let mut output = SegmentBuilder::new(id, slots);
        if let Some(old) = old {
            let stored = self.table.lock().get(old)?;
            for (part, batches) in
                stored.parts.iter().zip(self.remaining_index(&stored, parse, &mut Vec::new()).await?)
            {
                self.put_copied_batches(&mut output).await?;
                let bytes = self.read_part(part).await?;
                let copy = |batch: &(_, BatchAt)| {
                    Some((*batch, vec![intact_bytes(&bytes, part.start, &batch.1, parse)?]))
                };
                let intact: Vec<_> = batches.iter().filter_map(copy).collect();
                if stored.is_multipart() && intact.len() == batches.len() && part.is_filled_by(&batches) {
                    output.reuse(part, &batches);
                } else {
                    output.copied = intact;
                }
            }
            self.table.lock().remove(old);
        }
        output
            .copied
            .extend(added.into_iter().map(|(partition, batch, bytes)| ((partition, batch), vec![bytes])));
        self.finish(&mut output, &[]).await?;
        Ok(())
    }

    /// Returns a part's bytes, which are empty if it is missing.
    async fn read_part(&self, part: &Part) -> Result<Bytes, StorageError> {
        let (store, name) = (self.part_stores.store(&part.blob_name), self.segment_name(&part.blob_name));
        Ok(store.get_range(&name, 0..part.bytes).await.map_err(io)?.unwrap_or_default())
    }

    /// Returns the batches that can still be located, by part.
    async fn remaining_index(
        &self,
        stored: &StoredSegment,
        parse: BatchParser,
        faults: &mut Vec<String>,
    ) -> Result<Vec<PartBatches>, StorageError> {
        let (id, name) = (stored.info.id, self.index_name(&stored.blob_name));
        let index = self.index.get(&name).await.map_err(io)?.unwrap_or_default();
        let (mut by_part, mut is_damaged) = (vec![Vec::new(); stored.parts.len()], false);
        // A blob is sorted by partition, so this is where the next extent would start in each part.
        let mut starts: Vec<u64> = stored.parts.iter().map(|part| part.start).collect();
        let mut loaded = BTreeMap::new();
        for extent in stored.info.decompress().extents {
            let block = clamped(&index, extent.index_at..extent.index_at + block_bytes(&extent));
            let start = starts[0];
            let batches = match check_block(&extent, &block, stored.data_bytes) {
                Ok(()) => decode_block(id, &block),
                Err(error @ klamm_store::index::IndexError::TooNew) => {
                    return Err(StorageError::of_index(id, &name, &error));
                }
                Err(_) => {
                    is_damaged = true;
                    self.search_parts(stored, &extent, &starts, &mut loaded, parse).await?
                }
            };
            for batch in batches {
                let number = stored.part_at(byte_range(&batch).start)?;
                starts[number] = byte_range(&batch).end;
                by_part[number].push((extent.partition, batch));
            }
            if !stored.is_multipart() {
                starts[0] = start + extent.bytes;
            }
        }
        faults.extend(is_damaged.then(|| format!("{name}: it is damaged or missing")));
        Ok(by_part)
    }

    /// Finds an extent's batches without their index block, at one of the `starts`. Batches don't name their partition, so in a multipart
    /// segment they count only if exactly one part has all of them. `loaded` caches the parts.
    async fn search_parts(
        &self,
        stored: &StoredSegment,
        extent: &Extent,
        starts: &[u64],
        loaded: &mut BTreeMap<u64, Bytes>,
        parse: BatchParser,
    ) -> Result<Vec<BatchAt>, StorageError> {
        if stored.parts.len() > SEARCHED_PARTS_MAX || stored.has_retained_entries() {
            return Ok(Vec::new());
        }
        let mut found = Vec::new();
        for (part, start) in stored.parts.iter().zip(starts) {
            let bytes = match loaded.entry(part.start) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(vacant) => vacant.insert(self.read_part(part).await?),
            };
            let from = start - part.start;
            let batches = scan_extent(
                stored.info.id,
                &clamped(bytes, from..from + extent.bytes),
                *start,
                extent,
                parse,
            );
            found.extend((!stored.is_multipart() || is_whole(extent, &batches)).then_some(batches));
        }
        Ok(found.pop().filter(|_| found.is_empty()).unwrap_or_default())
    }
}

/// Returns true if these batches have the offsets, the size and the time of the extent.
fn is_whole(extent: &Extent, batches: &[BatchAt]) -> bool {
    let summary = |extent: &Extent| {
        (extent.base_offset, extent.last_offset, extent.max_timestamp, extent.bytes, extent.batches)
    };
    let batches: PartBatches = batches.iter().map(|batch| (extent.partition, *batch)).collect();
    extents(&batches).first().map(summary) == Some(summary(extent))
}
