//! This broker's part in all groups: what they share, and how it calls the other brokers.

pub(crate) mod server;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_env::{Env, Throttle, watch};
use klamm_model::{BrokerId, ShardId};
use klamm_peer::{PeerError, Peers};
use klamm_store_remote::Failure;
use parking_lot::Mutex;
use tokio::{
    sync::{OnceCell, Semaphore},
    time::timeout,
};

use crate::{
    Settings,
    audit::ChangeRequests,
    cluster::{Cluster, Identity, Introduction},
    group::Group,
    group_log::Index,
    machine::Disk,
    placement::{NO_BROKER_ID, NodeInfo, place},
    pressure::PressureReports,
    rpc::{GET, PROPOSE, SNAPSHOT, VALUE, VALUES, at, member},
    verification::Verifications,
};

/// How long a stop waits for other brokers to lead.
const TRANSFER_MAX: Duration = Duration::from_secs(1);

/// How far a broker has joined its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JoinState {
    /// It looks for the others.
    Looking,
    /// It was in the cluster before, and asks the others whether its disk is as they know it.
    Returning(Arc<Cluster>),
    Member(Arc<Cluster>),
    /// It can't be in the cluster. The text says what to do.
    Refused(String),
}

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
    /// Where disks are, as they told themselves. The cluster learns of a new address only once it has a leader.
    pub(crate) heard: Mutex<BTreeMap<u64, String>>,
    /// The disk whose cluster this broker is to join, and until when it keeps to that.
    pub(crate) promised: Mutex<Option<(u64, Duration)>>,
    /// See [`Identity::seen`].
    pub(crate) seen: Mutex<BTreeMap<u64, u64>>,
    /// The disks of groups with a single replica, as far as they were looked up. They never change.
    pub(crate) holders: Mutex<BTreeMap<u32, u64>>,
    pub(crate) pressure_reports: PressureReports,
    /// While disks are short of space, this broker puts one large blob at a time.
    pub(crate) large_put: tokio::sync::Mutex<()>,
    /// Whoever holds a large value in memory, to copy or verify it, takes a permit.
    pub(crate) large_values: Semaphore,
    pub(crate) verifications: Verifications,
    pub(crate) change_requests: ChangeRequests,
    /// Votes and heartbeats do not wait behind entries.
    pub(crate) control: Peers,
    pub(crate) bulk: Peers,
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
        let join_state = match identity.cluster {
            Some(cluster) => JoinState::Returning(Arc::new(cluster)),
            None => JoinState::Looking,
        };
        let [control, bulk] = [(); 2].map(|()| Peers::new(env.clone(), member(&settings.secret)));
        let indexes = found.into_iter().map(|(id, index)| (id, Arc::new(Mutex::new(index)))).collect();
        let throttle = Throttle::new(Arc::clone(&env.clock), settings.copy_rate);
        Arc::new(Self {
            env,
            folder,
            disk: identity.disk,
            storage,
            join_state: watch::Sender::new(join_state),
            expects: AtomicUsize::new(settings.expects),
            known: Mutex::new(settings.seeds.iter().cloned().collect()),
            awaited: Mutex::default(),
            heard: Mutex::default(),
            promised: Mutex::default(),
            seen: Mutex::new(identity.seen),
            holders: Mutex::default(),
            pressure_reports: PressureReports::default(),
            large_put: tokio::sync::Mutex::default(),
            large_values: Semaphore::new(settings.copies_max),
            verifications: Verifications::default(),
            change_requests: ChangeRequests::default(),
            control,
            bulk,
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
            _ => Err(Failure { text: "the replicas are closed".to_owned(), refused: true }),
        }
    }

    /// The cluster as far as this broker knows it.
    pub(crate) fn known_cluster(&self) -> Option<Arc<Cluster>> {
        match &*self.join_state.borrow() {
            JoinState::Returning(cluster) | JoinState::Member(cluster) => Some(Arc::clone(cluster)),
            JoinState::Looking | JoinState::Refused(_) => None,
        }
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

    /// Calls the broker that has a disk. `info` is what the caller knows of it.
    pub(crate) async fn call(
        &self,
        disk: u64,
        info: Option<&NodeInfo>,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let address = self.address(disk, info)?;
        let response = self.call_at(&address, kind, body, within).await;
        response.inspect_err(|error| self.call_failed(disk, &address, error))
    }

    /// Where the broker is that has a disk. `info` is what the caller knows of it.
    pub(crate) fn address(&self, disk: u64, info: Option<&NodeInfo>) -> Result<String, PeerError> {
        if let Some(address) = self.heard.lock().get(&disk) {
            return Ok(address.clone());
        }
        let cluster = self.known_cluster();
        let known = cluster.as_ref().and_then(|cluster| cluster.nodes.get(&disk)).or(info);
        let unknown = || PeerError::NotSent(format!("no broker has disk {disk:016x}"));
        known.map(|info| info.address.clone()).ok_or_else(unknown)
    }

    /// Forgets an address at which a disk was not reached: it may be where the cluster knows it.
    pub(crate) fn call_failed(&self, disk: u64, address: &str, error: &PeerError) {
        let mut heard = self.heard.lock();
        if matches!(error, PeerError::NotSent(_)) && heard.get(&disk).is_some_and(|heard| heard == address) {
            heard.remove(&disk);
        }
    }

    /// Calls the broker at an address.
    pub(crate) async fn call_at(
        &self,
        address: &str,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let is_large = matches!(kind, SNAPSHOT | PROPOSE | VALUE | VALUES | GET);
        let peers = if is_large { &self.bulk } else { &self.control };
        peers.call(&at(address), kind, body, within).await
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
        group.bootstrap(&cluster).await?;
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
            Group::start(self, id, index).await
        };
        cell.get_or_try_init(|| start).await.cloned()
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
        self.join_state.send_replace(JoinState::Refused("the replicas are closed".to_owned()));
    }
}
