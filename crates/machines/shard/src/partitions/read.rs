//! Reads a partition's batches from the in-memory tail, from unsealed journal files, or from segments. Bytes from a store are returned only
//! after each batch's CRC has been checked.

use bytes::Bytes;
use klamm_model::{Epoch, Offset, PartitionId};
use klamm_partition::Layer;
use klamm_records::{
    BatchBuilder, Compression, DecompressCap, Limits, PatchedHead, TimestampOffset, ValidBatch,
    first_at_or_after, max_timestamp, single, validate,
};
use klamm_store::{BatchAt, Extent, ExtentList, Item, SegmentId, Segments, StorageError, Value, flatten};

use super::{
    PartitionView, Partitions,
    state::{BatchSource, ends_at_layer_boundary},
};
use crate::ServedBytes;

/// The maximum number of attempts of a read whose file is sealed or trimmed while it runs.
pub(super) const READ_ATTEMPTS_MAX: u32 = 8;
/// The number of bytes that are verified before the task yields to other tasks.
const VERIFIED_BYTES_PER_YIELD: usize = 512 << 10;

/// The next part of a segment is prefetched when a reader has fewer bytes than this left in the current part.
const PREFETCH_THRESHOLD_BYTES: usize = 4 << 20;
/// Nothing is prefetched for a partition with fewer bytes than this in a part, because readers of many such partitions would only evict
/// each other's data from the cache.
const PREFETCH_RUN_BYTES_MIN: usize = 1 << 20;
/// The bytes that are read ahead in merged segments for all partitions of a fetch, unless the fetch itself is larger.
const READ_AHEAD_BYTES: usize = 8 << 20;
/// Read-ahead covers at most this many further reads of the same size.
const READ_AHEAD_READS_MAX: usize = 12;

/// The complete batches that a read of one partition returned.
#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// The batches' bytes in pieces, in order.
    pub pieces: Vec<Bytes>,
    /// The offset after the last batch; 0 if there are no batches.
    pub end: Offset,
    /// The total size of the pieces, in bytes.
    pub bytes: usize,
    /// The part of `bytes` that was read from a store. Unlike the shared tail, this memory was allocated for this reader alone.
    pub stored_bytes: usize,
}

/// The limits of a read from one partition.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    /// The maximum number of bytes in total.
    pub bytes: usize,
    /// The maximum number of bytes from a store. Batches in the tail do not count, because they are in memory anyway.
    pub stored_bytes: usize,
    /// The exclusive end of the read: no batch that starts at or after this offset is returned.
    pub end: Offset,
}

impl From<usize> for ReadLimits {
    /// Limits a read to `bytes`, whether they come from memory or from a store.
    fn from(bytes: usize) -> Self {
        Self { bytes, stored_bytes: bytes, end: Offset::MAX }
    }
}

impl PartitionView {
    /// Like [`Partitions::read`], without I/O. Returns None if the batches are not in memory, or if the read would fail.
    pub fn read_in_memory(&self, offset: Offset, limits: ReadLimits, at_least_one: bool) -> Option<Fetched> {
        let source = self.state.lock().locate(offset, limits.end, limits.bytes);
        match source {
            BatchSource::End => Some(Fetched::default()),
            BatchSource::Tail(batches) => Some(fetch_from_tail(batches, limits.bytes, at_least_one)),
            _ => None,
        }
    }
}

/// The reason that a read from a partition failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the log start offset or above the high watermark.
    #[error("the offset is out of range")]
    OutOfRange,
    /// The topic was deleted.
    #[error("the topic was deleted")]
    Dropped,
    /// The store failed, or its bytes are damaged.
    #[error("{0}")]
    Storage(String),
}

/// A search for a record by timestamp, as in ListOffsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampQuery {
    /// The first record at or after this time, in milliseconds.
    AtOrAfter(i64),
    /// The first record with the largest timestamp.
    Max,
}

/// The result of locating the batches of a read.
pub(super) enum LocatedBatches {
    /// The read is complete, and needs no store.
    Done(Result<Fetched, ReadError>),
    /// The batches must be read from the store.
    Stored {
        /// The batches that fit within the limits, which may be none.
        batches: Vec<BatchAt>,
        /// The number of index entries that were decoded to find the batches.
        decoded: usize,
    },
}

/// Verifies batches that were read from a store. It yields periodically, so that a reader of old data does not delay producers.
#[derive(Default)]
pub(super) struct BatchVerifier {
    bytes_since_yield: usize,
}

impl BatchVerifier {
    /// Verifies the checksum and offsets of each value that a store returned for these `batches` of a partition.
    pub(super) async fn verify(
        &mut self,
        view: &PartitionView,
        batches: &[BatchAt],
        values: Vec<Value>,
    ) -> Result<Fetched, StorageError> {
        let mut fetched = Fetched { pieces: Vec::with_capacity(batches.len()), ..Fetched::default() };
        for (value, batch) in values.into_iter().zip(batches) {
            if self.bytes_since_yield >= VERIFIED_BYTES_PER_YIELD {
                tokio::task::yield_now().await;
                self.bytes_since_yield = 0;
            }
            let Some(valid) = intact_batch(batch, &flatten(value)) else {
                let what = format!("the batch at offset {} does not match its checksum", batch.base_offset);
                let id = batch.segment().unwrap_or(SegmentId::sealed(klamm_model::Slot(0)));
                return Err(StorageError::Damaged(Item::Segment(id), what));
            };
            let bytes = with_leader_epoch(&valid, view.epoch_of(batch.last_offset));
            self.bytes_since_yield += bytes.len();
            fetched.bytes += bytes.len();
            fetched.end = batch.last_offset + 1;
            fetched.pieces.push(bytes);
        }
        fetched.stored_bytes = fetched.bytes;
        Ok(fetched)
    }
}

impl Partitions {
    /// Reads batches within `limits`, starting with the one that contains `offset`. With `at_least_one`, the first batch is returned even
    /// if it exceeds the byte limits. The result is empty at the end of the log.
    pub async fn read(
        &self,
        view: &PartitionView,
        offset: Offset,
        limits: impl Into<ReadLimits>,
        at_least_one: bool,
    ) -> Result<Fetched, ReadError> {
        let limits: ReadLimits = limits.into();
        let (mut last_error, mut is_repaired) = (String::new(), false);
        for _ in 0..READ_ATTEMPTS_MAX {
            let mut first = None;
            let read = match self.locate(view, offset, limits, at_least_one).await {
                Ok(LocatedBatches::Done(result)) => return result,
                Ok(LocatedBatches::Stored { batches, .. }) if batches.is_empty() => {
                    return Ok(Fetched::default());
                }
                Ok(LocatedBatches::Stored { batches, .. }) => {
                    first = Some(batches[0]);
                    self.read_verified(view, &batches).await
                }
                Err(error) => Err(error),
            };
            match read {
                Ok(fetched) => return Ok(fetched),
                Err(StorageError::Absent(_)) => {
                    "the file went away while it was read".clone_into(&mut last_error)
                }
                Err(StorageError::Damaged(Item::Segment(id), _))
                    if !is_repaired && self.segments.heal(id, first.as_ref()).await == Ok(true) =>
                {
                    is_repaired = true;
                }
                Err(error) => return Err(report_unreadable(view, offset, &error)),
            }
        }
        Err(ReadError::Storage(last_error))
    }

    /// Locates the batches that [`Partitions::read`] would return. From the store, it reads at most an index.
    pub(super) async fn locate(
        &self,
        view: &PartitionView,
        offset: Offset,
        limits: ReadLimits,
        at_least_one: bool,
    ) -> Result<LocatedBatches, StorageError> {
        let ReadLimits { bytes: bytes_max, stored_bytes, end } = limits;
        let stored_max = bytes_max.min(stored_bytes);
        let source = view.state.lock().locate(offset, end, bytes_max);
        let mut batches = match source {
            BatchSource::OutOfRange => return Ok(LocatedBatches::Done(Err(ReadError::OutOfRange))),
            BatchSource::Dropped => return Ok(LocatedBatches::Done(Err(ReadError::Dropped))),
            BatchSource::End => return Ok(LocatedBatches::Done(Ok(Fetched::default()))),
            BatchSource::Tail(batches) => {
                return Ok(LocatedBatches::Done(Ok(fetch_from_tail(batches, bytes_max, at_least_one))));
            }
            BatchSource::Open(_) | BatchSource::Sealed(..) if stored_max == 0 && !at_least_one => {
                return Ok(LocatedBatches::Stored { batches: Vec::new(), decoded: 0 });
            }
            BatchSource::Open(batches) => batches,
            BatchSource::Sealed(id, extent) => self.read_index(id, &extent).await?,
        };
        let decoded = batches.len();
        batches.retain(|batch| batch.last_offset >= offset && batch.base_offset < end);
        if batches.is_empty() {
            return Ok(LocatedBatches::Done(Ok(empty_batch_for_gap(view, offset, end))));
        }
        let part = &batches[..self.segments.count_in_first_part(&batches)];
        let count = count_fitting_batches(part, stored_max).max(usize::from(at_least_one));
        let ends_soon = count > 0
            && count_fitting_batches(&part[count..], PREFETCH_THRESHOLD_BYTES) == part.len() - count;
        if count > 0 && self.segments.prefetch_scattered(&batches) {
            if count_fitting_batches(&batches, PREFETCH_THRESHOLD_BYTES) == batches.len() {
                self.prefetch(view, batches[batches.len() - 1].last_offset + 1);
            }
        } else if ends_soon
            && count_fitting_batches(part, PREFETCH_RUN_BYTES_MIN) < part.len()
            && part[0].segment().is_some()
        {
            self.prefetch(view, part[part.len() - 1].last_offset + 1);
        }
        batches.truncate(count);
        // Release the spare capacity, because a fetch holds the batch lists of all its partitions at once.
        batches.shrink_to_fit();
        Ok(LocatedBatches::Stored { batches, decoded })
    }

    fn prefetch(&self, view: &PartitionView, from: Offset) {
        let next = view.state.lock().extents.iter_from_offset(from).next();
        if let Some((id, extent)) = next {
            self.segments.prefetch(id, &extent, from);
        }
    }

    /// Starts to load the batches that follow `batches`, which a fetch of `partitions` partitions is about to read from a merged segment.
    pub(super) fn read_ahead(&self, view: &PartitionView, batches: &[BatchAt], partitions: usize) {
        let Some(last) = batches.last() else { return };
        let read_bytes: usize = batches.iter().map(|batch| batch.bytes as usize).sum();
        let bytes = (READ_AHEAD_BYTES / partitions).clamp(read_bytes, read_bytes * READ_AHEAD_READS_MAX);
        let extents: Vec<_> = view
            .state
            .lock()
            .extents
            .iter_from_offset(last.base_offset)
            .take(1 + READ_AHEAD_READS_MAX)
            .collect();
        self.segments.read_ahead(last, &extents, bytes as u64);
    }

    /// Returns the store of the shard's segments.
    pub(crate) fn segment_store(&self) -> &dyn Segments {
        &*self.segments
    }

    /// Reads an extent's batch positions from its segment's index. The result may also include batches before the extent.
    pub(super) async fn read_index(
        &self,
        id: SegmentId,
        extent: &Extent,
    ) -> Result<Vec<BatchAt>, StorageError> {
        let mut batches = self.segments.index(id, extent).await?;
        batches.truncate(batches.partition_point(|batch| batch.base_offset <= extent.last_offset));
        Ok(batches)
    }

    pub(super) async fn read_verified(
        &self,
        view: &PartitionView,
        batches: &[BatchAt],
    ) -> Result<Fetched, StorageError> {
        let values = self.segments.read(batches).await?;
        BatchVerifier::default().verify(view, batches, values).await
    }

    /// Finds a record by timestamp, and returns it with the leader epoch in which it was written. `cap` limits decompression.
    pub async fn find_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        cap: DecompressCap,
    ) -> Result<Option<(TimestampOffset, Option<Epoch>)>, ReadError> {
        let mut from = view.watermarks().log_start;
        loop {
            let Some(base_offset) = self.find_batch_by_time(view, query, from).await? else {
                return Ok(None);
            };
            let fetched = self.read(view, base_offset.max(from), 0, true).await?;
            let bytes = flatten(fetched.pieces);
            let storage = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
            let batch = single(&bytes).and_then(|raw| validate(raw, &Limits::broker())).map_err(storage)?;
            let found = match query {
                TimestampQuery::AtOrAfter(time) => {
                    first_at_or_after(batch.header(), &batch.payload(), from, time, cap).map_err(storage)?
                }
                TimestampQuery::Max => {
                    max_timestamp(batch.header(), &batch.payload(), cap).map_err(storage)?
                }
            };
            if let Some(found) = found {
                return Ok(Some((found, view.epoch_of(found.offset))));
            }
            // The batch's header claims a larger timestamp than its remaining records have.
            if query == TimestampQuery::Max {
                return Ok(None);
            }
            from = batch.header().next_offset();
        }
    }

    /// Returns the base offset of the first batch from `from` on that may contain a record matching `query`.
    async fn find_batch_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        from: Offset,
    ) -> Result<Option<Offset>, ReadError> {
        for _ in 0..READ_ATTEMPTS_MAX {
            match self.try_find_batch_by_time(view, query, from).await {
                Err(StorageError::Absent(_)) => {}
                Err(error) => return Err(ReadError::Storage(error.to_string())),
                Ok(found) => return found,
            }
        }
        Err(ReadError::Storage("the segments went away while they were read".to_owned()))
    }

    async fn try_find_batch_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        from: Offset,
    ) -> Result<Result<Option<Offset>, ReadError>, StorageError> {
        let (extents, layers, open) = {
            let state = view.state.lock();
            if state.dropped {
                return Ok(Err(ReadError::Dropped));
            }
            let open = state.open.range(state.unsealed_index_at(from)..);
            (state.extents.clone(), state.layers.clone(), open.copied().collect::<Vec<_>>())
        };
        let time = match query {
            TimestampQuery::AtOrAfter(time) => time,
            TimestampQuery::Max => {
                let sealed = self.max_sealed_timestamp(&extents, &layers, from).await?;
                let Some(time) = sealed.max(max_batch_timestamp(&open)) else { return Ok(Ok(None)) };
                time
            }
        };
        let mut next = from;
        while let Some((id, extent)) = extents.find_timestamp(next, time) {
            let mut batches = self.read_index(id, &extent).await?;
            if ends_at_layer_boundary(&layers, &extent) || extent.base_offset < from {
                batches.retain(|batch| batch.last_offset >= from);
            }
            if let Some(found) = first_batch_at_or_after(&batches, time) {
                return Ok(Ok(Some(found)));
            }
            next = extent.last_offset + 1;
        }
        Ok(Ok(first_batch_at_or_after(&open, time)))
    }

    /// Returns the largest timestamp of a partition's sealed batches from offset `from` on.
    async fn max_sealed_timestamp(
        &self,
        extents: &ExtentList,
        layers: &[Layer],
        from: Offset,
    ) -> Result<Option<i64>, StorageError> {
        let (mut max, mut next) = (None, from);
        for (id, extent) in partly_searched_extents(extents, layers, from) {
            let mut batches = self.read_index(id, &extent).await?;
            batches.retain(|batch| batch.last_offset >= from);
            max = extents.max_timestamp(next..extent.last_offset).max(max_batch_timestamp(&batches)).max(max);
            next = extent.last_offset + 1;
        }
        Ok(extents.max_timestamp(next..Offset::MAX).max(max))
    }
}

/// Returns, in order, the extents whose largest timestamp may belong to a batch outside the searched offsets: the one that starts before
/// `from`, and those in which a layer ends.
fn partly_searched_extents(extents: &ExtentList, layers: &[Layer], from: Offset) -> Vec<(SegmentId, Extent)> {
    let ends = layers.iter().filter(|layer| layer.end > from).map(|layer| layer.end - 1);
    let mut partial: Vec<_> = std::iter::once(from)
        .chain(ends)
        .filter_map(|offset| extents.iter_from_offset(offset).next())
        .filter(|(_, extent)| extent.base_offset < from || ends_at_layer_boundary(layers, extent))
        .collect();
    partial.dedup();
    partial
}

fn max_batch_timestamp(batches: &[BatchAt]) -> Option<i64> {
    batches.iter().map(|batch| batch.time.max_timestamp()).max()
}

/// Returns the base offset of the first batch whose largest timestamp is at least `time`.
fn first_batch_at_or_after(batches: &[BatchAt], time: i64) -> Option<Offset> {
    batches.iter().find(|batch| batch.time.max_timestamp() >= time).map(|batch| batch.base_offset)
}

/// Returns the leading batches from the in-memory tail that fit into `bytes_max`.
fn fetch_from_tail(batches: Vec<(Offset, ServedBytes)>, bytes_max: usize, at_least_one: bool) -> Fetched {
    let mut fetched = Fetched::default();
    for (last_offset, served) in batches {
        let bytes = served.first.len() + served.second.len();
        if fetched.bytes + bytes > bytes_max && !(at_least_one && fetched.bytes == 0) {
            break;
        }
        fetched.bytes += bytes;
        fetched.end = last_offset + 1;
        fetched.pieces.push(served.first);
        if !served.second.is_empty() {
            fetched.pieces.push(served.second);
        }
    }
    fetched
}

/// Converts a store error into the reader's error. It is logged only once, however often the reader retries.
pub(super) fn report_unreadable(view: &PartitionView, offset: Offset, error: &StorageError) -> ReadError {
    if view.record_read_failure(offset) {
        let PartitionId { topic, index } = view.id;
        tracing::error!(topic_id = %topic, partition = index, offset, %error, "stored records can't be read");
    }
    ReadError::Storage(error.to_string())
}

/// Returns an empty batch that advances the reader to the end of a fork's layer. This is needed if the layer has no batch from `offset` on,
/// because compaction removed them before the fork was created.
fn empty_batch_for_gap(view: &PartitionView, offset: Offset, end: Offset) -> Fetched {
    let layer_end = view.state.lock().layers.iter().map(|layer| layer.end).find(|end| offset < *end);
    let limit = end.min(view.watermarks().high_watermark);
    let Some(end) = layer_end.filter(|end| *end <= limit) else { return Fetched::default() };
    let epoch = view.epoch_of(end - 1).unwrap_or(Epoch(0)).leader_epoch();
    let empty = BatchBuilder::new(Compression::default()).base_offset(end - 1).leader_epoch(epoch);
    let empty = empty.last_offset_delta(0).build().expect("a batch may be empty");
    Fetched { end, bytes: empty.len(), stored_bytes: empty.len(), pieces: vec![empty] }
}

/// Returns true if `bytes` is a valid batch with a correct checksum and the offsets of `batch`.
pub(super) fn is_batch_intact(batch: &BatchAt, bytes: &Bytes) -> bool {
    intact_batch(batch, bytes).is_some()
}

fn intact_batch(batch: &BatchAt, bytes: &Bytes) -> Option<ValidBatch> {
    let valid = single(bytes).and_then(|raw| validate(raw, &Limits::broker())).ok()?;
    let header = valid.header();
    ((header.base_offset, header.last_offset()) == (batch.base_offset, batch.last_offset)).then_some(valid)
}

/// Returns a batch with the leader epoch that the partition's history has for it. The batch's checksum does not cover its own.
fn with_leader_epoch(batch: &ValidBatch, epoch: Option<Epoch>) -> Bytes {
    let header = batch.header();
    match epoch.filter(|epoch| *epoch != Epoch(header.partition_leader_epoch as u32)) {
        None => batch.bytes().clone(),
        Some(epoch) => {
            let (head, payload) = PatchedHead::assign_offset(batch, header.base_offset, epoch.leader_epoch());
            head.join(&payload)
        }
    }
}

/// Returns true if `bytes` consists of complete batches that match their checksums. A checksum covers neither the base offset nor the
/// leader epoch.
pub fn are_batches_intact(bytes: &Bytes) -> bool {
    klamm_records::batches(bytes).all(|batch| batch.and_then(|raw| validate(raw, &Limits::broker())).is_ok())
}

/// Returns the number of leading batches that together fit into `bytes_max`.
pub(super) fn count_fitting_batches(batches: &[BatchAt], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let mut fits = |batch: &BatchAt| {
        bytes += batch.bytes as usize;
        bytes <= bytes_max
    };
    batches.iter().take_while(|batch| fits(batch)).count()
}
