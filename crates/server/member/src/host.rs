//! Starts the shards that the cluster assigns to this broker, and stops those that it reassigns.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_broker::{GroupShard, LocalShards, PartitionShard};
use klamm_cluster::{Cluster, JournalEnd, ShardRole};
use klamm_env::{Backoff, Env};
use klamm_model::{BrokerId, Bug, Epoch, ShardId, StorageClass, planted};
use klamm_shard::{
    Evidence, Halt, Image, Partitions, RecentWrites, Shard, ShardConfig, ShardError, ShardState,
    TakeoverPermit,
};
use klamm_store::ShardStore;
use tokio::{sync::Mutex, time::timeout};

use crate::{
    JournalEnds, JournalPolicy, MarkScope, Marks, OpenError, Settings, Stores, calls::ServedShard,
    journal_evidence, with_mark,
};

/// The delay before this broker tries to restart a shard that it released or that another broker took over. The metadata with the new owner
/// may still be in flight.
const RESTART_DELAY_AFTER_RELEASE: Duration = Duration::from_secs(5);

/// The delay before a shard that halted is started again.
const HALT_BACKOFF: Backoff = Backoff::linear(Duration::from_secs(5), Duration::from_secs(60));

/// How long a handover waits to write or read the end marks, and how long a takeover then waits before the next attempt.
const MARKS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a handover waits for a last write to the journal store.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long one attempt to retire the producers of a rescued coordinator may hold up the other shards.
const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// A prepared store is dropped if its shard is not assigned to this broker within this time.
const PREPARED_STORE_TTL: Duration = Duration::from_secs(10);

/// How long shards may still be taken over after a follower's membership was last confirmed, or while the controller waits for a metadata
/// write. Shards are not reassigned to other brokers that soon.
const TAKEOVER_PERMIT_GRACE: Duration = Duration::from_millis(1500);

/// The reason why this broker can't serve a shard.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HostError {
    /// The shard's store can't be opened.
    #[error("{0}")]
    Open(#[from] OpenError),
    /// The shard's records are in a store that is not configured.
    #[error(
        "{partitions} partitions are kept in storage class {class}, and the configuration names no such store; add it to store.log"
    )]
    NoStore {
        /// The name of the storage class.
        class: &'static str,
        /// The number of the shard's partitions.
        partitions: u32,
    },
    /// The shard halted.
    #[error("{0}")]
    Halted(Halt),
}

/// Runs the shards that are assigned to this broker.
pub(crate) struct ShardHost {
    id: BrokerId,
    env: Env,
    stores: Arc<dyn Stores>,
    settings: Settings,
    local_shards: LocalShards,
    state: Mutex<State>,
    /// See [`Self::failures`].
    failures: parking_lot::Mutex<BTreeMap<ShardId, Option<Duration>>>,
    /// The preloaded stores of shards that this broker is about to get, each with the time at which it was prepared.
    prepared: parking_lot::Mutex<BTreeMap<ShardId, (Duration, ShardStore)>>,
    /// The tracker of recent writes that all partition shards share.
    recent_writes: RecentWrites,
    /// Where the marked journals ended when this broker stopped serving them.
    ends: parking_lot::Mutex<JournalEnds>,
}

#[derive(Default)]
struct State {
    running: BTreeMap<ShardId, RunningShard>,
    /// For each shard in backoff, the time before which it must not be started.
    backoff_until: BTreeMap<ShardId, Duration>,
    /// The number of consecutive halts of each shard.
    halts: BTreeMap<ShardId, u32>,
    /// The shards whose end marks could not be read, each with the time of its first attempt.
    without_marks: BTreeMap<ShardId, Duration>,
    /// While this is true, no shard is started.
    is_closed: bool,
}

struct RunningShard {
    handle: ShardHandle,
    /// The value of [`klamm_cluster::Shard::handovers`] when the shard was started.
    handovers: u32,
    /// The epoch in which the shard was last seen serving; None until it has been made available to clients.
    served_in: Option<Epoch>,
    /// Whether the journal gets end marks. A replicated one needs none.
    is_marked: bool,
    /// Whether it was started with a [`JournalPolicy`].
    has_policy: bool,
}

enum ShardHandle {
    Partitions(PartitionShard),
    Groups(GroupShard),
}

/// The status of this broker's shards after a reconciliation.
#[derive(Debug, Default)]
pub(crate) struct HostStatus {
    /// The shards that are being served.
    pub(crate) serving: Vec<ServedShard>,
    /// The number of shards that are still loading.
    pub(crate) loading: usize,
    /// The shards that can't be served, with their errors.
    pub(crate) failed: Vec<(ShardId, HostError)>,
}

impl RunningShard {
    fn end_to_mark(&self) -> Option<JournalEnd> {
        let durable = match &self.handle {
            ShardHandle::Partitions(shard) => shard.shard.durable(),
            ShardHandle::Groups(groups) => groups.shard.durable(),
        };
        self.served_in.filter(|_| self.is_marked).map(|epoch| (epoch, durable))
    }

    fn state(&self) -> ShardState {
        match &self.handle {
            ShardHandle::Partitions(shard) => shard.shard.state(),
            ShardHandle::Groups(groups) => groups.shard.state(),
        }
    }

    fn waits_since(&self) -> Option<Duration> {
        match &self.handle {
            ShardHandle::Partitions(shard) => shard.shard.waits_since(),
            ShardHandle::Groups(groups) => groups.shard.waits_since(),
        }
    }

    /// Returns false until a rescued coordinator has retired its producers. The metadata gets its new epoch only afterwards, so the next
    /// owner repeats an attempt that failed.
    async fn may_serve(&self, id: ShardId, epoch: Epoch, image: &Cluster) -> bool {
        let is_new = self.served_in != Some(epoch) && !self.is_marked;
        match &self.handle {
            ShardHandle::Groups(groups)
                if is_new && image.shard(id).is_some_and(|last| epoch.follows_rescue(last.epoch)) =>
            {
                matches!(timeout(RETIREMENT_TIMEOUT, groups.retire_producers()).await, Ok(Ok(())))
            }
            _ => true,
        }
    }

    async fn prove_ownership(&self) -> Result<(), ShardError> {
        match &self.handle {
            ShardHandle::Partitions(shard) => shard.shard.prove_ownership().await,
            ShardHandle::Groups(groups) => groups.shard.prove_ownership().await,
        }
    }

    async fn stop(&self) {
        match &self.handle {
            ShardHandle::Partitions(shard) => shard.shard.stop().await,
            ShardHandle::Groups(groups) => groups.shard.stop().await,
        }
    }
}

impl ShardHost {
    pub(crate) fn new(
        id: BrokerId,
        env: Env,
        stores: Arc<dyn Stores>,
        settings: Settings,
        local_shards: LocalShards,
    ) -> Self {
        let (state, failures, prepared, recent_writes, ends) = Default::default();
        Self { id, env, stores, settings, local_shards, state, failures, prepared, recent_writes, ends }
    }

    /// Returns the assigned shards that did not load. A shard whose store has a transient error has the time of its first attempt.
    pub(crate) fn failures(&self) -> BTreeMap<ShardId, Option<Duration>> {
        self.failures.lock().clone()
    }

    pub(crate) fn shard_config(&self, shard: ShardId, epoch_above: Epoch) -> ShardConfig {
        ShardConfig {
            shard,
            broker: self.id,
            file_bytes: self.settings.file_bytes,
            epoch_above,
            only_at: None,
            exits_when_replaced: true,
            recent_writes: RecentWrites::default(),
            permit: TakeoverPermit::default(),
            evidence: Default::default(),
            sweep_grace: self.settings.sweep_grace,
        }
    }

    /// Returns a permit that allows a takeover only while the shard can't have been reassigned without this broker noticing.
    fn takeover_permit(&self, store: &ShardStore) -> TakeoverPermit {
        // No other broker can have an in-memory shard, and its load can't be stopped while it waits for a permit.
        if !self.stores.are_shared() || !store.is_shared {
            return TakeoverPermit::default();
        }
        let (local_shards, clock) = (self.local_shards.clone(), Arc::clone(&self.env.clock));
        TakeoverPermit::when(move || {
            let since = clock.monotonic().saturating_sub(TAKEOVER_PERMIT_GRACE);
            let is_in_touch = match local_shards.cluster() {
                Ok(cluster) => {
                    matches!(cluster.state(), ShardState::Serving(_))
                        && cluster.waits_since().is_none_or(|waits| waits >= since)
                }
                Err(_) => !local_shards.may_be_fenced(since),
            };
            is_in_touch && !local_shards.is_cut_off()
        })
    }

    /// Preloads the journals of shards that this broker is about to get from another one, so that little remains to be read at the
    /// takeover.
    pub(crate) async fn prepare(&self, image: &Cluster, shards: &[ShardId]) {
        let read = |id: ShardId| async move {
            let role = image.shards().find(|(other, _)| *other == id)?.1.role;
            let store = self.open_store(id, role).await.ok()??;
            self.prepared.lock().insert(id, (self.env.clock.monotonic(), store.clone()));
            // A failure here is ignored, and is reported when the shard is loaded.
            store.journal.tail().await.ok()
        };
        join_all(shards.iter().copied().map(read)).await;
    }

    /// Opens a shard's store. Returns `None` if no such store is configured.
    async fn open_store(&self, id: ShardId, role: ShardRole) -> Result<Option<ShardStore>, OpenError> {
        match role {
            ShardRole::Partitions(class) => self.stores.log(id, class).await,
            ShardRole::Groups => self.stores.meta(id).await.map(Some),
        }
    }

    /// Starts the shards that the metadata assigns to this broker, and stops all others. Shards continue to load after this returns.
    pub(crate) async fn reconcile(&self, image: &Cluster) -> HostStatus {
        let state = &mut *self.state.lock().await;
        if state.is_closed {
            return HostStatus::default();
        }
        let now = self.env.clock.monotonic();
        let assigned: BTreeMap<_, _> =
            image.shards().filter(|(_, shard)| shard.owner == Some(self.id)).collect();
        let policy = |shard: &klamm_cluster::Shard| self.stores.journal_policy(image, shard.role);
        let must_stop = |(id, running): (&ShardId, &RunningShard)| {
            let is_replaced = running.state() == ShardState::Replaced;
            // If the handover count differs, another broker may have owned the shard in the meantime.
            let is_same = assigned
                .get(id)
                .is_some_and(|shard| shard.handovers == running.handovers || planted(Bug::KeepAfterHandover));
            // Only a takeover moves a journal to the journal store.
            let must_move =
                assigned.get(id).is_some_and(|shard| !running.has_policy && policy(shard).is_some());
            (is_replaced || !is_same || must_move).then_some((*id, is_replaced))
        };
        let stopping: Vec<_> = state.running.iter().filter_map(must_stop).collect();
        self.stop(state, stopping.iter().map(|(id, _)| *id)).await;
        let replaced = stopping.into_iter().filter(|(_, is_replaced)| *is_replaced);
        state.backoff_until.extend(replaced.map(|(id, _)| (id, now + RESTART_DELAY_AFTER_RELEASE)));
        state.backoff_until.retain(|id, until| *until > now && assigned.contains_key(id));
        state.halts.retain(|id, _| assigned.contains_key(id));
        self.prepared.lock().retain(|_, (since, _)| now < *since + PREPARED_STORE_TTL);
        let mut status = HostStatus::default();
        state.without_marks.retain(|id, _| assigned.contains_key(id) && !state.running.contains_key(id));
        let mut starting = assigned;
        starting.retain(|id, _| !state.running.contains_key(id) && !state.backoff_until.contains_key(id));
        let mut marks = self.journal_ends();
        if starting.values().any(|shard| policy(shard).is_some())
            && !self.add_stored_marks(image, &mut marks).await
        {
            for (id, _) in starting.extract_if(.., |_, shard| policy(shard).is_some()) {
                state.backoff_until.insert(id, self.env.clock.monotonic() + MARKS_TIMEOUT);
                state.without_marks.entry(id).or_insert(now);
            }
        }
        status.loading += state.without_marks.len();
        for (id, shard) in starting {
            match self.open(id, shard, image, with_mark(journal_evidence(image, id), &marks, id)).await {
                Ok(handle) => {
                    let running = RunningShard {
                        handovers: shard.handovers,
                        served_in: None,
                        is_marked: shard.role != ShardRole::Partitions(StorageClass::Memory)
                            && self.stores.replication(id, shard.role).is_none(),
                        has_policy: policy(&shard).is_some(),
                        handle,
                    };
                    state.running.insert(id, running);
                }
                // A store that is not configured is not an error as long as its shard has no partitions.
                Err(HostError::NoStore { partitions: 0, .. }) => {}
                Err(error) => status.failed.push((id, error)),
            }
        }
        let mut halted = Vec::new();
        for (id, running) in &mut state.running {
            match running.state() {
                ShardState::Serving(epoch) if !running.may_serve(*id, epoch, image).await => {
                    status.loading += 1
                }
                ShardState::Serving(epoch) => {
                    state.halts.remove(id);
                    if running.served_in.replace(epoch).is_none() {
                        match &running.handle {
                            ShardHandle::Partitions(shard) => self.local_shards.set_shard(*id, Some(shard)),
                            ShardHandle::Groups(groups) => {
                                self.local_shards.set_group_shard(*id, Some(groups))
                            }
                        }
                    }
                    status.serving.push(ServedShard { shard: *id, epoch, handovers: running.handovers });
                }
                ShardState::Halted(halt) => {
                    halted.push(*id);
                    status.failed.push((*id, HostError::Halted(halt)));
                }
                ShardState::Loading | ShardState::Replaced | ShardState::Stopped => status.loading += 1,
            }
        }
        if self.stores.are_shared() {
            // Restart halted shards after a backoff: the cause may be gone by then, or another broker's replica may be intact.
            for id in &halted {
                let halts = state.halts.entry(*id).or_default();
                *halts += 1;
                state.backoff_until.insert(*id, now + HALT_BACKOFF.delay(*halts));
            }
            self.stop(state, halted.into_iter()).await;
        }
        let loading = state.running.iter().filter(|(_, running)| running.state() == ShardState::Loading);
        let retrying = loading.filter_map(|(id, running)| Some((*id, Some(running.waits_since()?))));
        let retrying = retrying.chain(state.without_marks.iter().map(|(id, since)| (*id, Some(*since))));
        let failed = status.failed.iter().map(|(id, _)| id).chain(state.halts.keys());
        *self.failures.lock() = failed.map(|id| (*id, None)).chain(retrying).collect();
        status
    }

    /// Stops serving these shards so that another broker can take them over. Requests in progress are completed first.
    pub(crate) async fn release(&self, shards: &[ShardId]) {
        let mut state = self.state.lock().await;
        let until = self.env.clock.monotonic() + RESTART_DELAY_AFTER_RELEASE;
        state.backoff_until.extend(shards.iter().map(|id| (*id, until)));
        let in_journal_store = |id: &&ShardId| state.running.get(id).is_some_and(|shard| shard.has_policy);
        let to_mark: Vec<_> = shards.iter().filter(in_journal_store).copied().collect();
        // A write makes the owner put back what the journal store has lost, which the next owner could not do.
        let last_writes =
            join_all(Vec::from_iter(to_mark.iter().map(|id| state.running[id].prove_ownership())));
        let _ = timeout(LAST_WRITE_TIMEOUT, last_writes).await;
        self.stop(&mut state, shards.iter().copied()).await;
        drop(state);
        // The next owner reads these marks, and so notices if the journal store has lost this owner's last entries.
        let mut ends = self.journal_ends();
        ends.retain(|id, _| to_mark.contains(id));
        if !ends.is_empty() {
            let image = self.local_shards.image.load();
            let marked = timeout(MARKS_TIMEOUT, self.stores.mark_ends(&image, &ends, MarkScope::AllStores));
            if !matches!(marked.await, Ok(Ok(()))) {
                warn_of_unmarked_ends();
            }
        }
    }

    /// Stops all shards gracefully, and starts none until [`Self::reopen`] is called.
    pub(crate) async fn close(&self) {
        let state = &mut *self.state.lock().await;
        state.is_closed = true;
        let all: Vec<_> = state.running.keys().copied().collect();
        self.stop(state, all.into_iter()).await;
        self.failures.lock().clear();
    }

    /// Allows shards to be started again after `close`.
    pub(crate) async fn reopen(&self) {
        self.state.lock().await.is_closed = false;
    }

    async fn stop(&self, state: &mut State, shards: impl Iterator<Item = ShardId>) {
        let running: Vec<_> = shards.filter_map(|id| Some((id, state.running.remove(&id)?))).collect();
        for (id, RunningShard { handle, .. }) in &running {
            match handle {
                ShardHandle::Partitions(_) => self.local_shards.set_shard(*id, None),
                ShardHandle::Groups(_) => self.local_shards.set_group_shard(*id, None),
            }
        }
        join_all(running.iter().map(|(_, running)| running.stop())).await;
        self.ends
            .lock()
            .extend(running.iter().filter_map(|(id, running)| Some((*id, running.end_to_mark()?))));
    }

    /// Notes the end of a journal that this broker has stopped serving.
    pub(crate) fn note_end(&self, id: ShardId, end: JournalEnd) {
        self.ends.lock().insert(id, end);
    }

    /// Returns the ends of the journals that this broker has stopped serving.
    pub(crate) fn journal_ends(&self) -> JournalEnds {
        self.ends.lock().clone()
    }

    /// Returns the current ends of the marked journals that this broker serves.
    pub(crate) async fn serving_ends(&self) -> JournalEnds {
        let state = self.state.lock().await;
        state.running.iter().filter_map(|(id, running)| Some((*id, running.end_to_mark()?))).collect()
    }

    /// Adds the stores' end marks, which show if a journal store has lost another owner's entries. Returns false if a store fails.
    async fn add_stored_marks(&self, image: &Cluster, marks: &mut JournalEnds) -> bool {
        let Ok(Ok(stored)) = timeout(MARKS_TIMEOUT, self.stores.marked_ends(image)).await else {
            tracing::warn!(
                "shards can't be taken over while their object store or store.journal does not answer"
            );
            return false;
        };
        Marks::raise(marks, stored);
        true
    }

    async fn open(
        &self,
        id: ShardId,
        shard: klamm_cluster::Shard,
        image: &Cluster,
        evidence: Evidence,
    ) -> Result<ShardHandle, HostError> {
        let prepared = self.prepared.lock().remove(&id);
        let store = match prepared {
            Some((_, store)) => Some(store),
            None => self.open_store(id, shard.role).await?,
        };
        let (store, above) = match self.stores.journal_policy(image, shard.role) {
            Some(JournalPolicy { epoch_above, pace }) => {
                (store.map(|store| ShardStore { pace, ..store }), epoch_above)
            }
            None => (store, Epoch(0)),
        };
        let config = ShardConfig { evidence, ..self.shard_config(id, above) };
        match (shard.role, store) {
            (ShardRole::Partitions(class), Some(store)) => {
                Ok(self.start_partition_shard(config, class, store, image))
            }
            (ShardRole::Partitions(class), None) => {
                Err(HostError::NoStore { class: class.name(), partitions: shard.partitions })
            }
            (ShardRole::Groups, store) => {
                Ok(self.start_group_shard(config, store.expect("groups have a store")))
            }
        }
    }

    fn start_partition_shard(
        &self,
        config: ShardConfig,
        class: StorageClass,
        store: ShardStore,
        image: &Cluster,
    ) -> ShardHandle {
        let id = config.shard;
        let (view, filler) = Partitions::new(Arc::clone(&store.segments), self.settings.tail_bytes);
        let cluster = Arc::clone(&self.local_shards.image);
        let filler = filler
            .with_format_level(move || cluster.load().format_level())
            .with_memory(&self.settings.records_memory);
        // An in-memory journal loses its epochs on a restart, but the shard's epoch must increase with every start.
        let last = image.shards().find(|(other, _)| *other == id).map_or(Epoch(0), |(_, shard)| shard.epoch);
        let epoch_above = match (class, self.local_shards.cluster().map(|cluster| cluster.state())) {
            (StorageClass::Memory, Ok(ShardState::Serving(epoch))) => {
                epoch.max(image.memory_epoch()).max(last)
            }
            (StorageClass::Memory, _) => image.memory_epoch().max(last),
            _ if id.is_single() => image.epoch_floor(),
            _ => config.evidence.end.epoch.max(config.epoch_above),
        };
        let replication = store.replication.clone();
        let (recent_writes, permit) = (self.recent_writes.clone(), self.takeover_permit(&store));
        let config = ShardConfig { recent_writes, permit, epoch_above, ..config };
        let shard = Shard::start_partitions(self.env.clone(), store, config, filler);
        ShardHandle::Partitions(PartitionShard { shard, view, replication })
    }

    fn start_group_shard(&self, config: ShardConfig, store: ShardStore) -> ShardHandle {
        let (image, view) = Image::new();
        let config = ShardConfig { permit: self.takeover_permit(&store), ..config };
        let shard = Shard::start(self.env.clone(), store, config, view);
        let config = self.settings.groups.clone();
        ShardHandle::Groups(GroupShard::start(self.env.clone(), shard, image, config, &self.local_shards))
    }
}

pub(crate) fn warn_of_unmarked_ends() {
    tracing::warn!(
        "the journals' ends can't be marked in the stores; if store.journal loses its newest writes now, that is not noticed"
    );
}
