//! The shards that this broker serves. The set changes at runtime, as the controller assigns shards to brokers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use klamm_cluster::Cluster;
use klamm_env::StateMemory;
use klamm_model::{BrokerId, Bug, ShardId, planted};
use klamm_partition::Partitions as PartitionMachine;
use klamm_records::crc32c;
use klamm_shard::{Image, Partitions, Replication, Shard, ShardError, ShardState};
use tokio::sync::Notify;

use super::{
    faults::ClusterCondition,
    held_clients::HeldClients,
    placement::{ReplicaPlacement, WriteProof},
    store_waits::{ReadWaits, StoreWaits},
};
use crate::{GroupShard, PeerClient, Tunables, limits::ledger::Ledger, request::connections::Connections};

pub(crate) const STALE_METADATA_MESSAGE: &str = "its metadata is stale, and other brokers may lead";

/// A sentinel that is not the id of any broker.
const NO_BROKER: BrokerId = -1;

/// A shard that holds partitions.
#[derive(Clone)]
pub struct PartitionShard {
    /// The write side: the handle for submitting batches and other commands.
    pub shard: Shard<PartitionMachine>,
    /// The read side: the views of the shard's partitions.
    pub view: Arc<Partitions>,
    /// The shard's replication, if its store keeps replicas on the brokers' disks.
    pub replication: Option<Arc<dyn Replication>>,
}

/// The shards that this broker serves, its image of the cluster's metadata, and its client for peers. Cheap to clone.
#[derive(Clone)]
pub struct LocalShards {
    /// The current image of the cluster's metadata.
    pub image: Arc<Image<Cluster>>,
    served: Arc<ServingState>,
}

#[derive(Default)]
struct ServingState {
    cluster: ArcSwapOption<Shard<Cluster>>,
    shards: ArcSwap<BTreeMap<ShardId, PartitionShard>>,
    groups: ArcSwap<BTreeMap<ShardId, GroupShard>>,
    /// Shards whose replica on this broker has not caught up since the broker started.
    catching_up_shards: ArcSwap<BTreeMap<ShardId, ()>>,
    peers: ArcSwapOption<PeerClient>,
    tunables: ArcSwapOption<Tunables>,
    tunables_changed: Notify,
    proxy_waits: StoreWaits,
    read_waits: ReadWaits,
    held_clients: HeldClients,
    condition: ArcSwap<ClusterCondition>,
    connections: Arc<Connections>,
    ledger: Arc<Ledger>,
    placement: OnceLock<Weak<dyn ReplicaPlacement>>,
    write_proof: OnceLock<Weak<dyn WriteProof>>,
    /// Whether this broker has been out of contact with the controller for so long that other brokers may own its shards.
    is_cut_off: AtomicBool,
    /// See [`LocalShards::set_unfenced_until`].
    unfenced_until: parking_lot::Mutex<Option<Duration>>,
    /// A broker that has stopped, although the metadata does not show that yet. -1 for none.
    down_broker: AtomicI32,
    /// See [`LocalShards::set_unresponsive_controller`].
    unresponsive_controller: parking_lot::Mutex<Option<BrokerId>>,
}

/// Inserts an entry into a copy-on-write map, or removes the entry if `value` is None.
fn update_map<T: Clone>(map: &ArcSwap<BTreeMap<ShardId, T>>, id: ShardId, value: Option<&T>) {
    map.rcu(|old| {
        let mut new = BTreeMap::clone(old);
        match value {
            Some(value) => new.insert(id, value.clone()),
            None => new.remove(&id),
        };
        new
    });
}

impl LocalShards {
    /// Creates an empty set of shards, whose state has no memory limit.
    pub fn new(image: Arc<Image<Cluster>>) -> Self {
        Self::within(image, StateMemory::new(usize::MAX))
    }

    /// Creates an empty set of shards, whose state is admitted against `memory`.
    pub fn within(image: Arc<Image<Cluster>>, memory: Arc<StateMemory>) -> Self {
        let (down_broker, ledger) = (AtomicI32::new(NO_BROKER), Arc::new(Ledger::new(memory)));
        Self { image, served: Arc::new(ServingState { down_broker, ledger, ..ServingState::default() }) }
    }

    pub(crate) fn ledger(&self) -> &Arc<Ledger> {
        &self.served.ledger
    }

    /// Returns shard 0.
    ///
    /// # Errors
    /// If this broker is not the controller.
    pub fn cluster(&self) -> Result<Shard<Cluster>, ShardError> {
        self.served.cluster.load().as_deref().cloned().ok_or(ShardError::NotServing)
    }

    /// Registers shard 0 when this broker becomes the controller. None removes it.
    pub fn set_metadata_shard(&self, shard: Option<Shard<Cluster>>) {
        self.served.cluster.store(shard.map(Arc::new));
    }

    /// Returns the broker's dynamic configuration, or None while the broker starts. The tasks of its shards already run at that time.
    pub(crate) fn tunables(&self) -> Option<Arc<Tunables>> {
        self.served.tunables.load_full()
    }

    pub(crate) fn set_tunables(&self, tunables: Tunables) {
        self.served.tunables.store(Some(Arc::new(tunables)));
        self.served.tunables_changed.notify_waiters();
    }

    /// Returns a future that completes at the first change of the tunables after this call.
    pub(crate) fn tunables_changed(&self) -> impl Future<Output = ()> {
        self.served.tunables_changed.notified()
    }

    /// Returns the client for calling other brokers, or None if this broker is standalone and can't have peers.
    pub fn peers(&self) -> Option<PeerClient> {
        self.served.peers.load().as_deref().cloned()
    }

    /// Sets the client for calling other brokers.
    pub fn set_peers(&self, peers: PeerClient) {
        self.served.peers.store(Some(Arc::new(peers)));
    }

    /// Whether this broker's state may be stale, because it has lost contact with the controller.
    pub fn is_cut_off(&self) -> bool {
        self.served.is_cut_off.load(Ordering::Relaxed) && !planted(Bug::AnswerCutOff)
    }

    /// See [`Self::is_cut_off`].
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.served.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// Records the conclusions from the brokers' latest reports.
    pub fn set_condition(&self, condition: ClusterCondition) {
        let is_outdated = condition.is_outdated;
        // Their requests would wait for a commit until the clients time out.
        if !self.served.condition.swap(Arc::new(condition)).is_outdated && is_outdated {
            self.connections().close_if(STALE_METADATA_MESSAGE, |_| true);
        }
    }

    pub(crate) fn connections(&self) -> &Arc<Connections> {
        &self.served.connections
    }

    pub(crate) fn condition(&self) -> Arc<ClusterCondition> {
        self.served.condition.load_full()
    }

    /// Gives the broker access to the placement of replicas. Only the first call has an effect.
    pub fn set_replica_placement(&self, placement: Weak<dyn ReplicaPlacement>) {
        self.served.placement.get_or_init(|| placement);
    }

    /// Lets the broker test its disks and stores. Only the first call has an effect.
    pub fn set_write_proof(&self, proof: Weak<dyn WriteProof>) {
        self.served.write_proof.get_or_init(|| proof);
    }

    pub(crate) fn write_proof(&self) -> Option<Arc<dyn WriteProof>> {
        self.served.write_proof.get()?.upgrade()
    }

    pub(crate) fn replica_placement(&self) -> Option<Arc<dyn ReplicaPlacement>> {
        self.served.placement.get()?.upgrade()
    }

    /// Returns the loaded shards that wait for a commit, and shard 0 in any state, each with the monotonic time at which its wait began.
    pub fn commit_waits(&self) -> Vec<(ShardId, Duration)> {
        let (partitions, groups) = (self.shards(), self.groups());
        let partitions = partitions.iter().map(|(id, one)| (*id, one.shard.state(), one.shard.waits_since()));
        let groups = groups.iter().map(|(id, one)| (*id, one.shard.state(), one.shard.waits_since()));
        let loaded = partitions.chain(groups).filter(|(_, state, _)| *state != ShardState::Loading);
        let metadata = self.cluster().ok().and_then(|shard| Some((ShardId::CLUSTER, shard.waits_since()?)));
        loaded.filter_map(|(id, _, since)| Some((id, since?))).chain(metadata).collect()
    }

    /// Records the monotonic time before which the controller will not reassign this broker's shards without its consent.
    pub fn set_unfenced_until(&self, until: Duration) {
        *self.served.unfenced_until.lock() = Some(until);
    }

    /// Whether the controller may have reassigned this broker's shards by now.
    pub fn may_be_fenced(&self, now: Duration) -> bool {
        self.served.unfenced_until.lock().is_some_and(|until| now >= until)
    }

    /// Records whether this broker's replica of a shard is still catching up.
    pub fn set_catching_up(&self, id: ShardId, is_catching_up: bool) {
        update_map(&self.served.catching_up_shards, id, is_catching_up.then_some(&()));
    }

    /// The shards whose replicas on this broker have not caught up.
    pub(crate) fn catching_up_shards(&self) -> Vec<ShardId> {
        self.served.catching_up_shards.load().keys().copied().collect()
    }

    /// Whether a broker is known to have stopped. Its partitions are reported as leaderless, which makes clients refresh their metadata
    /// soon.
    pub(crate) fn is_broker_down(&self, broker: BrokerId) -> bool {
        self.served.down_broker.load(Ordering::Relaxed) == broker
    }

    /// Returns the waits of this broker's fetches.
    pub fn read_waits(&self) -> &ReadWaits {
        &self.served.read_waits
    }

    /// Returns the requests that the put budget yields to.
    pub fn held_clients(&self) -> &HeldClients {
        &self.served.held_clients
    }

    pub(crate) fn proxy_waits(&self) -> &StoreWaits {
        &self.served.proxy_waits
    }

    /// Returns the monotonic time since which this broker has tried in vain to stage batches, if it is trying.
    pub fn proxy_waits_since(&self, now: Duration) -> Option<Duration> {
        self.served.proxy_waits.since(now)
    }

    /// Completes when the metadata shows that a broker is fenced or gone.
    pub(crate) async fn wait_until_not_live(&self, broker: BrokerId) {
        let mut changes = self.image.changes();
        let is_live = || self.image.load().broker(broker).is_some_and(|known| known.is_live());
        while is_live() && changes.changed().await.is_ok() {}
    }

    /// Records a broker whose address refuses connections. None clears the record.
    pub fn set_down_broker(&self, broker: Option<BrokerId>) {
        self.served.down_broker.store(broker.unwrap_or(NO_BROKER), Ordering::Relaxed);
    }

    /// Records a controller that did not respond to the last heartbeat, and is probably about to be replaced. None clears the record.
    pub fn set_unresponsive_controller(&self, controller: Option<BrokerId>) {
        *self.served.unresponsive_controller.lock() = controller;
    }

    /// Returns the controller according to this broker's metadata, unless it has stopped or does not respond.
    pub(crate) fn responsive_controller(&self) -> Option<BrokerId> {
        let unresponsive = *self.served.unresponsive_controller.lock();
        self.image.load().controller().filter(|id| unresponsive != Some(*id) && !self.is_broker_down(*id))
    }

    /// Whether this broker serves the shard, as a partition shard or a group shard.
    pub(crate) fn serves(&self, id: ShardId) -> bool {
        self.served.shards.load().contains_key(&id) || self.served.groups.load().contains_key(&id)
    }

    /// Returns a partition shard, if this broker serves it.
    pub fn shard(&self, id: ShardId) -> Option<PartitionShard> {
        self.served.shards.load().get(&id).cloned()
    }

    /// Returns all partition shards that this broker serves.
    pub fn shards(&self) -> Arc<BTreeMap<ShardId, PartitionShard>> {
        self.served.shards.load_full()
    }

    /// Registers a partition shard as served by this broker. None removes it.
    pub fn set_shard(&self, id: ShardId, shard: Option<&PartitionShard>) {
        update_map(&self.served.shards, id, shard);
    }

    /// Returns all group shards that this broker serves.
    pub fn groups(&self) -> Arc<BTreeMap<ShardId, GroupShard>> {
        self.served.groups.load_full()
    }

    /// Registers a group shard as served by this broker. None removes it.
    pub fn set_group_shard(&self, id: ShardId, shard: Option<&GroupShard>) {
        update_map(&self.served.groups, id, shard);
    }

    /// Returns the id of the shard that a group belongs to, or None if the cluster has no group shards yet.
    pub fn shard_of_group(&self, group: &str) -> Option<ShardId> {
        let shards: Vec<_> = self.image.load().group_shards().collect();
        let index = (crc32c(group.as_bytes()) as usize).checked_rem(shards.len())?;
        Some(shards[index])
    }
}
