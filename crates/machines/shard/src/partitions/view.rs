//! The shard's side of the published partitions. It applies durable entries, keeps the tail within its memory budget, and tracks which
//! segments are needed.

mod merging;

use std::{
    collections::{BTreeMap, HashMap, VecDeque, hash_map::Entry},
    ops::Range,
    sync::Arc,
};

use klamm_env::{MemoryLease, StateKind, StateLease};
use klamm_model::{FormatLevel, Offset, PartitionId, Slot, TopicId};
use klamm_partition::{
    Fork, MovePhase, Partition, PartitionRecord, Partitions as Machine, StoredBatch, Transactions, layers,
};
use klamm_store::{
    BatchAt, BatchTime, CompressedSegment, Extent, ExtentList, Key, Merge, Place, SegmentId, SegmentInfo,
    SpacePressure,
};

use super::{
    PRODUCER_BYTES, PartitionView, Partitions, RecordsMemory,
    file_size::{self, UnsealedBatchCounts},
    held::{LiveSize, SegmentTracker},
    memory::ShareWatch,
    state::PartitionState,
};
use crate::{PositionedRecord, PublishedEntry, ServedBytes, View};

/// The estimated memory of a batch in the tail, beside its own bytes.
const TAIL_BATCH_OVERHEAD_BYTES: usize = 128;

/// The view through which a shard's task updates [`Partitions`].
pub struct PartitionsView {
    shared: Arc<Partitions>,
    /// The partition and size of each batch in the tail, oldest first.
    resident: VecDeque<(Arc<PartitionView>, usize)>,
    resident_bytes: usize,
    tail_bytes: usize,
    /// The lease that accounts for `resident_bytes` in the broker's memory pool for records.
    memory: Option<(RecordsMemory, MemoryLease)>,
    producers: Option<StateLease>,
    segments: SegmentTracker,
    unsealed: UnsealedBatchCounts,
    /// For each stored partition id, the partitions with a different id (forks and moved partitions) whose batches are stored under it.
    borrowers: HashMap<PartitionId, Vec<PartitionId>>,
    format_level: Box<dyn Fn() -> FormatLevel + Send + Sync>,
    /// Lets a test gather the segments that a later owner combines.
    #[cfg(test)]
    pub(crate) postpones_combining: bool,
}

/// The parts of a segment's extents that belong to existing partitions.
struct SegmentExtents {
    /// Each part with its partition. A partition's parts are in offset order.
    extents: Vec<(Arc<PartitionView>, Extent)>,
    /// True if each of the segment's extents is completely needed by some partition.
    is_intact: bool,
}

impl PartitionsView {
    pub(super) fn new(shared: Arc<Partitions>, tail_bytes: usize) -> Self {
        Self {
            shared,
            resident: VecDeque::new(),
            resident_bytes: 0,
            tail_bytes,
            memory: None,
            producers: None,
            segments: SegmentTracker::default(),
            unsealed: UnsealedBatchCounts::default(),
            borrowers: HashMap::new(),
            format_level: Box::new(|| FormatLevel::OLDEST_SERVED),
            #[cfg(test)]
            postpones_combining: false,
        }
    }

    /// Lets the shard write the formats that the cluster's format level allows. By default, it uses only those of the oldest served level.
    #[must_use]
    pub fn with_format_level(self, level: impl Fn() -> FormatLevel + Send + Sync + 'static) -> Self {
        Self { format_level: Box::new(level), ..self }
    }

    /// Limits the shard to its share of the broker's memory for records.
    #[must_use]
    pub fn with_memory(self, memory: &RecordsMemory) -> Self {
        *self.shared.share.lock() = Some(ShareWatch::new(&memory.pool));
        let producers = Some(memory.state.lease(StateKind::Producers));
        Self { memory: Some((memory.clone(), memory.pool.lease())), producers, ..self }
    }

    fn publish_batch(&mut self, key: Key, at: u32, time_ms: i64, batch: &StoredBatch, served: &ServedBytes) {
        let header = batch.header();
        let view = self.shared.get(batch.partition).expect("a batch is published after its partition");
        let location = BatchAt {
            base_offset: header.base_offset,
            last_offset: header.last_offset(),
            time: BatchTime::of(header.max_timestamp, time_ms),
            place: Place::Journal { key, at },
            bytes: u32::try_from(batch.bytes()).expect("a batch fits in a frame"),
        };
        let mut state = view.state.lock();
        state.push(location, batch, served.clone());
        self.unsealed.add(1, state.open.len());
        drop(state);
        view.waiters.wake();
        self.resident_bytes += batch.bytes() + TAIL_BATCH_OVERHEAD_BYTES;
        self.resident.push_back((view, batch.bytes() + TAIL_BATCH_OVERHEAD_BYTES));
    }

    /// Evicts the oldest batches from the tail until it is within its budget.
    fn evict(&mut self) {
        let bytes_max = self.memory.as_ref().map_or(self.tail_bytes, |(memory, lease)| {
            memory.tail_bytes_max(lease, self.tail_bytes, self.shared.tail_size.lock().wanted_bytes())
        });
        while self.resident_bytes > bytes_max {
            let (view, bytes) = self.resident.pop_front().expect("bytes are resident in batches");
            self.resident_bytes -= bytes;
            view.state.lock().tail.pop_front();
        }
        if let Some((_, lease)) = &mut self.memory {
            lease.set(self.resident_bytes);
        }
    }

    /// Publishes a new partition.
    fn add_partition(&mut self, id: PartitionId, state: PartitionState) {
        for layer in state.layers.iter().filter(|layer| layer.stored_id != id) {
            self.borrowers.entry(layer.stored_id).or_default().push(id);
        }
        let old = self.shared.views.write().insert(id, Arc::new(PartitionView::new(id, state)));
        assert!(old.is_none(), "a partition is created only once");
    }

    /// Marks a removed partition as dropped, releases its extents and layers, and wakes its waiters.
    fn close_partition(&mut self, view: &PartitionView) {
        let mut state = view.state.lock();
        state.dropped = true;
        self.shared.erasure.lock().orphans.extend(state.unsealed(Slot(u64::MAX)));
        for (id, extent) in state.extents.iter() {
            self.release(id, LiveSize::of(&extent, state.log_start), LiveSize::default());
        }
        for layer in state.layers.iter().filter(|layer| layer.stored_id != view.id) {
            self.release_layer(layer.stored_id, view.id);
        }
        drop(state);
        view.waiters.wake();
    }

    /// Records that a partition has deleted offsets of an extent. Live sizes are estimates, so `before` and `after` may be equal.
    fn release(&mut self, id: SegmentId, before: LiveSize, after: LiveSize) {
        self.segments.update_live_size(id, before, after);
        self.shared.erasure.lock().intact.remove(&id);
    }

    /// Records that the partition `borrower` no longer needs any batch that is stored under the id `stored`.
    fn release_layer(&mut self, stored: PartitionId, borrower: PartitionId) {
        if let Entry::Occupied(mut borrowers) = self.borrowers.entry(stored) {
            borrowers.get_mut().retain(|id| *id != borrower);
            if borrowers.get().is_empty() {
                borrowers.remove();
            }
        }
    }

    fn drop_topic(&mut self, topic: TopicId) {
        let mut gone: Vec<_> = self.shared.views.write().extract_if(|id, _| id.topic == topic).collect();
        // Sort, so that waiters are woken in a deterministic order.
        gone.sort_unstable_by_key(|(id, _)| *id);
        gone.iter().for_each(|(_, view)| self.close_partition(view));
    }

    fn move_log_start(&mut self, partition: PartitionId, to: Offset) {
        self.advance_log_start(partition, to, |_| {});
    }

    /// Restarts a mirrored partition as an empty log, at an offset beyond its end.
    fn skip(&mut self, partition: PartitionId, to: Offset) {
        self.advance_log_start(partition, to, |state| {
            (state.high_watermark, state.mirrored_end) = (to, to);
            state.transactions = Transactions::default();
        });
    }

    /// Advances a partition's log start offset. Readers see the effect of `prepare` atomically with it.
    fn advance_log_start(
        &mut self,
        partition: PartitionId,
        to: Offset,
        prepare: impl FnOnce(&mut PartitionState),
    ) {
        let Some(view) = self.shared.get(partition) else { return };
        let mut state = view.state.lock();
        prepare(&mut state);
        for layer in state.layers.iter().filter(|layer| layer.end <= to && layer.stored_id != partition) {
            self.release_layer(layer.stored_id, partition);
        }
        if let Some(gone) = state.layers.iter().rfind(|layer| layer.end <= to) {
            let orphans =
                state.unsealed(Slot(u64::MAX)).take_while(|(_, batch)| batch.base_offset < gone.end);
            self.shared.erasure.lock().orphans.extend(orphans);
        }
        for (id, before, after) in state.move_log_start(to) {
            self.release(id, before, after);
        }
        drop(state);
        view.waiters.wake();
    }

    fn fork(&mut self, fork: &Fork) {
        let state = match self.shared.get(fork.source) {
            Some(source) => {
                let source = source.state.lock();
                let layers = layers::fork(&source.layers, fork.partition, source.log_start, fork.end);
                source.fork(layers::all(&layers, fork.partition), fork.end)
            }
            None => PartitionState::new(fork.end, layers::all(&[], fork.partition)),
        };
        for (id, extent) in state.extents.iter() {
            self.segments.update_live_size(id, LiveSize::default(), LiveSize::of(&extent, state.log_start));
        }
        self.add_partition(fork.partition, state);
    }

    /// Starts serving a partition that was moved here, with the state from its source shard.
    fn serve(&mut self, id: PartitionId, partition: &Partition) {
        let view = self.shared.get(id).expect("a partition arrives before it is served");
        {
            let mut state = view.state.lock();
            (state.epoch_lead, state.phase) = (partition.epoch_lead, partition.phase);
            state.transactions = partition.transactions.clone();
            state.compacted = partition.compacted;
            state.mirrored_end = partition.mirrored.end;
        }
        self.move_log_start(id, partition.log_start_offset);
        view.state.lock().epochs.clone_from(&partition.epochs);
    }

    fn extents_of(&self, info: &SegmentInfo) -> SegmentExtents {
        let mut extents = Vec::with_capacity(info.extents.len());
        let (mut is_sorted, mut is_intact) = (true, true);
        for extent in &info.extents {
            let borrowers = self.borrowers.get(&extent.partition);
            is_sorted &= borrowers.is_none();
            let mut is_needed = false;
            for id in [extent.partition].iter().chain(borrowers.into_iter().flatten()) {
                if let Some(view) = self.shared.get(*id) {
                    let state = view.state.lock();
                    let part = state.own_part_of_extent(*extent);
                    is_needed |= part == Some(*extent) && state.log_start <= extent.base_offset;
                    drop(state);
                    extents.extend(part.map(|part| (view, part)));
                }
            }
            is_intact &= is_needed;
        }
        if !is_sorted {
            extents.sort_by_key(|(view, part)| (view.id, part.base_offset));
        }
        SegmentExtents { extents, is_intact }
    }

    /// Updates a read replica so that all batches below `end` are in `segments`, whatever the owner has sealed, merged or deleted. It
    /// visits only the extents of segments that were added or removed.
    pub(crate) fn replace_segments(&mut self, end: Slot, segments: &[CompressedSegment]) {
        let removed = self.segments.retain(segments);
        let newest = self.segments.newest();
        let mut added = HashMap::<PartitionId, ExtentList>::new();
        for segment in segments {
            if self.segments.contains(segment.id) {
                continue;
            }
            let (info, mut loads) = (segment.decompress(), Vec::new());
            for (view, part) in self.extents_of(&info).extents {
                let log_start = view.state.lock().log_start;
                if part.last_offset >= log_start {
                    added.entry(view.id).or_default().push(info.id, part);
                }
                loads.push(LiveSize::of(&part, log_start));
            }
            self.segments.track(&info, loads.into_iter());
        }
        let is_sealed = |batch: &BatchAt| matches!(batch.place, Place::Journal { key, .. } if key.slot < end);
        for view in self.shared.views.read().values() {
            let extents = added.remove(&view.id).unwrap_or_default();
            // Update everything under one lock, so that readers see no gap.
            let mut state = view.state.lock();
            for run in &removed {
                state.remove_segments(run);
            }
            for (id, extent) in extents.iter() {
                if newest.is_none_or(|newest| newest < id) {
                    state.extents.push(id, extent);
                } else {
                    state.insert_extent(id, extent);
                }
            }
            state.open.retain(|batch| !is_sealed(batch));
        }
        let mut erasure = self.shared.erasure.lock();
        erasure.sealed(end);
        // A read replica never erases, so it does not track intact segments.
        erasure.intact.clear();
    }

    /// Starts tracking a segment. `take` adds an extent to its partition's state, and returns the extent's live size.
    fn track(&mut self, info: &SegmentInfo, take: impl Fn(&mut PartitionState, Extent) -> LiveSize) {
        let SegmentExtents { extents, is_intact } = self.extents_of(info);
        self.segments.track(info, extents.iter().map(|(view, part)| take(&mut view.state.lock(), *part)));
        if is_intact {
            self.shared.erasure.lock().intact.insert(info.id);
        }
    }
}

impl View<Machine> for PartitionsView {
    fn restore(&mut self, machine: &Machine, segments: &[CompressedSegment]) {
        self.resident.clear();
        self.resident_bytes = 0;
        self.unsealed = UnsealedBatchCounts::default();
        self.segments.clear();
        self.shared.abort_compaction();
        *self.shared.erasure.lock() = Default::default();
        let mut old: Vec<_> = std::mem::take(&mut *self.shared.views.write()).into_iter().collect();
        old.sort_unstable_by_key(|(id, _)| *id);
        self.borrowers.clear();
        for (id, partition) in machine.iter() {
            let mut state =
                PartitionState::new(partition.log_start_offset, layers::all(&partition.layers, id));
            state.high_watermark = partition.next_offset;
            state.epochs.clone_from(&partition.epochs);
            state.transactions = partition.transactions.clone();
            state.compacted = partition.compacted;
            state.mirrored_end = partition.mirrored.end;
            state.epoch_lead = partition.epoch_lead;
            state.phase = partition.phase;
            self.add_partition(id, state);
        }
        for info in segments.iter().map(CompressedSegment::decompress) {
            self.track(&info, |state, extent| state.restore(info.id, extent));
        }
        // Wake the fetches that wait on the old views, so that they look their partitions up again.
        old.iter().for_each(|(_, view)| view.waiters.wake());
    }

    fn loaded(&mut self) {
        for (id, view) in self.shared.views.read().iter() {
            let mut state = view.state.lock();
            // A fork or a moved partition may have gaps from an earlier compaction, which are not data loss.
            let is_original =
                state.phase == MovePhase::Serving && state.layers.iter().all(|layer| layer.stored_id == *id);
            if is_original && let Some(offsets) = state.first_lost_range(0) {
                state.has_lost_records = true;
                tracing::error!(topic_id = %id.topic, partition = id.index, ?offsets,
                    "a segment is missing, and readers skip its records; stop the broker and put it back, or run `klamm storage salvage`");
            }
        }
    }

    fn format_level(&self) -> FormatLevel {
        (self.format_level)()
    }

    fn publish(&mut self, entry: PublishedEntry<'_, PartitionRecord>) {
        let resident_before = self.resident_bytes;
        for PositionedRecord { record, at, served } in entry.records {
            match record {
                PartitionRecord::Batch(batch) => {
                    self.publish_batch(entry.key, *at, entry.at.time_ms, batch, served);
                }
                PartitionRecord::Created { topic, partitions, .. } => {
                    for (index, start, _) in partitions {
                        let id = PartitionId { topic: *topic, index: *index };
                        self.add_partition(id, PartitionState::new(*start, layers::all(&[], id)));
                    }
                }
                PartitionRecord::Forked(fork) => self.fork(fork),
                PartitionRecord::Arriving { partition, stored_id, start, .. } => {
                    let state = PartitionState::new(*start, layers::all(&[], *stored_id));
                    self.add_partition(*partition, PartitionState { phase: MovePhase::Arriving, ..state });
                }
                PartitionRecord::Served { partition, state } => self.serve(*partition, state),
                PartitionRecord::Forgotten(partition) => {
                    let view = self.shared.views.write().remove(partition);
                    view.iter().for_each(|view| self.close_partition(view));
                }
                PartitionRecord::Dropped { topic } => self.drop_topic(*topic),
                PartitionRecord::LogStartMoved { partition, to } => self.move_log_start(*partition, *to),
                PartitionRecord::PhaseSet { partition, phase, .. } => {
                    if let Some(view) = self.shared.get(*partition) {
                        view.state.lock().phase = *phase;
                        view.waiters.wake();
                    }
                }
                PartitionRecord::Compacted { partition, until } => {
                    if let Some(view) = self.shared.get(*partition) {
                        let mut state = view.state.lock();
                        state.compacted = *until;
                        state.transactions.trim(*until);
                    }
                }
                PartitionRecord::Skipped { partition, to } => self.skip(*partition, *to),
                PartitionRecord::Reserved { .. }
                | PartitionRecord::ProducersExpired { .. }
                | PartitionRecord::Sealed(_) => {}
            }
        }
        if let bytes @ 1.. = self.resident_bytes - resident_before {
            let bytes_max = self.memory.as_ref().map_or(0, |(memory, lease)| memory.lag_share(lease));
            self.shared.tail_size.lock().on_write(
                entry.key.slot,
                entry.at.time_ms,
                bytes as u64,
                bytes_max as u64,
            );
        }
        self.evict();
    }

    fn batches(&self, slots: &Range<Slot>) -> Vec<(PartitionId, BatchAt)> {
        let mut batches = Vec::new();
        for view in self.shared.views.read().values() {
            batches.extend(view.state.lock().unsealed(slots.end));
        }
        batches.sort_unstable_by_key(|(id, batch)| (*id, batch.base_offset));
        // A fork and its source list the batches that they share twice.
        batches.dedup_by_key(|(id, batch)| (*id, batch.base_offset));
        batches
    }

    fn mark_orphans(&self, slots: &Range<Slot>, batches: &mut Vec<(PartitionId, BatchAt)>) {
        self.shared.erasure.lock().mark_orphans(slots.end, batches);
    }

    fn grown_file_bytes(&self, file_bytes: u64) -> u64 {
        if !self.unsealed.allows_file_growth() {
            return file_bytes;
        }
        file_size::grown_file_bytes(file_bytes, self.segments.live_bytes())
    }

    fn unsealed_bytes_max(&self) -> u64 {
        self.memory.as_ref().map_or(u64::MAX, |(memory, lease)| memory.unsealed_bytes_max(lease))
    }

    fn merge_permits(&self) -> Option<Arc<tokio::sync::Semaphore>> {
        self.memory.as_ref().map(|(memory, _)| Arc::clone(&memory.merges))
    }

    fn measure(&mut self, machine: &Machine) {
        if let Some(lease) = &self.producers {
            lease.set(machine.producer_counts().total() * PRODUCER_BYTES);
        }
        let mut published = self.shared.producer_counts.lock();
        if !published.is_clone_of(machine.producer_counts()) {
            published.clone_from(machine.producer_counts());
        }
    }

    fn adapt_to_pressure(&mut self, pressure: Option<SpacePressure>) {
        // Evict here too, because an idle shard's share of the memory shrinks when other shards become busy.
        self.evict();
        self.segments.set_merge_bytes_max(pressure.map(|pressure| pressure.rewrite_bytes_max()));
    }

    fn sealed(&mut self, segment: &SegmentInfo) {
        self.shared.erasure.lock().sealed(segment.slots.end);
        let (id, end) = (segment.id, segment.slots.end);
        self.track(segment, |state, extent| state.seal(id, end, extent));
        self.unsealed = UnsealedBatchCounts::default();
        for view in self.shared.views.read().values() {
            let batches = view.state.lock().open.len();
            self.unsealed.add(batches, batches);
        }
    }

    fn take_dead(&mut self, below: Slot) -> Vec<SegmentId> {
        let dead = self.segments.take_dead(below);
        for id in &dead {
            self.shared.erasure.lock().intact.remove(id);
        }
        if let Some(metrics) = self.segments.take_changed_metrics() {
            *self.shared.segment_metrics.lock() = metrics;
        }
        dead
    }

    fn plan_merge(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        // A stored id is shared if more than one partition uses it, counting its borrowers and the partition with that id.
        let is_shared = |stored: PartitionId| {
            let others = self.borrowers.get(&stored).map_or(0, Vec::len);
            others + usize::from(self.shared.get(stored).is_some()) > 1
        };
        let step =
            self.shared.next_compaction_step(below, |id| self.segments.mergeable_end_slot(id), is_shared);
        let (inputs, rewrite) = match step {
            Some(step) => (vec![step.segment], step.rewrite),
            None => {
                let inputs = self.segments.plan(below, file_bytes).or_else(|| {
                    let holder = |slot| self.segments.holder(slot, below);
                    self.shared.erasure.lock().next_segment_to_rewrite(holder).map(|id| vec![id])
                });
                (inputs?, BTreeMap::new())
            }
        };
        Some(self.build_merge(inputs, rewrite))
    }

    fn merged(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        self.replace_merged_segments(merge, segment);
        self.segments.add_merged_bytes(segment.map_or(0, |info| info.bytes));
    }

    fn plan_combination(&mut self, below: Slot, file_bytes: u64) -> Option<Merge> {
        #[cfg(test)]
        if self.postpones_combining {
            return None;
        }
        let inputs = self.segments.plan_combination(below, file_bytes)?;
        Some(self.build_merge(inputs, BTreeMap::new()))
    }

    fn plan_reordering(&mut self, segment: SegmentId) -> Option<Merge> {
        self.segments.mergeable_end_slot(segment)?;
        Some(self.build_merge(vec![segment], BTreeMap::new()))
    }

    fn combined(&mut self, merge: &Merge, segment: Option<&SegmentInfo>) {
        self.replace_merged_segments(merge, segment);
    }

    fn merge_failed(&mut self, damaged: Option<SegmentId>) {
        self.shared.abort_compaction();
        self.shared.erasure.lock().queue = None;
        self.segments.merge_failed(damaged);
    }
}
