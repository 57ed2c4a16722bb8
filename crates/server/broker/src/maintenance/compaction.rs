//! Compacts topics with `cleanup.policy=compact`. At each interval, `schedule` finds the partitions that are due. Their new keys are
//! learned, and then the shard rewrites their segments. The rules are in [`Rules`]. `erasure` removes what was deleted in other ways.

mod erasure;
mod schedule;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_env::busy;
use klamm_model::{Offset, PartitionId, ShardId};
use klamm_partition::{Command, Compaction as Rules, LastOffsets, Phase};
use klamm_records::{Limits, batches, validate};
use klamm_shard::{Ack, CompactionPlan, ReadError, Room, ShardState};
use tokio::{sync::Mutex, task::JoinHandle};

use self::schedule::{Due, Schedule};
use crate::{Broker, PartitionShard};

/// What a key takes in memory while its partition is compacted, in bytes, with the room that a table keeps free.
const KEY_BYTES: usize = 48;
/// Read at once to learn keys.
const PIECE_BYTES: usize = 1 << 20;
/// A round begins no further search for tombstones in a shard once it has read so many bytes for that.
const SEARCH_BYTES_MAX: u64 = 256 << 20;

/// The compacted partitions that this broker serves.
type Schedules = BTreeMap<ShardId, BTreeMap<PartitionId, Schedule>>;

/// The tasks. Dropping this ends them.
pub struct Compaction {
    broker: Arc<Broker>,
    /// Locked for a whole round: two must not rewrite the same segments.
    schedules: Arc<Mutex<Schedules>>,
    keys_max: usize,
    tasks: Vec<JoinHandle<()>>,
}

impl Compaction {
    /// Starts the task. It rests for `interval` after each round, and uses `memory_bytes` for keys.
    pub fn start(broker: Arc<Broker>, interval: Duration, memory_bytes: usize) -> Self {
        let (schedules, keys_max) = (Arc::default(), memory_bytes / KEY_BYTES);
        let rounds = Arc::clone(&broker).compact_always(interval, Arc::clone(&schedules), keys_max);
        Self { broker, schedules, keys_max, tasks: vec![tokio::spawn(rounds)] }
    }

    /// Runs a round over all compacted partitions, due or not, with their newest records. `min.compaction.lag.ms` still holds.
    pub async fn run_now(&self) {
        let mut schedules = self.schedules.lock().await;
        *schedules = self.broker.refresh_schedules(std::mem::take(&mut schedules));
        for (id, partitions) in schedules.iter_mut() {
            let Some(shard) = self.broker.local_shards.shard(*id) else { continue };
            if !shard.shard.checkpoint().await {
                tracing::warn!("the journal can't be sealed, so its newest records are not compacted");
            }
            let forked = shard.view.forked();
            let mut due = Vec::new();
            for (id, schedule) in partitions {
                if forked.contains(id) {
                    schedule.report_fork();
                } else {
                    due.push((Due::Lag(i64::MIN), schedule));
                }
            }
            self.broker.compact_shard(&shard, due, self.keys_max).await;
        }
    }

    /// Also removes the bytes of deleted records from the stores at this interval; never if it is zero.
    pub fn erase_every(mut self, interval: Duration) -> Self {
        if !interval.is_zero() {
            self.tasks.push(tokio::spawn(erasure::run(Arc::clone(&self.broker), interval)));
        }
        self
    }
}

impl Drop for Compaction {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl Broker {
    /// At most `keys_max` keys are in memory.
    async fn compact_always(
        self: Arc<Self>,
        interval: Duration,
        schedules: Arc<Mutex<Schedules>>,
        keys_max: usize,
    ) {
        loop {
            tokio::time::sleep(interval).await;
            let mut schedules = schedules.lock().await;
            *schedules = self.refresh_schedules(std::mem::take(&mut schedules));
            for (id, partitions) in schedules.iter_mut() {
                let Some(shard) = self.local_shards.shard(*id) else { continue };
                let due = self.due_for_compaction(&shard, partitions).await;
                self.compact_shard(&shard, due, keys_max).await;
            }
        }
    }

    fn refresh_schedules(&self, mut old: Schedules) -> Schedules {
        let (image, tunables, mut new) = (self.local_shards.image.load(), self.tunables(), Schedules::new());
        for topic in image.topics() {
            let log = tunables.log.with(&topic.configs);
            if !log.cleanup_compact {
                continue;
            }
            for (index, partition) in (0..).zip(&topic.partitions) {
                let id = PartitionId { topic: topic.id, index };
                let view = self.local_shards.shard(partition.shard).and_then(|shard| shard.view.get(id));
                let view = view.filter(|view| view.phase() == Phase::Serving && image.move_of(id).is_none());
                let Some(view) = view else { continue };
                let known = old.get_mut(&partition.shard).and_then(|partitions| partitions.remove(&id));
                let schedule = Schedule::renew(known, view, Arc::clone(topic), log.clone().into_owned());
                new.entry(partition.shard).or_default().insert(id, schedule);
            }
        }
        new
    }

    /// The partitions to compact now, the most urgent first. Seals the journal's active file if one of them needs that.
    async fn due_for_compaction<'a>(
        &self,
        shard: &PartitionShard,
        partitions: &'a mut BTreeMap<PartitionId, Schedule>,
    ) -> Vec<(Due, &'a mut Schedule)> {
        let (now_ms, mut needs_roll) = (self.env.clock.steady_ms(), false);
        for schedule in partitions.values_mut() {
            schedule.observe(&shard.view, now_ms).await;
        }
        let (mut forked, mut candidates) = (None::<BTreeSet<PartitionId>>, Vec::new());
        for (id, schedule) in partitions {
            let rolls = schedule.needs_roll(now_ms);
            if !rolls && schedule.due(now_ms).is_none() {
                continue;
            }
            if forked.get_or_insert_with(|| shard.view.forked()).contains(id) {
                schedule.report_fork();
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

    async fn compact_shard(&self, shard: &PartitionShard, due: Vec<(Due, &mut Schedule)>, keys_max: usize) {
        let state @ ShardState::Serving(_) = shard.shard.state() else { return };
        // Tombstones and the minimum lag expire by the clock.
        if !self.env.clock.may_expire() {
            return;
        }
        let (mut plans, mut planned, mut keys, mut searched_bytes) = (Vec::new(), Vec::new(), 0, 0);
        for (due, schedule) in due {
            let partition = schedule.view.id;
            let is_current = shard.view.get(partition).is_some_and(|view| Arc::ptr_eq(&view, &schedule.view));
            if !is_current || keys >= keys_max || searched_bytes >= SEARCH_BYTES_MAX {
                continue; // another round
            }
            let dirt = schedule.view.dirt();
            searched_bytes += if due == Due::Tombstones { dirt.clean_bytes } else { 0 };
            match self.plan_compaction(shard, schedule, due, keys_max - keys).await {
                Ok(None) => {}
                Ok(Some((rules, plan, _))) if plan.is_empty() && rules.until() <= dirt.compacted => {
                    schedule.horizon_ms = rules.next_horizon_ms();
                }
                Ok(Some((rules, plan, learned))) => {
                    keys += learned;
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
        let (began, before) = (self.env.clock.monotonic(), shard.view.figures());
        let reached = self.rewrite_segments(shard, state, plans).await.unwrap_or_default();
        for (schedule, rules) in planned {
            let is_complete = reached.get(&schedule.view.id) == Some(&rules.until());
            schedule.horizon_ms = if is_complete { rules.next_horizon_ms() } else { i64::MIN };
        }
        if !reached.is_empty() {
            let took_ms = (self.env.clock.monotonic() - began).as_millis() as u64;
            let rewritten_bytes = shard.view.figures().merged_bytes.saturating_sub(before.merged_bytes);
            tracing::info!(
                partitions = reached.len(),
                keys,
                rewritten_bytes,
                took_ms,
                "partitions compacted"
            );
        }
    }

    /// Carries out plans that were made while the shard was in `state`. Records and returns up to where each partition is compacted.
    /// None if the shard was loaded again or its store failed, which it logs.
    async fn rewrite_segments(
        &self,
        shard: &PartitionShard,
        state: ShardState,
        plans: Vec<(PartitionId, CompactionPlan)>,
    ) -> Option<BTreeMap<PartitionId, Offset>> {
        if shard.shard.state() != state {
            return None;
        }
        let walk = shard.view.compact(plans);
        shard.shard.settled().await.ok()?;
        let mut reached = tokio::select! { biased;
            reached = walk => reached.ok()?,
            () = shard.shard.ended() => return None,
        };
        // Until a checkpoint names the new segments, a remote store keeps the old ones, and the next owner would use them.
        if reached.is_empty() || (shard.shard.is_remote() && !shard.shard.checkpoint().await) {
            return None;
        }
        if shard.shard.state() != state {
            return None;
        }
        // A partition that moves may have copies of what is gone here.
        reached.retain(|(id, _)| self.local_shards.image.load().move_of(*id).is_none());
        let commands = reached.iter().map(|&(partition, until)| Command::Compacted { partition, until });
        let commands = commands.collect();
        shard.shard.submit(commands, Ack::Durable).await.ok()?;
        Some(reached.into_iter().collect())
    }

    /// Learns the keys that are new in a partition, and returns their number, too. None if nothing can be compacted yet.
    async fn plan_compaction(
        &self,
        shard: &PartitionShard,
        schedule: &Schedule,
        due: Due,
        keys_max: usize,
    ) -> Result<Option<(Arc<Rules>, CompactionPlan, usize)>, ReadError> {
        let (view, log) = (&schedule.view, &schedule.log);
        let damaged = |error: klamm_records::BatchError| ReadError::Storage(error.to_string());
        // In this order: what ends meanwhile lies behind the end.
        let marks = view.watermarks();
        let (dirt, transactions) = (view.dirt(), view.transactions());
        let end = dirt.sealed_end.min(marks.last_stable_offset);
        let now_ms = self.env.clock.steady_ms();
        let young_ms = now_ms.saturating_sub(log.compaction_lag_min_ms);
        let mut last = LastOffsets::new([self.env.entropy.u64(), self.env.entropy.u64()], keys_max);
        let mut at = dirt.compacted.max(marks.log_start);
        // A pass for expired tombstones learns nothing: it would set new horizons, and each of them would cause another pass.
        'reading: while at < end && due != Due::Tombstones {
            let fetched = shard.view.read(view, at, Room { end, ..Room::from(PIECE_BYTES) }, true).await?;
            if fetched.bytes == 0 {
                break;
            }
            let bytes = Bytes::from(fetched.pieces.concat());
            for batch in batches(&bytes) {
                let batch = batch.and_then(|raw| validate(raw, &Limits::broker())).map_err(damaged)?;
                let is_young = log.compaction_lag_min_ms > 0 && batch.header().max_timestamp > young_ms;
                if is_young || !busy(|| last.add_batch(&batch, &transactions)).map_err(damaged)? {
                    break 'reading;
                }
                at = batch.header().next_offset();
            }
        }
        if at <= dirt.compacted && !schedule.has_expired_tombstones(now_ms) {
            return Ok(None);
        }
        let keys = last.keys();
        let rules = Arc::new(Rules::new(last, &transactions, at, now_ms, log.delete_retention_ms));
        let plan = shard.view.plan_compaction(view, Arc::clone(&rules)).await?;
        Ok(Some((rules, plan, keys)))
    }
}
