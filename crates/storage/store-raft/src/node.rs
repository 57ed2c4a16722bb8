//! This broker's replicas of all groups, and the state that they share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize},
    },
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
    Scale, Settings,
    advisor::Advisor,
    change_requests::ChangeRequests,
    cluster::{Cluster, Introduction, JoinState},
    connections::Connections,
    directories::{Directories, OpenedDirectories, ReplicaDirectory},
    election_floor::ElectionFloor,
    error::closed,
    group::{Group, indeterminate_failure},
    group_log::{GroupIndex, GroupLog},
    machine::ValueStorage,
    network::RaftClientFactory,
    placement::{NO_BROKER_ID, NodeInfo, table::PlacementTable},
    verification_progress::VerificationJobsByDisk,
};

/// How long a shutdown waits for leadership to transfer to other brokers.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// This broker as a node of the Raft cluster: its replicas, storage, connections and membership state.
pub(crate) struct Node {
    pub(crate) env: Env,
    pub(crate) disk: u64,
    pub(crate) directories: Directories,
    pub(crate) settings: Settings,
    pub(crate) scale: Scale,
    pub(crate) throttle: Throttle,
    pub(crate) move_throttle: Throttle,
    /// The newest stored placement that this broker has read.
    pub(crate) placement: Mutex<Arc<PlacementTable>>,
    pub(crate) join_state: watch::Sender<JoinState>,
    /// The number of brokers that a new cluster starts with.
    pub(crate) expected_brokers: AtomicUsize,
    /// Whether a cluster has called a replica at this address while this broker had no cluster.
    pub(crate) is_missed: AtomicBool,
    /// Whether an operator has run `klamm cluster init`.
    pub(crate) is_initialized: AtomicBool,
    /// The disks that a start does not wait for, because others have their replicas or an operator has declared them lost.
    pub(crate) lost_disks: Mutex<BTreeSet<u64>>,
    /// Held while the disk proves that it takes writes.
    pub(crate) probe_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) advisor: std::sync::OnceLock<Box<dyn Advisor>>,
    /// The addresses at which there may be other brokers.
    pub(crate) known_addresses: Mutex<BTreeSet<String>>,
    /// The addresses that have not responded yet. A broker that uses a seed waits for them before it may found a cluster.
    pub(crate) awaited_addresses: Mutex<Vec<String>>,
    /// The founder's disk whose cluster this broker has promised to join, and the time at which that promise expires.
    pub(crate) promised: Mutex<Option<(u64, Duration)>>,
    /// See [`crate::cluster::DiskIdentity::peer_durable_slots`].
    pub(crate) peer_durable_slots: Mutex<BTreeMap<u64, u64>>,
    /// The ends of the peers' logs when this broker started, by group. They include groups that this disk does not know.
    pub(crate) election_floors: Mutex<BTreeMap<u32, ElectionFloor>>,
    /// The brokers that should lead the groups.
    pub(crate) serving_brokers: Mutex<BTreeSet<BrokerId>>,
    /// Returns the free space below which this disk refuses records.
    pub(crate) free_bytes_min: std::sync::OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
    /// A cache of the disk of each single-replica group. These disks never change.
    pub(crate) single_replica_disks: Mutex<BTreeMap<u32, u64>>,
    /// Serializes large blob puts while disks are short of space.
    pub(crate) large_put_lock: tokio::sync::Mutex<()>,
    /// Limits how many large values are held in memory at a time for copying or verification.
    pub(crate) large_value_permits: Semaphore,
    pub(crate) verifications: VerificationJobsByDisk,
    pub(crate) change_requests: ChangeRequests,
    /// The connections to the other brokers. Groups hold weak references to them, so they send nothing once the node is dropped.
    pub(crate) connections: Arc<Connections>,
    groups: Mutex<BTreeMap<u32, Arc<OnceCell<Arc<Group>>>>>,
    /// Each group's index of its records in the shared log.
    pub(crate) indexes: Mutex<BTreeMap<u32, Arc<Mutex<GroupIndex>>>>,
}

impl Node {
    pub(crate) fn new(env: Env, settings: Settings, scale: Scale, opened: OpenedDirectories) -> Arc<Self> {
        let OpenedDirectories { identity, directories, groups: replayed } = opened;
        let join_state = watch::Sender::new(match identity.cluster {
            Some(cluster) => JoinState::Rejoining(Arc::new(cluster)),
            None => JoinState::Discovering,
        });
        let connections =
            Arc::new(Connections::new(&env, &settings.secret, scale.bulk_connections, join_state.clone()));
        let indexes = replayed.into_iter().map(|(id, index)| (id, Arc::new(Mutex::new(index)))).collect();
        let throttle = Throttle::new(Arc::clone(&env.clock), settings.copy_rate);
        Arc::new(Self {
            move_throttle: Throttle::new(Arc::clone(&env.clock), settings.copy_rate),
            placement: Mutex::default(),
            env,
            disk: identity.disk,
            directories,
            scale,
            join_state,
            expected_brokers: AtomicUsize::new(settings.expected_brokers),
            known_addresses: Mutex::new(settings.seeds.iter().cloned().collect()),
            is_missed: AtomicBool::new(false),
            is_initialized: AtomicBool::new(false),
            lost_disks: Mutex::default(),
            probe_lock: Arc::default(),
            advisor: Default::default(),
            awaited_addresses: Mutex::default(),
            election_floors: Mutex::default(),
            serving_brokers: Mutex::default(),
            free_bytes_min: Default::default(),
            promised: Mutex::default(),
            peer_durable_slots: Mutex::new(identity.peer_durable_slots),
            single_replica_disks: Mutex::default(),
            large_put_lock: tokio::sync::Mutex::default(),
            large_value_permits: Semaphore::new(settings.copies_max),
            verifications: VerificationJobsByDisk::default(),
            change_requests: ChangeRequests::default(),
            connections,
            groups: Mutex::default(),
            indexes: Mutex::new(indexes),
            throttle,
            settings,
        })
    }

    /// Waits until this broker is a member, and returns the cluster. Fails if the broker was refused.
    pub(crate) async fn cluster(&self) -> Result<Arc<Cluster>, Failure> {
        let mut join_state = self.join_state.subscribe();
        let is_known =
            |join_state: &JoinState| matches!(join_state, JoinState::Member(_) | JoinState::Refused(_));
        match join_state.wait_for(is_known).await.as_deref() {
            Ok(JoinState::Member(cluster)) => Ok(Arc::clone(cluster)),
            Ok(JoinState::Refused(reason)) => Err(Failure { text: reason.clone(), refused: true }),
            _ => Err(closed()),
        }
    }

    /// Returns the cluster as this broker last knew it, without waiting.
    pub(crate) fn known_cluster(&self) -> Option<Arc<Cluster>> {
        self.join_state.borrow().cluster()
    }

    pub(crate) fn placement(&self) -> Arc<PlacementTable> {
        Arc::clone(&self.placement.lock())
    }

    /// Waits until these copied bytes are within the rate limits, because other work needs the disks and the network too.
    pub(crate) async fn throttle_copy(&self, group: &Group, bytes: usize) {
        tokio::join!(self.throttle.pass(bytes), async {
            if !group.is_voter() {
                self.move_throttle.pass(bytes).await;
            }
        });
    }

    /// Builds the introduction that this broker sends to its peers.
    pub(crate) fn introduction(&self) -> Introduction {
        let cluster = self.known_cluster();
        let broker = cluster.as_ref().and_then(|cluster| Some(cluster.nodes.get(&self.disk)?.broker));
        let known_addresses = match &cluster {
            // A member passes on only the members' addresses, because those of former members get reused.
            Some(cluster) => {
                cluster.nodes.keys().filter_map(|disk| self.connections.address(*disk, None).ok()).collect()
            }
            None => self.known_addresses.lock().iter().cloned().collect(),
        };
        let durable = self.directories.durable_position();
        Introduction { disk: self.disk, info: self.own_info(broker), durable, known_addresses }
    }

    /// Returns this broker's `NodeInfo` from its settings. `broker` overrides the configured id.
    pub(crate) fn own_info(&self, broker: Option<BrokerId>) -> NodeInfo {
        let Settings { broker_id, address, rack, .. } = &self.settings;
        let broker = broker.or(*broker_id).unwrap_or(NO_BROKER_ID);
        NodeInfo { broker, address: address.clone(), rack: rack.clone(), is_leaving: false }
    }

    /// Returns this broker's replica of a group, if it has one that is a member. Bootstraps the group if it has never been used.
    pub(crate) async fn local_group(self: &Arc<Self>, id: u32) -> Result<Option<Arc<Group>>, Failure> {
        let cluster = self.cluster().await?;
        if self.directories.is_lost(id) {
            return Ok(None);
        }
        if id != ShardId::CLUSTER.0 {
            // A stale placement only makes for a longer route.
            let _ = self.refresh_placement().await;
        }
        // A replica that is no longer placed here may already have been removed from its group without knowing it.
        let is_placed = match ShardId(id).is_single() {
            true => self.single_replica_disk(&cluster, id).await? == self.disk,
            false => self.should_have_replica(&cluster, id),
        };
        if let Some(group) =
            self.running_group(id).filter(|group| group.is_leader() || is_placed && group.is_member())
        {
            return Ok(Some(group));
        }
        if !is_placed {
            return Ok(None);
        }
        let group = self.get_or_start_replica(id).await?;
        group.bootstrap(self, &cluster).await?;
        Ok(group.is_member().then_some(group))
    }

    /// Returns whether this broker runs a replica that is a member of the group.
    pub(crate) fn has_replica(&self, id: u32) -> bool {
        self.running_group(id).is_some_and(|group| group.is_member())
    }

    /// Returns this broker's replica of a group, if it has started.
    pub(crate) fn running_group(&self, id: u32) -> Option<Arc<Group>> {
        self.groups.lock().get(&id).and_then(|cell| cell.get().cloned())
    }

    /// Returns whether this broker should have a replica of a group. Every broker has a replica of the metadata.
    pub(crate) fn should_have_replica(&self, cluster: &Cluster, id: u32) -> bool {
        id == 0 || self.placement().disks_of(&cluster.nodes, id).contains(&self.disk)
    }

    /// Returns this broker's replica of a group, and starts it if necessary.
    pub(crate) async fn get_or_start_replica(self: &Arc<Self>, id: u32) -> Result<Arc<Group>, Failure> {
        if self.directories.is_lost(id) {
            return Err(indeterminate_failure(format!(
                "the replica of shard {id} was in a data directory that is missing"
            )));
        }
        let cell = Arc::clone(self.groups.lock().entry(id).or_default());
        let start = async {
            let directory = self.directories.get_or_assign(&self.env, id).await;
            let storage = &directory.map_err(|error| indeterminate_failure(error.to_string()))?.storage;
            // The index outlives this start. If the start is cancelled, the next one must know what the replica had voted for and written.
            let index = Arc::clone(self.indexes.lock().entry(id).or_default());
            let floor = self.election_floors.lock().get(&id).copied().unwrap_or_default();
            index.lock().set_election_floor(floor);
            index.lock().is_deleted = false;
            index.lock().memory = Some(self.settings.entries_memory.lease());
            let network = self.network(id, Arc::clone(&index));
            Group::start(self.group_log(id, index, storage), storage.clone(), network).await
        };
        cell.get_or_try_init(|| start).await.cloned()
    }

    /// Creates the Raft log of a group, on top of its directory's shared log.
    pub(crate) fn group_log(
        &self,
        id: u32,
        index: Arc<Mutex<GroupIndex>>,
        storage: &ValueStorage,
    ) -> GroupLog {
        let log = Arc::clone(&storage.log);
        GroupLog { group: id, disk: self.disk, log, index, saving: Arc::default() }
    }

    fn network(self: &Arc<Self>, id: u32, index: Arc<Mutex<GroupIndex>>) -> RaftClientFactory {
        let node: Weak<Self> = Arc::downgrade(self);
        RaftClientFactory { group: id, connections: Arc::downgrade(&self.connections), paused: node, index }
    }

    /// Returns the indexes of the groups whose records are in a directory.
    pub(crate) fn indexes_in(&self, directory: &ReplicaDirectory) -> BTreeMap<u32, Arc<Mutex<GroupIndex>>> {
        let mut indexes = self.indexes.lock().clone();
        indexes.retain(|id, _| self.directories.of(*id).is_some_and(|holder| holder.id == directory.id));
        indexes
    }

    pub(crate) fn running_groups(&self) -> Vec<Arc<Group>> {
        self.groups.lock().values().filter_map(|cell| cell.get().cloned()).collect()
    }

    /// Unregisters a replica that has stopped. A replica that was started in its place is not affected.
    pub(crate) fn remove(&self, stopped: &Arc<Group>) {
        self.groups.lock().retain(|_, cell| !cell.get().is_some_and(|group| Arc::ptr_eq(group, stopped)));
    }

    /// Transfers leadership to other brokers, and stops all groups.
    pub(crate) async fn close(&self) {
        let groups = self.running_groups();
        let _ = timeout(
            LEADERSHIP_TRANSFER_TIMEOUT,
            join_all(groups.iter().map(|group| group.transfer_leadership())),
        )
        .await;
        join_all(groups.iter().map(|group| group.stop())).await;
        self.join_state.send_replace(JoinState::Refused(closed().text));
    }
}
