//! Starts the shards that the cluster gives to this broker, and stops those that it takes away.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use klamm_broker::{GroupShard, LocalShards, PartitionShard};
use klamm_cluster::{Cluster, ShardRole};
use klamm_env::{Backoff, Env};
use klamm_model::{BrokerId, Bug, Epoch, ShardId, StorageClass, planted};
use klamm_shard::{Halt, Image, Partitions, RecentWrites, Shard, ShardConfig, ShardState, TakeoverPermit};
use klamm_store::ShardStore;
use tokio::sync::Mutex;

use crate::{OpenError, Settings, Stores, calls::Served};

/// A shard that another broker took over is not tried again for this time: the news of its owner may be on its way.
const RELEASE_DELAY: Duration = Duration::from_secs(5);

/// The delay before a shard that halted is started again.
const HALT_BACKOFF: Backoff = Backoff::linear(Duration::from_secs(5), Duration::from_secs(60));

/// A shard that this broker got ready for, and did not get within this time, is another's.
const READY_MAX: Duration = Duration::from_secs(10);

/// Shards are still taken over for this time after a follower's membership was last certain, or while the controller waits for a write of
/// the metadata. Other brokers get them later than that.
const PERMIT_GRACE: Duration = Duration::from_millis(1500);

/// Why a shard is not served here.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HostError {
    /// Its store can't be opened.
    #[error("{0}")]
    Open(#[from] OpenError),
    /// Its records are in a store that is not configured.
    #[error(
        "{partitions} partitions are kept in storage class {class}, and the configuration names no such store; add it to store.log"
    )]
    NoStore {
        /// The name of the storage class.
        class: &'static str,
        /// The number of the shard's partitions.
        partitions: u32,
    },
    /// It halted.
    #[error("{0}")]
    Halted(Halt),
}

/// The shards of this broker.
pub(crate) struct Host {
    id: BrokerId,
    env: Env,
    stores: Arc<dyn Stores>,
    settings: Settings,
    parts: LocalShards,
    state: Mutex<State>,
    /// Since when a shard waits for its store; the longest wait.
    waits_since: parking_lot::Mutex<Option<Duration>>,
    /// Stores of shards that are about to come, with their journals in memory, and since when.
    ready: parking_lot::Mutex<BTreeMap<ShardId, (Duration, ShardStore)>>,
    /// Shared by the shards with partitions.
    recent_writes: RecentWrites,
}

#[derive(Default)]
struct State {
    running: BTreeMap<ShardId, Running>,
    /// Shards that are not to be started before a time.
    resting: BTreeMap<ShardId, Duration>,
    /// How often in a row shards halted.
    halts: BTreeMap<ShardId, u32>,
    /// Nothing is to be served now.
    is_closed: bool,
}

struct Running {
    what: What,
    /// See [`klamm_cluster::Shard::handovers`].
    handovers: u32,
    /// Whether clients can use it.
    is_served: bool,
    /// When it was last known that no other broker could serve it either. Only a later wait for its store counts against this broker.
    excused: Option<Duration>,
}

enum What {
    Partitions(PartitionShard),
    Groups(GroupShard),
}

/// How the shards of this broker are.
#[derive(Debug, Default)]
pub(crate) struct Hosted {
    /// Those that are served.
    pub(crate) serving: Vec<Served>,
    /// How many are loading.
    pub(crate) loading: usize,
    /// Those that can't be served.
    pub(crate) failed: Vec<(ShardId, HostError)>,
}

impl Running {
    fn state(&self) -> ShardState {
        match &self.what {
            What::Partitions(shard) => shard.shard.state(),
            What::Groups(groups) => groups.shard.state(),
        }
    }

    fn waits_since(&self) -> Option<Duration> {
        let since = match &self.what {
            What::Partitions(shard) => shard.shard.waits_since(),
            What::Groups(groups) => groups.shard.waits_since(),
        };
        since.map(|since| since.max(self.excused.unwrap_or_default()))
    }

    async fn stop(&self) {
        match &self.what {
            What::Partitions(shard) => shard.shard.stop().await,
            What::Groups(groups) => groups.shard.stop().await,
        }
    }
}

impl Host {
    pub(crate) fn new(
        id: BrokerId,
        env: Env,
        stores: Arc<dyn Stores>,
        settings: Settings,
        parts: LocalShards,
    ) -> Self {
        let (state, waits_since, ready, recent_writes) = Default::default();
        Self { id, env, stores, settings, parts, state, waits_since, ready, recent_writes }
    }

    /// Since when a shard of this broker waits for its store.
    pub(crate) fn waits_since(&self) -> Option<Duration> {
        *self.waits_since.lock()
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
        }
    }

    /// A shard is taken over only while no other broker can have been given it unnoticed.
    fn permit(&self, store: &ShardStore) -> TakeoverPermit {
        // Nobody else has a shard in memory, and its load can't be stopped while it waits.
        if !self.stores.are_shared() || !store.is_shared {
            return TakeoverPermit::default();
        }
        let (parts, clock) = (self.parts.clone(), Arc::clone(&self.env.clock));
        TakeoverPermit::when(move || {
            let since = clock.monotonic().saturating_sub(PERMIT_GRACE);
            let is_in_touch = match parts.cluster() {
                Ok(cluster) => {
                    matches!(cluster.state(), ShardState::Serving(_))
                        && cluster.waits_since().is_none_or(|waits| waits >= since)
                }
                Err(_) => !parts.may_be_fenced(since),
            };
            is_in_touch && !parts.is_cut_off()
        })
    }

    /// Reads the journals of shards that this broker is about to get from another one. What is written to them afterwards is little.
    pub(crate) async fn prepare(&self, image: &Cluster, shards: &[ShardId]) {
        let read = |id: ShardId| async move {
            let role = image.shards().find(|(known, _)| *known == id)?.1.role;
            let store = self.stored(id, role).await.ok()??;
            self.ready.lock().insert(id, (self.env.clock.monotonic(), store.clone()));
            // What fails now is reported when the shard is loaded.
            store.journal.tail().await.ok()
        };
        join_all(shards.iter().copied().map(read)).await;
    }

    /// What a shard is kept in; None if no such store is configured.
    async fn stored(&self, id: ShardId, role: ShardRole) -> Result<Option<ShardStore>, OpenError> {
        match role {
            ShardRole::Partitions(class) => self.stores.log(id, class).await,
            ShardRole::Groups => self.stores.meta(id).await.map(Some),
        }
    }

    /// Serves what the cluster's state gives to this broker, and nothing else. Loads go on after this returns.
    pub(crate) async fn reconcile(&self, image: &Cluster) -> Hosted {
        let state = &mut *self.state.lock().await;
        if state.is_closed {
            return Hosted::default();
        }
        let now = self.env.clock.monotonic();
        let own: BTreeMap<_, _> = image.shards().filter(|(_, shard)| shard.owner == Some(self.id)).collect();
        let is_over = |(id, running): (&ShardId, &Running)| {
            let is_replaced = running.state() == ShardState::Replaced;
            // Another broker may have had it meanwhile.
            let is_same = own
                .get(id)
                .is_some_and(|shard| shard.handovers == running.handovers || planted(Bug::KeepAfterHandover));
            (is_replaced || !is_same).then_some((*id, is_replaced))
        };
        let over: Vec<_> = state.running.iter().filter_map(is_over).collect();
        self.stop(state, over.iter().map(|(id, _)| *id)).await;
        let replaced = over.into_iter().filter(|(_, is_replaced)| *is_replaced);
        state.resting.extend(replaced.map(|(id, _)| (id, now + RELEASE_DELAY)));
        state.resting.retain(|id, until| *until > now && own.contains_key(id));
        self.ready.lock().retain(|_, (since, _)| now < *since + READY_MAX);
        let mut hosted = Hosted::default();
        for (id, shard) in own {
            if state.running.contains_key(&id) || state.resting.contains_key(&id) {
                continue;
            }
            match self.open(id, shard, image).await {
                Ok(what) => {
                    let running =
                        Running { what, handovers: shard.handovers, is_served: false, excused: None };
                    state.running.insert(id, running);
                }
                // Nothing is missed of a store that is not configured, as long as nothing is in it.
                Err(HostError::NoStore { partitions: 0, .. }) => {}
                Err(error) => hosted.failed.push((id, error)),
            }
        }
        let mut waits = Vec::<Duration>::new();
        for (id, running) in &mut state.running {
            match id.is_single() || image.lacks_quorum(*id) {
                true => running.excused = Some(now),
                false => waits.extend(running.waits_since()),
            }
        }
        *self.waits_since.lock() = waits.into_iter().min();
        let mut halted = Vec::new();
        for (id, running) in &mut state.running {
            match running.state() {
                ShardState::Serving(epoch) => {
                    state.halts.remove(id);
                    if !running.is_served {
                        running.is_served = true;
                        match &running.what {
                            What::Partitions(shard) => self.parts.set_shard(*id, Some(shard)),
                            What::Groups(groups) => self.parts.set_groups(*id, Some(groups)),
                        }
                    }
                    hosted.serving.push(Served { shard: *id, epoch, handovers: running.handovers });
                }
                ShardState::Halted(why) => {
                    halted.push(*id);
                    hosted.failed.push((*id, HostError::Halted(why)));
                }
                ShardState::Loading | ShardState::Replaced | ShardState::Stopped => hosted.loading += 1,
            }
        }
        if self.stores.are_shared() {
            // What it stumbled over may be gone, or another broker's copy is sound.
            for id in &halted {
                let halts = state.halts.entry(*id).or_default();
                *halts += 1;
                state.resting.insert(*id, now + HALT_BACKOFF.delay(*halts));
            }
            self.stop(state, halted.into_iter()).await;
        }
        hosted
    }

    /// Serves these shards no more: another broker is to have them. What is under way is answered first.
    pub(crate) async fn release(&self, shards: &[ShardId]) {
        let state = &mut *self.state.lock().await;
        let until = self.env.clock.monotonic() + RELEASE_DELAY;
        state.resting.extend(shards.iter().map(|id| (*id, until)));
        self.stop(state, shards.iter().copied()).await;
    }

    /// Stops all shards in good order, and serves nothing until [`Self::reopen`].
    pub(crate) async fn close(&self) {
        let state = &mut *self.state.lock().await;
        state.is_closed = true;
        let all: Vec<_> = state.running.keys().copied().collect();
        self.stop(state, all.into_iter()).await;
        *self.waits_since.lock() = None;
    }

    /// Serves again what the cluster's state gives to this broker.
    pub(crate) async fn reopen(&self) {
        self.state.lock().await.is_closed = false;
    }

    async fn stop(&self, state: &mut State, shards: impl Iterator<Item = ShardId>) {
        let running: Vec<_> = shards.filter_map(|id| Some((id, state.running.remove(&id)?))).collect();
        for (id, Running { what, .. }) in &running {
            match what {
                What::Partitions(_) => self.parts.set_shard(*id, None),
                What::Groups(_) => self.parts.set_groups(*id, None),
            }
        }
        join_all(running.iter().map(|(_, running)| running.stop())).await;
    }

    async fn open(
        &self,
        id: ShardId,
        shard: klamm_cluster::Shard,
        image: &Cluster,
    ) -> Result<What, HostError> {
        let ready = self.ready.lock().remove(&id);
        let store = match ready {
            Some((_, store)) => Some(store),
            None => self.stored(id, shard.role).await?,
        };
        match (shard.role, store) {
            (ShardRole::Partitions(class), Some(store)) => Ok(self.partitions(id, class, store, image)),
            (ShardRole::Partitions(class), None) => {
                Err(HostError::NoStore { class: class.name(), partitions: shard.partitions })
            }
            (ShardRole::Groups, store) => Ok(self.groups(id, store.expect("groups have a store"))),
        }
    }

    fn partitions(&self, id: ShardId, class: StorageClass, store: ShardStore, image: &Cluster) -> What {
        let (view, filler) = Partitions::new(Arc::clone(&store.segments), self.settings.tail_bytes);
        let cluster = Arc::clone(&self.parts.image);
        let filler = filler
            .with_format_level(move || cluster.load().format_level())
            .with_memory(&self.settings.records_memory);
        // A journal in memory forgets its epochs. Those of its shard rise with every start.
        let last = image.shards().find(|(known, _)| *known == id).map_or(Epoch(0), |(_, shard)| shard.epoch);
        let above = match (class, self.parts.cluster().map(|cluster| cluster.state())) {
            (StorageClass::Memory, Ok(ShardState::Serving(epoch))) => {
                epoch.max(image.memory_epoch()).max(last)
            }
            (StorageClass::Memory, _) => image.memory_epoch().max(last),
            _ if id.is_single() => image.epoch_floor(),
            _ => Epoch(0),
        };
        let replication = store.replication.clone();
        let (recent_writes, permit) = (self.recent_writes.clone(), self.permit(&store));
        let config = ShardConfig { recent_writes, permit, ..self.shard_config(id, above) };
        let shard = Shard::start(self.env.clone(), store, config, filler);
        What::Partitions(PartitionShard { shard, view, replication })
    }

    fn groups(&self, id: ShardId, store: ShardStore) -> What {
        let (image, view) = Image::new();
        let config = ShardConfig { permit: self.permit(&store), ..self.shard_config(id, Epoch(0)) };
        let shard = Shard::start(self.env.clone(), store, config, view);
        let config = self.settings.groups.clone();
        What::Groups(GroupShard::start(self.env.clone(), shard, image, config, &self.parts))
    }
}
