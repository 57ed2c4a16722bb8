//! Recovers the segments that no remaining manifest lists, from their indexes. An index does not name the parts of a multipart segment, so
//! these are recognized by their batches.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use bytes::Bytes;
use klamm_model::{Epoch, PartitionId, Slot};
use klamm_store::{
    BatchAt, Blobs, Key, Listing, Name, SegmentId, SegmentInfo, StorageError,
    entry::{HEADER_BYTES, PAYLOAD_BYTES_MAX},
    index::{decode_blocks, encode_blocks},
};

use super::{BatchParser, CoveredSlots, clamped, intact_bytes};
use crate::{
    RemoteShard,
    parts::{BATCH_GAP_BYTES_MAX, BlobName, Part, byte_range},
    segments::io,
    table::StoredSegment,
};

fn slots_of(name: &BlobName) -> Range<Slot> {
    Slot(name.first)..Slot(name.end)
}

/// Returns the only place in a segment at which these bytes fit its index, which is sorted by position.
fn place_part(
    name: &BlobName,
    bytes: &Bytes,
    index: &[(PartitionId, BatchAt)],
    parse: BatchParser,
) -> Option<Part> {
    let (length, header) = (bytes.len() as u64, HEADER_BYTES as u64);
    let mut prefixes = if name.entry_key().is_some() { header..=header + BATCH_GAP_BYTES_MAX } else { 0..=0 };
    let (prefix, first) = prefixes.find_map(|at| Some((at, parse(&clamped(bytes, at..length))?)))?;
    let identity = |batch: &BatchAt| (batch.base_offset, batch.time.max_timestamp());
    let starts = (0..index.len()).filter(|number| identity(&index[*number].1) == identity(&first));
    let mut places = starts.filter_map(|number| {
        let start = byte_range(&index[number].1).start.checked_sub(prefix)?;
        let part = Part { blob_name: name.clone(), start, bytes: length, boundaries: 0 };
        let within = &index[number..index.partition_point(|(_, batch)| byte_range(batch).start < part.end())];
        let is_intact = |(_, batch): &(_, BatchAt)| intact_bytes(bytes, start, batch, parse).is_some();
        (part.is_filled_by(within) && within.iter().all(is_intact)).then_some(part)
    });
    places.next().filter(|_| places.next().is_none())
}

impl RemoteShard {
    /// Returns true if the log store has an entry or a segment of this shard.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn has_remains(&self) -> Result<bool, StorageError> {
        Ok(!self.list_entries().await?.is_empty()
            || !self.list_blobs(&*self.log, "segments").await?.is_empty())
    }

    /// Lists the keys of all entries, retained ones too.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn list_entries(&self) -> Result<Vec<Key>, StorageError> {
        let names = self.driver.list(Listing::EntriesFrom(Key { epoch: Epoch(0), slot: Slot(0) })).await;
        let names = names.map_err(StorageError::no_response)?;
        Ok(names
            .into_iter()
            .filter_map(|name| if let Name::Entry(key) = name { Some(key) } else { None })
            .collect())
    }

    async fn list_blobs(
        &self,
        blobs: &dyn Blobs,
        folder: &str,
    ) -> Result<BTreeMap<BlobName, u64>, StorageError> {
        let all = blobs.list(&format!("{}/{folder}", self.folder)).await.map_err(io)?;
        Ok(all.iter().filter_map(|blob| Some((BlobName::parse_path(&blob.name)?, blob.bytes))).collect())
    }

    /// See [`Self::load_remaining_segments`].
    pub(super) async fn add_unlisted_segments(
        &self,
        mut covered: CoveredSlots,
        is_wanted: &(dyn Fn(&Range<Slot>) -> bool + Sync),
        parse: BatchParser,
    ) -> Result<(Epoch, Vec<String>), StorageError> {
        let mut parts = self.list_blobs(&*self.log, "segments").await?;
        let entry_bytes_max = (HEADER_BYTES + PAYLOAD_BYTES_MAX) as u64;
        parts.extend(
            self.list_entries().await?.into_iter().map(|key| (BlobName::of_entry(key), entry_bytes_max)),
        );
        let mut indexes: Vec<_> = self.list_blobs(&*self.index, "indexes").await?.into_keys().collect();
        // The result of a merge is newer than its inputs, and an owner's segment is newer than a fenced owner's.
        indexes.sort_by_key(|name| Reverse((name.epoch, name.serial)));
        for name in &indexes {
            let slots = slots_of(name);
            if !covered.overlaps(&slots)
                && is_wanted(&slots)
                && let Some(stored) = self.read_unlisted_segment(name, &parts, parse).await?
            {
                covered.insert(&slots);
                self.table.lock().insert(stored, &[]);
            }
        }
        let is_unexplained = |name: &&BlobName| {
            name.entry_key().is_none() && !covered.overlaps(&slots_of(name)) && is_wanted(&slots_of(name))
        };
        let unexplained = parts.keys().filter(is_unexplained).map(|name| self.segment_name(name).to_string());
        Ok((
            parts.keys().chain(&indexes).map(|name| name.epoch).max().unwrap_or_default(),
            unexplained.collect(),
        ))
    }

    /// Returns None if the index is damaged, or none of its parts is left.
    async fn read_unlisted_segment(
        &self,
        name: &BlobName,
        candidates: &BTreeMap<BlobName, u64>,
        parse: BatchParser,
    ) -> Result<Option<StoredSegment>, StorageError> {
        let id = SegmentId { first: Slot(name.first), generation: 1 };
        let index = self.index.get(&self.index_name(name)).await.map_err(io)?.unwrap_or_default();
        let Some(mut batches) = decode_blocks(id, &index) else { return Ok(None) };
        let Some(data_bytes) = batches.iter().map(|(_, batch)| byte_range(batch).end).max() else {
            return Ok(None);
        };
        let (index_bytes, (_, extents)) = (index.len() as u64, encode_blocks(0, &batches));
        let info = SegmentInfo { id, slots: slots_of(name), bytes: data_bytes + index_bytes, extents };
        if candidates.contains_key(name) {
            return Ok(Some(StoredSegment::new(&info, name.clone(), data_bytes, index_bytes)));
        }
        batches.sort_unstable_by_key(|(_, batch)| byte_range(batch).start);
        let mut found = BTreeMap::new();
        let from = BlobName { first: name.first, end: 0, epoch: Epoch(0), serial: 0 };
        for (candidate, bytes) in
            candidates.range(from..).take_while(|(candidate, _)| candidate.first < name.end)
        {
            let whole = Part { blob_name: candidate.clone(), start: 0, bytes: *bytes, boundaries: 0 };
            let placed = place_part(candidate, &self.read_part(&whole).await?, &batches, parse);
            found.extend(placed.map(|part| (part.start, part)));
        }
        if found.is_empty() {
            return Ok(None);
        }
        let (mut parts, mut start) = (Vec::new(), 0);
        while start < data_bytes {
            // A part that is lost gets a name that no blob has.
            let part = found.remove(&start).unwrap_or_else(|| {
                let end = found.range(start..).next().map_or(data_bytes, |(next, _)| *next);
                Part {
                    blob_name: BlobName { epoch: Epoch(0), ..name.clone() },
                    start,
                    bytes: end - start,
                    boundaries: 0,
                }
            });
            start = part.end();
            parts.push(part);
        }
        Ok(Some(StoredSegment::with_parts(&info, name.clone(), parts, index_bytes)))
    }
}
