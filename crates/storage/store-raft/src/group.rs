//! This broker's replica of one group, which holds a shard's values. All reads and writes go through it, and it forwards them to the
//! group's leader when necessary.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use klamm_env::Backoff;
use klamm_model::{Bug, Slot, planted};
use klamm_peer::PeerError;
use klamm_store::Value;
use klamm_store_remote::{DEADLINE, Failure};
use openraft::{
    Config, ReadPolicy, SnapshotPolicy, async_runtime::WatchReceiver as _, errors::Fatal,
    type_config::TypeConfigExt as _,
};
use parking_lot::Mutex;
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};

use crate::{
    command::ValueName,
    connections::Connections,
    error::{ReplicaError, closed},
    group_log::GroupLog,
    invariants::CheckedStorage,
    lag::Lag,
    machine::{GroupStateMachine, ValueStorage},
    network::RaftClientFactory,
    pieces::StoredValue,
    placement::{Membership, Nodes},
    rpc::{DoneOrRedirect, GroupHeader, ReadIndex, RequestLeadership},
    staged_snapshot::StagedSnapshot,
    timing::{ELECTION_TIMEOUT_MS, HEARTBEAT_MS},
    types::{Types, Vote},
    values::DiskUsage,
};

type Raft = openraft::Raft<Types, CheckedStorage>;

/// The delay before a request is retried while the group has no reachable leader.
const NO_LEADER_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(20));
/// The interval between checks of whether a leadership transfer has finished.
const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of one call to a leader.
const LEADER_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a call to a leader is still awaited after its replacement.
const DEPOSED_LEADER_GRACE: Duration = Duration::from_millis(400);
/// The shortest time between two requests for leadership.
const LEADERSHIP_REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// How often a waiting request checks whether this replica has left its group.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The voters that may not lead a group: see [`crate::leadership`].
#[derive(Default)]
pub(crate) struct LeadershipBar {
    pub(crate) disks: BTreeSet<u64>,
    /// The last time at which `disks` changed, or another voter led.
    pub(crate) renewed_at: Duration,
    pub(crate) is_lifted: bool,
}

/// This broker's replica of a Raft group.
pub(crate) struct Group {
    pub(crate) id: u32,
    connections: Weak<Connections>,
    pub(crate) raft: Raft,
    pub(crate) machine: GroupStateMachine,
    /// Serializes membership changes.
    pub(crate) membership_lock: tokio::sync::Mutex<()>,
    /// The cluster version at which this replica, as leader, last found the group's replicas correctly placed. None if they were not.
    pub(crate) settled_version: Mutex<Option<u64>>,
    /// The number of consecutive checks that found this replica removed from its group.
    removed_checks: AtomicU32,
    /// Whether a leader has contradicted an entry that this replica has applied.
    pub(crate) has_diverged: AtomicBool,
    /// The index up to which the last garbage collection pass requested a purge, if the snapshot covered that entry.
    purge_requested: Mutex<Option<u64>>,
    /// When this broker last requested leadership.
    leadership_requested: Mutex<Option<Duration>>,
    /// The followers' lags, while this replica leads.
    pub(crate) lags: Mutex<BTreeMap<u64, Lag>>,
    pub(crate) bar: Mutex<LeadershipBar>,
    pub(crate) bootstrapped: OnceCell<()>,
    /// The values copied so far for a snapshot that is being received from the leader.
    pub(crate) staged: StagedSnapshot,
    /// Serializes the repair of damaged values.
    pub(crate) repair_lock: tokio::sync::Mutex<()>,
    /// The number of readers that have requested a read barrier. `caught_up` is the number of them that a completed barrier has covered.
    readers: AtomicU64,
    caught_up: tokio::sync::Mutex<u64>,
}

pub(crate) fn indeterminate_failure(text: String) -> Failure {
    Failure { text, refused: false }
}

impl Group {
    /// Starts the replica.
    pub(crate) async fn start(
        log: GroupLog,
        storage: ValueStorage,
        network: RaftClientFactory,
    ) -> Result<Arc<Self>, Failure> {
        let (id, disk, connections) = (log.group, log.disk, network.connections.clone());
        let failed =
            |error: String| Failure { text: format!("replica of shard {id}: {error}"), refused: true };
        let config = Config {
            cluster_name: format!("shard {id}"),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_TIMEOUT_MS.start,
            election_timeout_max: ELECTION_TIMEOUT_MS.end,
            max_payload_entries: 256,
            snapshot_policy: SnapshotPolicy::Never,
            // Entries are retained as long as their file of the shared log: see `Group::purge_below`.
            max_in_snapshot_log_to_keep: u64::MAX,
            enable_pre_vote: Some(true),
            // A restarted leader would campaign without a pre-vote, and so depose its successor.
            enable_leader_restore: Some(false),
            // Without this, a leader never resends the entries that a follower's disk has lost.
            allow_log_reversion: Some(!planted(Bug::TrustRolledBackDisk)),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| failed(error.to_string()))?;
        let machine = GroupStateMachine::new(log, storage);
        let checked = CheckedStorage(machine.clone());
        let raft = Box::pin(Raft::new(disk, Arc::new(config), network, checked.clone(), checked)).await;
        let raft = raft.map_err(|error| failed(error.to_string()))?;
        Ok(Arc::new(Self {
            id,
            connections,
            raft,
            machine,
            membership_lock: Default::default(),
            settled_version: Default::default(),
            removed_checks: Default::default(),
            has_diverged: Default::default(),
            purge_requested: Default::default(),
            leadership_requested: Default::default(),
            lags: Default::default(),
            bar: Default::default(),
            bootstrapped: Default::default(),
            staged: Default::default(),
            repair_lock: Default::default(),
            readers: Default::default(),
            caught_up: Default::default(),
        }))
    }

    pub(crate) fn connections(&self) -> Result<Arc<Connections>, Failure> {
        self.connections.upgrade().ok_or_else(closed)
    }

    /// Returns the header that addresses a call to this group's replica on another disk.
    pub(crate) fn header_for(&self, disk: u64) -> GroupHeader {
        GroupHeader { group: self.id, disk }
    }

    /// Returns the effective membership, which may not be committed yet.
    pub(crate) fn members(&self) -> Membership {
        self.raft.metrics().borrow_watched().membership_config.membership().clone()
    }

    /// Returns the applied membership, with the index of its log entry.
    pub(crate) fn applied_membership(&self) -> Option<(u64, Nodes)> {
        let applied = self.machine.applied.lock();
        let index = applied.membership.log_id().as_ref()?.index();
        let nodes = applied.membership.membership().nodes();
        Some((index, nodes.map(|(disk, info)| (*disk, info.clone())).collect()))
    }

    /// Returns whether this replica is a voter or learner of the group.
    pub(crate) fn is_member(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.borrow_watched().membership_config.membership().get_node(self.raft.node_id()).is_some()
    }

    /// Returns whether this replica knows that its group goes on without it. It then learns of no further leader or commit.
    pub(crate) fn is_removed(&self) -> bool {
        self.id != 0 && !self.is_leader() && !self.is_member() && self.members().voter_ids().next().is_some()
    }

    /// Returns the index of the last entry that this replica has applied.
    pub(crate) fn last_applied(&self) -> u64 {
        self.machine.applied.lock().last.map_or(0, |last| last.index())
    }

    /// Returns whether this replica is a voter, and so could become the leader.
    pub(crate) fn is_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let members = metrics.borrow_watched().membership_config.membership().clone();
        members.voter_ids().any(|disk| disk == *self.raft.node_id())
    }

    pub(crate) fn is_barred(&self, disk: u64) -> bool {
        let bar = self.bar.lock();
        !bar.is_lifted && bar.disks.contains(&disk)
    }

    /// Completes when this replica knows of another leader than `old`.
    async fn leader_replaced(&self, old: u64) {
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_and_update().current_leader.is_none_or(|leader| leader == old) {
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
        // After a transfer, the old leader's response is usually on its way, and saves a second proposal.
        sleep(DEPOSED_LEADER_GRACE).await;
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Returns this replica's vote. The metrics show a new vote only once it is durable.
    pub(crate) async fn current_vote(&self) -> Result<Vote, ReplicaError> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(ReplicaError::raft)
    }

    /// Returns the error after which the replica can't go on: a storage error, a panic, or a leader that lacks committed entries.
    pub(crate) fn fatal_error(&self) -> Option<String> {
        if self.has_diverged.load(Ordering::Relaxed) {
            return Some(ReplicaError::Diverged.to_string());
        }
        let mut metrics = self.raft.metrics();
        let state = metrics.borrow_and_update().running_state.clone();
        match state {
            Err(Fatal::Stopped) => None,
            Err(error) => Some(error.to_string()),
            // A panic publishes no state: it only closes the channel.
            Ok(()) => metrics.changed().now_or_never()?.err().map(|_| "Raft panicked".to_owned()),
        }
    }

    /// Records the result of a check, and returns the number of consecutive checks that found this replica removed from its group.
    pub(crate) fn record_removal_check(&self, is_removed: bool) -> u32 {
        if !is_removed {
            self.removed_checks.store(0, Ordering::Relaxed);
            return 0;
        }
        self.removed_checks.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Deletes the replica.
    pub(crate) async fn delete_replica(&self) -> std::io::Result<()> {
        self.stop().await;
        tracing::info!(shard = self.id, "deleting a replica, because other brokers hold the shard");
        self.machine.log.delete_replica().await
    }

    /// Waits until this replica has applied everything that was committed before the call. Concurrent callers share one request to the
    /// leader.
    pub(crate) async fn ensure_linearizable(&self) -> Result<(), Failure> {
        let reader = self.readers.fetch_add(1, Ordering::SeqCst) + 1;
        let mut caught_up = self.caught_up.lock().await;
        if *caught_up < reader {
            let readers = self.readers.load(Ordering::SeqCst);
            self.read_barrier().await?;
            *caught_up = readers;
        }
        Ok(())
    }

    /// Like [`Self::ensure_linearizable`], but returns as soon as this replica has the value `name`.
    pub(crate) async fn ensure_linearizable_or_found(&self, name: &ValueName) -> Result<(), Failure> {
        let wait = self.raft.wait(None);
        tokio::select! { biased;
            Ok(_) = wait.metrics(|_| self.find(name).is_some(), "a value") => Ok(()),
            caught_up = self.ensure_linearizable() => caught_up,
        }
    }

    async fn read_barrier(&self) -> Result<(), Failure> {
        let index = self.commit_index().await?;
        self.wait_for_applied(index).await
    }

    /// Returns the group's commit index, as confirmed by a leader with a quorum (ReadIndex).
    pub(crate) async fn commit_index(&self) -> Result<u64, Failure> {
        let connections = self.connections()?;
        let forward = |leader| {
            connections.call_group(ReadIndex, self.header_for(leader), None, &(), LEADER_CALL_TIMEOUT)
        };
        self.run_on_leader(|| self.read_index(), forward).await
    }

    /// Waits until this replica has applied the log up to `index`, for at most [`DEADLINE`].
    pub(crate) async fn wait_for_applied(&self, index: u64) -> Result<(), Failure> {
        let applied = self.raft.wait(Some(DEADLINE)).applied_index_at_least(Some(index), "a read").await;
        applied.map(drop).map_err(|error| indeterminate_failure(error.to_string()))
    }

    /// Runs a request on the leader: `local` tries this replica, and `forward` calls the leader that this replica redirects to. Retries
    /// until [`DEADLINE`].
    pub(crate) async fn run_on_leader<T, L, F>(
        &self,
        local: impl Fn() -> L,
        forward: impl Fn(u64) -> F,
    ) -> Result<T, Failure>
    where
        L: Future<Output = Result<DoneOrRedirect<T>, ReplicaError>>,
        F: Future<Output = Result<DoneOrRedirect<T>, PeerError>>,
    {
        let (own, mut last_error) = (*self.raft.node_id(), ReplicaError::NoLeader);
        let call = async {
            loop {
                let mut routed = local().await;
                if let Ok(DoneOrRedirect::Redirect(Some(leader))) = routed
                    && leader != own
                {
                    tokio::select! { biased;
                        response = Box::pin(forward(leader)) => routed = response.map_err(ReplicaError::Peer),
                        () = Box::pin(self.leader_replaced(leader)) => {}
                    }
                }
                match routed {
                    Ok(DoneOrRedirect::Done(response)) => return response,
                    Ok(DoneOrRedirect::Redirect(_)) => {}
                    Err(error) => last_error = error,
                }
                sleep(NO_LEADER_BACKOFF.initial()).await;
            }
        };
        let removed = async {
            while !self.is_removed() {
                sleep(REMOVAL_POLL_INTERVAL).await;
            }
        };
        let response = tokio::select! { biased;
            response = timeout(DEADLINE, call) => response,
            () = removed => return Err(indeterminate_failure(format!("the replica of shard {} has moved", self.id))),
        };
        response.map_err(|_| {
            indeterminate_failure(format!("the replicas of shard {} do not answer: {last_error}", self.id))
        })
    }

    /// Serves another replica's ReadIndex request. Its reads wait for commit indexes, so the pipelines send the next ones sooner.
    pub(crate) async fn read_index_for_replica(&self) -> Result<DoneOrRedirect<u64>, ReplicaError> {
        self.machine.log.index.lock().last_remote_read = Some(Types::now());
        self.read_index().await
    }

    async fn read_index(&self) -> Result<DoneOrRedirect<u64>, ReplicaError> {
        if !self.raft.is_leader() {
            return Ok(DoneOrRedirect::Redirect(self.raft.current_leader().await));
        }
        let read = self.raft.get_read_log_id(ReadPolicy::ReadIndex).await;
        read.map(|(id, _)| DoneOrRedirect::Done(id.index())).map_err(ReplicaError::raft)
    }

    /// Requests a transfer of leadership to this broker, because it makes most of the group's writes.
    pub(crate) fn request_leadership(self: &Arc<Self>) {
        let Ok(connections) = self.connections() else { return };
        let now = connections.clock.monotonic();
        {
            let mut leadership_requested = self.leadership_requested.lock();
            if self.raft.is_leader()
                || !self.is_voter()
                || leadership_requested.is_some_and(|leadership_requested| {
                    now < leadership_requested + LEADERSHIP_REQUEST_INTERVAL
                })
            {
                return;
            }
            *leadership_requested = Some(now);
        }
        let group = Arc::clone(self);
        tokio::spawn(async move {
            // A leader that transfers leadership to itself accepts no writes until the next election.
            let own = *group.raft.node_id();
            if let Some(leader) = group.raft.current_leader().await.filter(|leader| *leader != own) {
                let to = group.header_for(leader);
                let _ = connections.call_group(RequestLeadership, to, None, &own, LEADER_CALL_TIMEOUT).await;
            }
        });
    }

    /// Returns the location of a value, if this replica has it.
    pub(crate) fn find(&self, name: &ValueName) -> Option<StoredValue> {
        self.machine.applied.lock().state.values.get(name).cloned()
    }

    /// Returns the names and sizes of this replica's values in `range`.
    pub(crate) fn list(&self, range: Range<ValueName>) -> Vec<(ValueName, u64)> {
        let applied = self.machine.applied.lock();
        applied.state.values.range(range).map(|(name, stored)| (name.clone(), stored.bytes())).collect()
    }

    /// Reads a byte range of a value. Returns None if this replica does not have the value.
    pub(crate) async fn read(&self, name: &ValueName, range: Range<u64>) -> Result<Option<Value>, Failure> {
        let mut failed_layout = None;
        loop {
            let Some(stored) = self.find(name).map(|stored| stored.slice(range.clone())) else {
                return Ok(None);
            };
            match self.machine.storage.read(&stored).await {
                Ok(value) => return Ok(Some(value)),
                // The value may have been relocated during the read, so look it up again.
                Err(_) if failed_layout.as_ref() != Some(&stored) => failed_layout = Some(stored),
                Err(error) => {
                    return Err(indeterminate_failure(format!("a replica of shard {}: {error}", self.id)));
                }
            }
        }
    }

    /// Returns the first slot of the shared log that this replica still needs.
    pub(crate) fn first_needed_slot(&self) -> Option<Slot> {
        let state = self.machine.applied.lock().state.first_needed_slot();
        self.machine
            .log
            .index
            .lock()
            .first_needed_slot()
            .into_iter()
            .chain(state)
            .chain(self.staged.first_needed_slot())
            .min()
    }

    /// Returns the first slot of the shared log with an entry that a follower lacks, if this replica leads. A follower that already needs a
    /// snapshot does not count.
    pub(crate) fn first_unreplicated_slot(&self) -> Option<Slot> {
        let replication = self.raft.metrics().borrow_watched().replication.clone()?;
        let index = self.machine.log.index.lock();
        replication.values().filter_map(|matched| index.slot_of(matched.as_ref()?.index() + 1)).min()
    }

    /// Returns whether this replica must take a new snapshot before the shared log can be trimmed to `horizon`.
    pub(crate) fn needs_snapshot(&self, horizon: Slot) -> bool {
        let state = self.machine.applied.lock().state.first_needed_slot();
        state.is_some_and(|slot| slot < horizon) || self.machine.log.index.lock().needs_snapshot(horizon)
    }

    /// Purges the entries that are stored below the slot `horizon` of the shared log, as far as the snapshot covers them. Later ones are
    /// retained for lagging followers.
    pub(crate) async fn purge_below(&self, horizon: Slot) {
        let (last, covered) = {
            let index = self.machine.log.index.lock();
            (index.last_index_below_slot(horizon), index.snapshot_index())
        };
        let requested = last.filter(|_| last <= covered);
        let earlier = std::mem::replace(&mut *self.purge_requested.lock(), requested);
        // A leader postpones a purge while a follower needs the entries. If it is deposed meanwhile, `openraft` ignores the same
        // request, and purges only after another snapshot.
        if requested.is_some() && requested == earlier && !self.is_leader() {
            self.trigger_snapshot().await;
        }
        if let Some(last) = last {
            // This fails only if Raft has stopped, which `fatal_error` reports.
            let _ = self.raft.trigger().purge_log(last).await;
        }
    }

    /// Calls `visit` with the disk usage of the staged values, the current values, and the values in the saved snapshot. The flag is true
    /// only for the current values.
    pub(crate) fn visit_disk_usage(&self, mut visit: impl FnMut(&DiskUsage, bool)) {
        self.staged.with_usage(|usage| visit(usage, false));
        let saved = self.machine.log.index.lock().saved_snapshot.clone();
        visit(self.machine.applied.lock().state.values.usage(), true);
        if let Some(saved) = saved {
            visit(saved.state.values.usage(), false);
        }
    }

    /// Returns how many bytes of this replica's values are in the given slots of the shared log.
    pub(crate) fn value_bytes_in_slots(&self, slots: &Range<Slot>) -> u64 {
        self.machine.applied.lock().state.values.usage().log.bytes_in(slots.clone())
    }

    /// Triggers a snapshot, which also moves values out of the oldest files of the shared log.
    pub(crate) async fn trigger_snapshot(&self) {
        let _ = self.raft.trigger().snapshot().await;
    }

    /// Transfers leadership to the voter with the longest log.
    pub(crate) async fn transfer_leadership(&self) {
        let barred = self.bar.lock().disks.clone();
        let next = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let is_voter =
                |disk: u64| metrics.membership_config.membership().voter_ids().any(|voter| voter == disk);
            let replicas = metrics
                .replication
                .iter()
                .flatten()
                .filter(|(disk, _)| **disk != metrics.id && is_voter(**disk));
            replicas
                .max_by_key(|(disk, last)| (!barred.contains(disk), last.map(|last| last.index())))
                .map(|(disk, _)| *disk)
        };
        let Some(next) = next.filter(|_| self.raft.is_leader()) else { return };
        let _ = self.raft.trigger().transfer_leader(next).await;
        while self.raft.is_leader() {
            sleep(TRANSFER_POLL_INTERVAL).await;
        }
    }

    /// Shuts Raft down. That runs in its own task, because if the shutdown were cancelled, every later call to `openraft` would panic.
    pub(crate) async fn stop(&self) {
        let raft = self.raft.clone();
        let _ = tokio::spawn(async move { raft.shutdown().await }).await;
    }
}
