//! A running member: the tasks for its role and its shards.

mod handler;

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use klamm_broker::{Broker, PeerClient};
use klamm_cluster::{BrokerStatus, Cluster, Command};
use klamm_env::{Backoff, ClockAgreement};
use klamm_model::{BrokerId, ShardId, StorageClass};
use klamm_peer::{PeerError, PeerServer, Peers, Repeated, phase};
use klamm_shard::{Follower, Shard, ShardState};
use klamm_store::Replication;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};

use self::handler::CallHandler;
use crate::{
    Joined, MarkScope,
    calls::{Leave, ReportReplicas, ReportServing, ServedShard, Succeed},
    common::MemberContext,
    controller::Controller,
    crashes::Crashes,
    error::{FatalError, LoadError, is_peer_stopping},
    failover::{self, Failover},
    follower,
    host::{HostError, ShardHost},
    joining::Role,
    journal_store::{metadata_move_due, record_in_bucket},
    monitor,
    standing::Standing,
    storage::{mark_ends, mark_metadata_changes, metadata_end, watch_labels, watch_stores},
    timing::KEEPALIVE_INTERVAL,
};

/// The interval between reconciliations of the shards while some are loading. Otherwise it is at most `POLL_INTERVAL`.
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a starting controller may spend loading its own shards before it attends to the other brokers.
const INITIAL_LOAD_TIME_MAX: Duration = Duration::from_secs(3);
/// The timeout of a call about shards.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a broker that is shutting down waits for the controller to reassign its shards.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(12);
/// The delay before a request to leave is retried.
const LEAVE_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(50));
/// The delay after the metadata could not be read.
const METADATA_LOAD_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));

/// The state that a member's tasks share.
struct State {
    common: MemberContext,
    /// The replication of shard 0, if it is stored on the brokers' own disks.
    metadata: Option<Arc<dyn Replication>>,
    /// The controller's state, while this broker is the controller.
    leading: Mutex<Option<Arc<Controller>>>,
    /// Set to the reason when this broker fails permanently.
    failure: watch::Sender<Option<String>>,
}

impl State {
    fn controller(&self) -> Option<Arc<Controller>> {
        self.leading.lock().clone()
    }

    /// Waits until heartbeats wake this broker anyway, but at most for [`POLL_INTERVAL`].
    async fn wait_for_heartbeat_period(&self) {
        if self.controller().is_some() {
            sleep(phase::until_next_tick(&*self.common.env.clock)).await;
        } else {
            let _ = timeout(POLL_INTERVAL, self.common.idle_heartbeat.notified()).await;
        }
    }

    /// Assumes the controller role.
    async fn become_controller(&self, cluster: Shard<Cluster>) -> Arc<Controller> {
        // A broker that started as the controller already has this state, from heartbeats that arrived while its shards loaded.
        let controller = self.controller().unwrap_or_else(|| Arc::new(Controller::new(cluster.clone())));
        *self.leading.lock() = Some(Arc::clone(&controller));
        // Discard any pending request to become the controller, because it is already fulfilled.
        let _ = self.common.succeed.notified().now_or_never();
        self.common.local_shards.set_down_broker(None);
        self.common.resume_serving().await;
        self.common.local_shards.set_metadata_shard(Some(cluster));
        *self.common.reads_metadata_since.lock() = None;
        tokio::select! { biased;
            () = self.common.broker.controller.start_controller_tasks() => {}
            () = self.common.withdrawn() => {}
        }
        controller
    }

    fn resign_as_controller(&self) {
        *self.leading.lock() = None;
        self.common.local_shards.set_metadata_shard(None);
        self.common.broker.controller.stop_controller_tasks();
    }

    /// Stops shard 0, and notes where its journal ends.
    async fn stop_metadata(&self, cluster: &Shard<Cluster>) {
        if let Some(end) = metadata_end(cluster) {
            self.common.host.note_end(ShardId::CLUSTER, end);
        }
        cluster.stop().await;
    }

    /// Stops serving permanently. Without current metadata, the ACLs and the shard owners would become stale.
    async fn fail(&self, error: FatalError) {
        self.common.local_shards.set_cut_off(true);
        self.failure.send_replace(Some(error.to_string()));
        self.common.host.close().await;
    }

    /// Reports to the controller the replicas of the Raft groups that this broker leads, if they have changed. A shard's owner can't do
    /// that, because it may have no replica itself.
    async fn report_replicas(&self) {
        let image = self.common.local_shards.image.load();
        let led = image.shards().filter_map(|(id, shard)| {
            let replicas = self.common.stores.replication(id, shard.role)?.replicas()?;
            // A leader without a quorum may have been deposed, and must not contradict its successor.
            let has_quorum =
                2 * replicas.iter().filter(|replica| replica.is_in_sync).count() > replicas.len();
            (has_quorum || shard.owner == Some(self.common.id)).then_some((id, replicas))
        });
        let mut replicas: Vec<_> = led.collect();
        if self.controller().is_some() {
            replicas
                .extend(self.metadata.as_ref().and_then(|m| m.replicas()).map(|all| (ShardId::CLUSTER, all)));
        }
        replicas.retain(|(shard, replicas)| image.replicas(*shard) != replicas);
        if replicas.is_empty() {
            return;
        }
        // A failed report is repeated in the next period.
        if let Some(controller) = self.controller() {
            let _ = controller.cluster.submit_one(Command::SetReplicas(replicas)).await;
        } else if let Some(id) = image.controller() {
            let _ = self.common.call(ReportReplicas, id, &Repeated(replicas), CALL_TIMEOUT).await;
        }
    }

    /// Reconciles this broker's shards once, and reports newly served ones to the controller. Returns whether some are still loading.
    async fn reconcile_shards(&self) -> Result<bool, (ShardId, HostError)> {
        let image = self.common.local_shards.image.load();
        let status = self.common.host.reconcile(&image).await;
        // Find the served shards that the metadata does not list as served yet.
        let is_unreported =
            |served: &ServedShard| image.owner(served.shard) != Some((self.common.id, served.epoch));
        let unreported: Vec<_> = status.serving.into_iter().filter(is_unreported).collect();
        if !unreported.is_empty() {
            let reported: Result<(), Box<dyn Error + Send + Sync>> =
                match (self.controller(), image.controller()) {
                    (Some(controller), _) => {
                        let reported = timeout(
                            CALL_TIMEOUT,
                            controller.record_served_shards(&self.common, self.common.id, unreported),
                        )
                        .await;
                        match reported {
                            Ok(result) => result.map_err(Into::into),
                            Err(elapsed) => Err(elapsed.into()),
                        }
                    }
                    (None, Some(id)) => {
                        let call =
                            self.common.call(ReportServing, id, &Repeated(unreported), CALL_TIMEOUT).await;
                        call.map_err(Into::into)
                    }
                    (None, None) => Ok(()),
                };
            if let Err(error) = reported {
                tracing::debug!(%error, "the controller does not know yet what is served here");
            }
        }
        match status.failed.into_iter().next() {
            Some(failed) => Err(failed),
            None => Ok(status.loading > 0),
        }
    }
}

/// A broker's membership in its cluster. Dropping it aborts the member's tasks at once; [`Member::leave`] leaves gracefully.
pub struct Member {
    state: Arc<State>,
    tasks: Vec<JoinHandle<()>>,
    server: Option<PeerServer>,
}

/// The reason why a member did not start: one of its shards can't be served.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The shard's data can't be loaded.
    #[error("shard {shard}: {why}")]
    Shard {
        /// The shard.
        shard: ShardId,
        /// The cause.
        why: LoadError,
    },
    /// The shard's store can't be opened.
    #[error("{0}")]
    Store(HostError),
}

impl Member {
    /// Starts serving the shards that the cluster assigns to this broker. When this returns, a broker without peers serves all its shards.
    ///
    /// # Errors
    /// If one of its shards can't be served.
    #[klamm_env::boxed]
    pub async fn start(joined: Joined, broker: Arc<Broker>) -> Result<Self, StartError> {
        let Joined { id, local_shards, env, stores, settings, registration, listener, me, role } = joined;
        let peers = Arc::new(Peers::new(env.clone(), me.clone()));
        let host =
            ShardHost::new(id, env.clone(), Arc::clone(&stores), settings.clone(), local_shards.clone());
        if listener.is_some() {
            // Use separate connections, so that large bodies do not delay heartbeats.
            local_shards.set_peers(PeerClient::new(Arc::new(Peers::new(env.clone(), me.clone()))));
        }
        // A local data directory has one owner and no replicas.
        let metadata = match stores.are_shared() {
            true => stores.meta(ShardId::CLUSTER).await.ok().and_then(|store| store.replication),
            false => None,
        };
        if local_shards.image.load().brokers().any(|other| other.registration.id != id) {
            settings.clock.set_cluster_time(ClockAgreement::Disputed);
        }
        let common = MemberContext {
            standing: Mutex::new(Standing::new(id, settings.fencing_timeout)),
            is_withdrawn: klamm_env::watch::Sender::new(false),
            reads_metadata_since: Mutex::default(),
            heartbeats: Mutex::default(),
            id,
            env: env.clone(),
            stores,
            settings,
            registration,
            local_shards,
            broker,
            host,
            peers,
            succeed: Notify::new(),
            idle_heartbeat: Notify::new(),
            has_left: AtomicBool::new(false),
            is_bucket_suspect: AtomicBool::new(false),
            drained_for_removal: Default::default(),
            confirmed_at: Mutex::new(env.clock.monotonic()),
            crashes: klamm_env::watch::Sender::new(Crashes::default()),
        };
        let state = Arc::new(State {
            common,
            metadata,
            leading: Mutex::default(),
            failure: watch::Sender::new(None),
        });
        if let Role::Controller(cluster) = &role {
            state.common.local_shards.set_metadata_shard(Some(cluster.clone()));
            *state.leading.lock() = Some(Arc::new(Controller::new(cluster.clone())));
        }
        // Start the peer server before the shards load, because brokers that can't register would depose this controller.
        let server = listener.and_then(|listener| {
            PeerServer::start(&env, listener, me.clone(), CallHandler(Arc::clone(&state))).ok()
        });
        let mut member = Self { state: Arc::clone(&state), tasks: Vec::new(), server };
        let tasks = &mut member.tasks;
        if member.server.is_some() {
            let (state, me) = (Arc::clone(&state), me.clone());
            tasks.push(tokio::spawn(async move {
                tokio::join!(monitor::run(&state.common, me), monitor::release_on_withdrawal(&state.common));
            }));
        }
        let first = match &role {
            Role::Controller(cluster) => {
                load_shards(&state, cluster).await?;
                Some(state.become_controller(cluster.clone()).await)
            }
            Role::Follower(_) => None,
        };
        tasks.push(tokio::spawn(reconcile_shards(Arc::clone(&state))));
        tasks.push(tokio::spawn(run_roles(Arc::clone(&state), role, first)));
        let has_replicas = |class: &StorageClass| class.has_replicas();
        if state.metadata.is_some() || state.common.settings.classes.iter().any(has_replicas) {
            tasks.push(tokio::spawn(report_replicas(Arc::clone(&state))));
        }
        if state.common.stores.has_remote() {
            let state = Arc::clone(&state);
            tasks.push(tokio::spawn(async move {
                state.fail(watch_labels(&state.common).await.into()).await;
            }));
        }
        if state.common.stores.has_other_stores() {
            let state = Arc::clone(&state);
            tasks.push(tokio::spawn(async move {
                tokio::join!(mark_metadata_changes(&state.common), record_in_bucket(&state.common));
            }));
        }
        if member.server.is_some() {
            let watched = Arc::clone(&state);
            tasks.push(tokio::spawn(async move {
                watched.fail(watch_stores(&watched.common).await.into()).await
            }));
            let state = Arc::clone(&state);
            tasks.push(tokio::spawn(async move { failover::detect_crashes(&state.common, me).await }));
        }
        Ok(member)
    }

    /// Returns a handle for waiting until a failover is complete.
    pub fn failover(&self) -> Failover {
        let common = &self.state.common;
        Failover {
            clock: Arc::clone(&common.env.clock),
            image: Arc::clone(&common.local_shards.image),
            crashes: common.crashes.clone(),
        }
    }

    /// Waits until this broker fails permanently, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.state.failure.subscribe();
        // Clone the value, because a future that holds the watch's reference can't be spawned.
        let reason = failure.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(Some(reason)) => reason,
            _ => std::future::pending().await,
        }
    }

    /// Returns the owner of each shard, according to this broker's metadata.
    pub fn owners(&self) -> Vec<(ShardId, Option<BrokerId>)> {
        self.state.common.local_shards.image.load().shards().map(|(id, shard)| (id, shard.owner)).collect()
    }

    /// Returns whether this broker is the controller, and has no shard left to move.
    pub fn has_balanced(&self) -> bool {
        let image = self.state.common.local_shards.image.load();
        self.state.controller().is_some_and(|controller| controller.is_balanced(&image))
    }

    /// Hands this broker's shards over to other brokers while it still serves clients. Without other brokers, this does nothing.
    #[klamm_env::boxed]
    pub async fn leave(&self) {
        let (state, common) = (&*self.state, &self.state.common);
        let image = common.local_shards.image.load();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.registration.id != common.id);
        // Sort the brokers that stay before those that are also leaving.
        let mut others: Vec<_> =
            others.map(|other| (other.status != BrokerStatus::Live, other.registration.id)).collect();
        if others.is_empty() {
            return;
        }
        others.sort_unstable();
        common.has_left.store(true, Ordering::Relaxed);
        if let Some(controller) = state.controller() {
            let _ = controller.leave(common, common.id).await;
            state.resign_as_controller();
            state.stop_metadata(&controller.cluster).await;
            for (_, next) in others {
                if common.call(Succeed, next, &(), CALL_TIMEOUT).await.is_ok() {
                    return;
                }
            }
            return;
        }
        let request_leave = async |id| common.call(Leave, id, &(), LEAVE_TIMEOUT).await;
        let via_controller = async {
            loop {
                let controller = common.local_shards.image.load().controller()?;
                match request_leave(controller).await {
                    Ok(_) => return None,
                    Err(PeerError::NotSent(_)) => return Some(controller),
                    Err(error) if is_peer_stopping(&error) => return Some(controller),
                    // Retry: the controller may be healthy, or another broker may be the controller by now.
                    Err(_) => sleep(LEAVE_BACKOFF.initial()).await,
                }
            }
        };
        let Ok(Some(controller)) = timeout(LEAVE_TIMEOUT, via_controller).await else { return };
        // The controller has stopped, and this broker would have been its successor. Ask another broker to succeed it and to reassign the
        // shards. Brokers that do not respond have stopped too. If none responds, no broker is left to take the shards.
        let via_successor = async {
            for (_, next) in others.into_iter().filter(|(_, id)| *id != controller) {
                let mut result = common.call(Succeed, next, &(), CALL_TIMEOUT).await;
                while result.is_ok() {
                    match request_leave(next).await {
                        Ok(_) => return,
                        // That broker is not the controller yet.
                        Err(ref error @ PeerError::Refused(_)) if !is_peer_stopping(error) => {
                            sleep(LEAVE_BACKOFF.initial()).await;
                            result = common.call(Succeed, next, &(), CALL_TIMEOUT).await;
                        }
                        error => result = error,
                    }
                }
            }
        };
        let _ = timeout(LEAVE_TIMEOUT, via_successor).await;
    }

    /// With a journal store, moves the newest writes of this broker's shards to the bucket.
    #[klamm_env::boxed]
    pub async fn empty_journal_store(&self) {
        crate::journal_store::checkpoint_all(&self.state.common).await;
    }

    /// Stops all shards gracefully.
    #[klamm_env::boxed]
    pub async fn stop(mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.state.common.host.close().await;
        if let Some(controller) = self.state.controller() {
            self.state.common.broker.controller.stop_controller_tasks();
            self.state.stop_metadata(&controller.cluster).await;
        }
        // Other brokers take the shards over as soon as the server refuses their connections.
        let common = &self.state.common;
        if !mark_ends(common, &common.host.journal_ends(), MarkScope::AllStores).await
            && common.local_shards.image.load().has_journal_store()
        {
            crate::host::warn_of_unmarked_ends();
        }
        if let Some(server) = self.server.take() {
            server.stop().await;
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Loads a starting controller's shards. Returns early if the controller is deposed, or if other brokers have been waiting too long for it.
async fn load_shards(state: &State, cluster: &Shard<Cluster>) -> Result<(), StartError> {
    let common = &state.common;
    let started = common.env.clock.monotonic();
    let mut last_keepalive = started;
    while cluster.state() != ShardState::Replaced {
        match state.reconcile_shards().await {
            Ok(false) => break,
            Ok(true) => sleep(LOADING_POLL_INTERVAL).await,
            Err((shard, HostError::Halted(halt))) => {
                return Err(StartError::Shard { shard, why: LoadError::Halted(halt) });
            }
            Err((_, error)) => return Err(StartError::Store(error)),
        }
        let now = common.env.clock.monotonic();
        if now > started + INITIAL_LOAD_TIME_MAX
            && state.controller().is_some_and(|controller| controller.has_followers())
        {
            break;
        }
        // Only a write shows whether another broker has taken shard 0.
        if common.stores.are_shared() && now > last_keepalive + KEEPALIVE_INTERVAL {
            last_keepalive = now;
            let _ = timeout(KEEPALIVE_INTERVAL, cluster.submit_one(Command::ControllerHeartbeat)).await;
        }
    }
    Ok(())
}

/// Reports replica changes for as long as the member runs. It is a separate task, so that an unresponsive controller does not delay the
/// shards.
async fn report_replicas(state: Arc<State>) {
    loop {
        state.report_replicas().await;
        state.wait_for_heartbeat_period().await;
    }
}

/// Starts and stops shards for as long as the member runs.
async fn reconcile_shards(state: Arc<State>) {
    let common = &state.common;
    let mut changes = common.local_shards.image.changes();
    loop {
        let is_loading = match state.reconcile_shards().await {
            Ok(is_loading) => is_loading,
            Err((shard, reason)) => {
                let reason = format!("shard {shard} can't be served: {reason}");
                if !common.stores.are_shared() {
                    state.failure.send_replace(Some(reason));
                    return;
                }
                tracing::error!("{reason}");
                false
            }
        };
        tokio::select! { biased;
            _ = changes.changed() => {}
            () = sleep(LOADING_POLL_INTERVAL), if is_loading => {}
            () = state.wait_for_heartbeat_period(), if !is_loading => {}
        }
    }
}

/// Runs the member's current role, and switches between controller and follower.
async fn run_roles(state: Arc<State>, mut role: Role, mut first: Option<Arc<Controller>>) {
    let common = &state.common;
    loop {
        role = match role {
            Role::Controller(cluster) => {
                let controller = match first.take() {
                    Some(first) => first,
                    None => state.become_controller(cluster).await,
                };
                let must_move = tokio::select! { biased;
                    () = common.withdrawn() => false,
                    () = controller.run(common) => false,
                    () = metadata_move_due(common, &controller.cluster) => true,
                };
                // This broker's shards may be stale until it has contact with the next controller.
                common.local_shards.set_cut_off(common.stores.are_shared());
                state.resign_as_controller();
                controller.cluster.stop().await;
                if let ShardState::Halted(reason) = controller.cluster.state() {
                    state.failure.send_replace(Some(format!("shard {} halted: {reason}", ShardId::CLUSTER)));
                    return;
                }
                if must_move {
                    role = match follower::retake_metadata_shard(common).await {
                        Ok(cluster) => Role::Controller(cluster),
                        Err(reason) => return state.fail(reason).await,
                    };
                    continue;
                }
                if !common.stores.are_shared() {
                    let reason = "another broker took the metadata over; brokers can share a cluster only if all their \
                               stores are remote";
                    state.failure.send_replace(Some(reason.to_owned()));
                    return;
                }
                tracing::info!("another broker is the controller");
                match load(common).await {
                    Ok(follower) => Role::Follower(Box::new(follower)),
                    Err(reason) => return state.fail(reason).await,
                }
            }
            Role::Follower(follower) => match follower::run(common, *follower).await {
                Ok(cluster) => Role::Controller(cluster),
                Err(reason) => return state.fail(reason).await,
            },
        };
    }
}

/// Loads the cluster's metadata, retrying indefinitely. Returns an error if this broker will never be able to read it.
async fn load(common: &MemberContext) -> Result<Follower<Cluster>, FatalError> {
    *common.reads_metadata_since.lock() = Some(common.env.clock.monotonic());
    loop {
        let store = common.stores.meta(ShardId::CLUSTER).await?;
        match Follower::<Cluster>::load(store).await {
            Ok(follower) => {
                follower
                    .machine()
                    .check_level_support(&common.registration)
                    .map_err(FatalError::Unsupported)?;
                common.local_shards.image.publish(Arc::new(follower.machine().clone()));
                *common.reads_metadata_since.lock() = None;
                return Ok(follower);
            }
            Err(error) if error.is_newer() => return Err(FatalError::Unreadable(error)),
            Err(error) => tracing::warn!(%error, "the cluster's metadata can't be read; trying again"),
        }
        sleep(METADATA_LOAD_BACKOFF.initial()).await;
    }
}
