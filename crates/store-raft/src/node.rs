//! This broker's part in all groups: what they share, and how the brokers call each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Weak, atomic::AtomicUsize},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_env::{Env, Throttle, watch};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::BrokerId;
use klamm_peer::{Limits, Member, NOBODY, PeerAddress, PeerError, PeerHandler, Peers, Response, Secret};
use klamm_store::{Value, flatten};
use klamm_store_remote::Failure;
use parking_lot::Mutex;
use tokio::{sync::OnceCell, time::timeout};

use crate::{
    Settings,
    cluster::{Cluster, Identity, Introduction},
    group::Group,
    group_log::Index,
    machine::Disk,
    placement::{NO_BROKER_ID, NodeInfo, place},
    wire::{bytes, read_append},
};

/// Who are you? An introduction, answered by what the other one tells.
pub(crate) const WHO: u16 = 0;
/// Will you join the cluster that the caller founds, and no other?
pub(crate) const PROMISE: u16 = 1;
/// With how many brokers may the cluster begin?
pub(crate) const EXPECT: u16 = 2;
/// Let a disk go.
pub(crate) const RETIRE: u16 = 3;
/// Is a disk in one of your groups?
pub(crate) const HOLDS: u16 = 4;
/// Which groups do you know, and which do you lead that are where they should be?
pub(crate) const SETTLED: u16 = 5;

/// Calls from here on are about a group, and for one disk. First come those that only replicas make.
pub(crate) const APPEND: u16 = 16;
pub(crate) const VOTE: u16 = 17;
pub(crate) const PRE_VOTE: u16 = 18;
pub(crate) const TRANSFER: u16 = 19;
pub(crate) const SNAPSHOT: u16 = 20;
/// Bytes of a value that a snapshot names.
pub(crate) const VALUE: u16 = 21;
/// The same for many small values.
pub(crate) const VALUES: u16 = 22;
/// To the leader: agree on a command. This and the following are for anybody.
pub(crate) const PROPOSE: u16 = 32;
/// To the leader: up to which entry must a reader have applied the log?
pub(crate) const READ: u16 = 33;
/// To the leader: let the caller lead.
pub(crate) const REQUEST_LEADERSHIP: u16 = 34;
/// To the leader: add a disk to the cluster, or change its [`NodeInfo`].
pub(crate) const SET_NODE: u16 = 35;
/// Bytes of a value.
pub(crate) const GET: u16 = 36;
/// Names of values.
pub(crate) const LIST: u16 = 37;
/// To the leader: which disks have replicas?
pub(crate) const MEMBERS: u16 = 38;
/// To the leader: wait until so many voters have the log. An earlier release refuses it, and the caller's write times out.
pub(crate) const AWAIT_REPLICAS: u16 = 48;

/// An entry with one large record is sent as a whole.
const MESSAGE_BYTES_MAX: usize = 300 << 20;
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
    /// Where disks are, as they told themselves. The cluster learns of a new address only once it has a leader.
    pub(crate) heard: Mutex<BTreeMap<u64, String>>,
    /// The disk whose cluster this broker is to join, and until when it keeps to that.
    pub(crate) promised: Mutex<Option<(u64, Duration)>>,
    /// See [`Identity::seen`].
    pub(crate) seen: Mutex<BTreeMap<u64, u64>>,
    /// Votes and heartbeats do not wait behind entries.
    pub(crate) control: Peers,
    pub(crate) bulk: Peers,
    groups: Mutex<BTreeMap<u32, Arc<OnceCell<Arc<Group>>>>>,
    /// What the shared log has of each group.
    pub(crate) indexes: Mutex<BTreeMap<u32, Arc<Mutex<Index>>>>,
}

/// How a broker's calls prove that they come from the cluster. Disks tell brokers apart, not their ids.
pub(crate) fn member(secret: &str) -> Member {
    let limits = Limits {
        body_bytes_max: MESSAGE_BYTES_MAX,
        calls_bytes_max: 2 * MESSAGE_BYTES_MAX,
        ..Limits::default()
    };
    Member { id: NOBODY, secret: Secret::of_text(secret), limits }
}

/// Where a call goes.
pub(crate) fn at(address: &str) -> PeerAddress {
    PeerAddress { id: NOBODY, address: address.to_owned() }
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
            heard: Mutex::default(),
            promised: Mutex::default(),
            seen: Mutex::new(identity.seen),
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
        let running = self.groups.lock().get(&id).and_then(|cell| cell.get().cloned());
        // One that has to go may be out of the group already, and not know it.
        let is_placed = self.is_placed(&cluster, id);
        if let Some(group) = running.filter(|group| group.is_leader() || is_placed && group.is_member()) {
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
        let running = self.groups.lock().get(&id).and_then(|cell| cell.get().cloned());
        running.is_some_and(|group| group.is_member())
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

/// Handles the calls of other brokers.
pub(crate) struct RpcHandler(pub(crate) Weak<Node>);

impl PeerHandler for RpcHandler {
    fn audit(&self, address: &str, kind: u16, body: &Bytes) {
        crate::audit::operator_call(&self.0, address, kind, body);
    }

    /// Takes AppendEntries for a running replica. All else, errors included, is left to `handle`.
    fn submit(&self, kind: u16, body: &Bytes) -> Option<Response> {
        if kind != APPEND {
            return None;
        }
        let node = self.0.upgrade()?;
        let input = &mut PayloadReader::new(body.clone());
        let (id, to) = (input.u32().ok()?, input.u64().ok()?);
        let is_member = matches!(*node.join_state.borrow(), JoinState::Member(_));
        let group = node.groups.lock().get(&id).and_then(|cell| cell.get().cloned());
        let group = group.filter(|_| is_member && to == node.disk)?;
        Some(group.submit(read_append(input).ok()?))
    }

    async fn handle(&self, _: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, String> {
        let node = self.0.upgrade().ok_or("this broker has ended")?;
        let input = &mut PayloadReader::new(body);
        let corrupt = |corrupt: Corrupt| format!("a call between replicas: {corrupt}");
        match kind {
            WHO => {
                let reported = node.introduced(Introduction::decode(input).map_err(corrupt)?).await;
                return Ok(reported.encode());
            }
            PROMISE => return node.promise(input.u64().map_err(corrupt)?).map(|()| Bytes::new()),
            EXPECT => {
                node.expects
                    .store(input.u32().map_err(corrupt)? as usize, std::sync::atomic::Ordering::Relaxed);
                return Ok(Bytes::new());
            }
            RETIRE => {
                let (disk, is_lost) = (input.u64().map_err(corrupt)?, input.u8().map_err(corrupt)? != 0);
                return node.retire(disk, is_lost).await.map(|()| Bytes::new());
            }
            HOLDS => {
                let disk = input.u64().map_err(corrupt)?;
                return Ok(bytes(|out| out.u8(node.holds(disk).into())));
            }
            SETTLED => {
                return Ok(bytes(|out| {
                    for groups in node.settled() {
                        out.u32(groups.len() as u32);
                        groups.into_iter().for_each(|group| out.u32(group));
                    }
                }));
            }
            _ => {}
        }
        // A candidate may know of the new cluster before its voters do.
        node.cluster().await.map_err(|failure| failure.text)?;
        let (id, to) = (input.u32().map_err(corrupt)?, input.u64().map_err(corrupt)?);
        if to != node.disk {
            return Err("another broker was here before; the caller does not know yet".to_owned());
        }
        let group = match kind < PROPOSE {
            true => node.replica(id).await.map(Some),
            false => node.local_group(id).await,
        };
        match group.map_err(|failure| failure.text)? {
            Some(group) => group.handle_call(kind, input).await,
            None => Ok(crate::router::redirect(None)),
        }
    }
}

/// The body of a call about a group, for the broker that has this disk.
pub(crate) fn group_body(group: u32, to: u64, write: impl FnOnce(&mut PayloadWriter)) -> Bytes {
    flatten(group_body_in_pieces(group, to, write))
}

/// The same, with large pieces shared and not copied.
pub(crate) fn group_body_in_pieces(group: u32, to: u64, write: impl FnOnce(&mut PayloadWriter)) -> Value {
    let mut out = PayloadWriter::default();
    out.u32(group);
    out.u64(to);
    write(&mut out);
    out.finish()
}
