//! This broker's replicas of all groups, and the state that they share.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Weak, atomic::AtomicUsize},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_env::{Env, Throttle, watch};
use klamm_model::{BrokerId, ShardId};
use klamm_store_remote::Failure;
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

use crate::{
    Settings,
    change_requests::ChangeRequests,
    cluster::{Cluster, Identity, Introduction, JoinState},
    connections::Connections,
    error::closed,
    group::Group,
    group_log::{GroupLog, Index},
    machine::Disk,
    network::Network,
    placement::{NO_BROKER_ID, NodeInfo, place},
    verification_progress::Verifications,
};

/// How long a stop waits for other brokers to lead.
const TRANSFER_MAX: Duration = Duration::from_secs(1);

/// This broker's part.
pub(crate) struct Node {
    pub(crate) env: Env,
    pub(crate) folder: PathBuf,
    pub(crate) disk: u64,
    pub(crate) storage: Disk,
    pub(crate) settings: Settings,
    pub(crate) throttle: Throttle,
    pub(crate) join_state: watch::Sender<JoinState>,
    /// With how many brokers the cluster begins.
    pub(crate) expects: AtomicUsize,
    /// Where there may be other brokers.
    pub(crate) known: Mutex<BTreeSet<String>>,
    /// The addresses that a seed makes this broker wait for, before it may begin a cluster.
    pub(crate) awaited: Mutex<Vec<String>>,
    /// The disk whose cluster this broker is to join, and until when it keeps to that.
    pub(crate) promised: Mutex<Option<(u64, Duration)>>,
    /// See [`Identity::seen`].
    pub(crate) seen: Mutex<BTreeMap<u64, u64>>,
    /// The disks of groups with a single replica, as far as they were looked up. They never change.
    pub(crate) holders: Mutex<BTreeMap<u32, u64>>,
    /// While disks are short of space, this broker puts one large blob at a time.
    pub(crate) large_put: tokio::sync::Mutex<()>,
    /// Whoever holds a large value in memory, to copy or verify it, takes a permit.
    pub(crate) large_values: Semaphore,
    pub(crate) verifications: Verifications,
    pub(crate) change_requests: ChangeRequests,
    /// Groups hold weak references to it, so they send nothing once the node is dropped.
    pub(crate) connections: Arc<Connections>,
    groups: Mutex<BTreeMap<u32, Arc<OnceCell<Arc<Group>>>>>,
    /// What the shared log has of each group.
    pub(crate) indexes: Mutex<BTreeMap<u32, Arc<Mutex<Index>>>>,
}

impl Node {
    pub(crate) fn new(
        env: Env,
        folder: PathBuf,
        settings: Settings,
        identity: Identity,
        storage: Disk,
        found: BTreeMap<u32, Index>,
    ) -> Arc<Self> {
        let join_state = watch::Sender::new(match identity.cluster {
            Some(cluster) => JoinState::Returning(Arc::new(cluster)),
            None => JoinState::Looking,
        });
        let connections = Arc::new(Connections::new(&env, &settings.secret, join_state.clone()));
        let indexes = found.into_iter().map(|(id, index)| (id, Arc::new(Mutex::new(index)))).collect();
        let throttle = Throttle::new(Arc::clone(&env.clock), settings.copy_rate);
        Arc::new(Self {
            env,
            folder,
            disk: identity.disk,
            storage,
            join_state,
            expects: AtomicUsize::new(settings.expects),
            known: Mutex::new(settings.seeds.iter().cloned().collect()),
            awaited: Mutex::default(),
            promised: Mutex::default(),
            seen: Mutex::new(identity.seen),
            holders: Mutex::default(),
            large_put: tokio::sync::Mutex::default(),
            large_values: Semaphore::new(settings.copies_max),
            verifications: Verifications::default(),
            change_requests: ChangeRequests::default(),
            connections,
            groups: Mutex::default(),
            indexes: Mutex::new(indexes),
            throttle,
            settings,
        })
    }

    /// The cluster, once this broker is in it.
    pub(crate) async fn cluster(&self) -> Result<Arc<Cluster>, Failure> {
        let mut join_state = self.join_state.subscribe();
        let is_known =
            |join_state: &JoinState| matches!(join_state, JoinState::Member(_) | JoinState::Refused(_));
        match join_state.wait_for(is_known).await.as_deref() {
            Ok(JoinState::Member(cluster)) => Ok(Arc::clone(cluster)),
            Ok(JoinState::Refused(why)) => Err(Failure { text: why.clone(), refused: true }),
            _ => Err(closed()),
        }
    }

    /// The cluster as far as this broker knows it.
    pub(crate) fn known_cluster(&self) -> Option<Arc<Cluster>> {
        self.join_state.borrow().cluster()
    }

    /// This broker, as it introduces itself.
    pub(crate) fn introduction(&self) -> Introduction {
        let cluster = self.known_cluster();
        let broker = cluster.as_ref().and_then(|cluster| Some(cluster.nodes.get(&self.disk)?.broker));
        let known = self.known.lock().iter().cloned().collect();
        let durable = self.storage.log.durable().0;
        Introduction { disk: self.disk, info: self.own_info(broker), durable, known }
    }

    /// What the configuration says of this broker.
    pub(crate) fn own_info(&self, broker: Option<BrokerId>) -> NodeInfo {
        let Settings { number, address, rack, .. } = &self.settings;
        let broker = broker.or(*number).unwrap_or(NO_BROKER_ID);
        NodeInfo { broker, address: address.clone(), rack: rack.clone(), is_leaving: false }
    }

    /// This broker's replica of a group, if it has one that takes part. A group that nobody used yet begins.
    pub(crate) async fn local_group(self: &Arc<Self>, id: u32) -> Result<Option<Arc<Group>>, Failure> {
        let cluster = self.cluster().await?;
        // One that has to go may be out of the group already, and not know it.
        let is_placed = match ShardId(id).is_single() {
            true => self.holder(&cluster, id).await? == self.disk,
            false => self.is_placed(&cluster, id),
        };
        if let Some(group) =
            self.running(id).filter(|group| group.is_leader() || is_placed && group.is_member())
        {
            return Ok(Some(group));
        }
        if !is_placed {
            return Ok(None);
        }
        let group = self.replica(id).await?;
        group.bootstrap(self, &cluster).await?;
        Ok(group.is_member().then_some(group))
    }

    /// Whether this broker runs a replica of a group that takes part in it.
    pub(crate) fn has_replica(&self, id: u32) -> bool {
        self.running(id).is_some_and(|group| group.is_member())
    }

    /// This broker's replica of a group, if it has started.
    pub(crate) fn running(&self, id: u32) -> Option<Arc<Group>> {
        self.groups.lock().get(&id).and_then(|cell| cell.get().cloned())
    }

    /// Whether this broker should have a replica of a group. All have the metadata.
    pub(crate) fn is_placed(&self, cluster: &Cluster, id: u32) -> bool {
        id == 0 || place(&cluster.nodes, id).contains(&self.disk)
    }

    /// This broker's replica of a group, which is started if need be.
    pub(crate) async fn replica(self: &Arc<Self>, id: u32) -> Result<Arc<Group>, Failure> {
        let cell = Arc::clone(self.groups.lock().entry(id).or_default());
        let start = async {
            // Shared: if this start is broken off, the next one must know what the replica had voted for and written.
            let index = Arc::clone(self.indexes.lock().entry(id).or_default());
            index.lock().is_forgotten = false;
            index.lock().memory = Some(self.settings.entries_memory.lease());
            let network = self.network(id, Arc::clone(&index));
            Group::start(self.group_log(id, index), self.storage.clone(), network).await
        };
        cell.get_or_try_init(|| start).await.cloned()
    }

    /// The Raft log of a group, within this disk's shared log.
    pub(crate) fn group_log(&self, id: u32, index: Arc<Mutex<Index>>) -> GroupLog {
        let log = Arc::clone(&self.storage.log);
        GroupLog { group: id, disk: self.disk, log, index, saving: Arc::default() }
    }

    fn network(self: &Arc<Self>, id: u32, index: Arc<Mutex<Index>>) -> Network {
        let node: Weak<Self> = Arc::downgrade(self);
        Network { group: id, connections: Arc::downgrade(&self.connections), paused: node, index }
    }

    pub(crate) fn started(&self) -> Vec<Arc<Group>> {
        self.groups.lock().values().filter_map(|cell| cell.get().cloned()).collect()
    }

    /// Takes out a replica that has stopped, and not one that was started in its place.
    pub(crate) fn remove(&self, stopped: &Arc<Group>) {
        self.groups.lock().retain(|_, cell| !cell.get().is_some_and(|group| Arc::ptr_eq(group, stopped)));
    }

    /// Lets others lead, and ends all groups.
    pub(crate) async fn close(&self) {
        let groups = self.started();
        let _ = timeout(TRANSFER_MAX, join_all(groups.iter().map(|group| group.transfer_leadership()))).await;
        join_all(groups.iter().map(|group| group.stop())).await;
        self.join_state.send_replace(JoinState::Refused(closed().text));
    }
}
