//! Reads the records that a client wants, and passes over the others.
//!
//! Contract: records keep their offsets and transactions. A reader gets on although nothing is for it: the last offsets that were passed over
//! come as a batch with a marker at its end, which clients don't show. (They know batches without records, too, but librdkafka takes ten answers
//! of nothing else for a mistake, and kafkajs goes on only behind a record.)

use bytes::Bytes;
use klamm_env::offload;
use klamm_filter::{Filter, Picked};
use klamm_model::Offset;
use klamm_records::{
    BatchBuilder, BatchError, BatchHeader, Codec, Compression, ControlType, DecompressCap, HEAD_BYTES,
    RecordIter, decompress,
};
use klamm_shard::{Fetched, PartitionView, Partitions, ReadError, Room};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The key of a marker of a committed transaction: a version and a type.
const COMMIT: &[u8] = &[0, 0, 0, 1];
/// What is read at a time. Others have their turn in between.
const STEP_BYTES: usize = 1 << 20;
/// A decompressed batch above this size may take a minute to filter. It has a pool of its own, so that usual batches don't wait for it.
const USUAL_BYTES_MAX: usize = 8 << 20;
/// Each pool has this much memory for the decompressed batches above [`STEP_BYTES`] that are being filtered.
const POOL_BYTES: usize = 64 << 20;

static USUAL_POOL: Semaphore = Semaphore::const_new(POOL_BYTES);
static HUGE_POOL: Semaphore = Semaphore::const_new(POOL_BYTES);

/// Which records a client wants.
pub(crate) struct Selection {
    filter: Filter,
    /// Whether it takes the others of their batches, too.
    whole_batches: bool,
}

/// What was read for a client.
pub(crate) struct Selected {
    /// `end` is how far it was read.
    pub(crate) fetched: Fetched,
    /// Whether there is a record that the client wants.
    pub(crate) has_records: bool,
}

/// Where to read.
pub(crate) struct Range {
    /// The first offset that was not looked at yet.
    pub(crate) from: Offset,
    /// The first offset that the client does not know of.
    pub(crate) known: Offset,
    pub(crate) room: Room,
    /// Whether a record that is larger than the room comes all the same.
    pub(crate) at_least_one: bool,
}

/// A stored batch, in one piece or two.
pub(crate) struct Stored {
    first: Bytes,
    second: Bytes,
}

impl Selection {
    pub(crate) fn new(filter: Filter, whole_batches: bool) -> Self {
        Self { filter, whole_batches }
    }

    /// Reads until there is no room, nothing more, or `budget` bytes were looked at, uncompressed.
    pub(crate) async fn read(
        &self,
        partitions: &Partitions,
        view: &PartitionView,
        range: Range,
        mut budget: usize,
    ) -> Result<Selected, ReadError> {
        let Range { from, known, room, at_least_one } = range;
        let mut selected = Fetched { end: from, ..Fetched::default() };
        let (mut given, mut has_records, mut unyielded_bytes) = (known, false, 0);
        while budget > 0 {
            let step = Room {
                bytes: room.bytes.saturating_sub(selected.bytes).min(STEP_BYTES),
                stored_bytes: room.stored_bytes.saturating_sub(selected.stored_bytes).min(STEP_BYTES),
                ..room
            };
            let read = match partitions.read(view, selected.end, step, at_least_one && !has_records).await {
                Ok(read) if read.bytes > 0 => read,
                // What came before the trouble is good.
                Err(error) if selected.end == from => return Err(error),
                _ => break,
            };
            for batch in batches(read.pieces) {
                let Some(header) = batch.header() else { continue };
                let (whole_bytes, before) = (header.batch_bytes(), budget);
                let picked = self.pick(&header, batch, known, &mut budget).await;
                unyielded_bytes += before - budget;
                if unyielded_bytes > self.filter.inline_bytes_max() {
                    unyielded_bytes = 0;
                    tokio::task::yield_now().await;
                }
                selected.end = header.next_offset();
                let bytes = picked.iter().map(Bytes::len).sum::<usize>();
                if bytes > 0 {
                    given = selected.end;
                    has_records |= !header.attributes.is_control();
                    selected.bytes += bytes;
                    let is_new = read.stored_bytes > 0 || bytes < whole_bytes;
                    selected.stored_bytes += if is_new { bytes } else { 0 };
                    // What was read from a store is one piece of memory: a small part must not keep all of it.
                    let is_part = read.stored_bytes > 0 && bytes < read.bytes / 2;
                    let own = |piece: Bytes| if is_part { Bytes::copy_from_slice(&piece) } else { piece };
                    selected.pieces.extend(picked.into_iter().map(own));
                }
                if budget == 0 {
                    break;
                }
            }
            tokio::task::yield_now().await;
        }
        while given < selected.end {
            let end = selected.end.min(given + i64::from(i32::MAX));
            let gap = nothing_in(given, end, -1);
            selected.bytes += gap.len();
            selected.pieces.push(gap);
            given = end;
        }
        Ok(Selected { fetched: selected, has_records })
    }

    /// The pieces that the client gets of a batch that is not stored: its records, or a marker at its end.
    pub(crate) async fn of_batch(&self, batch: Bytes) -> Vec<Bytes> {
        let batch = Stored { first: batch, second: Bytes::new() };
        let Some(header) = batch.header() else { return Vec::new() };
        let mut pieces = self.pick(&header, batch, header.base_offset, &mut 0).await;
        if pieces.is_empty() {
            pieces.push(nothing_in(
                header.last_offset(),
                header.next_offset(),
                header.partition_leader_epoch,
            ));
        }
        pieces
    }

    /// The pieces that the client gets of a batch, for records from `from` on. A large batch is filtered off the I/O threads.
    async fn pick(
        &self,
        header: &BatchHeader,
        batch: Stored,
        from: Offset,
        budget: &mut usize,
    ) -> Vec<Bytes> {
        let payload = batch.payload();
        *budget = budget.saturating_sub(payload.len().max(1));
        if header.record_count == 0 {
            return vec![];
        }
        if header.attributes.is_control() {
            // Readers need to know where an aborted transaction ends.
            let mut markers = RecordIter::new(&payload, header.record_count).flatten();
            let ends_aborted = |key| ControlType::read(key) == Some(ControlType::Abort);
            return match markers.any(|marker| marker.key.is_some_and(ends_aborted)) {
                true => batch.pieces(),
                false => vec![],
            };
        }
        let Ok(codec) = header.attributes.codec() else { return batch.pieces() };
        let inline_bytes_max = self.filter.inline_bytes_max();
        let small = (payload.len() <= inline_bytes_max)
            .then(|| decompress(codec, &payload, DecompressCap::of_bytes(inline_bytes_max)));
        let (plain_bytes, picked) = match small {
            Some(Ok(plain)) => (plain.len(), self.select(header, &plain, from)),
            _ => match Box::pin(decompress_large(codec, &payload)).await {
                Ok((plain, _memory)) => (plain.len(), self.select_in_steps(header, &plain, from).await),
                // It may have been decompressed up to the cap.
                Err(error) => (DecompressCap::default().limit_bytes(payload.len()), Err(error)),
            },
        };
        *budget = budget.saturating_sub(plain_bytes.saturating_sub(payload.len()));
        match picked {
            Ok(Picked::Nothing) => vec![],
            Ok(Picked::Some(some)) => vec![some],
            // What can't be read here is the client's matter.
            Ok(Picked::All) | Err(_) => batch.pieces(),
        }
    }

    /// Other clients' jobs run between the steps, and a connection that has closed drops the rest.
    async fn select_in_steps(
        &self,
        header: &BatchHeader,
        plain: &[u8],
        from: Offset,
    ) -> Result<Picked, BatchError> {
        let mut picking = self.filter.pick_in_steps(header, plain, from, self.whole_batches);
        loop {
            if let Some(picked) = offload(|| picking.step()).await {
                return picked;
            }
            tokio::task::yield_now().await;
        }
    }

    fn select(&self, header: &BatchHeader, plain: &[u8], from: Offset) -> Result<Picked, BatchError> {
        match self.whole_batches {
            true if self.filter.is_in(header, plain, from)? => Ok(Picked::All),
            true => Ok(Picked::Nothing),
            false => self.filter.pick(header, plain, from),
        }
    }
}

/// Decompresses a batch off the I/O threads. A large result comes with a reservation of its memory.
async fn decompress_large(
    codec: Codec,
    payload: &Bytes,
) -> Result<(Bytes, Option<SemaphorePermit<'static>>), BatchError> {
    if codec == Codec::None {
        return Ok((payload.clone(), None));
    }
    let job = || decompress(codec, payload, DecompressCap::default());
    let plain = offload(job).await?;
    if plain.len() <= STEP_BYTES {
        return Ok((plain, None));
    }
    let pool = if plain.len() <= USUAL_BYTES_MAX { &USUAL_POOL } else { &HUGE_POOL };
    let bytes = plain.len().min(POOL_BYTES) as u32;
    if let Ok(memory) = pool.try_acquire_many(bytes) {
        return Ok((plain, Some(memory)));
    }
    // Only now is the size known. The fetch must not hold the memory while it waits.
    drop(plain);
    let memory = pool.acquire_many(bytes).await.expect("the semaphore is never closed");
    Ok((offload(job).await?, Some(memory)))
}

impl Stored {
    pub(crate) fn header(&self) -> Option<BatchHeader> {
        BatchHeader::parse(self.first.first_chunk()?).ok()
    }

    /// What follows the head. Copies nothing if the head is a piece of its own, or if there is one piece.
    pub(crate) fn payload(&self) -> Bytes {
        match self.first.len() {
            HEAD_BYTES => self.second.clone(),
            _ if self.second.is_empty() => self.first.slice(HEAD_BYTES..),
            _ => [&self.first[HEAD_BYTES..], &self.second[..]].concat().into(),
        }
    }

    pub(crate) fn pieces(self) -> Vec<Bytes> {
        [self.first, self.second].into_iter().filter(|piece| !piece.is_empty()).collect()
    }
}

pub(crate) fn batches(pieces: Vec<Bytes>) -> impl Iterator<Item = Stored> {
    let mut pieces = pieces.into_iter();
    std::iter::from_fn(move || {
        let mut batch = Stored { first: pieces.next()?, second: Bytes::new() };
        if batch.header().is_some_and(|header| batch.first.len() < header.batch_bytes()) {
            batch.second = pieces.next()?;
        }
        Some(batch)
    })
}

/// Hides the batches without records that compaction leaves. aiokafka and kafka-python fail on an empty control batch, and other clients
/// stall on a response of empty batches. If the last batch is empty, a marker at its last offset takes the reader past it.
pub(crate) fn without_empty_batches(mut fetched: Fetched) -> Fetched {
    let is_empty = |header: &BatchHeader| header.record_count == 0;
    let mut heads = fetched.pieces.iter().filter(|piece| piece.len() == HEAD_BYTES);
    // The record count is the last field of a head.
    if !heads.any(|head| head.ends_with(&[0; 4])) {
        return fetched;
    }
    let mut last_empty = None;
    for batch in batches(std::mem::take(&mut fetched.pieces)) {
        last_empty = batch.header().filter(is_empty);
        if last_empty.is_none() {
            fetched.pieces.extend(batch.pieces());
        }
    }
    let marker =
        |last: BatchHeader| nothing_in(last.last_offset(), last.next_offset(), last.partition_leader_epoch);
    fetched.pieces.extend(last_empty.map(marker));
    fetched.bytes = fetched.pieces.iter().map(Bytes::len).sum();
    fetched
}

/// A batch that says of these offsets that nothing is there: its only record is a marker of no producer at the end.
fn nothing_in(from: Offset, end: Offset, leader_epoch: i32) -> Bytes {
    let last = i32::try_from(end - from - 1).expect("the caller keeps to it");
    let mut gap =
        BatchBuilder::new(Compression::default()).base_offset(from).leader_epoch(leader_epoch).control();
    gap.push_at(last, -1, Some(COMMIT), Some(&[0; 6]), &[]);
    gap.build().expect("it is small")
}

#[cfg(test)]
#[test]
fn gaps_are_batches() {
    use klamm_records::{Limits, single, validate};
    for (from, end) in [(0, 1), (5, 1000), (7, 7 + i64::from(i32::MAX))] {
        let batch = validate(single(&nothing_in(from, end, -1)).unwrap(), &Limits::broker()).unwrap();
        assert_eq!((batch.header().base_offset, batch.header().next_offset()), (from, end));
        assert!(batch.header().attributes.is_control());
    }
}
