//! Verifies a shard, and replays its remaining segments and entries in the order of their slots.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use klamm_machine::{Record as _, ReplayContext};
use klamm_model::{Epoch, PartitionId, ShardId, Slot};
use klamm_partition::Partitions;
use klamm_shard::{Evidence, LiveOffsets, inspect};
use klamm_store::{
    BatchAt, CompressedSegment, Entry, EntryHash, Fault, Key, Place, SegmentId, Segments as _, flatten,
};
use klamm_store_blobs::RemoteShard;

use super::remains::{Remains, read_entry};
use crate::{
    OpenedShard, RecoveryError,
    rebuild::ShardPlan,
    replay::{CommittedTransactions, LenientReplay},
    salvage::{
        gaps::{LostOffsetRange, OffsetCoverage},
        start::SalvagedSnapshot,
    },
    segment::{SalvagedSegment, first_valid_batch, index_entry_for, parse_batch},
    shards::{ShardState, decode_records},
};

/// The size at which a new segment of journal entries is complete. It is built in memory.
const SEGMENT_BYTES: u64 = 64 << 20;
const BATCHES_PER_READ: usize = 64;

/// The recovered state of a shard, and the plan for its stores.
pub(super) struct ShardSurvey<M> {
    pub(super) state: ShardState<M>,
    pub(super) plan: ShardPlan,
    id: ShardId,
    coverage: OffsetCoverage,
    /// The damaged segments with their faults, which matter only if a partition needs the segment.
    damaged: Vec<(CompressedSegment, Vec<String>)>,
    has_log_starts: bool,
    /// True after a missing or damaged segment. Until then, a gap in the offsets is that of a compaction.
    has_lost_batches: bool,
    /// The slot that is expected next, and the hash of the entry before it.
    next: (Slot, Option<EntryHash>),
    /// The size of the last segment, while it takes journal entries.
    open_bytes: Option<u64>,
}

impl<M: LenientReplay> ShardSurvey<M> {
    /// Reads a shard. `initial` stands in for the state of a lost snapshot.
    pub(super) async fn read(
        id: ShardId,
        opened: OpenedShard,
        evidence: Evidence,
        initial: M,
        commits: &mut CommittedTransactions,
    ) -> Result<Self, RecoveryError> {
        let (intact, found) = match inspect::<M>(&opened.store, opened.add_evidence(evidence).await?).await {
            Ok(intact) => (Some(intact), Vec::new()),
            Err(error) => match error.fault {
                Fault::Absent | Fault::Damaged => {
                    // An old copy of a data directory is consistent in itself, so its journal can be continued.
                    let old = match opened.remains {
                        None if id != ShardId::CLUSTER => {
                            inspect(&opened.store, Evidence::default()).await.ok()
                        }
                        _ => None,
                    };
                    (old, vec![format!("shard {id}: {error}")])
                }
                Fault::Unavailable | Fault::Full => return Err(RecoveryError::remote(error)),
                Fault::TooNew => return Err(RecoveryError::Stores(format!("shard {id}: {error}"))),
            },
        };
        let has_loss = !found.is_empty();
        let (tail, remote) = (intact.as_ref().map(|intact| intact.tail.clone()), opened.remains.clone());
        let mut survey = Self {
            state: ShardState::new(initial),
            plan: ShardPlan {
                opened,
                tail,
                found,
                segments: Vec::new(),
                existing: BTreeMap::new(),
                end: Slot(0),
            },
            id,
            coverage: OffsetCoverage::default(),
            damaged: Vec::new(),
            has_log_starts: true,
            has_lost_batches: false,
            next: (Slot(0), None),
            open_bytes: None,
        };
        if let Some(remote) = remote {
            Box::pin(survey.replay(&remote, commits)).await?;
        }
        if let Some(intact) = intact {
            let state = &mut survey.state;
            (state.machine, state.loss, state.epoch) =
                (intact.machine, None, state.epoch.max(intact.tail.next.epoch));
        }
        if has_loss {
            survey.state.mark_entries_lost();
        }
        Ok(survey)
    }

    async fn replay(
        &mut self,
        remote: &RemoteShard,
        commits: &mut CommittedTransactions,
    ) -> Result<(), RecoveryError> {
        let (id, end) = (self.id, self.plan.tail.as_ref().map(|tail| tail.next.slot));
        let snapshots = Arc::clone(&self.plan.opened.store.snapshots);
        let mut remains = Remains::read(remote, id, &*snapshots, end.unwrap_or(Slot(u64::MAX))).await?;
        let (state, manifest) = (std::mem::take(&mut remains.state), std::mem::take(&mut remains.manifest));
        let has_state = !state.is_empty();
        let snapshot = SalvagedSnapshot::of_pairs(remains.start, state);
        let machine = if remains.is_exact && has_state {
            snapshot.restore()
        } else {
            snapshot.overlay(&self.state.machine)
        };
        self.state.machine =
            machine.map_err(|corrupt| RecoveryError::unreadable(format_args!("shard {id}"), corrupt))?;
        (self.next, self.has_log_starts) = ((remains.start, None), has_state || end.is_some());
        if !remains.is_exact {
            self.state.mark_entries_lost();
        }

        let is_wanted = |slots: &Range<Slot>| end.is_none() && remains.lacks(slots);
        let loaded = remote.load_remaining_segments(manifest, &is_wanted, parse_batch).await;
        let (epoch, unexplained) = loaded.map_err(RecoveryError::remote)?;
        self.state.epoch = epoch.max(remains.highest.epoch);
        self.plan.found.extend(
            unexplained
                .iter()
                .map(|name| format!("{name}: its index is lost, so its partitions are unknown")),
        );
        for segment in remote.list_except(&[]).await.map_err(RecoveryError::remote)? {
            self.replay_entries(remote, &remains.entries, segment.slots.start, commits).await?;
            let is_in_snapshot = remains.is_exact && segment.slots.end <= remains.start;
            self.visit_segment(remote, segment, is_in_snapshot).await?;
        }
        self.replay_entries(remote, &remains.entries, Slot(u64::MAX), commits).await?;
        self.plan.end = end.unwrap_or(remains.highest.slot.max(self.next.0).next());
        if self.next.0 < self.plan.end {
            self.push_segment(self.next.0..self.plan.end, true, true);
        }
        Ok(())
    }

    fn push_segment(&mut self, slots: Range<Slot>, has_loss: bool, is_rewritten: bool) {
        let (shard, batches, fillers) = (self.id, is_rewritten.then(Vec::new), BTreeMap::new());
        self.plan.segments.push(SalvagedSegment { shard, listed: None, slots, has_loss, batches, fillers });
        self.open_bytes = None;
    }

    async fn visit_segment(
        &mut self,
        remote: &RemoteShard,
        segment: CompressedSegment,
        is_in_snapshot: bool,
    ) -> Result<(), RecoveryError> {
        let scan = remote.scan_segment(segment.id, parse_batch).await.map_err(RecoveryError::remote)?;
        if scan.runs.iter().any(|(stored_id, run)| run[0].base_offset < self.coverage.end(*stored_id)) {
            return Err(RecoveryError::Stores(format!(
                "shard {}: segment {} repeats the offsets of an earlier one, so the store mixes two histories; restore one copy to an empty store",
                self.id, segment.id
            )));
        }
        self.has_lost_batches |=
            !is_in_snapshot && (segment.slots.start > self.next.0 || !scan.faults.is_empty());
        if segment.slots.end > self.next.0 {
            self.state.mark_entries_lost();
            self.next = (segment.slots.end, None);
        }
        let partitions =
            if is_in_snapshot { BTreeMap::new() } else { self.state.machine.partitions_by_stored_id() };
        for (stored_id, run) in &scan.runs {
            self.coverage.add(
                *stored_id,
                run[0].base_offset..run[run.len() - 1].last_offset + 1,
                self.plan.segments.len(),
            );
            if !is_in_snapshot {
                let (partition, next) = partitions.get(stored_id).copied().unwrap_or((*stored_id, 0));
                self.replay_batches(
                    remote,
                    partition,
                    &run[run.partition_point(|batch| batch.base_offset < next)..],
                )
                .await?;
            }
        }
        let is_damaged = !scan.faults.is_empty();
        self.push_segment(segment.slots.clone(), is_damaged, is_damaged);
        self.plan.existing.insert(segment.slots.start, segment.id);
        self.damaged.extend(is_damaged.then_some((segment, scan.faults)));
        Ok(())
    }

    async fn replay_batches(
        &mut self,
        remote: &RemoteShard,
        partition: PartitionId,
        batches: &[BatchAt],
    ) -> Result<(), RecoveryError> {
        let context = ReplayContext { slot: self.next.0, epoch: Epoch(0), time_ms: 0 };
        for batches in batches.chunks(BATCHES_PER_READ) {
            for value in remote.read(batches).await.map_err(RecoveryError::remote)? {
                let batch = first_valid_batch(&flatten(value))
                    .ok_or_else(|| RecoveryError::remote("a segment changed"))?;
                if self.has_lost_batches {
                    self.state.machine.abort_before_gap(
                        partition,
                        batch.header().base_offset,
                        &mut self.state.trace,
                    );
                }
                self.state.machine.replay_merged_batch(partition, &batch, context);
            }
        }
        Ok(())
    }

    /// Replays the entries from the next slot up to `end`, and plans segments for their batches.
    async fn replay_entries(
        &mut self,
        remote: &RemoteShard,
        entries: &BTreeMap<Slot, Key>,
        end: Slot,
        commits: &mut CommittedTransactions,
    ) -> Result<(), RecoveryError> {
        for (_, key) in entries.range(self.next.0.min(end)..end) {
            let entry = read_entry(remote, self.id, *key)
                .await?
                .ok_or_else(|| RecoveryError::remote("an entry changed"))?;
            self.replay_entry(entry, commits)?;
        }
        Ok(())
    }

    fn replay_entry(
        &mut self,
        Entry { header, payload }: Entry,
        commits: &mut CommittedTransactions,
    ) -> Result<(), RecoveryError> {
        let (key, (expected, hash)) = (header.key, self.next);
        let follows_hole = key.slot > expected || hash.is_some_and(|hash| hash != header.previous);
        if follows_hole {
            self.state.mark_entries_lost();
        }
        if self.open_bytes.is_none_or(|bytes| bytes >= SEGMENT_BYTES) {
            self.push_segment(key.slot..key.slot, false, true);
        }
        *self.open_bytes.get_or_insert(0) += u64::from(header.payload_bytes);
        self.next = (key.slot.next(), Some(header.hash()));
        let number = self.plan.segments.len() - 1;
        let segment = &mut self.plan.segments[number];
        (segment.slots.end, segment.has_loss) = (key.slot.next(), segment.has_loss || follows_hole);

        let records = decode_records::<M::Record>(&header, &flatten(payload));
        let records = records
            .map_err(|corrupt| RecoveryError::unreadable(format_args!("shard {}", self.id), corrupt))?;
        let context = self.state.observe_entry(&header);
        let ShardState { machine, trace, .. } = &mut self.state;
        for (start, record) in records {
            if machine.replay_leniently(&record, context, trace, commits)
                && let Some(((stored_id, batch), served)) = machine.stored_batch(&record).zip(record.served())
                && batch.base_offset >= self.coverage.end(stored_id)
            {
                let place = Place::Journal { key, at: (start + served.start) as u32 };
                let batch = BatchAt {
                    place,
                    ..index_entry_for(&batch, SegmentId::sealed(key.slot), 0, header.time_ms)
                };
                self.coverage.add(stored_id, batch.base_offset..batch.last_offset + 1, number);
                segment.batches.get_or_insert_default().push((stored_id, batch));
            }
        }
        Ok(())
    }
}

impl ShardSurvey<Partitions> {
    /// Reports the damaged segments, finds the lost offsets within the partitions' logs, and plans filler batches for them.
    pub(super) fn fill_gaps(&mut self) -> Vec<LostOffsetRange> {
        // An owner deletes a segment without live records although its checkpoint still lists it.
        let live = LiveOffsets::of(&self.state.machine);
        let needed = self.damaged.drain(..).filter(|(segment, _)| live.needs(segment));
        self.plan.found.extend(needed.flat_map(|(_, faults)| faults));
        if self.plan.found.is_empty() || self.plan.segments.is_empty() {
            return Vec::new();
        }
        self.coverage.fill_gaps(&self.state.machine, self.has_log_starts, &mut self.plan.segments)
    }
}
