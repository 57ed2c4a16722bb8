//! Delivers the cluster's effects to other shards. Each effect is delivered at least once, and a shard gets the
//! effects of one topic in order. A record in the cluster's journal then marks the effect as done. Effects are
//! idempotent, so a crash between delivery and that record repeats the effect without harm.
//!
//! One task delivers the effects and retries those that failed. A request that caused an effect waits for it here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::join_all};
use klamm_cluster::{Cluster, Command, Effect, EffectKind, OFFSETS_PER_RESERVATION, Reply, Topic};
use klamm_env::{Backoff, Clock, LogLimit, watch};
use klamm_model::{Bug, Epoch, Offset, PartitionId, ProducerId, ShardId, StorageClass, TopicId, planted};
use klamm_partition::Command as PartitionCommand;
use klamm_protocol::ErrorCode;
use klamm_shard::{Ack, ShardError, ShardState};
use tokio::{sync::Notify, task::JoinHandle};

use crate::{
    ControllerService, LocalShards,
    cluster::effects::{EffectError, check_not_full, create_partition_commands},
    concurrent::Concurrent,
    produce::producer_ids::ProducerIds,
    request::errors,
};

/// The maximum time that a request waits for the effects that it caused. It outlasts a failover, and ends before clients give up at 30 s.
const EFFECT_WAIT_MAX: Duration = Duration::from_secs(20);

/// The most effects that are being delivered to one shard.
const WAVE_EFFECTS_MAX: usize = 256;
/// The timeout of one delivery. After it, newer effects for other shards get their turn, and this one is retried later.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(4);
const _: () = assert!(
    2 * DELIVERY_TIMEOUT.as_secs() < EFFECT_WAIT_MAX.as_secs(),
    "one stuck shard must not make requests for other shards time out"
);

/// The delay before a failed effect is retried.
const DELIVERY_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));
/// The shorter retry delay that applies while an effect waits for its shard to get an owner.
const NO_OWNER_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(50));

/// Whether an effect only frees space in a homed shard whose brokers are down. That may last for days, so nothing waits for it.
fn is_deferrable_cleanup(image: &Cluster, effect: &Effect) -> bool {
    // A late `Forget` is safe: a partition that has since moved back to the shard rejects it by its move number.
    let frees_space = matches!(effect.kind, EffectKind::DropTopic | EffectKind::DropPartitions(_));
    frees_space && effect.shard.is_homed() && image.lacks_quorum(effect.shard)
}

/// The reason why [`ControllerService::change_topic`] has no reply.
#[derive(Debug, PartialEq)]
pub(crate) enum TopicChangeError {
    /// A limit has refused the change, with this error for the client.
    Refused((ErrorCode, String)),
    /// The change may have been made.
    Shard(ShardError),
}

impl TopicChangeError {
    /// Returns the error for the client. `doubt` says what may have happened.
    pub(crate) fn or_timed_out(self, doubt: &str) -> (ErrorCode, String) {
        match self {
            Self::Refused(refusal) => refusal,
            Self::Shard(_) => errors::timed_out(doubt),
        }
    }
}

/// The handle of the outbox's task. Dropping it aborts the task.
pub(crate) struct Outbox {
    wake: Arc<Notify>,
    progress: watch::Receiver<DeliveryProgress>,
    task: JoinHandle<()>,
}

/// The delivery state of effects, by sequence number.
#[derive(Debug, Default)]
struct DeliveryProgress {
    rounds: u64,
    /// All effects up to and including this sequence number have been tried.
    tried_up_to: Option<u64>,
    /// The effects whose last attempt failed. They are retried.
    failed: BTreeSet<u64>,
    /// The effects that wait because their shard is slow, or is being transferred to another broker.
    waiting: BTreeSet<u64>,
}

/// The outcome of one attempt to deliver an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DeliveryOutcome {
    Delivered,
    Failed,
    Waiting,
}

impl DeliveryProgress {
    fn is_delivered(&self, sequence: u64) -> bool {
        let is_pending = self.failed.contains(&sequence) || self.waiting.contains(&sequence);
        self.tried_up_to.is_some_and(|last| sequence <= last) && !is_pending
    }

    fn record_attempt(&mut self, sequence: u64, outcome: DeliveryOutcome) {
        self.tried_up_to = self.tried_up_to.max(Some(sequence));
        self.failed.remove(&sequence);
        self.waiting.remove(&sequence);
        match outcome {
            DeliveryOutcome::Delivered => {}
            DeliveryOutcome::Failed => drop(self.failed.insert(sequence)),
            DeliveryOutcome::Waiting => drop(self.waiting.insert(sequence)),
        }
    }
}

impl Outbox {
    /// Starts the task. Returns once each pending effect has been tried once.
    pub(crate) async fn start(
        local_shards: LocalShards,
        producer_ids: Arc<ProducerIds>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let (progress_sender, progress) = watch::channel(DeliveryProgress::default());
        let wake = Arc::new(Notify::new());
        let next_producer_id_at_start = local_shards.image.load().next_producer_id();
        let worker = OutboxWorker {
            local_shards,
            producer_ids,
            next_producer_id_at_start,
            revived: BTreeMap::new(),
            progress: progress_sender,
            clock,
            log_limit: LogLimit::once_per_minute(),
        };
        let task = tokio::spawn(worker.run(Arc::clone(&wake)));
        let mut outbox = Self { wake, progress, task };
        // This can't fail, because the task stops only when this handle is dropped.
        let _ = outbox.progress.wait_for(|progress| progress.rounds > 0).await;
        outbox
    }

    /// Returns the notifier that wakes the task, for effects that no request waits for.
    pub(crate) fn waker(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Waits until a topic's pending effects in this image are delivered. Fails as soon as an attempt to deliver one of them fails, or
    /// after `EFFECT_WAIT_MAX`.
    async fn await_delivery(&self, image: &Cluster, topic: TopicId) -> Result<(), ShardError> {
        let of_topic = image
            .outbox()
            .filter(|(_, effect)| effect.topic == topic && !is_deferrable_cleanup(image, effect));
        let sequences: BTreeSet<u64> = of_topic.map(|(sequence, _)| sequence).collect();
        self.wake.notify_one();
        let mut progress = self.progress.clone();
        let attempted = progress.wait_for(|progress| {
            let failed = sequences.iter().any(|sequence| progress.failed.contains(sequence));
            failed || sequences.iter().all(|sequence| progress.is_delivered(*sequence))
        });
        match tokio::time::timeout(EFFECT_WAIT_MAX, attempted).await {
            Ok(Ok(progress)) if progress.failed.is_disjoint(&sequences) => Ok(()),
            Ok(_) | Err(_) => Err(ShardError::NotServing),
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task that delivers effects.
///
/// Invariant: an in-memory topic that is older than this process gets no effect until it is revived (recreated in its restarted shard), so
/// that its partitions never reuse offsets.
struct OutboxWorker {
    local_shards: LocalShards,
    producer_ids: Arc<ProducerIds>,
    /// Producer ids below this one were allocated before this process started.
    next_producer_id_at_start: ProducerId,
    /// For each in-memory shard, the epoch in which its topics were last revived.
    revived: BTreeMap<ShardId, Epoch>,
    progress: watch::Sender<DeliveryProgress>,
    clock: Arc<dyn Clock>,
    /// Rate-limits warnings about slow shards, and about in-memory topics that can't be revived.
    log_limit: LogLimit,
}

impl OutboxWorker {
    async fn run(mut self, wake: Arc<Notify>) {
        loop {
            let is_done = self.deliver_pending().await;
            self.progress.send_modify(|progress| progress.rounds += 1);
            let retry = async {
                match is_done {
                    true => std::future::pending().await,
                    false if self.progress.borrow().waiting.is_empty() => {
                        tokio::time::sleep(DELIVERY_BACKOFF.initial()).await
                    }
                    false => tokio::time::sleep(NO_OWNER_BACKOFF.initial()).await,
                }
            };
            tokio::select! { biased;
                () = wake.notified() => {}
                () = retry => {}
            }
        }
    }

    /// Tries to deliver every pending effect in the image. Returns true if nothing is left to retry.
    async fn deliver_pending(&mut self) -> bool {
        let revived = self.recreate_in_memory_partitions().await;
        if let Err(error) = &revived
            && self.log_limit.allows(self.clock.monotonic())
        {
            tracing::warn!(%error, "topics in memory are not served yet; trying again");
        }
        let image = self.local_shards.image.load();
        let (mut by_shard, mut outcomes) = (BTreeMap::<ShardId, Vec<_>>::new(), Vec::new());
        for (sequence, effect) in image.outbox() {
            let progress = self.progress.borrow();
            if progress.is_delivered(sequence) {
                continue;
            }
            if is_deferrable_cleanup(&image, effect) {
                outcomes.push((sequence, DeliveryOutcome::Failed));
                continue;
            }
            by_shard.entry(effect.shard).or_default().push((sequence, &**effect));
            // Shards progress independently, so an effect must not count as delivered because a later one was tried.
            outcomes.extend(
                (progress.tried_up_to < Some(sequence)).then_some((sequence, DeliveryOutcome::Waiting)),
            );
        }
        self.record_attempts(&outcomes);
        let deliveries: Vec<_> =
            by_shard.values().map(|effects| self.deliver_to_shard(&image, effects)).collect();
        join_all(deliveries).await;
        let (delivered, undelivered): (Vec<_>, Vec<_>) = image
            .outbox()
            .map(|(sequence, _)| sequence)
            .partition(|sequence| self.progress.borrow().is_delivered(*sequence));
        let done: Vec<_> = delivered.into_iter().map(|sequence| Command::EffectDone { sequence }).collect();
        if !done.is_empty() {
            // Don't wait for the `EffectDone` records, because their effects are already delivered. If the write fails, a later round
            // submits them again.
            if let Ok(cluster) = self.local_shards.cluster() {
                tokio::spawn(async move { cluster.submit(done, Ack::Durable).await });
            }
        }
        undelivered.is_empty() && revived.is_ok()
    }

    fn record_attempts(&self, outcomes: &[(u64, DeliveryOutcome)]) {
        self.progress.send_modify(|progress| {
            outcomes.iter().for_each(|(sequence, outcome)| progress.record_attempt(*sequence, *outcome));
        });
    }

    /// Delivers one shard's effects in waves. The effects of a wave have no topic in common, so they can share a write.
    async fn deliver_to_shard(&self, image: &Cluster, mut effects: &[(u64, &Effect)]) {
        // An effect behind an undelivered one of its topic has that one's outcome.
        let (mut blocked, mut is_stuck) = (BTreeMap::<TopicId, DeliveryOutcome>::new(), false);
        while !effects.is_empty() {
            let mut topics = BTreeSet::new();
            let is_independent =
                |(_, effect): &&(u64, &Effect)| effect.topics().all(|topic| topics.insert(topic));
            let count = effects.iter().take(WAVE_EFFECTS_MAX).take_while(is_independent).count().max(1);
            let (wave, rest) = effects.split_at(count);
            let mut attempts = Vec::with_capacity(count);
            for &(sequence, effect) in wave {
                let inherited = effect.topics().filter_map(|topic| blocked.get(&topic).copied()).min();
                let skipped = inherited.or(is_stuck.then_some(DeliveryOutcome::Waiting));
                attempts.push(async move {
                    match skipped {
                        Some(outcome) => (outcome, false),
                        None => Box::pin(self.attempt(image, sequence, effect)).await,
                    }
                });
            }
            let mut outcomes = Vec::with_capacity(count);
            for (&(sequence, effect), (outcome, is_slow)) in wave.iter().zip(join_all(attempts).await) {
                if outcome != DeliveryOutcome::Delivered {
                    blocked.extend(effect.topics().map(|topic| (topic, outcome)));
                }
                is_stuck |= is_slow;
                outcomes.push((sequence, outcome));
            }
            self.record_attempts(&outcomes);
            effects = rest;
        }
    }

    /// Tries to deliver one effect. Returns its outcome, and whether its shard was too slow.
    async fn attempt(&self, image: &Cluster, sequence: u64, effect: &Effect) -> (DeliveryOutcome, bool) {
        let delivery = tokio::time::timeout(DELIVERY_TIMEOUT, self.deliver(image, sequence, effect)).await;
        let Err(error) = delivery.unwrap_or(Err(EffectError::TimedOut)) else {
            return (DeliveryOutcome::Delivered, false);
        };
        let is_slow = matches!(error, EffectError::TimedOut);
        let is_waiting = is_slow || self.local_shards.peers().is_some() && error.is_transient();
        // Log only the first failure. The delivery is retried indefinitely.
        let is_first = !is_waiting && !self.progress.borrow().failed.contains(&sequence);
        if is_first || is_slow && self.log_limit.allows(self.clock.monotonic()) {
            let topic = image.topic(effect.topic).map(|topic| topic.name.as_str());
            tracing::warn!(
                topic,
                topic_id = %effect.topic,
                shard = effect.shard.0,
                %error,
                "a change of a topic did not reach its shard; trying again"
            );
        }
        (if is_waiting { DeliveryOutcome::Waiting } else { DeliveryOutcome::Failed }, is_slow)
    }

    async fn deliver(&self, image: &Cluster, number: u64, effect: &Effect) -> Result<(), EffectError> {
        // The topic has been deleted since. The effect may have been delivered before, and its `EffectDone` record lost.
        if matches!(effect.kind, EffectKind::Create(_) | EffectKind::Fork { .. })
            && image.topic(effect.topic).is_none()
        {
            return Ok(());
        }
        if self.is_in_memory_shard(image, effect.shard) {
            let epoch = self.epoch(image, effect.shard);
            if epoch.is_none() || self.revived.get(&effect.shard).copied() != epoch {
                return Err(EffectError::NotRevived);
            }
        }
        let forgotten_below = self.forgotten_below(image).await;
        if !self.local_shards.serves(effect.shard)
            && let Some(peers) = self.local_shards.peers()
        {
            let (owner, _) = image.owner(effect.shard).ok_or(EffectError::NoOwner)?;
            return Ok(peers.apply_effect(image, owner, number, effect, forgotten_below).await?);
        }
        self.local_shards.apply_effect(number, effect, forgotten_below).await
    }

    /// Returns the producer id below which producers may have written to an earlier topic with the same name as a new one.
    async fn forgotten_below(&self, image: &Cluster) -> ProducerId {
        if image.brokers().nth(1).is_some() {
            return image.forgotten_below();
        }
        // Shard 0 allocates producer ids in blocks. With a single broker, no producer has an id from the unused part of its block.
        self.producer_ids.first_unused_id(image).await.min(image.forgotten_below())
    }

    fn is_in_memory_shard(&self, image: &Cluster, shard: ShardId) -> bool {
        image.class_of(shard) == Some(StorageClass::Memory)
    }

    /// Returns the epoch in which a shard is currently served, or None if it is not served.
    fn epoch(&self, image: &Cluster, shard: ShardId) -> Option<Epoch> {
        match self.local_shards.shard(shard).map(|shard| shard.shard.state()) {
            Some(ShardState::Serving(epoch)) => Some(epoch),
            Some(_) => None,
            None => image.owner(shard).map(|(_, epoch)| epoch),
        }
    }

    /// Recreates the partitions of each in-memory shard that has restarted, at offsets that were never used. If a full disk prevents
    /// reserving offsets, the partition gets none, and accepts no records until there is space.
    async fn recreate_in_memory_partitions(&mut self) -> Result<(), EffectError> {
        let image = self.local_shards.image.load();
        for (shard, metadata) in
            image.shards().filter(|(shard, _)| self.is_in_memory_shard(&image, *shard)).collect::<Vec<_>>()
        {
            let Some(epoch) = self.epoch(&image, shard) else { continue };
            let last = self.revived.get(&shard);
            if last == Some(&epoch) {
                continue;
            }
            // The restarted shard may have lost the state of any producer that got its id before the restart.
            let forgotten_below =
                if last.is_none() { self.next_producer_id_at_start } else { image.next_producer_id() };
            // Skip empty shards: every broker has an in-memory shard, and most hold no partitions.
            if metadata.partitions > 0 {
                let mut topics = Concurrent::new();
                for topic in image.topics() {
                    topics.add(self.recreate_topic_partitions(&image, topic, shard, forgotten_below)).await;
                }
                topics.finish().await.into_iter().collect::<Result<(), _>>()?;
            }
            self.revived.insert(shard, epoch);
        }
        Ok(())
    }

    /// Recreates those partitions of a topic that are in this shard, with a new block of reserved offsets.
    async fn recreate_topic_partitions(
        &self,
        image: &Cluster,
        topic: &Topic,
        shard: ShardId,
        forgotten_below: ProducerId,
    ) -> Result<(), EffectError> {
        let (mut reserve, mut partitions) = (Vec::new(), Vec::new());
        let locations = (0..).zip(&topic.partitions);
        for (index, partition) in locations.filter(|(_, partition)| partition.shard == shard) {
            let start = if planted(Bug::MemoryReusesOffsets) { 0 } else { partition.reserved_end };
            let end = partition.reserved_end + OFFSETS_PER_RESERVATION;
            let id = PartitionId { topic: topic.id, index };
            reserve.push(Command::ReserveOffsets { partition: id, end });
            partitions.push((index, start, end));
        }
        if reserve.is_empty() {
            return Ok(());
        }
        let replies = self.local_shards.cluster()?.submit(reserve, Ack::Durable).await?;
        for (reply, (_, start, end)) in replies.into_iter().zip(&mut partitions) {
            *end = if reply == Reply::Full { *start } else { *end };
        }
        if self.local_shards.serves(shard) {
            return self
                .local_shards
                .submit_commands(shard, create_partition_commands(topic.id, &partitions, forgotten_below))
                .await;
        }
        let (owner, _) = image.owner(shard).ok_or(EffectError::NoOwner)?;
        let peers = self.local_shards.peers().ok_or(EffectError::NoOwner)?;
        let effect = Effect { shard, topic: topic.id, kind: EffectKind::Create(partitions) };
        Ok(peers.apply_effect(image, owner, 0, &effect, forgotten_below).await?)
    }
}

impl ControllerService {
    /// Submits a command that changes a topic, and waits until its effects are delivered and the other brokers have the change. The work
    /// continues even if the caller is canceled.
    pub(crate) async fn change_topic(
        self: &Arc<Self>,
        topic: TopicId,
        command: Command,
    ) -> Result<Reply, TopicChangeError> {
        let claim = self
            .limits
            .admit_topic_change(&command)
            .map_err(|error| TopicChangeError::Refused(self.limits.refuse_state(&error)))?;
        let service = Arc::clone(self);
        let mut change = Box::pin(async move {
            let _claim = claim;
            let (cluster, tasks) = (service.local_shards.cluster()?, service.controller_tasks()?);
            let reply = match cluster.submit_one(command).await {
                Ok(reply) => reply,
                Err(error) => {
                    // The command may still have taken effect. Wake the outbox once shard 0 has reloaded, to deliver any effects.
                    tokio::spawn(async move {
                        let _ = cluster.ready().await;
                        tasks.outbox.wake.notify_one();
                    });
                    return Err(error);
                }
            };
            tasks.outbox.await_delivery(&service.local_shards.image.load(), topic).await?;
            service.metadata.followers.await_propagation(cluster.durable()).await;
            Ok(reply)
        });
        // The first poll queues the command, so the changes of one request keep their order.
        let result = match change.as_mut().now_or_never() {
            Some(result) => result,
            None => tokio::spawn(change).await.unwrap_or(Err(ShardError::NotServing)),
        };
        result.map_err(TopicChangeError::Shard)
    }
}

impl LocalShards {
    /// On the controller: reserves another block of offsets for an in-memory partition in shard 0. Returns the new end of the reserved
    /// offsets.
    pub(crate) async fn reserve_offset_block(&self, id: PartitionId) -> Result<Offset, EffectError> {
        let location = self.image.load().partition(id).ok_or(ShardError::NotServing)?;
        let end = location.reserved_end + OFFSETS_PER_RESERVATION;
        match self.cluster()?.submit_one(Command::ReserveOffsets { partition: id, end }).await? {
            Reply::Full => Err(EffectError::Full),
            _ => Ok(end),
        }
    }

    /// Gives a local in-memory partition another block of offsets. The reservation is made durable in shard 0 first, so that no offset is
    /// used twice.
    pub(crate) async fn reserve_offsets(&self, id: PartitionId) -> Result<(), EffectError> {
        let image = self.image.load();
        let Some(location) = image.partition(id) else { return Ok(()) };
        let end = match self.peers().filter(|_| self.cluster().is_err()) {
            Some(peers) => peers.reserve_offsets(&image, id).await?,
            None => self.reserve_offset_block(id).await?,
        };
        let shard = self.shard(location.shard).ok_or(ShardError::NotServing)?;
        check_not_full(&shard.shard.submit_one(PartitionCommand::Reserve { partition: id, end }).await?)
    }
}
