//! Reads the records that match a client's filter, and skips the others.
//!
//! Records keep their offsets and transactions. A client advances even if nothing matches: skipped offsets at the end of a read are
//! returned as a batch with only a transaction marker, which clients don't show. An empty batch would not do, because librdkafka treats
//! ten responses of only empty batches as an error, and kafkajs advances only past a record.

use std::collections::VecDeque;

use bytes::Bytes;
use klamm_env::offload;
use klamm_filter::{Filter, Picked};
use klamm_model::{Offset, TopicId};
use klamm_records::{
    BatchError, BatchHeader, ControlType, DecompressCap, HEAD_BYTES, RecordIter, decompress,
};
use klamm_shard::{Fetched, PartitionView, Partitions, ReadError, ReadLimits};

use crate::{
    FetchService,
    fetch::{
        batches::{StoredBatch, batches, gap_batch},
        client_filter::FetchFilter,
        filter_pools::FilterMemoryPools,
        schema_decoder::{SchemaDecoder, SchemaFailure},
    },
    request::context::Routed,
};

/// The number of bytes that are read at a time. The task yields between two reads.
const SCAN_STEP_BYTES: usize = 1 << 20;
/// A filter that decodes records is charged at least this many scanned bytes for each microsecond, so that a slow schema can't prolong a
/// fetch.
const DECODING_BYTES_PER_MICROSECOND: usize = 64;

/// A client's filter during one request.
pub(super) struct RequestFilter<'a> {
    filter: &'a Filter,
    whole_batches: bool,
    pools: &'a FilterMemoryPools,
    decoder: SchemaDecoder<'a>,
}

/// The reason why a partition can't be read.
pub(super) enum ScanError {
    Read(ReadError),
    Schema(SchemaFailure),
}

impl From<ReadError> for ScanError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

/// The result of filtering one batch.
struct Selection {
    picked: Picked,
    /// The batch's cost for the read's budget: its uncompressed size, or more if it was slow to decode.
    scanned_bytes: usize,
}

/// A batch that was taken from a read. It has its selection if it was small enough to be filtered at once.
type PendingBatch = (BatchHeader, StoredBatch, Option<Selection>);

/// The result of a filtered read.
pub(crate) struct FilteredRead {
    /// The matching batches. `fetched.end` is the first offset that was not scanned.
    pub(crate) fetched: Fetched,
    /// Whether any record matched.
    pub(crate) has_records: bool,
}

/// The part of a partition that a filtered read scans.
pub(crate) struct ScanRange {
    /// The first offset that was not scanned yet.
    pub(crate) from: Offset,
    /// The offset that the client asked for. It is below `from` if an earlier read of the same fetch found no match.
    pub(crate) requested: Offset,
    pub(crate) room: ReadLimits,
    /// Whether the first match is returned even if it exceeds `room`.
    pub(crate) at_least_one: bool,
}

impl<'a> RequestFilter<'a> {
    pub(super) fn new(client_filter: &'a FetchFilter, incoming: &'a Routed<'a, FetchService>) -> Self {
        Self {
            filter: &client_filter.filter,
            whole_batches: client_filter.whole_batches,
            pools: &incoming.service.filter_pools,
            decoder: SchemaDecoder::new(client_filter, incoming),
        }
    }

    /// Reads until the response is full, the log ends, or `budget` uncompressed bytes were scanned.
    pub(super) async fn read(
        &self,
        partitions: &Partitions,
        view: &PartitionView,
        range: ScanRange,
        mut budget: usize,
    ) -> Result<FilteredRead, ScanError> {
        let ScanRange { from, requested, room, at_least_one } = range;
        let mut selected = Fetched { end: from, ..Fetched::default() };
        let (mut returned_end, mut has_records, mut unyielded_bytes) = (requested, false, 0);
        'scan: while budget > 0 {
            let step = ReadLimits {
                bytes: room.bytes.saturating_sub(selected.bytes).min(SCAN_STEP_BYTES),
                stored_bytes: room.stored_bytes.saturating_sub(selected.stored_bytes).min(SCAN_STEP_BYTES),
                ..room
            };
            let read = match partitions.read(view, selected.end, step, at_least_one && !has_records).await {
                Ok(read) if read.bytes > 0 => read,
                // An error after the first step stops the read, which returns the records found so far.
                Err(error) if selected.end == from => return Err(error.into()),
                _ => break,
            };
            self.start_records(view.id.topic);
            let (mut unread, mut pending) = (batches(read.pieces), VecDeque::new());
            while let Some((header, batch, selection)) =
                self.next_batch(&mut unread, &mut pending, requested).await
            {
                let selection = match selection {
                    Some(selection) => selection,
                    None => match Box::pin(self.select_in_steps(&header, &batch, requested)).await {
                        Ok(selection) => selection,
                        Err(failure) if selected.end == from => return Err(ScanError::Schema(failure)),
                        Err(_) => break 'scan,
                    },
                };
                let (whole_bytes, picked) = (header.batch_bytes(), picked_pieces(selection.picked, batch));
                budget = budget.saturating_sub(selection.scanned_bytes);
                unyielded_bytes += selection.scanned_bytes;
                if unyielded_bytes > self.filter.inline_bytes_max() {
                    unyielded_bytes = 0;
                    tokio::task::yield_now().await;
                }
                selected.end = header.next_offset();
                let bytes = picked.iter().map(Bytes::len).sum::<usize>();
                if bytes > 0 {
                    returned_end = selected.end;
                    has_records |= !header.attributes.is_control();
                    selected.bytes += bytes;
                    let is_new = read.stored_bytes > 0 || bytes < whole_bytes;
                    selected.stored_bytes += if is_new { bytes } else { 0 };
                    // A read from a store is one allocation. Copy a small part of it, so that the response does not pin the whole
                    // allocation.
                    let is_part = read.stored_bytes > 0 && bytes < read.bytes / 2;
                    let detach = |piece: Bytes| if is_part { Bytes::copy_from_slice(&piece) } else { piece };
                    selected.pieces.extend(picked.into_iter().map(detach));
                }
                if budget == 0 {
                    break;
                }
            }
            tokio::task::yield_now().await;
        }
        add_gap_batches(&mut selected, returned_end);
        Ok(FilteredRead { fetched: selected, has_records })
    }

    /// Filters a batch that is not stored in a partition. Returns its matching records, or else a marker at its last offset.
    pub(super) async fn filter_batch(
        &self,
        topic: TopicId,
        batch: Bytes,
    ) -> Result<Vec<Bytes>, SchemaFailure> {
        let batch = StoredBatch::whole(batch);
        let Some(header) = batch.header() else { return Ok(Vec::new()) };
        self.start_records(topic);
        let inline =
            (!self.filter.decodes()).then(|| self.select_at_once(&header, &batch, header.base_offset));
        let selection = match inline.flatten() {
            Some(selection) => selection,
            None => Box::pin(self.select_in_steps(&header, &batch, header.base_offset)).await?,
        };
        let mut pieces = picked_pieces(selection.picked, batch);
        if pieces.is_empty() {
            pieces.push(gap_batch(header.last_offset(), header.next_offset(), header.partition_leader_epoch));
        }
        Ok(pieces)
    }

    fn start_records(&self, topic: TopicId) {
        if self.filter.decodes() {
            self.decoder.start_records(topic);
        }
    }

    /// Returns the next batch of a read. A filter that decodes records never runs on the I/O threads, and an offloaded job costs more than
    /// a small batch. So one job filters several batches, which then wait in `pending`.
    async fn next_batch(
        &self,
        unread: &mut impl Iterator<Item = StoredBatch>,
        pending: &mut VecDeque<PendingBatch>,
        from: Offset,
    ) -> Option<PendingBatch> {
        if !pending.is_empty() {
            return pending.pop_front();
        }
        let mut take = || unread.find_map(|batch| Some((batch.header()?, batch)));
        let (header, batch) = take()?;
        if !self.filter.decodes() || !self.is_small(&header) {
            let selection = self.select_at_once(&header, &batch, from);
            return Some((header, batch, selection));
        }
        let mut next = Some((header, batch));
        offload(|| {
            self.decoder.start_slice();
            while let Some((header, batch)) = next.take() {
                let selection = self.select_at_once(&header, &batch, from);
                if selection.is_some() && self.decoder.has_time_for_batch() {
                    next = take();
                }
                pending.push_back((header, batch, selection));
            }
        })
        .await;
        pending.pop_front()
    }

    fn is_small(&self, header: &BatchHeader) -> bool {
        header.batch_bytes() <= HEAD_BYTES + self.filter.inline_bytes_max()
    }

    /// Selects the records of a batch that the client gets, from offset `from` on. Returns `None` if the batch is large, or if the decoder
    /// is not ready.
    fn select_at_once(&self, header: &BatchHeader, batch: &StoredBatch, from: Offset) -> Option<Selection> {
        let payload = batch.payload();
        if let Some(picked) = pick_without_condition(header, &payload) {
            return Some(self.selection(Ok(picked), payload.len()));
        }
        let codec = header.attributes.codec().ok().filter(|_| self.is_small(header))?;
        let plain =
            decompress(codec, &payload, DecompressCap::of_bytes(self.filter.inline_bytes_max())).ok()?;
        let picked = match (self.filter.decodes(), self.whole_batches) {
            (true, whole) => {
                self.filter.pick_decoded_in_steps(header, &plain, from, whole, &self.decoder).step()?
            }
            (false, true) => self
                .filter
                .is_in(header, &plain, from)
                .map(|is_in| if is_in { Picked::All } else { Picked::Nothing }),
            (false, false) => self.filter.pick(header, &plain, from),
        };
        Some(self.selection(picked, plain.len().max(payload.len())))
    }

    /// Filters a batch of records in steps, off the I/O threads. Other clients' jobs run between the steps, and the remaining steps are
    /// dropped if the connection closes.
    async fn select_in_steps(
        &self,
        header: &BatchHeader,
        batch: &StoredBatch,
        from: Offset,
    ) -> Result<Selection, SchemaFailure> {
        let payload = batch.payload();
        let decompressed = async { self.pools.decompress(header.attributes.codec()?, &payload).await };
        let (plain, _memory) = match decompressed.await {
            Ok(decompressed) => decompressed,
            // The batch may have been decompressed up to the cap before the error, so charge that size to the budget.
            Err(error) => {
                return Ok(self.selection(Err(error), DecompressCap::default().limit_bytes(payload.len())));
            }
        };
        let mut picking =
            self.filter.pick_decoded_in_steps(header, &plain, from, self.whole_batches, &self.decoder);
        loop {
            let step = || {
                self.decoder.start_slice();
                picking.step()
            };
            if let Some(picked) = offload(step).await {
                return Ok(self.selection(picked, plain.len().max(payload.len())));
            }
            self.decoder.load_missing_schema().await?;
            tokio::task::yield_now().await;
        }
    }

    fn selection(&self, picked: Result<Picked, BatchError>, batch_bytes: usize) -> Selection {
        // A damaged batch is returned unfiltered, so that the client reports the error.
        let picked = picked.unwrap_or(Picked::All);
        let micros = if self.filter.decodes() { self.decoder.take_elapsed().as_micros() as usize } else { 0 };
        Selection {
            picked,
            scanned_bytes: batch_bytes.max(micros.saturating_mul(DECODING_BYTES_PER_MICROSECOND)).max(1),
        }
    }
}

/// Decides about a batch that has no records of producers. Returns `None` for all other batches.
fn pick_without_condition(header: &BatchHeader, payload: &[u8]) -> Option<Picked> {
    if header.record_count != 0 && !header.attributes.is_control() {
        return None;
    }
    // Readers need to know where an aborted transaction ends.
    let mut markers = RecordIter::new(payload, header.record_count).map_while(Result::ok);
    let ends_aborted = |key| ControlType::read(key) == Some(ControlType::Abort);
    Some(if markers.any(|marker| marker.key.is_some_and(ends_aborted)) {
        Picked::All
    } else {
        Picked::Nothing
    })
}

fn picked_pieces(picked: Picked, batch: StoredBatch) -> Vec<Bytes> {
    match picked {
        Picked::Nothing => vec![],
        Picked::Some(matching) => vec![matching],
        Picked::All => batch.pieces(),
    }
}

/// Covers the skipped offsets from `from` to the end of a read with batches that have no data.
fn add_gap_batches(fetched: &mut Fetched, mut from: Offset) {
    while from < fetched.end {
        let end = fetched.end.min(from + i64::from(i32::MAX));
        let gap = gap_batch(from, end, -1);
        fetched.bytes += gap.len();
        fetched.pieces.push(gap);
        from = end;
    }
}
