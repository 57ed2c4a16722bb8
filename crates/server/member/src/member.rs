//! A running member: its role, its shards, and its answers to other brokers.

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use klamm_broker::{Broker, CALL_KIND_MIN, PeerClient};
use klamm_cluster::{BrokerStatus, Cluster, Command};
use klamm_env::{Backoff, ClusterTime};
use klamm_machine::PayloadReader;
use klamm_model::{BrokerId, Replica, ShardId, StorageClass};
use klamm_peer::{
    Call as _, PeerError, PeerHandler, PeerServer, Peers, Refusal, Repeated, UnknownKind, phase, serve,
};
use klamm_shard::{Follower, Shard, ShardState};
use klamm_store::Replication;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    Joined,
    calls::{
        CheckStores, Heartbeat, HeartbeatResponse, Kind, Leave, Prepare, Register, Release, ReportReplicas,
        ReportServing, SendHeartbeat, Served, StoresRespond, Succeed,
    },
    common::Common,
    controller::Controller,
    error::{FatalError, LoadError, ServeError, is_peer_stopping},
    follower,
    host::{Host, HostError},
    joining::Role,
    timing::BEAT,
};

/// Between two looks at the shards while some are loading, and at most while none is.
const LOADING_LOOK: Duration = Duration::from_millis(5);
const LOOK: Duration = Duration::from_millis(500);
/// How long a controller that starts loads its own shards before it looks after the other brokers.
const LOAD_MAX: Duration = Duration::from_secs(3);
/// How long a call about shards may take.
const CALL_MAX: Duration = Duration::from_secs(4);
/// How long a broker that ends waits for the controller to give its shards away.
const LEAVE_MAX: Duration = Duration::from_secs(12);
/// The delay before a request to leave is retried.
const LEAVE_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(50));
/// The delay after the metadata could not be read.
const LOAD_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(500));

/// What the tasks of a member share.
struct State {
    common: Common,
    /// The copies of shard 0.
    metadata: Option<Arc<dyn Replication>>,
    /// There, while this broker is the controller.
    leading: Mutex<Option<Arc<Controller>>>,
    /// Why this broker can't go on.
    failure: watch::Sender<Option<String>>,
}

impl State {
    fn controller(&self) -> Option<Arc<Controller>> {
        self.leading.lock().clone()
    }

    /// Waits for at most [`LOOK`], until heartbeats wake this broker anyway.
    async fn next_period(&self) {
        if self.controller().is_some() {
            sleep(phase::until_next(&*self.common.env.clock)).await;
        } else {
            let _ = timeout(LOOK, self.common.idle_heartbeat.notified()).await;
        }
    }

    /// Takes up the controller's part. If this broker loses its stores meanwhile, also gives the one that should have that part.
    async fn lead(&self, cluster: Shard<Cluster>) -> (Arc<Controller>, Option<BrokerId>) {
        // One that started as the controller has heard of others while its shards loaded.
        let controller = self.controller().unwrap_or_else(|| Arc::new(Controller::new(cluster.clone())));
        *self.leading.lock() = Some(Arc::clone(&controller));
        // Another one may have asked for what has happened already.
        let _ = self.common.succeed.notified().now_or_never();
        self.common.parts.set_down_broker(None);
        self.common.sees_again().await;
        self.common.parts.set_cluster(Some(cluster));
        let next = tokio::select! { biased;
            () = self.common.broker.start_controller_tasks() => None,
            next = controller.watch_stores(&self.common), if self.common.stores.are_shared() => Some(next),
        };
        (controller, next)
    }

    fn resign(&self) {
        *self.leading.lock() = None;
        self.common.parts.set_cluster(None);
        self.common.broker.stop_controller_tasks();
    }

    /// Stops serving for good. Without the cluster's state, access control lists and the owners of shards would go stale.
    async fn fail(&self, error: FatalError) {
        self.common.parts.set_cut_off(true);
        self.failure.send_replace(Some(error.to_string()));
        self.common.host.close().await;
    }

    /// Tells the controller about the replicas of the Raft groups that this broker leads, if they have changed. A shard's owner may have
    /// no replica, and then knows nothing of them.
    async fn tell_replicas(&self) {
        let image = self.common.parts.image.load();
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
        // What fails is told after the next look.
        if let Some(controller) = self.controller() {
            let _ = controller.cluster.submit_one(Command::SetReplicas(replicas)).await;
        } else if let Some(id) = image.controller() {
            let _ = self.common.call(ReportReplicas, id, &Repeated(replicas), CALL_MAX).await;
        }
    }

    /// Looks after this broker's shards once. Whether some are still loading.
    async fn look_after_shards(&self) -> Result<bool, (ShardId, HostError)> {
        let image = self.common.parts.image.load();
        let hosted = self.common.host.reconcile(&image).await;
        // The cluster's state may not say yet that they are served.
        let news = |served: &Served| image.owner(served.shard) != Some((self.common.id, served.epoch));
        let news: Vec<_> = hosted.serving.into_iter().filter(news).collect();
        if !news.is_empty() {
            let told: Result<(), Box<dyn Error + Send + Sync>> = match (self.controller(), image.controller())
            {
                (Some(controller), _) => {
                    let told =
                        timeout(CALL_MAX, controller.serving(&self.common, self.common.id, news)).await;
                    match told {
                        Ok(result) => result.map_err(Into::into),
                        Err(elapsed) => Err(elapsed.into()),
                    }
                }
                (None, Some(id)) => {
                    let call = self.common.call(ReportServing, id, &Repeated(news), CALL_MAX).await;
                    call.map_err(Into::into)
                }
                (None, None) => Ok(()),
            };
            if let Err(error) = told {
                tracing::debug!(%error, "the controller does not know yet what is served here");
            }
        }
        match hosted.failed.into_iter().next() {
            Some(failed) => Err(failed),
            None => Ok(hosted.loading > 0),
        }
    }
}

/// A broker in its cluster. Dropping this ends its part at once; [`Member::leave`] ends it in good order.
pub struct Member {
    state: Arc<State>,
    tasks: Vec<JoinHandle<()>>,
    server: Option<PeerServer>,
}

/// Why a member did not start: one of its shards can't be served.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its data can't be loaded.
    #[error("shard {shard}: {why}")]
    Shard {
        /// The shard.
        shard: ShardId,
        /// What was found.
        why: LoadError,
    },
    /// Its store can't be had.
    #[error("{0}")]
    Store(HostError),
}

impl Member {
    /// Serves what the cluster gives to this broker. When this returns, a broker that is alone serves all its shards.
    ///
    /// # Errors
    /// If one of its shards can't be served.
    #[klamm_env::boxed]
    pub async fn start(joined: Joined, broker: Arc<Broker>) -> Result<Self, StartError> {
        let Joined { id, parts, env, stores, settings, registration, listener, me, role } = joined;
        let peers = Arc::new(Peers::new(env.clone(), me.clone()));
        let host = Host::new(id, env.clone(), Arc::clone(&stores), settings.clone(), parts.clone());
        if listener.is_some() {
            // Large bodies do not hold heartbeats up.
            parts.set_peers(PeerClient::new(Arc::new(Peers::new(env.clone(), me.clone()))));
        }
        // A folder has one owner, and no copies.
        let metadata = match stores.are_shared() {
            true => stores.meta(ShardId::CLUSTER).await.ok().and_then(|store| store.replication),
            false => None,
        };
        if parts.image.load().brokers().any(|other| other.registration.id != id) {
            settings.clock.set_cluster_time(ClusterTime::Disputed);
        }
        let common = Common {
            id,
            env: env.clone(),
            stores,
            settings,
            registration,
            parts,
            broker,
            host,
            peers,
            succeed: Notify::new(),
            idle_heartbeat: Notify::new(),
            has_left: AtomicBool::new(false),
            confirmed: Mutex::new(env.clock.monotonic()),
        };
        let state = Arc::new(State {
            common,
            metadata,
            leading: Mutex::default(),
            failure: watch::Sender::new(None),
        });
        if let Role::Controller(cluster) = &role {
            state.common.parts.set_cluster(Some(cluster.clone()));
            *state.leading.lock() = Some(Arc::new(Controller::new(cluster.clone())));
        }
        // Before the shards load: brokers that can't register would depose this controller.
        let server = listener
            .and_then(|listener| PeerServer::start(&env, listener, me, CallHandler(Arc::clone(&state))).ok());
        let first = match &role {
            Role::Controller(cluster) => {
                load_shards(&state, cluster).await?;
                Some(state.lead(cluster.clone()).await)
            }
            Role::Follower(_) => None,
        };
        let mut tasks = vec![
            tokio::spawn(look_after_shards(Arc::clone(&state))),
            tokio::spawn(play(Arc::clone(&state), role, first)),
        ];
        let has_replicas = |class: &StorageClass| class.has_replicas();
        if state.metadata.is_some() || state.common.settings.classes.iter().any(has_replicas) {
            tasks.push(tokio::spawn(tell_replicas(Arc::clone(&state))));
        }
        Ok(Self { state, tasks, server })
    }

    /// Waits until this broker can't go on, and says why.
    pub async fn failed(&self) -> String {
        let mut failure = self.state.failure.subscribe();
        // A copy, since a future that holds the reference can't be spawned.
        let why = failure.wait_for(Option::is_some).await.map(|why| why.clone());
        match why {
            Ok(Some(why)) => why,
            _ => std::future::pending().await,
        }
    }

    /// The owner of each shard, as this broker knows them.
    pub fn owners(&self) -> Vec<(ShardId, Option<BrokerId>)> {
        self.state.common.parts.image.load().shards().map(|(id, shard)| (id, shard.owner)).collect()
    }

    /// Whether this broker is the controller, and has no shard left to move.
    pub fn has_balanced(&self) -> bool {
        let image = self.state.common.parts.image.load();
        self.state.controller().is_some_and(|controller| controller.is_balanced(&image))
    }

    /// Gives this broker's shards to others while clients are still served. Without other brokers this does nothing.
    #[klamm_env::boxed]
    pub async fn leave(&self) {
        let (state, common) = (&*self.state, &self.state.common);
        let image = common.parts.image.load();
        let others = image.brokers().filter(|broker| broker.is_live() && broker.registration.id != common.id);
        // Those that stay before those that end, too.
        let mut others: Vec<_> =
            others.map(|other| (other.status != BrokerStatus::Live, other.registration.id)).collect();
        if others.is_empty() {
            return;
        }
        others.sort_unstable();
        common.has_left.store(true, Ordering::Relaxed);
        if let Some(controller) = state.controller() {
            let _ = controller.leave(common, common.id).await;
            state.resign();
            controller.cluster.stop().await;
            for (_, next) in others {
                if common.call(Succeed, next, &(), CALL_MAX).await.is_ok() {
                    return;
                }
            }
            return;
        }
        let ask = async |id| common.call(Leave, id, &(), LEAVE_MAX).await;
        let asked = async {
            loop {
                let controller = common.parts.image.load().controller()?;
                match ask(controller).await {
                    Ok(_) => return None,
                    Err(PeerError::NotSent(_)) => return Some(controller),
                    Err(error) if is_peer_stopping(&error) => return Some(controller),
                    // It may be well, or another one is the controller by now.
                    Err(_) => sleep(LEAVE_BACKOFF.initial()).await,
                }
            }
        };
        let Ok(Some(controller)) = timeout(LEAVE_MAX, asked).await else { return };
        // It has ended, and this broker would have been the next: another one is, and gives the shards away. Those that do not answer
        // have ended, too. If all do, nobody is left to give the shards to.
        let given = async {
            for (_, next) in others.into_iter().filter(|(_, id)| *id != controller) {
                let mut told = common.call(Succeed, next, &(), CALL_MAX).await;
                while told.is_ok() {
                    match ask(next).await {
                        Ok(_) => return,
                        // Not yet.
                        Err(ref error @ PeerError::Refused(_)) if !is_peer_stopping(error) => {
                            sleep(LEAVE_BACKOFF.initial()).await;
                            told = common.call(Succeed, next, &(), CALL_MAX).await;
                        }
                        error => told = error,
                    }
                }
            }
        };
        let _ = timeout(LEAVE_MAX, given).await;
    }

    /// Stops all shards in good order.
    #[klamm_env::boxed]
    pub async fn stop(mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.state.common.host.close().await;
        if let Some(controller) = self.state.controller() {
            self.state.common.broker.stop_controller_tasks();
            controller.cluster.stop().await;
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

/// Loads the shards that a controller starts with, unless it is deposed meanwhile, or other brokers wait too long for its work.
async fn load_shards(state: &State, cluster: &Shard<Cluster>) -> Result<(), StartError> {
    let common = &state.common;
    let began = common.env.clock.monotonic();
    let mut beat = began;
    while cluster.state() != ShardState::Replaced {
        match state.look_after_shards().await {
            Ok(false) => break,
            Ok(true) => sleep(LOADING_LOOK).await,
            Err((shard, HostError::Halted(halt))) => {
                return Err(StartError::Shard { shard, why: LoadError::Halted(halt) });
            }
            Err((_, error)) => return Err(StartError::Store(error)),
        }
        let now = common.env.clock.monotonic();
        if now > began + LOAD_MAX && state.controller().is_some_and(|controller| controller.has_followers()) {
            break;
        }
        // Only a write shows whether another broker has taken shard 0.
        if common.stores.are_shared() && now > beat + BEAT {
            beat = now;
            let _ = timeout(BEAT, cluster.submit_one(Command::ControllerHeartbeat)).await;
        }
    }
    Ok(())
}

/// Tells where copies are for as long as the member lives. A controller that does not answer must not hold shards up.
async fn tell_replicas(state: Arc<State>) {
    loop {
        state.tell_replicas().await;
        state.next_period().await;
    }
}

/// Starts and stops shards for as long as the member lives.
async fn look_after_shards(state: Arc<State>) {
    let common = &state.common;
    let mut changes = common.parts.image.changes();
    loop {
        let is_loading = match state.look_after_shards().await {
            Ok(is_loading) => is_loading,
            Err((shard, why)) => {
                let why = format!("shard {shard} can't be served: {why}");
                if !common.stores.are_shared() {
                    state.failure.send_replace(Some(why));
                    return;
                }
                tracing::error!("{why}");
                false
            }
        };
        tokio::select! { biased;
            _ = changes.changed() => {}
            () = sleep(LOADING_LOOK), if is_loading => {}
            () = state.next_period(), if !is_loading => {}
        }
    }
}

/// Plays one role after the other.
async fn play(state: Arc<State>, mut role: Role, mut first: Option<(Arc<Controller>, Option<BrokerId>)>) {
    let common = &state.common;
    loop {
        role = match role {
            Role::Controller(cluster) => {
                let (controller, next) = match first.take() {
                    Some(first) => first,
                    None => state.lead(cluster).await,
                };
                let next = if next.is_some() { next } else { controller.run(common).await };
                state.resign();
                // What it serves may be old until it has heard of the next controller.
                common.parts.set_cut_off(common.stores.are_shared());
                if let Some(next) = next {
                    let _ = common.call(Succeed, next, &(), CALL_MAX).await;
                    tokio::join!(common.host.close(), controller.cluster.stop());
                }
                if let ShardState::Halted(why) = controller.cluster.state() {
                    state.failure.send_replace(Some(format!("shard {} halted: {why}", ShardId::CLUSTER)));
                    return;
                }
                if !common.stores.are_shared() {
                    let why = "another broker took the metadata over; brokers can share a cluster only if all their \
                               stores are remote";
                    state.failure.send_replace(Some(why.to_owned()));
                    return;
                }
                tracing::info!("another broker is the controller");
                match load(common).await {
                    Ok(follower) => Role::Follower(Box::new(follower)),
                    Err(why) => return state.fail(why).await,
                }
            }
            Role::Follower(follower) => match follower::run(common, *follower).await {
                Ok(cluster) => Role::Controller(cluster),
                Err(why) => return state.fail(why).await,
            },
        };
    }
}

/// Reads the cluster's state, for as long as that takes. An error if this broker will never be able to.
async fn load(common: &Common) -> Result<Follower<Cluster>, FatalError> {
    loop {
        let store = common.stores.meta(ShardId::CLUSTER).await?;
        match Follower::<Cluster>::load(store).await {
            Ok(follower) => {
                follower.machine().check_support(&common.registration).map_err(FatalError::Unsupported)?;
                return Ok(follower);
            }
            Err(error) if error.is_newer() => return Err(FatalError::Unreadable(error)),
            Err(error) => tracing::warn!(%error, "the cluster's metadata can't be read; trying again"),
        }
        sleep(LOAD_BACKOFF.initial()).await;
    }
}

/// Whether the controller has not left, and is another broker than this.
fn has_other_controller(cluster: &Cluster, than: BrokerId) -> bool {
    let controller = cluster.controller().filter(|id| *id != than);
    controller.and_then(|id| cluster.broker(id)).is_some_and(|known| known.is_live())
}

/// Serves the calls of other brokers.
struct CallHandler(Arc<State>);

impl PeerHandler for CallHandler {
    async fn handle(&self, from: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        if kind >= CALL_KIND_MIN {
            return self.0.common.broker.handle_peer_call(kind, body).await;
        }
        Ok(self.dispatch(from, kind, PayloadReader::new(body)).await?)
    }
}

impl CallHandler {
    async fn dispatch(&self, from: BrokerId, kind: u16, input: PayloadReader) -> Result<Bytes, ServeError> {
        let common = &self.0.common;
        let Some(kind) = Kind::from_number(kind) else {
            self.controller()?;
            return Err(UnknownKind(kind).into());
        };
        match kind {
            Kind::SendHeartbeat => serve(SendHeartbeat, input, |request| self.heartbeat(from, request)).await,
            Kind::Register => {
                let controller = self.controller()?;
                let new = Register::decode_request(input).map_err(ServeError::BadRegistration)?;
                Ok(Register::encode_response(&controller.register(common, new).await?))
            }
            Kind::ReportServing => {
                let controller = self.controller()?;
                serve(ReportServing, input, |Repeated(shards)| controller.serving(common, from, shards)).await
            }
            Kind::Leave => {
                let controller = self.controller()?;
                serve(Leave, input, |()| controller.leave(common, from)).await
            }
            Kind::Release => serve(Release, input, |Repeated(shards)| self.release(shards)).await,
            Kind::Succeed => serve(Succeed, input, |()| std::future::ready(self.succeed(from))).await,
            Kind::Prepare => serve(Prepare, input, |Repeated(shards)| self.prepare(shards)).await,
            Kind::CheckStores => serve(CheckStores, input, |()| self.check_stores()).await,
            Kind::ReportReplicas => {
                serve(ReportReplicas, input, |Repeated(replicas)| self.set_replicas(replicas)).await
            }
        }
    }

    /// The controller, if this broker is it.
    fn controller(&self) -> Result<Arc<Controller>, ServeError> {
        match self.0.controller() {
            Some(controller) => Ok(controller),
            None if self.0.common.has_left() => Err(ServeError::Stopping),
            None => Err(ServeError::NotController),
        }
    }

    async fn heartbeat(&self, from: BrokerId, heartbeat: Heartbeat) -> Result<HeartbeatResponse, ServeError> {
        let (controller, common) = (self.controller()?, &self.0.common);
        let heard = controller.heartbeat(common, from, &heartbeat).await;
        let reads_fields = heartbeat.fields.is_some_and(|fields| fields.reads_fields);
        let time = if reads_fields { common.settings.clock.cluster_time() } else { ClusterTime::Unchecked };
        Ok(HeartbeatResponse { heard, time })
    }

    async fn release(&self, shards: Vec<ShardId>) -> Result<(), ServeError> {
        let state = Arc::clone(&self.0);
        // The task finishes the release even if the caller stops waiting.
        Ok(tokio::spawn(async move { state.common.host.release(&shards).await }).await?)
    }

    fn succeed(&self, from: BrokerId) -> Result<(), ServeError> {
        let common = &self.0.common;
        match self.0.controller() {
            Some(_) => {}
            None if common.has_left() => return Err(ServeError::Stopping),
            // The caller may only be cut off from the controller, which would go on serving reads. If that has ended, an election follows.
            None if has_other_controller(&common.parts.image.load(), from) => {}
            None => common.succeed.notify_one(),
        }
        Ok(())
    }

    async fn prepare(&self, shards: Vec<ShardId>) -> Result<(), ServeError> {
        self.0.common.prepare(&shards).await;
        Ok(())
    }

    async fn check_stores(&self) -> Result<StoresRespond, ServeError> {
        Ok(StoresRespond(self.0.common.stores.answer().await))
    }

    async fn set_replicas(&self, replicas: Vec<(ShardId, Vec<Replica>)>) -> Result<(), ServeError> {
        let controller = self.controller()?;
        controller.cluster.submit_one(Command::SetReplicas(replicas)).await?;
        Ok(())
    }
}
