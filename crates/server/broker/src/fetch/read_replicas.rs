//! The follower side of fetching from followers (KIP-392). It runs one task for each shard whose owner requested a read replica here.
//!
//! Invariant: a read replica serves fetches only for [`SERVING_LEASE`] after a poll response from the owner, and only once it has published
//! all entries that the response reported. It reads from its store only entries that the owner reported as durable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use klamm_env::Backoff;
use klamm_model::{BrokerId, ShardId, Slot, StorageClass};
use klamm_peer::Refusal;
use klamm_shard::{FollowError, ReadReplica, ShardStore};
use parking_lot::RwLock;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    PartitionShard, ReadReplicaService,
    cluster::calls::{PollDurable, ReplicaPollRequest, StartReadReplicaRequest},
    fetch::{
        lookup_context::ServingReplica,
        replica_calls::{CALL_TIMEOUT, can_follow},
    },
};

/// How long a read replica may serve fetches after a poll response. This bounds its lag behind the owner.
const SERVING_LEASE: Duration = Duration::from_secs(10);
/// A read replica stops after this time without a fetch.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for loading a read replica, and for reading the new entries that one poll reported.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit on consecutive attempts to load a read replica. An attempt can fail because the owner trims the journal meanwhile.
const LOAD_TRIES_MAX: u32 = 3;
/// The backoff after a failed poll.
const POLL_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));
/// The time before a failed read replica may start again. The leader serves meanwhile, so consumers make progress even if the replica keeps
/// failing.
const RESTART_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(10));
/// How long after its start the fetches at a proxy wait for a read replica, and how often they check it.
const FIRST_LOAD_WAIT: Duration = Duration::from_secs(3);
const FIRST_LOAD_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How long a consumer's first fetch at a proxy waits for the owner, and then for the read replica, and how often it checks the replica.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// The capacity of the queue of read replicas that are waiting to start.
const START_QUEUE_CAPACITY: usize = 256;

/// Opens the shard stores that read replicas read from.
pub trait ReplicaStores: Send + Sync + 'static {
    /// Returns a new client of a shard's store, to be used only for reads. Returns None if this broker has no remote store of that class.
    fn open(&self, shard: ShardId, class: StorageClass) -> Option<ShardStore>;
}

/// The reason why a read replica failed.
#[derive(Debug, thiserror::Error)]
enum ReadReplicaError {
    #[error("this broker has no store of the shard's class; give all brokers the same stores")]
    NoStore,
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error("the store did not respond within {} s", READ_TIMEOUT.as_secs())]
    TimedOut,
    #[error("stored records could not be read")]
    Read,
}

/// The read replicas of this broker.
#[derive(Default)]
pub(crate) struct ReadReplicas {
    /// The queue of shards whose read replica should start. Set only if fetching from followers is enabled.
    starts: OnceLock<mpsc::Sender<ShardId>>,
    shards: RwLock<BTreeMap<ShardId, FollowedShard>>,
}

/// The state of a shard that has a read replica task on this broker. Times are from the monotonic clock.
#[derive(Default)]
struct FollowedShard {
    shard: Option<PartitionShard>,
    /// The replica has published all entries below this slot.
    published_end: Slot,
    /// The replica does not serve until `published_end` reaches this slot.
    required_end: Slot,
    lease_end: Duration,
    started_at: Duration,
    used_at: Duration,
    has_failed: bool,
}

impl FollowedShard {
    /// Returns the read replica, if its lease is valid, it has not failed, and it has the required entries.
    fn serving(&self, now: Duration) -> Option<&PartitionShard> {
        let is_serving = self.published_end >= self.required_end && now < self.lease_end && !self.has_failed;
        self.shard.as_ref().filter(|_| is_serving)
    }
}

impl ReadReplicas {
    /// Whether `replica.selector.class` is set, or this broker can be a proxy.
    pub(crate) fn is_enabled(&self) -> bool {
        self.starts.get().is_some()
    }

    /// Returns the read replica of a shard, if it may serve fetches.
    pub(crate) fn serving(&self, shard: ShardId, now: Duration) -> Option<PartitionShard> {
        self.shards.read().get(&shard)?.serving(now).cloned()
    }

    /// Lists the read replicas that may serve fetches.
    pub(super) fn all_serving(&self, now: Duration) -> Vec<ServingReplica> {
        self.shards
            .read()
            .values()
            .filter_map(|followed| followed.serving(now))
            .map(ServingReplica::of)
            .collect()
    }

    /// Serves a shard as if it were a read replica.
    #[cfg(test)]
    pub(crate) fn insert(&self, id: ShardId, shard: PartitionShard) {
        self.starts.get_or_init(|| mpsc::channel(1).0);
        let followed =
            FollowedShard { shard: Some(shard), lease_end: Duration::MAX, ..FollowedShard::default() };
        self.shards.write().insert(id, followed);
    }

    /// Marks a read replica as used, so that it does not stop as idle.
    pub(crate) fn touch(&self, shard: ShardId, now: Duration) {
        self.update(shard, |followed| followed.used_at = now);
    }

    /// Marks a read replica as failed because it can't read records. Its task then stops.
    pub(crate) fn fail(&self, shard: ShardId) {
        self.update(shard, |followed| followed.has_failed = true);
    }

    fn update(&self, shard: ShardId, change: impl FnOnce(&mut FollowedShard)) {
        if let Some(followed) = self.shards.write().get_mut(&shard) {
            change(followed);
        }
    }

    fn publish(&self, id: ShardId, replica: &ReadReplica, lease_end: Duration) {
        let shard = PartitionShard { shard: replica.handle(), view: replica.partitions(), replication: None };
        self.update(id, |followed| {
            (followed.shard, followed.lease_end) = (Some(shard), lease_end);
            followed.published_end = replica.next();
        });
    }

    fn is_running(&self, shard: ShardId) -> bool {
        self.shards.read().get(&shard).is_some_and(|followed| !followed.has_failed)
    }

    fn serves_below(&self, shard: ShardId, end: Slot, now: Duration) -> bool {
        let is_behind = self.shards.read().get(&shard).is_some_and(|followed| followed.published_end < end);
        is_behind && self.serving(shard, now).is_some()
    }

    fn is_in_use(&self, shard: ShardId, now: Duration) -> Result<bool, ReadReplicaError> {
        match self.shards.read().get(&shard) {
            Some(followed) if followed.has_failed => Err(ReadReplicaError::Read),
            followed => Ok(followed.is_some_and(|followed| now < followed.used_at + IDLE_TIMEOUT)),
        }
    }
}

impl ReadReplicaService {
    /// Enables fetching from followers, and runs the read replicas until the future is dropped. Each replica caches `tail_bytes` of its
    /// newest batches in memory. A second call returns at once.
    #[klamm_env::boxed]
    pub async fn run_read_replicas(self: Arc<Self>, stores: Arc<dyn ReplicaStores>, tail_bytes: usize) {
        let (sender, mut starts) = mpsc::channel(START_QUEUE_CAPACITY);
        if self.read_replicas.starts.set(sender).is_err() {
            return;
        }
        let mut tasks = JoinSet::new();
        while let Some(shard) = starts.recv().await {
            while tasks.try_join_next().is_some() {}
            let task = ReadReplicaTask {
                service: Arc::clone(&self),
                stores: Arc::clone(&stores),
                shard,
                tail_bytes,
            };
            tasks.spawn(task.run());
        }
    }

    /// Starts or keeps the read replicas that a proxy needs, and waits briefly for new ones.
    pub(crate) async fn load_read_replicas(&self, shards: &BTreeSet<ShardId>) {
        let image = self.local_shards.image.load();
        for shard in shards.iter().filter(|shard| can_follow(&image, **shard, self.config.id)) {
            // Without a replica, the owner serves the fetch.
            let _ = self.handle_start_read_replica(StartReadReplicaRequest(*shard));
        }
        let is_loading = |shard: &ShardId| {
            self.read_replicas.shards.read().get(shard).is_some_and(|followed| {
                let is_new = self.env.clock.monotonic() < followed.started_at + FIRST_LOAD_WAIT;
                followed.shard.is_none() && !followed.has_failed && is_new
            })
        };
        while shards.iter().any(is_loading) {
            sleep(FIRST_LOAD_CHECK_INTERVAL).await;
        }
    }

    /// Waits until a read replica has the entries that are durable now. A replica that takes too long stops serving until it has them.
    /// Has no effect if the owner does not respond.
    pub(crate) async fn catch_up_read_replica(&self, shard: ShardId, owner: BrokerId) {
        let replicas = &self.read_replicas;
        // A replica that starts later polls the owner before it serves.
        if !replicas.is_running(shard) {
            return;
        }
        let Some(peers) = self.local_shards.peers() else { return };
        let image = self.local_shards.image.load();
        // Without `is_serving`, the owner responds at once, and stops selecting `follower`. It never selects itself anyway.
        let poll = ReplicaPollRequest { shard, follower: owner, next: Slot(0), is_serving: false };
        let Ok(durable) = peers.call_or_relay(PollDurable, &image, owner, &poll, CATCH_UP_TIMEOUT).await
        else {
            return;
        };
        let end = durable.0;
        let caught_up = async {
            while replicas.serves_below(shard, end, self.env.clock.monotonic()) {
                sleep(CATCH_UP_CHECK_INTERVAL).await;
            }
        };
        let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
        replicas.update(shard, |followed| followed.required_end = followed.required_end.max(end));
    }

    /// Starts a read replica at the owner's request, unless it runs already.
    pub(crate) fn handle_start_read_replica(
        &self,
        StartReadReplicaRequest(shard): StartReadReplicaRequest,
    ) -> Result<(), Refusal> {
        let starts = self.read_replicas.starts.get().ok_or(StartError::Disabled)?;
        let used_at = self.env.clock.monotonic();
        let mut shards = self.read_replicas.shards.write();
        match shards.get_mut(&shard) {
            Some(followed) if followed.has_failed => return Err(StartError::FailedRecently.into()),
            Some(followed) => followed.used_at = used_at,
            None => {
                starts.try_send(shard)?;
                shards.insert(
                    shard,
                    FollowedShard { started_at: used_at, used_at, ..FollowedShard::default() },
                );
            }
        }
        Ok(())
    }
}

/// The reason why this broker refuses to start a read replica.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("it has no replica.selector.class; set that on all brokers")]
    Disabled,
    #[error("its read replica failed recently; see its log")]
    FailedRecently,
}

/// The task that keeps one read replica up to date.
struct ReadReplicaTask {
    service: Arc<ReadReplicaService>,
    stores: Arc<dyn ReplicaStores>,
    shard: ShardId,
    tail_bytes: usize,
}

impl ReadReplicaTask {
    async fn run(self) {
        let (replicas, shard) = (&self.service.read_replicas, self.shard);
        let result = Box::pin(self.follow()).await;
        let has_failed = result.is_err();
        replicas
            .update(shard, |followed| *followed = FollowedShard { has_failed, ..FollowedShard::default() });
        // Notify the owner, so that it stops redirecting consumers here. If this call is lost, the owner notices that the polls have
        // stopped.
        if self.can_follow() {
            self.poll(Slot(0), false).await;
        }
        match result {
            Ok(()) => tracing::info!(shard = shard.0, "read replica stopped"),
            Err(error) => {
                tracing::warn!(shard = shard.0, %error, "a read replica failed; the leader serves its consumers");
                sleep(RESTART_BACKOFF.initial()).await;
            }
        }
        replicas.shards.write().remove(&shard);
    }

    fn now(&self) -> Duration {
        self.service.env.clock.monotonic()
    }

    fn can_follow(&self) -> bool {
        let local_shards = &self.service.local_shards;
        !local_shards.serves(self.shard)
            && can_follow(&local_shards.image.load(), self.shard, self.service.config.id)
    }

    /// Follows the shard for as long as consumers use it.
    async fn follow(&self) -> Result<(), ReadReplicaError> {
        let (replicas, shard) = (&self.service.read_replicas, self.shard);
        if !self.can_follow() {
            return Ok(());
        }
        let mut replica = self.load().await?;
        tracing::info!(shard = shard.0, "read replica started");
        while replicas.is_in_use(shard, self.now())? && self.can_follow() {
            let is_serving =
                !self.service.local_shards.is_cut_off() && replicas.serving(shard, self.now()).is_some();
            let Some(end) = self.poll(replica.next(), is_serving).await else {
                sleep(POLL_BACKOFF.initial()).await;
                continue;
            };
            let lease_end = self.now() + SERVING_LEASE;
            let advanced = timeout(READ_TIMEOUT, replica.advance_to(end)).await;
            let mut old_replica = None;
            if let Err(error) = advanced.map_err(|_| ReadReplicaError::TimedOut)? {
                tracing::debug!(shard = shard.0, %error, "reloading a read replica");
                let loaded = self.load().await?;
                old_replica = Some(std::mem::replace(&mut replica, loaded));
            }
            replicas.publish(shard, &replica, lease_end);
            // Drop the old replica only after the new one is published, so that the fetches that the drop wakes find the new one.
            drop(old_replica);
            if self.service.local_shards.is_cut_off() {
                sleep(POLL_BACKOFF.initial()).await;
            }
        }
        Ok(())
    }

    async fn load(&self) -> Result<ReadReplica, ReadReplicaError> {
        let class =
            self.service.local_shards.image.load().class_of(self.shard).ok_or(ReadReplicaError::NoStore)?;
        let mut tries = 1;
        loop {
            let store = self.stores.open(self.shard, class).ok_or(ReadReplicaError::NoStore)?;
            let loaded = timeout(READ_TIMEOUT, Box::pin(ReadReplica::load(store, self.tail_bytes))).await;
            match loaded.map_err(|_| ReadReplicaError::TimedOut)? {
                Err(_) if tries < LOAD_TRIES_MAX => tries += 1,
                loaded => return Ok(loaded?),
            }
        }
    }

    /// Polls the shard's owner, and returns the end of the journal's durable entries. Returns None if no owner responds.
    async fn poll(&self, next: Slot, is_serving: bool) -> Option<Slot> {
        let (image, peers) = (self.service.local_shards.image.load(), self.service.local_shards.peers()?);
        let (owner, _) = image.owner(self.shard)?;
        let poll =
            ReplicaPollRequest { shard: self.shard, follower: self.service.config.id, next, is_serving };
        peers
            .call_or_relay(PollDurable, &image, owner, &poll, CALL_TIMEOUT)
            .await
            .ok()
            .map(|durable| durable.0)
    }
}
