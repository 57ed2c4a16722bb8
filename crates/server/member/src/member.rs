//! A running member: its role, its shards, and its answers to other brokers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use klamm_broker::{Broker, KINDS_FROM, Others};
use klamm_cluster::{Cluster, Command, Standing};
use klamm_env::ClusterTime;
use klamm_model::{BrokerId, ShardId, StorageClass};
use klamm_peer::{PeerError, PeerHandler, PeerServer, Peers, phase};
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
        ENDS, HEARTBEAT, Heartbeat, LEAVE, NOT_CONTROLLER, PREPARE, REGISTER, RELEASE, REPLICAS, SERVING,
        STORES, SUCCEED, Served, decode_registration, decode_replicas, decode_served, decode_shards,
        encode_answer, encode_replicas, encode_served,
    },
    common::Common,
    controller::Controller,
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
/// Between two questions whether the next controller leads.
const LEAVE_RETRY: Duration = Duration::from_millis(50);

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
        self.common.parts.set_lost(None);
        self.common.sees_again().await;
        self.common.parts.set_cluster(Some(cluster));
        let next = tokio::select! { biased;
            () = self.common.broker.lead() => None,
            next = controller.watch_stores(&self.common), if self.common.stores.are_shared() => Some(next),
        };
        (controller, next)
    }

    fn resign(&self) {
        *self.leading.lock() = None;
        self.common.parts.set_cluster(None);
        self.common.broker.follow();
    }

    /// Stops serving for good. Without the cluster's state, access control lists and the owners of shards would go stale.
    async fn fail(&self, why: String) {
        self.common.parts.set_cut_off(true);
        self.failure.send_replace(Some(why));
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
            let _ = controller.cluster.ask(Command::SetReplicas(replicas)).await;
        } else if let Some(id) = image.controller() {
            let _ = self.common.call(id, REPLICAS, encode_replicas(&replicas), CALL_MAX).await;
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
            let told = match (self.controller(), image.controller()) {
                (Some(controller), _) => {
                    let told =
                        timeout(CALL_MAX, controller.serving(&self.common, self.common.id, news)).await;
                    told.unwrap_or_else(|late| Err(late.to_string()))
                }
                (None, Some(id)) => {
                    let call = self.common.call(id, SERVING, encode_served(&news), CALL_MAX).await;
                    call.map(drop).map_err(|error| error.to_string())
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
        why: String,
    },
    /// Its store can't be had.
    #[error("{0}")]
    Store(String),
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
            parts.set_others(Others::new(Arc::new(Peers::new(env.clone(), me.clone()))));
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
            .and_then(|listener| PeerServer::start(&env, listener, me, Answers(Arc::clone(&state))).ok());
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
            others.map(|other| (other.standing != Standing::Live, other.registration.id)).collect();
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
                if common.call(next, SUCCEED, Bytes::new(), CALL_MAX).await.is_ok() {
                    return;
                }
            }
            return;
        }
        let ask = async |id| common.call(id, LEAVE, Bytes::new(), LEAVE_MAX).await;
        let asked = async {
            loop {
                let controller = common.parts.image.load().controller()?;
                match ask(controller).await {
                    Ok(_) => return None,
                    Err(PeerError::NotSent(_)) => return Some(controller),
                    Err(PeerError::Refused(why)) if why == ENDS => return Some(controller),
                    // It may be well, or another one is the controller by now.
                    Err(_) => sleep(LEAVE_RETRY).await,
                }
            }
        };
        let Ok(Some(controller)) = timeout(LEAVE_MAX, asked).await else { return };
        // It has ended, and this broker would have been the next: another one is, and gives the shards away. Those that do not answer
        // have ended, too. If all do, nobody is left to give the shards to.
        let given = async {
            for (_, next) in others.into_iter().filter(|(_, id)| *id != controller) {
                let mut told = common.call(next, SUCCEED, Bytes::new(), CALL_MAX).await;
                while told.is_ok() {
                    match ask(next).await {
                        Ok(_) => return,
                        // Not yet.
                        Err(PeerError::Refused(why)) if why != ENDS => {
                            sleep(LEAVE_RETRY).await;
                            told = common.call(next, SUCCEED, Bytes::new(), CALL_MAX).await;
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
            self.state.common.broker.follow();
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
            Err((shard, HostError::Halted(why))) => return Err(StartError::Shard { shard, why }),
            Err((_, error)) => return Err(StartError::Store(error.to_string())),
        }
        let now = common.env.clock.monotonic();
        if now > began + LOAD_MAX && state.controller().is_some_and(|controller| controller.has_followers()) {
            break;
        }
        // Only a write shows whether another broker has taken shard 0.
        if common.stores.are_shared() && now > beat + BEAT {
            beat = now;
            let _ = timeout(BEAT, cluster.ask(Command::Beat)).await;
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
                    let _ = common.call(next, SUCCEED, Bytes::new(), CALL_MAX).await;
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
async fn load(common: &Common) -> Result<Follower<Cluster>, String> {
    loop {
        let store = common.stores.meta(ShardId::CLUSTER).await.map_err(|error| error.to_string())?;
        match Follower::<Cluster>::load(store).await {
            Ok(follower) => {
                follower.machine().check_support(&common.registration).map_err(|why| why.to_string())?;
                return Ok(follower);
            }
            Err(error) if error.is_newer() => {
                return Err(format!("the cluster's metadata can't be read: {error}"));
            }
            Err(error) => tracing::warn!(%error, "the cluster's metadata can't be read; trying again"),
        }
        sleep(LOOK).await;
    }
}

/// Whether the controller has not left, and is another broker than this.
fn has_other_controller(cluster: &Cluster, than: BrokerId) -> bool {
    let controller = cluster.controller().filter(|id| *id != than);
    controller.and_then(|id| cluster.broker(id)).is_some_and(|known| known.is_live())
}

/// Answers other brokers.
struct Answers(Arc<State>);

impl PeerHandler for Answers {
    async fn handle(&self, from: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, String> {
        let (state, common) = (&*self.0, &self.0.common);
        if kind >= KINDS_FROM {
            return common.broker.answer_peer(kind, body).await;
        }
        match kind {
            RELEASE => {
                let (state, shards) = (Arc::clone(&self.0), decode_shards(body)?);
                // It ends, even if the caller waits no longer.
                let released = tokio::spawn(async move { state.common.host.release(&shards).await });
                return released.await.map(|()| Bytes::new()).map_err(|panic| panic.to_string());
            }
            PREPARE => {
                common.prepare(&decode_shards(body)?).await;
                return Ok(Bytes::new());
            }
            STORES => return Ok(encode_answer(common.stores.answer().await)),
            SUCCEED => {
                return match state.controller() {
                    Some(_) => Ok(Bytes::new()),
                    None if common.has_left() => Err(ENDS.to_owned()),
                    // The caller may only be cut off from the controller, which would go on serving reads. If that has ended, an election follows.
                    None if has_other_controller(&common.parts.image.load(), from) => Ok(Bytes::new()),
                    None => {
                        common.succeed.notify_one();
                        Ok(Bytes::new())
                    }
                };
            }
            _ => {}
        }
        let no_controller = || if common.has_left() { ENDS } else { NOT_CONTROLLER }.to_owned();
        let controller = state.controller().ok_or_else(no_controller)?;
        match kind {
            HEARTBEAT => {
                let heartbeat = Heartbeat::decode(body)?;
                let heard = controller.heartbeat(common, from, &heartbeat).await;
                let reads_fields = heartbeat.fields.is_some_and(|fields| fields.reads_fields);
                Ok(heard.encode(if reads_fields {
                    common.settings.clock.cluster_time()
                } else {
                    ClusterTime::Unchecked
                }))
            }
            REGISTER => controller.register(common, decode_registration(body)?).await,
            SERVING => controller.serving(common, from, decode_served(body)?).await.map(|()| Bytes::new()),
            LEAVE => controller.leave(common, from).await.map(|()| Bytes::new()),
            REPLICAS => {
                let replicas = Command::SetReplicas(decode_replicas(body)?);
                let told = controller.cluster.ask(replicas).await;
                told.map(|_| Bytes::new()).map_err(|error| error.to_string())
            }
            other => Err(format!("this broker does not know calls of kind {other}; it has another version")),
        }
    }
}
