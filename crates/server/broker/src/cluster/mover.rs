//! Moves partitions to the shards where the storage class of their topic wants them. One task begins the moves and takes up those
//! that were under way when the broker ended; `mover/partition.rs` moves one partition.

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

use self::{error::MoveError, partition::move_partition, throttles::Throttles};
use crate::LocalShards;

/// Partitions that are copied at the same time.
const AT_ONCE: usize = 16;

/// The delay before a failed move is retried.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));

/// The task's handle; dropping it ends the task.
pub(crate) struct Mover {
    wake: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Mover {
    /// Starts the task. It calls `settled` whenever a partition has moved, so that its old shard forgets it.
    pub(crate) fn start(local_shards: LocalShards, env: Env, settled: Arc<Notify>, controller: BrokerId) -> Self {
        let wake = Arc::new(Notify::new());
        let mover = Running {
            throttles: Arc::new(Throttles::new(local_shards.clone(), Arc::clone(&env.clock), controller)),
            local_shards,
            env,
            settled,
            under_way: BTreeSet::new(),
            failed: BTreeSet::new(),
            topics: BTreeMap::new(),
            lines: LogLimit::once_per_minute(),
        };
        let task = tokio::spawn(mover.run(Arc::clone(&wake)));
        Self { wake, task }
    }

    /// There may be something to move.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }
}

impl Drop for Mover {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Has the cluster say which partitions move where. Whether any place changed.
pub(crate) async fn place(cluster: &Shard<Cluster>, image: &Image<Cluster>) -> Result<bool, ShardError> {
    let mut any = false;
    loop {
        let Some(topic) = image.load().misplaced().next() else { return Ok(any) };
        any = true;
        cluster.ready().await.map_err(|_| ShardError::NotServing)?;
        if cluster.ask(Command::PlacePartitions(topic)).await? != Reply::Done {
            // The disk is full.
            return Err(ShardError::Busy);
        }
    }
}

type Moved = (PartitionId, Result<u64, MoveError>);

/// What the log says of a topic when all its partitions have moved.
struct Progress {
    began: Duration,
    partitions: usize,
    bytes: u64,
}

struct Running {
    local_shards: LocalShards,
    throttles: Arc<Throttles>,
    env: Env,
    settled: Arc<Notify>,
    under_way: BTreeSet<PartitionId>,
    /// Moves that wait for another try.
    failed: BTreeSet<PartitionId>,
    topics: BTreeMap<TopicId, Progress>,
    lines: LogLimit,
}

impl Running {
    async fn run(mut self, wake: Arc<Notify>) {
        let mut moves: FuturesUnordered<BoxFuture<'static, Moved>> = FuturesUnordered::new();
        // It outlasts wake-ups, which may come more often.
        let mut retry = pin!(Fuse::terminated());
        loop {
            let placed = match self.local_shards.cluster() {
                Ok(cluster) => place(&cluster, &self.local_shards.image).await,
                Err(error) => Err(error),
            };
            if placed == Ok(true) {
                // Moves that were given up leave something to do.
                self.settled.notify_one();
            }
            self.begin(&mut moves);
            if placed.is_ok() && self.failed.is_empty() {
                retry.set(Fuse::terminated());
            } else if retry.is_terminated() {
                retry.set(tokio::time::sleep(BACKOFF.initial()).fuse());
            }
            tokio::select! { biased;
                Some((id, result)) = moves.next(), if !moves.is_empty() => self.done(id, result),
                () = &mut retry => self.failed.clear(),
                () = wake.notified() => {}
            }
        }
    }

    fn begin(&mut self, moves: &mut FuturesUnordered<BoxFuture<'static, Moved>>) {
        let image = self.local_shards.image.load();
        for (id, _) in image.moves() {
            if moves.len() >= AT_ONCE {
                break;
            }
            if self.failed.contains(&id) || self.under_way.contains(&id) {
                continue;
            }
            self.announce(&image, id.topic);
            self.under_way.insert(id);
            let (parts, env, throttles) = (self.local_shards.clone(), self.env.clone(), Arc::clone(&self.throttles));
            moves.push(async move { (id, move_partition(&parts, &env, &throttles, id).await) }.boxed());
        }
    }

    fn announce(&mut self, image: &Cluster, id: TopicId) {
        let began = self.env.clock.monotonic();
        self.topics.entry(id).or_insert_with(|| {
            if let Some(topic) = image.topic(id) {
                let partitions = image.moves().filter(|(partition, _)| partition.topic == id).count();
                tracing::info!(topic = %topic.name, class = topic.class.name(), partitions, "topic moves");
            }
            Progress { began, partitions: 0, bytes: 0 }
        });
    }

    fn done(&mut self, id: PartitionId, result: Result<u64, MoveError>) {
        self.under_way.remove(&id);
        let image = self.local_shards.image.load();
        let name = image.topic(id.topic).map(|topic| topic.name.as_str());
        match result {
            Ok(bytes) => {
                self.settled.notify_one();
                if let Some(progress) = self.topics.get_mut(&id.topic) {
                    progress.bytes += bytes;
                    progress.partitions += 1;
                }
            }
            Err(MoveError::GivenUp) => {}
            Err(error) => {
                self.failed.insert(id);
                if self.lines.allows(self.env.clock.monotonic()) {
                    let partition = id.index;
                    tracing::warn!(topic = name, partition, %error, "a partition can't move; trying again");
                }
            }
        }
        let of_topic = |partition: PartitionId| partition.topic == id.topic;
        if image.moves().any(|(partition, _)| of_topic(partition))
            || self.under_way.iter().any(|partition| of_topic(*partition))
        {
            return;
        }
        if let Some(Progress { began, partitions, bytes }) = self.topics.remove(&id.topic)
            && partitions > 0
        {
            let took_ms = self.env.clock.monotonic().saturating_sub(began).as_millis() as u64;
            tracing::info!(topic = name, partitions, bytes, took_ms, "topic moved");
        }
    }
}
