//! The Raft backend: journals, segments and snapshots on the disks of several brokers, without any other system.
//!
//! Each shard is a *group*: a map from names to values, replicated with [`openraft`]. A command puts a value unless its name exists,
//! composes a value from existing ones, or deletes values. That is all that [`klamm_store::Driver`] and [`klamm_store::Blobs`] need, so a
//! shard in a group follows the same rules as one in an object store.
//!
//! ```text
//! append            the steps from a journal entry to its acknowledgement: start here. proposal: gets a command to the leader
//! driver, blobs     the storage interfaces that a shard uses; origins: recognizes bytes that the group already has
//! early_ack         `acks=1`: signals a journal entry when the leader has written it
//! router, replicas  routes calls to a group, even without a local replica; reports which replicas are in sync
//! readiness         whether this broker's replicas have caught up
//! stalls            whether the disk, or a group that this broker leads, makes no progress
//! group             one replica: finds the leader, proposes, reads
//! snapshot_install  InstallSnapshot on a follower: copies the values that it lacks
//! pipeline          AppendEntries on the leader, several in flight; follower: processes them in order
//! heartbeats        one timer for all groups, in place of their own
//! failover          starts elections as soon as a leader's process has ended
//! leadership        keeps the leaders on the brokers that serve
//! machine, state    applies commands, and tracks where this disk stores the bytes
//! values, pieces    the map of values with its counts of live bytes; the pieces of one value
//! piece_table       the on-disk list of a large value's pieces, read on demand
//! reader            reads the bytes of a value from its pieces
//! repair, scrub     verifies values, and replaces damaged ones from other replicas; verification: before a disk is retired
//! pressure          which disks are short of space; full_replica: pauses a replica on such a disk
//! relocation        moves values out of files that are being retired
//! group_log, log    Raft's log of each group; those of a directory in one journal, so that one sync serves all
//! files, gc         files for large, long-lived values; garbage collection of the shared log
//! cluster, joining  how brokers form a cluster; discovery: which addresses they trust; leaving: how a disk is retired
//! directories       which data directory holds each group; directory: opens one, and refuses it if a part is missing
//! rebuilding        copies the replicas of a lost directory again
//! rollback          a disk that lost its last writes; election_floor: the candidates that it may vote for
//! invariants        asserts Raft's safety rules
//! seed              a process that only exchanges the brokers' addresses
//! placement         which disks should have a group's replicas; reconciler: the membership changes that get them there
//! planner           surveys the disks, and stores the placement; lost_disks: the part of it that a start needs
//! forecast          the facts by which a stop or a removal is judged; advisor: who judges
//! rescue            restarts a group from one surviving replica; stranding: which groups need that, and from which replica
//! single            groups with one replica, which never leave their disk
//! node              this broker's replicas, and the state that they share
//! operator          the client that changes a cluster from outside
//! rpc               the calls between brokers; connections sends them, and server handles them
//! error             the errors of these calls
//! survivor          reads one disk offline, and turns it into a cluster of its own
//! ```
//!
//! Contract: a command is durable on a majority of a group's disks when its response is sent. A vote is durable before it is granted. Any
//! broker can read and write any group. The broker that writes to a journal soon becomes the leader of its group.

mod advisor;
mod append;
mod audit;
mod blobs;
mod change_requests;
mod cluster;
mod codec;
mod command;
mod connections;
mod directories;
mod directory;
mod discovery;
mod driver;
mod early_ack;
mod election_floor;
mod election_pace;
mod error;
mod failover;
mod files;
mod follower;
mod forecast;
mod founding;
mod full_replica;
mod gc;
mod group;
mod group_log;
mod heartbeats;
mod invariants;
mod joining;
mod lag;
mod leadership;
mod leaving;
mod log;
mod lost_disks;
mod machine;
mod network;
mod node;
mod operator;
mod origins;
mod piece_table;
mod pieces;
mod pipeline;
mod placement;
mod planner;
mod pressure;
mod pressure_reports;
mod proposal;
mod reader;
mod readiness;
mod rebuilding;
mod reconciler;
mod relocation;
mod repair;
mod replicas;
mod rescue;
mod rollback;
mod router;
mod rpc;
mod runtime;
mod scrub;
mod seed;
mod server;
mod shard;
mod single;
mod snapshot_install;
mod staged_snapshot;
mod stalls;
mod state;
mod stranding;
mod survivor;
#[cfg(test)]
mod tests;
mod timing;
mod types;
mod values;
mod verification;
mod verification_progress;
mod watching;
mod wire;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use klamm_env::{Env, Listener, MemoryPool, Net};
use klamm_model::{BrokerId, ShardId};
use klamm_peer::{PeerServer, SharedPort};
use klamm_store::{Backend, Blobs, ConnectError, Driver, Pace, Replication, ShardStore};
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::timeout};

use crate::{
    blobs::RaftBlobs,
    cluster::JoinState,
    directories::{OpenError, OpenedDirectories},
    directory::DirectoryError,
    driver::RaftDriver,
    node::Node,
    replicas::RaftReplication,
    server::RpcHandler,
    shard::Shards,
};

pub use advisor::{Advisor, ShardFacts};
pub use change_requests::ChangeRequest;
pub use cluster::AmbiguousCluster;
pub use forecast::RemovalForecast;
pub use group_log::forced::OfflineLogReader;
pub use operator::{
    ClusterDisk, Operator, OperatorError, RecoveryPlan, ReplicaMoveProgress, StrandedShard, VerifyError,
};
pub use placement::policy::{Occasion, ShardDemand};
pub use planner::{PlacementPlan, PlannedDisk};
pub use seed::Seed;
pub use survivor::DirectoryWrites;
pub use survivor::{LocalReplica, RaftLogs, RecoveryWrites, Survivor};
pub use verification_progress::Verification;

/// The shard id of the log that all groups share. No shard of a cluster has this id.
pub const SHARED_LOG_SHARD_ID: ShardId = ShardId(u32::MAX);

/// How long [`Backend::check`] waits for the other brokers.
const BACKEND_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The configuration of this broker's replicas and of its cluster membership.
pub struct Settings {
    /// The address at which the other brokers reach this one (`host:port`).
    pub address: String,
    /// The addresses of some other brokers, through which the rest are discovered.
    pub seeds: Vec<String>,
    /// The number of brokers that a new cluster starts with. With 0, this broker founds no cluster and only joins an existing one.
    pub expected_brokers: usize,
    /// This broker's id. With None, it keeps its previous id or is assigned a new one.
    pub broker_id: Option<BrokerId>,
    /// This broker's rack (`broker.rack`).
    pub rack: String,
    /// The shared secret with which the cluster's brokers authenticate each other. It may be any text.
    pub secret: String,
    /// The size at which the shared log rolls to a new file.
    pub file_bytes: u64,
    /// The most bytes per second that this broker copies to build new replicas.
    pub copy_rate: u64,
    /// Checks the blob of the given name against its own checksums, and against its index if that is given.
    pub verify: fn(&str, &Bytes, Option<&Bytes>) -> bool,
    /// Returns the name of a blob's index, if the blob can have one.
    pub index_name: fn(&str) -> Option<String>,
    /// Called with the number of bytes that were copied to this disk outside the log, so that its free space is measured again in time.
    pub on_copied: Box<dyn Fn(u64) + Send + Sync>,
    /// The interval between two scrubs. Zero disables scrubbing.
    pub scrub_interval: Duration,
    /// The most bytes per second that a scrub reads.
    pub scrub_rate: u64,
    /// The memory pool that all groups share to cache their newest entries.
    pub entries_memory: Arc<MemoryPool>,
    /// The most large values that are held in memory at a time for copying or verification.
    pub copies_max: usize,
    /// Called with the reason when this broker can no longer be a member of the cluster.
    pub on_fatal: Box<dyn Fn(String) + Send + Sync>,
}

/// The limits that follow the size of the machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scale {
    /// The number of connections to each peer that carry entries. There is at least one.
    pub bulk_connections: usize,
    /// The most files that a directory's log retains for a follower that is behind.
    pub catch_up_files_max: usize,
}

/// A broker's directories for replicas.
#[derive(Default)]
pub struct ReplicaLogs {
    /// Each directory, with its store for [`SHARED_LOG_SHARD_ID`].
    pub opened: Vec<(PathBuf, ShardStore)>,
    /// The directories whose store can't be opened, each with the reason.
    pub failed: Vec<(PathBuf, String)>,
}

/// The replicas on this broker's disk.
pub struct Replicas {
    node: Arc<Node>,
    shards: Arc<Shards>,
    tasks: Vec<JoinHandle<()>>,
    server: Mutex<Option<PeerServer>>,
    port: SharedPort,
    /// The position at which each log waited at the last poll, and since when.
    stalls: Mutex<BTreeMap<ShardId, (u64, Duration)>>,
}

/// Opens the replicas in a directory that no other process uses. `log` is the store for [`SHARED_LOG_SHARD_ID`] in that directory. The other brokers
/// connect to `listener`.
///
/// # Errors
/// If the directory can't be read, or a part of it is missing.
#[klamm_env::boxed]
pub async fn open(
    env: Env,
    folder: &Path,
    log: ShardStore,
    listener: Box<dyn Listener>,
    settings: Settings,
) -> Result<Arc<Replicas>, ConnectError> {
    let logs = ReplicaLogs { opened: vec![(folder.to_owned(), log)], failed: Vec::new() };
    open_directories(env, logs, listener, settings, Scale::default()).await
}

/// Like [`open`], for several directories.
///
/// # Errors
/// If the directories do not belong together, or none of them tells what a failed one held.
#[klamm_env::boxed]
pub async fn open_directories(
    env: Env,
    logs: ReplicaLogs,
    listener: Box<dyn Listener>,
    settings: Settings,
    scale: Scale,
) -> Result<Arc<Replicas>, ConnectError> {
    runtime::seed(env.entropy.u64());
    let failures = logs.failed.into_iter().map(|(folder, reason)| OpenError::Directory {
        folder,
        error: DirectoryError::Io(std::io::Error::other(reason)),
    });
    let opened = OpenedDirectories::open(&env, logs.opened, failures.collect(), settings.file_bytes).await;
    let node = Node::new(
        env.clone(),
        settings,
        scale,
        opened.map_err(|error| ConnectError::Refused(error.to_string()))?,
    );
    let peer_identity = node.connections.identity.clone();
    let server =
        PeerServer::start_with_shared_port(&env, listener, peer_identity, RpcHandler(Arc::downgrade(&node)));
    let (server, port) = server
        .map_err(|error| ConnectError::Refused(format!("the replicas can't serve their peers: {error}")))?;
    let server = Mutex::new(Some(server));
    let mut tasks = vec![
        tokio::spawn(Arc::clone(&node).join()),
        tokio::spawn(Arc::clone(&node).reconcile()),
        tokio::spawn(Arc::clone(&node).send_heartbeats()),
        tokio::spawn(Arc::clone(&node).replace_crashed_leaders()),
    ];
    for directory in 0..node.directories.all.len() {
        tasks.push(tokio::spawn(Arc::clone(&node).run_gc(directory)));
        tasks.push(tokio::spawn(Arc::clone(&node).report_pressure(directory)));
    }
    tasks.push(tokio::spawn(Arc::clone(&node).run_scrub()));
    tasks.push(tokio::spawn(Arc::clone(&node).rebuild_lost_replicas()));
    Ok(Arc::new(Replicas { node, shards: Arc::default(), tasks, server, port, stalls: Mutex::default() }))
}

impl Replicas {
    /// Tells the shards of consumer groups from those of partitions, so that the latter spread evenly over the data directories.
    pub fn set_coordinator_shards(&self, contains: impl Fn(ShardId) -> bool + Send + 'static) {
        *self.node.directories.is_coordinator_shard.lock() = Box::new(contains);
    }

    /// Returns this broker's id, once it is in the cluster.
    pub fn broker_id(&self) -> Option<BrokerId> {
        let cluster = self.node.known_cluster()?;
        cluster.nodes.get(&self.node.disk).map(|info| info.broker)
    }

    /// Returns the replicas' directories that are in use.
    pub fn directories(&self) -> Vec<&Path> {
        self.node.directories.all.iter().map(|directory| directory.folder.as_path()).collect()
    }

    /// Returns the number of brokers in the cluster that have a lower id than this one.
    pub fn rank(&self) -> usize {
        let (Some(cluster), Some(own)) = (self.node.known_cluster(), self.broker_id()) else { return 0 };
        cluster.nodes.values().filter(|info| info.broker < own).count()
    }

    /// Calls `subscriber` with each operator's request to change the cluster, starting with those that have already arrived. The subscriber
    /// must not block.
    pub fn on_change_request(&self, subscriber: Box<dyn Fn(ChangeRequest) + Send>) {
        self.node.change_requests.subscribe(subscriber);
    }

    /// Calls `subscriber` with the address of each caller that fails to authenticate at the port for brokers from now on, and the reason.
    /// The subscriber must not block.
    pub fn on_refused_peer(&self, subscriber: change_requests::RefusalSubscriber) {
        self.node.change_requests.subscribe_to_refusals(subscriber);
    }

    /// Changes [`Settings::copy_rate`], the rate limit for building new replicas on this broker.
    pub fn set_copy_rate(&self, rate: u64) {
        self.node.throttle.set_rate(rate);
    }

    /// Like [`Self::set_copy_rate`], with a further limit for the replicas that do not vote yet.
    pub fn set_copy_rates(&self, rate: u64, move_rate: u64) {
        self.set_copy_rate(rate);
        self.node.move_throttle.set_rate(move_rate);
    }

    /// Wraps `net` so that listening on `address` shares the replicas' port. That listener gets the calls that are addressed to a broker
    /// id.
    pub fn share_port(&self, address: String, net: Arc<dyn Net>) -> Arc<dyn Net> {
        self.port.clone().wrap_net(address, net)
    }

    /// Returns the ids of the brokers that should have a shard's replicas, in order. The list is empty while the cluster is unknown.
    pub fn placement(&self, shard: ShardId) -> Vec<BrokerId> {
        let Some(cluster) = self.node.known_cluster() else { return Vec::new() };
        let disks = self.node.placement().disks_of(&cluster.nodes, shard.0);
        let mut brokers: Vec<_> =
            disks.iter().filter_map(|disk| Some(cluster.nodes.get(disk)?.broker)).collect();
        brokers.sort_unstable();
        brokers
    }

    /// Returns whether the cluster is known and has no disk of `broker`.
    pub fn lacks_broker(&self, broker: BrokerId) -> bool {
        self.node
            .known_cluster()
            .is_some_and(|cluster| cluster.nodes.values().all(|info| info.broker != broker))
    }
}

#[async_trait]
impl Backend for Replicas {
    async fn check(&self) -> Result<(), ConnectError> {
        let node = &self.node;
        let barrier = async { node.route(ShardId::CLUSTER.0).await?.ensure_linearizable().await };
        if let Ok(response) = timeout(BACKEND_CHECK_TIMEOUT, barrier).await {
            return Ok(response?);
        }
        let expects = node.expected_brokers.load(std::sync::atomic::Ordering::Relaxed);
        let (seeds, silent) = (node.settings.seeds.join(", "), node.awaited_addresses.lock().join(", "));
        Err(ConnectError::Unreachable(match &*node.join_state.borrow() {
            JoinState::Discovering if !silent.is_empty() => format!(
                "the cluster begins when all seeds and the brokers that they know of answer; start those at {silent}. If such a \
                 broker is gone for good, run `klamm cluster init`"
            ),
            JoinState::Discovering
                if expects == 1 && node.is_missed.load(std::sync::atomic::Ordering::Relaxed) =>
            {
                joining::MISSED_MESSAGE.to_owned()
            }
            JoinState::Discovering if expects == 0 => format!(
                "no cluster is found at {seeds}; begin one with `klamm cluster init`, or start its brokers. A single broker \
                 takes others in only if it began with cluster.bootstrap.expect=1"
            ),
            JoinState::Discovering => {
                format!("the cluster begins with {expects} brokers at {seeds}; start the others")
            }
            JoinState::Rejoining(cluster) | JoinState::Member(cluster) => {
                let all: Vec<_> = cluster.nodes.values().map(|info| info.address.as_str()).collect();
                let needed = all.len() / 2 + 1;
                format!(
                    "the cluster needs {needed} of the {} brokers at {}; start the others. If their disks are lost for good, \
                     run `klamm cluster recover-shards`, or stop this broker and run `klamm cluster recover`",
                    all.len(),
                    all.join(", ")
                )
            }
            JoinState::Refused(reason) => reason.clone(),
        }))
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        Arc::new(RaftDriver(Arc::clone(&self.node), self.shards.open(shard.0)))
    }

    fn pace(&self) -> Pace {
        Pace { entry_bytes: 4 << 20, in_flight_max: 16, ..Pace::DATABASE }
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(RaftBlobs(Arc::clone(&self.node), Arc::clone(&self.shards)))
    }

    fn replication(&self, shard: ShardId) -> Option<Arc<dyn Replication>> {
        Some(Arc::new(RaftReplication(Arc::clone(&self.node), shard.0)))
    }

    async fn close(&self) {
        self.node.close().await;
        let server = self.server.lock().take();
        if let Some(server) = server {
            server.stop().await;
        }
    }
}

impl Drop for Replicas {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}
