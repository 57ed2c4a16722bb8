//! Reads batches: first from the tail in memory, then from the journal's files, then from segments. Bytes from a
//! store are returned only after each batch's CRC was checked.

use bytes::Bytes;
use klamm_model::{Epoch, Offset, PartitionId};
use klamm_partition::Layer;
use klamm_records::{
    BatchBuilder, Compression, DecompressCap, Limits, TimestampOffset, first_at_or_after, max_timestamp,
    single, validate,
};
use klamm_store::{BatchAt, Extent, ExtentList, SegmentError, SegmentId, Value, flatten};

use super::{
    PartitionView, Partitions,
    state::{Source, is_cut},
};
use crate::Served;

/// How often a read is begun again because a file was sealed or trimmed under it.
pub(super) const TRIES_MAX: u32 = 8;
/// How many bytes are checked before other tasks may run.
const YIELD_BYTES: usize = 512 << 10;

/// When a reader has fewer bytes than these left in a part, the next one is prefetched.
const PREFETCH_BYTES: usize = 4 << 20;
/// Nothing is prefetched for a partition with less in a part: readers of many such would only take the cache from each other.
const PREFETCH_RUN_BYTES_MIN: usize = 1 << 20;

/// Whole batches from a partition.
#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// The batches' bytes in pieces, in order.
    pub pieces: Vec<Bytes>,
    /// The offset after the last of them; 0 if there are none.
    pub end: Offset,
    /// Their sum.
    pub bytes: usize,
    /// What of it came from a store: memory of this reader alone.
    pub stored_bytes: usize,
}

/// How much may be read.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// In all.
    pub bytes: usize,
    /// If it comes from a store. What comes from the tail is in memory anyway.
    pub stored_bytes: usize,
    /// No batch from this offset on.
    pub end: Offset,
}

impl From<usize> for Room {
    /// So many bytes, wherever they come from.
    fn from(bytes: usize) -> Self {
        Self { bytes, stored_bytes: bytes, end: Offset::MAX }
    }
}

/// Why nothing was read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Below the log's start or above its end.
    #[error("the offset is out of range")]
    OutOfRange,
    /// The topic was deleted.
    #[error("the topic was deleted")]
    Dropped,
    /// The store failed, or its bytes are damaged.
    #[error("{0}")]
    Storage(String),
}

/// What to look for by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampQuery {
    /// The first record at or after this time, in milliseconds.
    AtOrAfter(i64),
    /// The first record of the largest timestamp.
    Max,
}

/// Where the batches of a read are.
pub(super) enum Located {
    /// No store is needed.
    Done(Result<Fetched, ReadError>),
    /// In the store.
    Stored {
        /// As many as there is room for, which may be none.
        batches: Vec<BatchAt>,
        /// How many index entries were decoded to find them.
        decoded: usize,
    },
}

/// Checks batches from a store. It yields now and then, so that a reader of old data does not hold up producers.
#[derive(Default)]
pub(super) struct Verifier {
    bytes_since_yield: usize,
}

impl Verifier {
    /// Checks the values that a store returned for these batches.
    pub(super) async fn verify(
        &mut self,
        batches: &[BatchAt],
        values: Vec<Value>,
    ) -> Result<Fetched, SegmentError> {
        let mut fetched = Fetched { pieces: Vec::with_capacity(batches.len()), ..Fetched::default() };
        for (value, batch) in values.into_iter().zip(batches) {
            if self.bytes_since_yield >= YIELD_BYTES {
                tokio::task::yield_now().await;
                self.bytes_since_yield = 0;
            }
            let bytes = flatten(value);
            if !is_whole(batch, &bytes) {
                let what = format!("the batch at offset {} does not match its checksum", batch.base_offset);
                let id = batch.segment().unwrap_or(SegmentId::sealed(klamm_model::Slot(0)));
                return Err(SegmentError::Damaged { id, what });
            }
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
    /// Batches from the one that contains `offset` on, as many as there is room for; the first comes whole even if it is
    /// larger, when `at_least_one`. At the end of the log: nothing.
    pub async fn read(
        &self,
        view: &PartitionView,
        offset: Offset,
        room: impl Into<Room>,
        at_least_one: bool,
    ) -> Result<Fetched, ReadError> {
        let room: Room = room.into();
        let (mut last, mut healed) = (String::new(), false);
        for _ in 0..TRIES_MAX {
            let mut first = None;
            let read = match self.locate(view, offset, room, at_least_one).await {
                Ok(Located::Done(result)) => return result,
                Ok(Located::Stored { batches, .. }) if batches.is_empty() => return Ok(Fetched::default()),
                Ok(Located::Stored { batches, .. }) => {
                    first = Some(batches[0]);
                    self.bytes_of(&batches).await
                }
                Err(error) => Err(error),
            };
            match read {
                Ok(fetched) => return Ok(fetched),
                Err(SegmentError::Gone(_)) => "the file went away while it was read".clone_into(&mut last),
                Err(SegmentError::Damaged { id, .. })
                    if !healed && !self.segments.is_newer(id) && self.heal(id, first).await == Ok(true) =>
                {
                    healed = true;
                }
                Err(error) => return Err(unreadable(view, offset, &error)),
            }
        }
        Err(ReadError::Storage(last))
    }

    /// Heals what a read found damaged: the batches from `first` on, or else their index.
    pub(super) async fn heal(&self, id: SegmentId, first: Option<BatchAt>) -> Result<bool, SegmentError> {
        match first {
            Some(batch) => self.segments.heal_batch(id, &batch).await,
            None => self.segments.heal(id).await,
        }
    }

    /// Finds what [`Partitions::read`] returns. Of the store, it reads only an index.
    pub(super) async fn locate(
        &self,
        view: &PartitionView,
        offset: Offset,
        room: Room,
        at_least_one: bool,
    ) -> Result<Located, SegmentError> {
        let Room { bytes: bytes_max, stored_bytes, end } = room;
        let stored_max = bytes_max.min(stored_bytes);
        let source = view.state.lock().locate(offset, end, bytes_max);
        let mut batches = match source {
            Source::OutOfRange => return Ok(Located::Done(Err(ReadError::OutOfRange))),
            Source::Dropped => return Ok(Located::Done(Err(ReadError::Dropped))),
            Source::End => return Ok(Located::Done(Ok(Fetched::default()))),
            Source::Tail(batches) => {
                return Ok(Located::Done(Ok(from_tail(batches, bytes_max, at_least_one))));
            }
            Source::Open(_) | Source::Sealed(..) if stored_max == 0 && !at_least_one => {
                return Ok(Located::Stored { batches: Vec::new(), decoded: 0 });
            }
            Source::Open(batches) => batches,
            Source::Sealed(id, extent) => self.index(id, &extent).await?,
        };
        let decoded = batches.len();
        batches.retain(|batch| batch.last_offset >= offset && batch.base_offset < end);
        if batches.is_empty() {
            return Ok(Located::Done(Ok(trailing_gap(view, offset, end))));
        }
        let part = &batches[..self.segments.count_in_first_part(&batches)];
        let count = fitting(part, stored_max).max(usize::from(at_least_one));
        let ends_soon = count > 0 && fitting(&part[count..], PREFETCH_BYTES) == part.len() - count;
        if ends_soon && fitting(part, PREFETCH_RUN_BYTES_MIN) < part.len() && part[0].segment().is_some() {
            self.prefetch(view, part[part.len() - 1].last_offset + 1);
        }
        batches.truncate(count);
        // A fetch holds the batches of all its partitions at once.
        batches.shrink_to_fit();
        Ok(Located::Stored { batches, decoded })
    }

    fn prefetch(&self, view: &PartitionView, from: Offset) {
        let next = view.state.lock().extents.iter_from_offset(from).next();
        if let Some((id, extent)) = next {
            self.segments.prefetch(id, &extent, from);
        }
    }

    /// The batches of an extent, and perhaps some before them.
    pub(super) async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, SegmentError> {
        let mut batches = self.segments.index(id, extent).await?;
        batches.truncate(batches.partition_point(|batch| batch.base_offset <= extent.last_offset));
        Ok(batches)
    }

    pub(super) async fn bytes_of(&self, batches: &[BatchAt]) -> Result<Fetched, SegmentError> {
        let values = self.segments.read(batches).await?;
        Verifier::default().verify(batches, values).await
    }

    /// Finds a record by time; with the leader epoch in which it was written. Compressed batches are read up to `cap`.
    pub async fn find_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        cap: DecompressCap,
    ) -> Result<Option<(TimestampOffset, Option<Epoch>)>, ReadError> {
        let mut from = view.watermarks().log_start;
        loop {
            let Some(base_offset) = self.batch_by_time(view, query, from).await? else { return Ok(None) };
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
            // The batch's header promised more than its records hold.
            if query == TimestampQuery::Max {
                return Ok(None);
            }
            from = batch.header().next_offset();
        }
    }

    /// The base offset of the first batch that may hold what is looked for.
    async fn batch_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        from: Offset,
    ) -> Result<Option<Offset>, ReadError> {
        for _ in 0..TRIES_MAX {
            match self.try_batch_by_time(view, query, from).await {
                Err(SegmentError::Gone(_)) => {}
                Err(error) => return Err(ReadError::Storage(error.to_string())),
                Ok(found) => return found,
            }
        }
        Err(ReadError::Storage("the segments went away while they were read".to_owned()))
    }

    async fn try_batch_by_time(
        &self,
        view: &PartitionView,
        query: TimestampQuery,
        from: Offset,
    ) -> Result<Result<Option<Offset>, ReadError>, SegmentError> {
        let (extents, layers, open) = {
            let state = view.state.lock();
            if state.dropped {
                return Ok(Err(ReadError::Dropped));
            }
            let open = state.open.range(state.open_from(from)..);
            (state.extents.clone(), state.layers.clone(), open.copied().collect::<Vec<_>>())
        };
        let time = match query {
            TimestampQuery::AtOrAfter(time) => time,
            TimestampQuery::Max => {
                let sealed = self.max_sealed_timestamp(&extents, &layers, from).await?;
                let Some(time) = sealed.max(latest(&open)) else { return Ok(Ok(None)) };
                time
            }
        };
        let mut next = from;
        while let Some((id, extent)) = extents.find_timestamp(next, time) {
            let mut batches = self.index(id, &extent).await?;
            if is_cut(&layers, &extent) || extent.base_offset < from {
                batches.retain(|batch| batch.last_offset >= from);
            }
            if let Some(found) = first_reaching(&batches, time) {
                return Ok(Ok(Some(found)));
            }
            next = extent.last_offset + 1;
        }
        Ok(Ok(first_reaching(&open, time)))
    }

    /// The largest timestamp of a partition's sealed batches from an offset on.
    async fn max_sealed_timestamp(
        &self,
        extents: &ExtentList,
        layers: &[Layer],
        from: Offset,
    ) -> Result<Option<i64>, SegmentError> {
        let (mut max, mut next) = (None, from);
        for (id, extent) in partial_extents(extents, layers, from) {
            let mut batches = self.index(id, &extent).await?;
            batches.retain(|batch| batch.last_offset >= from);
            max = extents.max_timestamp(next..extent.last_offset).max(latest(&batches)).max(max);
            next = extent.last_offset + 1;
        }
        Ok(extents.max_timestamp(next..Offset::MAX).max(max))
    }
}

/// The extents from an offset on whose largest timestamp may be that of a batch which does not count, in order: the one that begins
/// before the offset, and those in which a layer ends.
fn partial_extents(extents: &ExtentList, layers: &[Layer], from: Offset) -> Vec<(SegmentId, Extent)> {
    let ends = layers.iter().filter(|layer| layer.end > from).map(|layer| layer.end - 1);
    let mut partial: Vec<_> = std::iter::once(from)
        .chain(ends)
        .filter_map(|offset| extents.iter_from_offset(offset).next())
        .filter(|(_, extent)| extent.base_offset < from || is_cut(layers, extent))
        .collect();
    partial.dedup();
    partial
}

fn latest(batches: &[BatchAt]) -> Option<i64> {
    batches.iter().map(|batch| batch.time.max_timestamp()).max()
}

/// The base offset of the first batch whose largest timestamp is at least `time`.
fn first_reaching(batches: &[BatchAt], time: i64) -> Option<Offset> {
    batches.iter().find(|batch| batch.time.max_timestamp() >= time).map(|batch| batch.base_offset)
}

/// The batches of the tail that fit.
fn from_tail(batches: Vec<(Offset, Served)>, bytes_max: usize, at_least_one: bool) -> Fetched {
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

/// The error for a reader. It is logged once, however often the reader tries again.
pub(super) fn unreadable(view: &PartitionView, offset: Offset, error: &SegmentError) -> ReadError {
    if view.is_news(offset) {
        let PartitionId { topic, index } = view.id;
        tracing::error!(topic_id = %topic, partition = index, offset, %error, "stored records can't be read");
    }
    ReadError::Storage(error.to_string())
}

/// What is read where a fork's layer has no batch from `offset` on, because compaction removed them before the fork was made: a
/// batch without records, which takes the reader to the layer's end.
fn trailing_gap(view: &PartitionView, offset: Offset, end: Offset) -> Fetched {
    let layer_end = view.state.lock().layers.iter().map(|layer| layer.end).find(|end| offset < *end);
    let limit = end.min(view.watermarks().high_watermark);
    let Some(end) = layer_end.filter(|end| *end <= limit) else { return Fetched::default() };
    let epoch = view.epoch_of(end - 1).unwrap_or(Epoch(0)).leader_epoch();
    let empty = BatchBuilder::new(Compression::default()).base_offset(end - 1).leader_epoch(epoch);
    let empty = empty.last_offset_delta(0).build().expect("a batch may be empty");
    Fetched { end, bytes: empty.len(), stored_bytes: empty.len(), pieces: vec![empty] }
}

/// Whether these are the bytes of the batch, by its own checksum.
pub(super) fn is_whole(batch: &BatchAt, bytes: &Bytes) -> bool {
    let valid = single(bytes).and_then(|raw| validate(raw, &Limits::broker()));
    valid.is_ok_and(|valid| {
        let header = valid.header();
        (header.base_offset, header.last_offset()) == (batch.base_offset, batch.last_offset)
    })
}

/// Whether these bytes are whole batches that match their checksums. A checksum covers neither the base offset nor the leader epoch.
pub fn are_batches_intact(bytes: &Bytes) -> bool {
    klamm_records::batches(bytes).all(|batch| batch.and_then(|raw| validate(raw, &Limits::broker())).is_ok())
}

/// How many of the first batches have at most `bytes_max` together.
pub(super) fn fitting(batches: &[BatchAt], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let mut fits = |batch: &BatchAt| {
        bytes += batch.bytes as usize;
        bytes <= bytes_max
    };
    batches.iter().take_while(|batch| fits(batch)).count()
}
