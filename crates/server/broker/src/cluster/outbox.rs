//! Delivers the cluster's effects to other shards. Each effect is delivered at least once, and the effects of one
//! topic are delivered in order. A record in the cluster's journal then marks the effect as done. Effects are
//! idempotent, so a crash between delivery and that record repeats the effect without harm.
//!
//! One task delivers the effects and retries those that failed. A request that caused an effect waits for it here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_cluster::{Cluster, Command, Effect, EffectKind, OFFSETS_RESERVED, Reply, Topic};
use klamm_env::{Backoff, Clock, LogLimit, watch};
use klamm_model::{Bug, Epoch, Offset, PartitionId, ProducerId, ShardId, StorageClass, TopicId, planted};
use klamm_partition::Command as PartitionCommand;
use klamm_shard::{Ack, ShardError, ShardState};
use tokio::{sync::Notify, task::JoinHandle};

use crate::{
    Broker, LocalShards,
    cluster::effects::{EffectError, create_commands, check_not_full},
    produce::producer_ids::ProducerIds,
};

/// How long whoever made an effect waits for it.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How long one delivery may take; then it is the turn of other shards, and it is tried again.
const DELIVERY_MAX: Duration = Duration::from_secs(4);
const _: () = assert!(
    2 * DELIVERY_MAX.as_secs() < WAIT_MAX.as_secs(),
    "one shard that is stuck makes nobody else late"
);

/// The delay before a failed effect is retried.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));
/// The same while an effect waits for a broker to serve its shard.
const WAITING_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(50));

/// Whether an effect only frees space in a homed shard whose brokers are down. That may last for days, so nothing waits for it.
fn is_deferred(image: &Cluster, effect: &Effect) -> bool {
    // A partition that has come back to the shard meanwhile refuses a late Forget by its number.
    let frees_space = matches!(effect.kind, EffectKind::DropTopic | EffectKind::DropPartitions(_));
    frees_space && effect.shard.is_homed() && image.lacks_quorum(effect.shard)
}

/// The task's handle; dropping it ends the task.
pub(crate) struct Outbox {
    wake: Arc<Notify>,
    progress: watch::Receiver<Progress>,
    task: JoinHandle<()>,
}

/// What was delivered.
#[derive(Debug, Default)]
struct Progress {
    rounds: u64,
    /// All effects up to this number were tried.
    until: Option<u64>,
    /// Of them, those that failed, and are tried again.
    failed: BTreeSet<u64>,
    /// Of them, those whose shard is on its way to another broker.
    waiting: BTreeSet<u64>,
}

/// What came of a try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tried {
    Delivered,
    Failed,
    Waits,
}

impl Progress {
    fn has(&self, sequence: u64) -> bool {
        let is_open = self.failed.contains(&sequence) || self.waiting.contains(&sequence);
        self.until.is_some_and(|until| sequence <= until) && !is_open
    }

    fn tried(&mut self, sequence: u64, tried: Tried) {
        self.until = self.until.max(Some(sequence));
        self.failed.remove(&sequence);
        self.waiting.remove(&sequence);
        match tried {
            Tried::Delivered => {}
            Tried::Failed => drop(self.failed.insert(sequence)),
            Tried::Waits => drop(self.waiting.insert(sequence)),
        }
    }
}

impl Outbox {
    /// Starts the task; returns when each effect that stands there was tried once.
    pub(crate) async fn start(local_shards: LocalShards, producer_ids: Arc<ProducerIds>, clock: Arc<dyn Clock>) -> Self {
        let (tell, progress) = watch::channel(Progress::default());
        let wake = Arc::new(Notify::new());
        let next_producer_id_at_start = local_shards.image.load().next_producer_id();
        let marker_sender = MarkerSender {
            local_shards,
            producer_ids,
            next_producer_id_at_start,
            revived: BTreeMap::new(),
            progress: tell,
            clock,
            lines: LogLimit::once_per_minute(),
        };
        let task = tokio::spawn(marker_sender.run(Arc::clone(&wake)));
        let mut outbox = Self { wake, progress, task };
        // The task ends with this handle only.
        let _ = outbox.progress.wait_for(|progress| progress.rounds > 0).await;
        outbox
    }

    /// Wakes the task when there are effects that no request waits for.
    pub(crate) fn waker(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Waits until the effects on a topic that stand in this image are delivered; an error if one was not at the first try.
    async fn settled(&self, image: &Cluster, topic: TopicId) -> Result<(), ShardError> {
        let of_topic =
            image.outbox().filter(|(_, effect)| effect.topic == topic && !is_deferred(image, effect));
        let sequences: BTreeSet<u64> = of_topic.map(|(sequence, _)| sequence).collect();
        self.wake.notify_one();
        let mut progress = self.progress.clone();
        let tried = progress.wait_for(|progress| {
            let failed = sequences.iter().any(|sequence| progress.failed.contains(sequence));
            failed || sequences.iter().all(|sequence| progress.has(*sequence))
        });
        match tokio::time::timeout(WAIT_MAX, tried).await {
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

/// Delivers. Invariant: a topic in memory that was there before this process gets nothing before it is revived, so that its
/// partitions do not begin at offsets that were used.
struct MarkerSender {
    local_shards: LocalShards,
    producer_ids: Arc<ProducerIds>,
    /// Producers with ids below this one began before this process did.
    next_producer_id_at_start: ProducerId,
    /// The shards in memory whose topics have begun again since the shard did, in this epoch.
    revived: BTreeMap<ShardId, Epoch>,
    progress: watch::Sender<Progress>,
    clock: Arc<dyn Clock>,
    /// Limits the log's lines about topics in memory that are not revived.
    lines: LogLimit,
}

impl MarkerSender {
    async fn run(mut self, wake: Arc<Notify>) {
        loop {
            let all = self.round().await;
            self.progress.send_modify(|progress| progress.rounds += 1);
            let retry = async {
                match all {
                    true => std::future::pending().await,
                    false if self.progress.borrow().waiting.is_empty() => {
                        tokio::time::sleep(BACKOFF.initial()).await
                    }
                    false => tokio::time::sleep(WAITING_BACKOFF.initial()).await,
                }
            };
            tokio::select! { biased;
                () = wake.notified() => {}
                () = retry => {}
            }
        }
    }

    /// Delivers every effect that stands in the image; says whether nothing is left to be tried again.
    async fn round(&mut self) -> bool {
        let revived = self.revive_memory().await;
        if let Err(error) = &revived
            && self.lines.allows(self.clock.monotonic())
        {
            tracing::warn!(%error, "topics in memory are not served yet; trying again");
        }
        let image = self.local_shards.image.load();
        let (mut held, mut stuck, mut done) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        // Topics with an effect that failed. What is held by one that merely waits waits, too.
        let mut failed = BTreeSet::new();
        let mut has_deferred = false;
        for (sequence, effect) in image.outbox() {
            let mut delivered = self.progress.borrow().has(sequence);
            if !delivered && is_deferred(&image, effect) {
                has_deferred = true;
                self.progress.send_modify(|progress| progress.tried(sequence, Tried::Failed));
                continue;
            }
            let is_next = effect.topics().all(|topic| !held.contains(&topic));
            let mut is_moving = !is_next && effect.topics().all(|topic| !failed.contains(&topic));
            if !delivered && is_next && !stuck.contains(&effect.shard) {
                let delivery = self.deliver(&image, sequence, effect);
                let delivery = tokio::time::timeout(DELIVERY_MAX, delivery).await;
                match delivery.unwrap_or(Err(EffectError::TimedOut)) {
                    Ok(()) => delivered = true,
                    Err(error) => {
                        if matches!(error, EffectError::TimedOut) {
                            stuck.insert(effect.shard);
                        }
                        is_moving = self.local_shards.peers().is_some() && error.is_transient();
                        // Logged once; the delivery is tried again for as long as it takes.
                        if !is_moving && !self.progress.borrow().failed.contains(&sequence) {
                            let topic = image.topic(effect.topic).map(|topic| topic.name.as_str());
                            tracing::warn!(
                                topic,
                                topic_id = %effect.topic,
                                shard = effect.shard.0,
                                %error,
                                "a change of a topic did not reach its shard; trying again"
                            );
                        }
                    }
                }
            }
            match delivered {
                true => done.push(Command::EffectDone { sequence }),
                false => {
                    held.extend(effect.topics());
                    if !is_moving {
                        failed.extend(effect.topics());
                    }
                }
            }
            let tried = match (delivered, is_moving) {
                (true, _) => Tried::Delivered,
                (_, true) => Tried::Waits,
                _ => Tried::Failed,
            };
            self.progress.send_modify(|progress| progress.tried(sequence, tried));
        }
        if !done.is_empty() {
            // Nobody waits for the records: what they close is done. What is not closed is closed after another round.
            if let Ok(cluster) = self.local_shards.cluster() {
                tokio::spawn(async move { cluster.submit(done, Ack::Durable).await });
            }
        }
        held.is_empty() && !has_deferred && revived.is_ok()
    }

    async fn deliver(&self, image: &Cluster, number: u64, effect: &Effect) -> Result<(), EffectError> {
        // It was delivered before, perhaps, and its record was lost; the topic is gone since.
        if matches!(effect.kind, EffectKind::Create(_) | EffectKind::Fork { .. })
            && image.topic(effect.topic).is_none()
        {
            return Ok(());
        }
        if self.is_memory(image, effect.shard) {
            let epoch = self.epoch(image, effect.shard);
            if epoch.is_none() || self.revived.get(&effect.shard).copied() != epoch {
                return Err(EffectError::NotRevived);
            }
        }
        let forgotten_below = self.forgotten_below(image).await;
        if !self.local_shards.serves(effect.shard)
            && let Some(others) = self.local_shards.peers()
        {
            let (owner, _) = image.owner(effect.shard).ok_or(EffectError::NoOwner)?;
            return Ok(others.apply_effect(image, owner, number, effect, forgotten_below).await?);
        }
        self.local_shards.apply_effect(number, effect, forgotten_below).await
    }

    /// Producers with ids below this one may have written to another topic of the name that a new one has.
    async fn forgotten_below(&self, image: &Cluster) -> ProducerId {
        if image.brokers().nth(1).is_some() {
            return image.forgotten_below();
        }
        // The cluster counts in blocks; what is left of the only broker's, nobody has yet.
        self.producer_ids.first_unused(image).await.min(image.forgotten_below())
    }

    fn is_memory(&self, image: &Cluster, shard: ShardId) -> bool {
        image.class_of(shard) == Some(StorageClass::Memory)
    }

    /// The epoch in which a shard is served now.
    fn epoch(&self, image: &Cluster, shard: ShardId) -> Option<Epoch> {
        match self.local_shards.shard(shard).map(|shard| shard.shard.state()) {
            Some(ShardState::Serving(epoch)) => Some(epoch),
            Some(_) => None,
            None => image.owner(shard).map(|(_, epoch)| epoch),
        }
    }

    /// Topics in memory begin again when their shard did, at offsets that were never used. What a full disk does not let us
    /// reserve is not lent: such a partition takes no records until there is space.
    async fn revive_memory(&mut self) -> Result<(), EffectError> {
        let image = self.local_shards.image.load();
        for (shard, known) in
            image.shards().filter(|(shard, _)| self.is_memory(&image, *shard)).collect::<Vec<_>>()
        {
            let Some(epoch) = self.epoch(&image, shard) else { continue };
            let last = self.revived.get(&shard);
            if last == Some(&epoch) {
                continue;
            }
            // Whoever had an id before the shard began may have been forgotten by it.
            let forgotten_below =
                if last.is_none() { self.next_producer_id_at_start } else { image.next_producer_id() };
            // Each broker has such a shard, and most are empty.
            if known.partitions > 0 {
                for topic in image.topics() {
                    self.revive(&image, topic, shard, forgotten_below).await?;
                }
            }
            self.revived.insert(shard, epoch);
        }
        Ok(())
    }

    /// Begins those partitions of a topic again that are in this shard.
    async fn revive(
        &self,
        image: &Cluster,
        topic: &Topic,
        shard: ShardId,
        forgotten_below: ProducerId,
    ) -> Result<(), EffectError> {
        let (mut reserve, mut partitions) = (Vec::new(), Vec::new());
        let places = (0..).zip(&topic.partitions);
        for (index, partition) in places.filter(|(_, partition)| partition.shard == shard) {
            let start = if planted(Bug::MemoryReusesOffsets) { 0 } else { partition.reserved_end };
            let end = partition.reserved_end + OFFSETS_RESERVED;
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
            return self.local_shards.submit_commands(shard, create_commands(topic.id, &partitions, forgotten_below)).await;
        }
        let (owner, _) = image.owner(shard).ok_or(EffectError::NoOwner)?;
        let others = self.local_shards.peers().ok_or(EffectError::NoOwner)?;
        let effect = Effect { shard, topic: topic.id, kind: EffectKind::Create(partitions) };
        Ok(others.apply_effect(image, owner, 0, &effect, forgotten_below).await?)
    }
}

impl Broker {
    /// Changes a topic, and waits until the effects are delivered. Goes on if nobody waits any more.
    pub(crate) async fn change(
        self: &Arc<Self>,
        topic: TopicId,
        command: Command,
    ) -> Result<Reply, ShardError> {
        let broker = Arc::clone(self);
        let change = tokio::spawn(async move {
            let (cluster, duties) = (broker.local_shards.cluster()?, broker.controller_tasks()?);
            let reply = match cluster.ask(command).await {
                Ok(reply) => reply,
                Err(error) => {
                    // It may have taken effect all the same: that is seen when the shard has loaded again.
                    tokio::spawn(async move {
                        let _ = cluster.ready().await;
                        duties.outbox.wake.notify_one();
                    });
                    return Err(error);
                }
            };
            duties.outbox.settled(&broker.local_shards.image.load(), topic).await?;
            broker.followers.have(cluster.durable()).await;
            Ok(reply)
        });
        change.await.unwrap_or(Err(ShardError::NotServing))
    }
}

impl LocalShards {
    /// Has the cluster reserve more offsets of a partition in memory. Gives their end.
    pub(crate) async fn reserve_block(&self, id: PartitionId) -> Result<Offset, EffectError> {
        let known = self.image.load().partition(id).ok_or(ShardError::NotServing)?;
        let end = known.reserved_end + OFFSETS_RESERVED;
        match self.cluster()?.ask(Command::ReserveOffsets { partition: id, end }).await? {
            Reply::Full => Err(EffectError::Full),
            _ => Ok(end),
        }
    }

    /// Reserves more offsets of a partition in memory, another block: durably in shard 0 first, so that none is used twice.
    pub(crate) async fn reserve_offsets(&self, id: PartitionId) -> Result<(), EffectError> {
        let image = self.image.load();
        let Some(known) = image.partition(id) else { return Ok(()) };
        let end = match self.peers().filter(|_| self.cluster().is_err()) {
            Some(others) => others.reserve_offsets(&image, id).await?,
            None => self.reserve_block(id).await?,
        };
        let shard = self.shard(known.shard).ok_or(ShardError::NotServing)?;
        check_not_full(&shard.shard.ask(PartitionCommand::Reserve { partition: id, end }).await?)
    }
}
