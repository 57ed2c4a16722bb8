//! Moves partitions to the shards that their topic's storage class requires. One task starts new moves, and resumes those that were in
//! progress when the previous controller stopped. `mover/partition.rs` moves one partition.

mod error;
mod partition;
mod site;
mod throttles;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Fuse, FusedFuture as _},
    stream::FuturesUnordered,
};
use klamm_cluster::{Cluster, Command, Reply};
use klamm_env::{Backoff, Env, LogLimit};
use klamm_model::{BrokerId, PartitionId, TopicId};
use klamm_shard::{Image, Shard, ShardError};
use tokio::{sync::Notify, task::JoinHandle};

use self::{error::MoveError, partition::move_partition, throttles::MoveThrottles};
use crate::LocalShards;

/// The maximum number of partitions that are copied at the same time.
const CONCURRENT_MOVES_MAX: usize = 16;
/// A small broker copies one partition for each this many bytes of its memory for state. Each copy holds its chunk twice.
const STATE_BYTES_PER_MOVE: usize = 64 << 20;

/// The delay before a failed move is retried.
const MOVE_RETRY_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));

/// The handle of the mover's task. Dropping it aborts the task.
pub(crate) struct Mover {
    wake: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Mover {
    /// Starts the task. It notifies `outbox_waker` whenever a partition has moved, so that the outbox drops the partition from its old
    /// shard.
    pub(crate) fn start(
        local_shards: LocalShards,
        env: Env,
        outbox_waker: Arc<Notify>,
        controller: BrokerId,
    ) -> Self {
        let wake = Arc::new(Notify::new());
        let mover = MoverTask {
            throttles: Arc::new(MoveThrottles::new(local_shards.clone(), Arc::clone(&env.clock), controller)),
            local_shards,
            env,
            outbox_waker,
            in_progress: BTreeSet::new(),
            failed: BTreeSet::new(),
            topics: BTreeMap::new(),
            log_limit: LogLimit::once_per_minute(),
        };
        let task = tokio::spawn(mover.run(Arc::clone(&wake)));
        Self { wake, task }
    }

    /// Wakes the task to check for partitions to move.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }
}

impl Drop for Mover {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The most topics that one write places.
const TOPICS_PER_PLACEMENT_MAX: usize = 512;

/// Makes shard 0 choose target shards for all misplaced partitions. Returns whether any topic was misplaced.
pub(crate) async fn choose_move_targets(
    cluster: &Shard<Cluster>,
    image: &Image<Cluster>,
) -> Result<bool, ShardError> {
    let mut placed_any = false;
    loop {
        let commands: Vec<_> =
            image.load().misplaced().take(TOPICS_PER_PLACEMENT_MAX).map(Command::PlacePartitions).collect();
        if commands.is_empty() {
            return Ok(placed_any);
        }
        placed_any = true;
        cluster.ready().await.map_err(|_| ShardError::NotServing)?;
        if cluster
            .submit(commands, klamm_shard::Ack::Durable)
            .await?
            .iter()
            .any(|reply| *reply != Reply::Done)
        {
            // The disk is full.
            return Err(ShardError::Busy);
        }
    }
}

type MoveOutcome = (PartitionId, Result<u64, MoveError>);

/// The totals of a topic's move, which are logged once all its partitions have moved.
struct TopicMoveTotals {
    started_at: Duration,
    partitions: usize,
    bytes: u64,
}

struct MoverTask {
    local_shards: LocalShards,
    throttles: Arc<MoveThrottles>,
    env: Env,
    outbox_waker: Arc<Notify>,
    in_progress: BTreeSet<PartitionId>,
    /// Partitions whose move failed, and is retried after the backoff.
    failed: BTreeSet<PartitionId>,
    topics: BTreeMap<TopicId, TopicMoveTotals>,
    log_limit: LogLimit,
}

impl MoverTask {
    async fn run(mut self, wake: Arc<Notify>) {
        let mut moves: FuturesUnordered<BoxFuture<'static, MoveOutcome>> = FuturesUnordered::new();
        // The timer persists across loop iterations, so that frequent wake-ups don't postpone the retry.
        let mut retry = pin!(Fuse::terminated());
        loop {
            let placed = match self.local_shards.cluster() {
                Ok(cluster) => choose_move_targets(&cluster, &self.local_shards.image).await,
                Err(error) => Err(error),
            };
            if placed == Ok(true) {
                // Canceled moves leave effects for the outbox to deliver.
                self.outbox_waker.notify_one();
            }
            self.start_moves(&mut moves);
            if placed.is_ok() && self.failed.is_empty() {
                retry.set(Fuse::terminated());
            } else if retry.is_terminated() {
                retry.set(tokio::time::sleep(MOVE_RETRY_BACKOFF.initial()).fuse());
            }
            tokio::select! { biased;
                Some((id, result)) = moves.next(), if !moves.is_empty() => self.finish_move(id, result),
                () = &mut retry => self.failed.clear(),
                () = wake.notified() => {}
            }
        }
    }

    fn start_moves(&mut self, moves: &mut FuturesUnordered<BoxFuture<'static, MoveOutcome>>) {
        let image = self.local_shards.image.load();
        let moves_max =
            (self.local_shards.ledger().memory.limit() / STATE_BYTES_PER_MOVE).clamp(2, CONCURRENT_MOVES_MAX);
        for (id, _) in image.moves() {
            if moves.len() >= moves_max {
                break;
            }
            if self.failed.contains(&id) || self.in_progress.contains(&id) {
                continue;
            }
            self.track_topic(&image, id.topic);
            self.in_progress.insert(id);
            let (local_shards, env, throttles) =
                (self.local_shards.clone(), self.env.clone(), Arc::clone(&self.throttles));
            moves
                .push(async move { (id, move_partition(&local_shards, &env, &throttles, id).await) }.boxed());
        }
    }

    fn track_topic(&mut self, image: &Cluster, id: TopicId) {
        let started_at = self.env.clock.monotonic();
        self.topics.entry(id).or_insert_with(|| {
            if let Some(topic) = image.topic(id) {
                let partitions = image.moves().filter(|(partition, _)| partition.topic == id).count();
                tracing::info!(topic = %topic.name, class = topic.class.name(), partitions, "topic moves");
            }
            TopicMoveTotals { started_at, partitions: 0, bytes: 0 }
        });
    }

    fn finish_move(&mut self, id: PartitionId, result: Result<u64, MoveError>) {
        self.in_progress.remove(&id);
        let image = self.local_shards.image.load();
        let name = image.topic(id.topic).map(|topic| topic.name.as_str());
        match result {
            Ok(bytes) => {
                self.outbox_waker.notify_one();
                if let Some(progress) = self.topics.get_mut(&id.topic) {
                    progress.bytes += bytes;
                    progress.partitions += 1;
                }
            }
            Err(MoveError::Aborted) => {}
            Err(error) => {
                self.failed.insert(id);
                if self.log_limit.allows(self.env.clock.monotonic()) {
                    let partition = id.index;
                    tracing::warn!(topic = name, partition, %error, "a partition can't move; trying again");
                }
            }
        }
        let of_topic = |partition: PartitionId| partition.topic == id.topic;
        if image.moves().any(|(partition, _)| of_topic(partition))
            || self.in_progress.iter().any(|partition| of_topic(*partition))
        {
            return;
        }
        if let Some(TopicMoveTotals { started_at, partitions, bytes }) = self.topics.remove(&id.topic)
            && partitions > 0
        {
            let took_ms = self.env.clock.monotonic().saturating_sub(started_at).as_millis() as u64;
            tracing::info!(topic = name, partitions, bytes, took_ms, "topic moved");
        }
    }
}
