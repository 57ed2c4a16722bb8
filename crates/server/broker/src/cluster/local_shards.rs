//! The shards that this broker serves. They come and go while it runs: the cluster gives them to brokers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use klamm_cluster::Cluster;
use klamm_model::{BrokerId, Bug, ShardId, planted};
use klamm_partition::Partitions as PartitionMachine;
use klamm_records::crc32c;
use klamm_shard::{Image, Partitions, Replication, Shard, ShardError};

use crate::{GroupShard, PeerClient, Tunables};

/// No broker has this id.
const NOBODY: BrokerId = -1;

/// A shard that holds partitions.
#[derive(Clone)]
pub struct PartitionShard {
    /// Takes batches.
    pub shard: Shard<PartitionMachine>,
    /// Gives them back.
    pub view: Arc<Partitions>,
    /// Its copies, if its store keeps them on the disks of brokers.
    pub replication: Option<Arc<dyn Replication>>,
}

/// The shards of a broker, all serving, and what it knows of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct LocalShards {
    /// The cluster's state.
    pub image: Arc<Image<Cluster>>,
    served: Arc<Served>,
}

#[derive(Default)]
struct Served {
    cluster: ArcSwapOption<Shard<Cluster>>,
    shards: ArcSwap<BTreeMap<ShardId, PartitionShard>>,
    groups: ArcSwap<BTreeMap<ShardId, GroupShard>>,
    /// Shards whose replica on this broker has not caught up since the start.
    catching_up: ArcSwap<BTreeMap<ShardId, ()>>,
    peers: ArcSwapOption<PeerClient>,
    tunables: ArcSwapOption<Tunables>,
    /// Whether this broker has not heard of the controller for so long that others may have its shards.
    is_cut_off: AtomicBool,
    /// See [`LocalShards::set_unfenced_until`].
    unfenced_until: parking_lot::Mutex<Option<Duration>>,
    /// A broker that has ended, though the cluster's state does not say so yet; -1 for none.
    lost: AtomicI32,
}

/// The map with one entry more or less.
fn change<T: Clone>(map: &ArcSwap<BTreeMap<ShardId, T>>, id: ShardId, value: Option<&T>) {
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
    /// No shards yet.
    pub fn new(image: Arc<Image<Cluster>>) -> Self {
        let served = Served { lost: AtomicI32::new(NOBODY), ..Served::default() };
        Self { image, served: Arc::new(served) }
    }

    /// Shard 0, if this broker is the controller.
    ///
    /// # Errors
    /// If it is not.
    pub fn cluster(&self) -> Result<Shard<Cluster>, ShardError> {
        self.served.cluster.load().as_deref().cloned().ok_or(ShardError::NotServing)
    }

    /// Shard 0 is served here from now on, or not any more.
    pub fn set_cluster(&self, shard: Option<Shard<Cluster>>) {
        self.served.cluster.store(shard.map(Arc::new));
    }

    /// The broker's configuration; None while it starts. The tasks of its shards run before that.
    pub(crate) fn tunables(&self) -> Option<Arc<Tunables>> {
        self.served.tunables.load_full()
    }

    pub(crate) fn set_tunables(&self, tunables: Tunables) {
        self.served.tunables.store(Some(Arc::new(tunables)));
    }

    /// The other brokers; None if there can't be any.
    pub fn peers(&self) -> Option<PeerClient> {
        self.served.peers.load().as_deref().cloned()
    }

    /// There are other brokers.
    pub fn set_peers(&self, others: PeerClient) {
        self.served.peers.store(Some(Arc::new(others)));
    }

    /// Whether what is served here may be old: this broker has not heard of the controller for some time.
    pub fn is_cut_off(&self) -> bool {
        self.served.is_cut_off.load(Ordering::Relaxed) && !planted(Bug::AnswerCutOff)
    }

    /// See [`Self::is_cut_off`].
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.served.is_cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    /// The controller gives none of this broker's shards away unasked before this time (monotonic).
    pub fn set_unfenced_until(&self, until: Duration) {
        *self.served.unfenced_until.lock() = Some(until);
    }

    /// Whether the controller may have given this broker's shards away.
    pub fn may_be_fenced(&self, now: Duration) -> bool {
        self.served.unfenced_until.lock().is_some_and(|until| now >= until)
    }

    /// This broker's replica of a shard lacks entries, or has caught up.
    pub fn set_catching_up(&self, id: ShardId, is_catching_up: bool) {
        change(&self.served.catching_up, id, is_catching_up.then_some(&()));
    }

    /// The shards whose replicas on this broker have not caught up.
    pub(crate) fn catching_up(&self) -> Vec<ShardId> {
        self.served.catching_up.load().keys().copied().collect()
    }

    /// Whether a broker has ended. Clients that are told that its partitions have no leader ask again soon.
    pub(crate) fn is_lost(&self, broker: BrokerId) -> bool {
        self.served.lost.load(Ordering::Relaxed) == broker
    }

    /// Nobody listens any more where this broker did.
    pub fn set_lost(&self, broker: Option<BrokerId>) {
        self.served.lost.store(broker.unwrap_or(NOBODY), Ordering::Relaxed);
    }

    /// Whether a shard of partitions or groups is served here.
    pub(crate) fn serves(&self, id: ShardId) -> bool {
        self.served.shards.load().contains_key(&id) || self.served.groups.load().contains_key(&id)
    }

    /// A shard of partitions.
    pub fn shard(&self, id: ShardId) -> Option<PartitionShard> {
        self.served.shards.load().get(&id).cloned()
    }

    /// All shards of partitions.
    pub fn shards(&self) -> Arc<BTreeMap<ShardId, PartitionShard>> {
        self.served.shards.load_full()
    }

    /// A shard of partitions is served here from now on, or not any more.
    pub fn set_shard(&self, id: ShardId, shard: Option<&PartitionShard>) {
        change(&self.served.shards, id, shard);
    }

    /// All shards of groups that are served here.
    pub fn groups(&self) -> Arc<BTreeMap<ShardId, GroupShard>> {
        self.served.groups.load_full()
    }

    /// A shard of groups is served here from now on, or not any more.
    pub fn set_groups(&self, id: ShardId, shard: Option<&GroupShard>) {
        change(&self.served.groups, id, shard);
    }

    /// The shard that a group belongs in; None in a cluster that has not begun.
    pub fn shard_of_group(&self, group: &str) -> Option<ShardId> {
        let shards: Vec<_> = self.image.load().group_shards().collect();
        let at = (crc32c(group.as_bytes()) as usize).checked_rem(shards.len())?;
        Some(shards[at])
    }
}
