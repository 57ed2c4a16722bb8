//! Compacts topics with `cleanup.policy=compact`. At each interval, `schedule` finds the partitions that are due. This module maps the keys
//! of their uncompacted records to their last offsets, and then the shard rewrites their segments by the [`Rules`]. `erasure` removes the
//! bytes of records that were deleted in other ways, and `reordering` sorts cold segments by partition.

mod erasure;
mod reordering;
mod schedule;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_env::busy;
use klamm_model::{Offset, PartitionId, ShardId};
use klamm_partition::{Command, Compaction as Rules, KeyOffsetMap, MovePhase};
use klamm_records::{Limits, batches, validate};
use klamm_shard::{Ack, CompactionPlan, ReadError, ReadLimits, ShardState};
use tokio::{sync::Mutex, task::JoinHandle, time::timeout};

use self::schedule::{CompactionSchedule, CompactionTrigger};
use crate::{MaintenanceService, PartitionShard, iceberg::Cleanup};

/// The memory for one key in the offset map of a partition that is being compacted, including the hash table's spare capacity.
const OFFSET_MAP_ENTRY_BYTES: usize = 48;
/// The size of each read while the offset map is built.
const READ_CHUNK_BYTES: usize = 1 << 20;
/// Once a round has read this many bytes of a shard to search for expired tombstones, it starts no further search in that shard.
const TOMBSTONE_SEARCH_BYTES_MAX: u64 = 256 << 20;

/// The schedules of the compacted partitions that this broker serves, by shard.
type SchedulesByShard = BTreeMap<ShardId, BTreeMap<PartitionId, CompactionSchedule>>;

/// The background tasks for compaction, erasure and reordering. Dropping this handle aborts them.
pub struct Compaction {
    service: Arc<MaintenanceService>,
    /// Locked for a whole round, because two rounds must not rewrite the same segments.
    schedules: Arc<Mutex<SchedulesByShard>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Compaction {
    /// Starts the compaction task. The broker's tunables have its pause between rounds and its memory.
    pub fn start(service: Arc<MaintenanceService>) -> Self {
        let schedules = Arc::default();
        let rounds = Arc::clone(&service).compaction_loop(Arc::clone(&schedules));
        Self { service, schedules, tasks: vec![tokio::spawn(rounds)] }
    }

    /// Compacts all partitions of compacted topics now, whether or not they are due. The journals are sealed first, so the newest records
    /// are included. `min.compaction.lag.ms` still applies.
    pub async fn run_now(&self) {
        let mut schedules = self.schedules.lock().await;
        *schedules = self.service.refresh_schedules(std::mem::take(&mut schedules));
        for (id, partitions) in schedules.iter_mut() {
            let Some(shard) = self.service.local_shards.shard(*id) else { continue };
            if !shard.shard.checkpoint().await {
                tracing::warn!("the journal can't be sealed, so its newest records are not compacted");
            }
            let forked = shard.view.ids_with_shared_batches();
            let mut due = Vec::new();
            for (id, schedule) in partitions {
                if !forked.contains(id) {
                    due.push((CompactionTrigger::Lag(i64::MIN), schedule));
                }
            }
            self.service.compact_shard(&shard, due).await;
        }
    }

    /// Also starts the task that removes the bytes of deleted records from the stores at this interval. A zero interval disables it.
    pub fn with_erasure_task(mut self, interval: Duration) -> Self {
        if !interval.is_zero() {
            self.tasks.push(tokio::spawn(erasure::run(Arc::clone(&self.service), interval)));
        }
        self
    }

    /// Also starts the task that sorts scattered segments on local disks by partition, once they have this age. A zero age disables it.
    pub fn with_reordering_task(mut self, age: Option<Duration>) -> Self {
        if age != Some(Duration::ZERO) {
            self.tasks.push(tokio::spawn(reordering::run(Arc::clone(&self.service), age)));
        }
        self
    }
}

impl Drop for Compaction {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl MaintenanceService {
    /// Waits for `log.cleaner.backoff.ms`. A change of that key also applies to the current wait.
    async fn await_compaction_backoff(&self) {
        let started_at = self.env.clock.monotonic();
        loop {
            let changed = self.local_shards.tunables_changed();
            let waited = self.env.clock.monotonic().saturating_sub(started_at);
            let remaining = self.configs.tunables().compaction_backoff.saturating_sub(waited);
            if timeout(remaining, changed).await.is_err() {
                return;
            }
        }
    }

    /// Runs compaction rounds forever, with a pause before each.
    async fn compaction_loop(self: Arc<Self>, schedules: Arc<Mutex<SchedulesByShard>>) {
        loop {
            self.await_compaction_backoff().await;
            let mut schedules = schedules.lock().await;
            *schedules = self.refresh_schedules(std::mem::take(&mut schedules));
            for (id, partitions) in schedules.iter_mut() {
                let Some(shard) = self.local_shards.shard(*id) else { continue };
                let forks = shard.view.forks_that_block_compaction(|id| partitions.contains_key(&id));
                if !forks.is_empty() {
                    self.request_separation(*id, forks).await;
                }
                let due = self.due_for_compaction(&shard, partitions).await;
                self.compact_shard(&shard, due).await;
            }
        }
    }

    fn refresh_schedules(&self, mut old: SchedulesByShard) -> SchedulesByShard {
        let (image, tunables, mut new) =
            (self.local_shards.image.load(), self.configs.tunables(), SchedulesByShard::new());
        for topic in image.topics() {
            let log = tunables.log.with(&topic.configs);
            if !log.cleanup_compact {
                continue;
            }
            for (index, partition) in (0..).zip(&topic.partitions) {
                let id = PartitionId { topic: topic.id, index };
                let view = self.local_shards.shard(partition.shard).and_then(|shard| shard.view.get(id));
                let view =
                    view.filter(|view| view.phase() == MovePhase::Serving && image.move_of(id).is_none());
                let Some(view) = view else { continue };
                let previous = old.get_mut(&partition.shard).and_then(|partitions| partitions.remove(&id));
                let schedule = CompactionSchedule::for_next_round(
                    previous,
                    view,
                    Arc::clone(topic),
                    log.clone().into_owned(),
                );
                new.entry(partition.shard).or_default().insert(id, schedule);
            }
        }
        new
    }

    /// Returns the partitions to compact now, the most urgent first. Seals the journal's active file if one of them needs that.
    async fn due_for_compaction<'a>(
        &self,
        shard: &PartitionShard,
        partitions: &'a mut BTreeMap<PartitionId, CompactionSchedule>,
    ) -> Vec<(CompactionTrigger, &'a mut CompactionSchedule)> {
        let (now_ms, mut needs_roll) = (self.env.clock.steady_ms(), false);
        for schedule in partitions.values_mut() {
            schedule.update_offsets(&shard.view, now_ms).await;
        }
        let (mut forked, mut candidates) = (None::<BTreeSet<PartitionId>>, Vec::new());
        for (id, schedule) in partitions {
            let rolls = schedule.needs_journal_roll(now_ms);
            if !rolls && schedule.due(now_ms).is_none() {
                continue;
            }
            if forked.get_or_insert_with(|| shard.view.ids_with_shared_batches()).contains(id) {
                continue;
            }
            needs_roll |= rolls;
            candidates.push(schedule);
        }
        if needs_roll && !shard.shard.checkpoint().await {
            tracing::warn!("the journal can't be sealed for compaction; trying again in the next round");
        }
        let due = candidates.into_iter().filter_map(|schedule| Some((schedule.due(now_ms)?, schedule)));
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(due, _)| *due);
        due
    }

    async fn compact_shard(
        &self,
        shard: &PartitionShard,
        due: Vec<(CompactionTrigger, &mut CompactionSchedule)>,
    ) {
        let keys_max = self.configs.tunables().compaction_memory_bytes / OFFSET_MAP_ENTRY_BYTES;
        let state @ ShardState::Serving(_) = shard.shard.state() else { return };
        // Tombstone expiry and the minimum compaction lag depend on the clock, so skip the round while the clock is not trusted.
        if !self.env.clock.may_expire() {
            return;
        }
        let (mut plans, mut planned, mut keys, mut searched_bytes) = (Vec::new(), Vec::new(), 0, 0);
        for (due, schedule) in due {
            let partition = schedule.view.id;
            let is_current = shard.view.get(partition).is_some_and(|view| Arc::ptr_eq(&view, &schedule.view));
            if !is_current || keys >= keys_max || searched_bytes >= TOMBSTONE_SEARCH_BYTES_MAX {
                continue; // left for a later round
            }
            let dirt = schedule.view.dirty_stats();
            searched_bytes += if due == CompactionTrigger::Tombstones { dirt.clean_bytes } else { 0 };
            match self.plan_compaction(shard, schedule, due, keys_max - keys).await {
                Ok(None) => {}
                Ok(Some((rules, plan, _))) if plan.is_empty() && rules.until() <= dirt.compacted => {
                    schedule.horizon_ms = rules.next_horizon_ms();
                }
                Ok(Some((rules, plan, key_count))) => {
                    keys += key_count;
                    plans.push((partition, plan));
                    planned.push((schedule, rules));
                }
                Err(error) => {
                    tracing::warn!(%partition, %error, "a partition can't be compacted; trying again in the next round");
                }
            }
        }
        if plans.is_empty() {
            return;
        }
        let (started, before) = (self.env.clock.monotonic(), shard.view.segment_metrics());
        let reached = self.rewrite_segments(shard, state, plans).await.unwrap_or_default();
        for (schedule, rules) in planned {
            let is_complete = reached.get(&schedule.view.id) == Some(&rules.until());
            schedule.horizon_ms = if is_complete { rules.next_horizon_ms() } else { i64::MIN };
        }
        if !reached.is_empty() {
            let took_ms = (self.env.clock.monotonic() - started).as_millis() as u64;
            let rewritten_bytes =
                shard.view.segment_metrics().merged_bytes.saturating_sub(before.merged_bytes);
            tracing::info!(
                partitions = reached.len(),
                keys,
                rewritten_bytes,
                took_ms,
                "partitions compacted"
            );
        }
    }

    /// Executes compaction plans that were created while the shard was in `state`. Records in the shard, and returns, the offset up to
    /// which each partition is now compacted. Returns None if the shard was reloaded or its store failed; the shard logs such failures.
    async fn rewrite_segments(
        &self,
        shard: &PartitionShard,
        state: ShardState,
        plans: Vec<(PartitionId, CompactionPlan)>,
    ) -> Option<BTreeMap<PartitionId, Offset>> {
        if shard.shard.state() != state {
            return None;
        }
        let rewrite = shard.view.compact(plans);
        shard.shard.wait_until_durable().await.ok()?;
        let mut reached = tokio::select! { biased;
            reached = rewrite => reached.ok()?,
            () = shard.shard.terminated() => return None,
        };
        // A remote store retains the old segments until a checkpoint refers to the new ones, and the next owner would use the old ones.
        if reached.is_empty() || (shard.shard.is_remote() && !shard.shard.checkpoint().await) {
            return None;
        }
        if shard.shard.state() != state {
            return None;
        }
        // If a partition is being moved, the target shard may still have copies of the records that were removed here.
        reached.retain(|(id, _)| self.local_shards.image.load().move_of(*id).is_none());
        let commands = reached.iter().map(|&(partition, until)| Command::Compacted { partition, until });
        let commands = commands.collect();
        shard.shard.submit(commands, Ack::Durable).await.ok()?;
        Some(reached.into_iter().collect())
    }

    /// Builds the offset map of a partition's uncompacted records, and plans the rewrite. Returns the rules, the plan and the number of
    /// keys in the map, or None if nothing can be compacted yet.
    async fn plan_compaction(
        &self,
        shard: &PartitionShard,
        schedule: &CompactionSchedule,
        due: CompactionTrigger,
        keys_max: usize,
    ) -> Result<Option<(Arc<Rules>, CompactionPlan, usize)>, ReadError> {
        let (view, log) = (&schedule.view, &schedule.log);
        let damaged = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
        // Read the watermarks before the transactions: a transaction that ends between the two reads then lies beyond `end`.
        let marks = view.watermarks();
        let (dirt, transactions) = (view.dirty_stats(), view.transactions());
        let end = dirt.sealed_end.min(marks.last_stable_offset);
        let end = self.cleanup_limit(Cleanup::Compaction, &schedule.topic, view.id.index, end);
        // Beyond a missing segment, compaction would make the loss look like its own work.
        let end = view.lost_offsets(0).map_or(end, |lost| end.min(lost.start));
        let now_ms = self.env.clock.steady_ms();
        let lag_cutoff_ms = now_ms.saturating_sub(log.compaction_lag_min_ms);
        let mut offset_map = KeyOffsetMap::new([self.env.entropy.u64(), self.env.entropy.u64()], keys_max);
        let mut offset = dirt.compacted.max(marks.log_start);
        // A pass for expired tombstones reads no new keys. That would set new delete horizons, and each of them would cause another pass.
        'reading: while offset < end && due != CompactionTrigger::Tombstones {
            let fetched = shard
                .view
                .read(view, offset, ReadLimits { end, ..ReadLimits::from(READ_CHUNK_BYTES) }, true)
                .await?;
            if fetched.bytes == 0 {
                break;
            }
            let bytes = Bytes::from(fetched.pieces.concat());
            for batch in batches(&bytes) {
                let batch = batch.and_then(|raw| validate(raw, &Limits::broker())).map_err(damaged)?;
                let is_young = log.compaction_lag_min_ms > 0 && batch.header().max_timestamp > lag_cutoff_ms;
                // An export can stop inside a batch.
                let is_held = batch.header().next_offset() > end;
                if is_young
                    || is_held
                    || !busy(|| offset_map.add_batch(&batch, &transactions)).map_err(damaged)?
                {
                    break 'reading;
                }
                offset = batch.header().next_offset();
            }
        }
        if offset <= dirt.compacted && !schedule.has_expired_tombstones(now_ms) {
            return Ok(None);
        }
        let keys = offset_map.keys();
        let rules = Arc::new(Rules::new(offset_map, &transactions, offset, now_ms, log.delete_retention_ms));
        let plan = shard.view.plan_compaction(view, Arc::clone(&rules)).await?;
        Ok(Some((rules, plan, keys)))
    }
}
