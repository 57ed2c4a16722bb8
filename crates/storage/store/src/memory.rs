//! The in-memory backend: a driver, segments and snapshots in one process. Values are shared, not copied.

mod blobs;

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_model::{PartitionId, ShardId, Slot};
use parking_lot::Mutex;

use crate::{
    BatchAt, Carrier, CompressedSegment, Driver, Extent, Item, Listing, Merge, MergeKind, MergeSink, Name,
    Pace, PutError, SegmentId, SegmentInfo, Segments, ShardStore, Snapshots, SpacePressure, StorageError,
    Value, Written,
    entry::HEADER_BYTES,
    segments::{Place, extents},
    slice, value_bytes,
};

pub use blobs::MemoryBlobs;

/// The estimated memory of an entry or a batch, beside its bytes.
const OVERHEAD_BYTES: usize = 384;

/// The budget that a broker's in-memory stores share.
pub trait MemoryAccount: Send + Sync {
    /// Records the bytes that the store holds now.
    fn set(&self, bytes: usize);
    /// Returns whether new records must be refused.
    fn is_full(&self) -> bool;
}

/// A shard's store in memory.
#[derive(Default)]
pub struct MemoryStore {
    state: Mutex<State>,
    account: Option<Box<dyn MemoryAccount>>,
}

#[derive(Default)]
struct State {
    values: BTreeMap<Name, Value>,
    /// The first slot of each journal file. The last file is the active one.
    files: Vec<Slot>,
    active_bytes: u64,
    segments: BTreeMap<SegmentId, Segment>,
    chunks: HashMap<String, Bytes>,
    /// The entries below this slot share their buffers with segments, so `held_bytes` leaves them out.
    sealed_end: u64,
    /// The estimated memory of the segments and the unsealed entries.
    held_bytes: usize,
}

struct Segment {
    info: SegmentInfo,
    batches: Vec<BatchAt>,
    bytes: Vec<Value>,
}

impl Segment {
    fn held_bytes(&self) -> usize {
        self.info.bytes as usize + self.batches.len() * OVERHEAD_BYTES
    }
}

impl MemoryStore {
    /// Creates the store of an empty shard.
    pub fn open(shard: ShardId) -> ShardStore {
        Self::default().into_shard_store(shard)
    }

    /// Like [`Self::open`], for a store that refuses records while its account is full.
    pub fn open_within(shard: ShardId, account: Box<dyn MemoryAccount>) -> ShardStore {
        Self { account: Some(account), ..Self::default() }.into_shard_store(shard)
    }

    fn report(&self, state: &State) {
        if let Some(account) = &self.account {
            account.set(state.held_bytes);
        }
    }

    fn into_shard_store(self, shard: ShardId) -> ShardStore {
        let store = Arc::new(self);
        ShardStore {
            journal: Arc::new(Carrier::new(Arc::clone(&store), shard)),
            segments: Arc::clone(&store) as Arc<dyn Segments>,
            snapshots: store,
            pace: Pace::LOCAL,
            is_shared: false,
            replication: None,
        }
    }
}

#[async_trait]
impl Driver for MemoryStore {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        let mut state = self.state.lock();
        if state.values.contains_key(&name) {
            return Err(PutError::Exists);
        }
        if let Name::Entry(_) = name {
            state.active_bytes += value_bytes(&value) as u64;
        }
        state.held_bytes += state.unsealed_bytes(name, &value);
        state.values.insert(name, value);
        self.report(&state);
        written.tell();
        Ok(())
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        Ok(self.state.lock().values.get(&name).cloned())
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        let state = self.state.lock();
        let is_selected = |name: &&Name| match (listing, name) {
            (Listing::Heads, Name::Head(_)) => true,
            (Listing::EntriesBelow(slot), Name::Entry(key)) => key.slot < slot,
            (Listing::EntriesFrom(from), Name::Entry(key)) => *key >= from,
            _ => false,
        };
        Ok(state.values.keys().filter(is_selected).copied().collect())
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        for name in names {
            if let Some(value) = state.values.remove(name) {
                state.held_bytes -= state.unsealed_bytes(*name, &value);
            }
        }
        self.report(&state);
        Ok(())
    }
}

#[async_trait]
impl Segments for MemoryStore {
    fn active_bytes(&self) -> u64 {
        self.state.lock().active_bytes
    }

    fn pressure(&self) -> Option<SpacePressure> {
        // Merges keep their usual size, because they free their inputs at once.
        self.account.as_ref()?.is_full().then_some(SpacePressure::new(true, u32::MAX.into()))
    }

    fn room(&self) -> u64 {
        u64::MAX
    }

    fn room_owed(&self) -> u64 {
        u64::MAX
    }

    async fn roll(&self, at: Slot) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if state.files.is_empty() {
            state.files.push(Slot(0));
        }
        if state.files.last() != Some(&at) {
            state.files.push(at);
            state.active_bytes = 0;
        }
        Ok(())
    }

    fn unsealed(&self) -> Vec<Range<Slot>> {
        self.state.lock().unsealed()
    }

    async fn seal(
        &self,
        slots: Range<Slot>,
        batches: Vec<(PartitionId, BatchAt)>,
    ) -> Result<SegmentInfo, StorageError> {
        let mut state = self.state.lock();
        if !state.unsealed().contains(&slots) {
            let what = format!("{slots:?} are not the slots of a complete, unsealed file");
            return Err(StorageError::no_response(what));
        }
        let id = SegmentId::sealed(slots.start);
        let (mut placed, mut bytes) = (Vec::new(), Vec::new());
        for (position, (_, batch)) in batches.iter().enumerate() {
            bytes.push(state.bytes_of(batch)?);
            let place = Place::Segment { id, position: position as u64 };
            placed.push(BatchAt { place, ..*batch });
        }
        let total = bytes.iter().map(|value| value_bytes(value) as u64).sum();
        let info = SegmentInfo { id, slots, bytes: total, extents: extents(&batches) };
        let is_sealed = |name: &Name| matches!(name, Name::Entry(key) if key.slot < info.slots.end);
        let sealed = state.values.iter().filter(|(name, _)| is_sealed(name));
        state.held_bytes -= sealed.map(|(name, value)| state.unsealed_bytes(*name, value)).sum::<usize>();
        state.sealed_end = state.sealed_end.max(info.slots.end.0);
        state.insert_segment(Segment { info: info.clone(), batches: placed, bytes });
        self.report(&state);
        Ok(info)
    }

    async fn list_except(&self, skipped: &[SegmentId]) -> Result<Vec<CompressedSegment>, StorageError> {
        let state = self.state.lock();
        let current = state.segments.values().filter(|segment| !state.is_replaced(&segment.info));
        let listed = current.filter(|segment| skipped.binary_search(&segment.info.id).is_err());
        Ok(listed.map(|segment| CompressedSegment::new(&segment.info)).collect())
    }

    async fn index(&self, id: SegmentId, extent: &Extent) -> Result<Vec<BatchAt>, StorageError> {
        let state = self.state.lock();
        let segment = state.segments.get(&id).ok_or(StorageError::Absent(Item::Segment(id)))?;
        let first = extent.index_at as usize;
        Ok(segment.batches[first..first + extent.batches as usize].to_vec())
    }

    async fn read(&self, batches: &[BatchAt]) -> Result<Vec<Value>, StorageError> {
        let state = self.state.lock();
        batches.iter().map(|batch| state.bytes_of(batch)).collect()
    }

    async fn merge(&self, merge: &Merge, _: MergeKind) -> Result<Option<SegmentInfo>, StorageError> {
        let inputs = self.state.lock().resolve_merge_inputs(merge)?;
        let mut sink = MergeBuffer { id: merge.output()?, batches: Vec::new(), bytes: Vec::new() };
        merge.copy(self, &inputs, &mut sink).await?;
        if sink.batches.is_empty() {
            return Ok(None);
        }
        let slots = inputs[0].slots.start..inputs[inputs.len() - 1].slots.end;
        let bytes = sink.bytes.iter().map(|value| value_bytes(value) as u64).sum();
        let info = SegmentInfo { id: sink.id, slots, bytes, extents: extents(&sink.batches) };
        let batches = sink.batches.into_iter().map(|(_, batch)| batch).collect();
        let segment = Segment { info: info.clone(), batches, bytes: sink.bytes };
        let mut state = self.state.lock();
        state.resolve_merge_inputs(merge)?;
        state.insert_segment(segment);
        self.report(&state);
        Ok(Some(info))
    }

    fn replaced(&self) -> Vec<SegmentId> {
        let state = self.state.lock();
        let replaced = state.segments.values().filter(|segment| state.is_replaced(&segment.info));
        replaced.map(|segment| segment.info.id).collect()
    }

    async fn delete(&self, id: SegmentId) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let Some(segment) = state.segments.remove(&id) else { return Ok(()) };
        state.held_bytes -= segment.held_bytes();
        self.report(&state);
        if id.generation == 0 {
            state.files.retain(|first| *first != id.first);
        }
        Ok(())
    }
}

/// Collects the batches of a merged segment.
struct MergeBuffer {
    id: SegmentId,
    batches: Vec<(PartitionId, BatchAt)>,
    bytes: Vec<Value>,
}

#[async_trait]
impl MergeSink for MergeBuffer {
    async fn put(
        &mut self,
        partition: PartitionId,
        batches: &[BatchAt],
        values: Vec<Bytes>,
    ) -> Result<(), StorageError> {
        for (batch, value) in batches.iter().zip(values) {
            let place = Place::Segment { id: self.id, position: self.bytes.len() as u64 };
            self.batches.push((partition, BatchAt { place, ..*batch }));
            self.bytes.push(vec![value]);
        }
        tokio::task::yield_now().await;
        Ok(())
    }
}

impl State {
    fn unsealed_bytes(&self, name: Name, value: &Value) -> usize {
        match name {
            Name::Entry(key) if key.slot.0 >= self.sealed_end => value_bytes(value) + OVERHEAD_BYTES,
            _ => 0,
        }
    }

    fn insert_segment(&mut self, segment: Segment) {
        self.held_bytes += segment.held_bytes();
        self.held_bytes -= self.segments.insert(segment.info.id, segment).map_or(0, |old| old.held_bytes());
    }

    /// Returns true if a merged segment of a later generation covers this segment's slots.
    fn is_replaced(&self, info: &SegmentInfo) -> bool {
        let others = self.segments.range(..=SegmentId { generation: u32::MAX, ..info.id });
        let mut newer = others.filter(|(id, _)| id.generation > info.id.generation);
        newer.any(|(_, other)| other.info.slots.end >= info.slots.end)
    }

    /// Looks up the input segments of a merge, and checks that they may be merged.
    fn resolve_merge_inputs(&self, merge: &Merge) -> Result<Vec<SegmentInfo>, StorageError> {
        let find = |id| {
            self.segments
                .get(id)
                .map(|segment| segment.info.clone())
                .ok_or(StorageError::Absent(Item::Segment(*id)))
        };
        let inputs: Vec<_> = merge.inputs.iter().map(find).collect::<Result<_, _>>()?;
        let head = self.values.keys().rev().find_map(|name| match name {
            Name::Head(slot) => Some(*slot),
            Name::Entry(_) => None,
        });
        merge.check_inputs(&inputs, head.unwrap_or(Slot(0)))?;
        Ok(inputs)
    }

    fn unsealed(&self) -> Vec<Range<Slot>> {
        let ranges = self.files.windows(2).map(|pair| pair[0]..pair[1]);
        ranges.filter(|slots| !self.segments.contains_key(&SegmentId::sealed(slots.start))).collect()
    }

    fn bytes_of(&self, batch: &BatchAt) -> Result<Value, StorageError> {
        match batch.place {
            Place::Journal { key, at } => {
                let value = self
                    .values
                    .get(&Name::Entry(key))
                    .ok_or(StorageError::Absent(Item::Segment(SegmentId::sealed(key.slot))))?;
                let bytes = slice(value, HEADER_BYTES + at as usize, batch.bytes as usize);
                Ok(bytes.expect("an entry holds its batches"))
            }
            Place::Segment { id, position } => {
                let segment = self.segments.get(&id).ok_or(StorageError::Absent(Item::Segment(id)))?;
                Ok(segment.bytes[position as usize].clone())
            }
        }
    }
}

#[async_trait]
impl Snapshots for MemoryStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StorageError> {
        self.state.lock().chunks.insert(name.to_owned(), bytes);
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Bytes, StorageError> {
        let chunk = self.state.lock().chunks.get(name).cloned();
        chunk.ok_or_else(|| StorageError::Absent(Item::Chunk(name.to_owned())))
    }

    async fn list(&self) -> Result<Vec<String>, StorageError> {
        Ok(self.state.lock().chunks.keys().cloned().collect())
    }

    async fn delete(&self, name: &str) -> Result<(), StorageError> {
        self.state.lock().chunks.remove(name);
        Ok(())
    }
}
