//! Joins a starting broker to its cluster. The broker registers with the controller, or takes shard 0 over if there is none.

use std::{sync::Arc, time::Duration};

use klamm_broker::LocalShards;
use klamm_client::{Client, Options};
use klamm_cluster::{BrokerStatus, Cluster, Command, GROUP_SHARD_COUNT, IdTaken, Registration, Reply};
use klamm_env::{Backoff, Env, Listener};
use klamm_model::{BrokerId, Bug, Epoch, ShardId, Slot, planted};
use klamm_peer::{Member as Peer, PeerAddress, PeerError, Peers, Secret};
use klamm_protocol::Uuid;
use klamm_shard::{Ack, FollowError, Follower, Image, Shard, ShardConfig, ShardError, ShardState};
use klamm_store::ShardStore;
use tokio::time::{sleep, timeout};

use crate::{
    LoadError, OpenError, Settings, Stores, TlsMismatch, TlsProbe, VerifyError,
    calls::Register,
    journal_store::pending_metadata_move,
    migration::{self, OldBrokerRuns},
    probes::{PROBE_TIMEOUT, find_running_broker, is_reachable, responds},
    storage::{bind_stores, check_metadata_end},
};

/// A hundred thousand blocks of ids.
const PRODUCER_IDS_TO_SKIP: i64 = 100_000_000;
/// The timeout of a registration call to the controller.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// An unresponsive controller is considered alive if shard 0 advances within this time.
const CONTROLLER_PROGRESS_WAIT: Duration = Duration::from_secs(2);
/// If all brokers start at the same time, each waits this much longer than the previous one before it tries to become the controller.
const ELECTION_STAGGER: Duration = Duration::from_millis(1500);
const STAGGER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a broker waits for another broker with the same id to be fenced.
const ID_TAKEN_WAIT_MAX: Duration = Duration::from_secs(8);
/// The same limit, if that broker does not respond.
const FENCING_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a broker that may have a copy of the metadata waits for a running broker to become the controller.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(20);
/// How long a registered broker waits for the controller's mark.
const MARK_WAIT_MAX: Duration = Duration::from_secs(15);
/// The shortest and longest wait after a lost race for shard 0. The wait grows with the attempt's duration, not with failures.
const ELECTION_DELAY_MIN: Duration = Duration::from_secs(1);
const ELECTION_DELAY_MAX: Duration = Duration::from_secs(10);
/// The delay after the store did not respond, or the broker's id was taken.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));
/// The most times that refused stores are verified again, because the metadata changed during the check.
const REVERIFICATIONS_MAX: u32 = 4;
const METADATA_IS_COPY: &str = "the cluster's controller writes to another store than this broker's store.meta, which is a copy of it; \
    give this broker the same stores, or stop all brokers before you start any on the copy";
const STORES_NOT_SHARED: &str =
    "this broker has a store on its own machine, which the cluster's other brokers lack";

/// The reason why a broker can't join its cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A store can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Shard 0 can't be read or taken over.
    #[error("{0}")]
    Metadata(String),
    /// The port for other brokers can't be bound.
    #[error(
        "can't listen for other brokers on {address}: {error} (choose another address with the key peer.listen)"
    )]
    Listen {
        /// The address that could not be bound.
        address: String,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// Another live broker has the same id.
    #[error(
        "broker {id} of this cluster is live, at {peer}; start this one with another node.id, or with none"
    )]
    IdTaken {
        /// The broker id.
        id: BrokerId,
        /// The peer address of the other broker.
        peer: String,
    },
    /// A running broker can be reached only with other TLS settings.
    #[error(transparent)]
    Tls(#[from] TlsMismatch),
    /// The cluster must be migrated, and one of its brokers still runs.
    #[error(transparent)]
    OldBrokerRuns(#[from] OldBrokerRuns),
    /// Shard 0 stopped while the broker joined.
    #[error("the cluster's metadata: {0}; start the broker again")]
    Unserved(#[from] ShardError),
}

/// The error of [`join`]. It preserves the type of a metadata error, which the released [`JoinError::Metadata`] holds only as text.
#[derive(Debug, thiserror::Error)]
pub enum JoinFailure {
    /// Shard 0 can't be read or taken over.
    #[error(transparent)]
    Metadata(#[from] LoadError),
    /// Any other cause.
    #[error(transparent)]
    Other(#[from] JoinError),
}

impl From<OpenError> for JoinFailure {
    fn from(error: OpenError) -> Self {
        Self::Other(error.into())
    }
}

impl From<ShardError> for JoinFailure {
    fn from(error: ShardError) -> Self {
        Self::Other(error.into())
    }
}

/// A broker's role in the cluster, with its access to shard 0.
pub(crate) enum Role {
    Controller(Shard<Cluster>),
    Follower(Box<Follower<Cluster>>),
}

/// A broker that is registered in the cluster, but serves no shards yet.
pub struct Joined {
    /// The broker's id.
    pub id: BrokerId,
    /// The set of shards that the broker will serve, which is still empty.
    pub local_shards: LocalShards,
    pub(crate) env: Env,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) settings: Settings,
    pub(crate) registration: Registration,
    pub(crate) listener: Option<Box<dyn Listener>>,
    pub(crate) me: Peer,
    pub(crate) role: Role,
}

impl Joined {
    /// Returns the random id with which this run of the broker's process registers.
    pub fn incarnation(&self) -> [u8; 16] {
        self.registration.incarnation
    }
}

/// Registers the broker with the cluster's controller, or makes it the controller.
///
/// # Errors
/// If a store or the network fails, or the broker's id is taken.
#[klamm_env::boxed]
pub async fn join(
    env: Env,
    stores: Arc<dyn Stores>,
    settings: Settings,
    probe: Option<TlsProbe>,
) -> Result<Joined, JoinFailure> {
    let listener = match stores.are_shared() {
        false => None,
        true => Some(listen(&env, &settings.peer_listen).await?),
    };
    let port = listener.as_ref().and_then(|listener| listener.local_address().ok()).map(|at| at.port());
    let mut registration = Registration {
        id: settings.id.unwrap_or(-1),
        incarnation: env.entropy.bytes16(),
        host: settings.host.clone(),
        port: settings.port,
        peer: port.map(|port| format!("{}:{port}", settings.peer_host)).unwrap_or_default(),
        rack: settings.rack.clone(),
        version: settings.version.clone(),
        listeners: settings.listeners.clone(),
    };
    let (image, _) = Image::new();
    let mut election_at = env.clock.monotonic() + ELECTION_STAGGER * settings.turn;
    let mut store = stores.meta(ShardId::CLUSTER).await?;
    let role = loop {
        registration.id = settings.id.unwrap_or(-1);
        let previous =
            match find_controller(&env, &*stores, &store, &settings, &registration, probe.as_ref()).await? {
                ControllerSearch::Controller(id, follower) => {
                    registration.id = id;
                    image.publish(Arc::new(follower.machine().clone()));
                    break Role::Follower(follower);
                }
                ControllerSearch::NotFound { .. } if env.clock.monotonic() < election_at => {
                    sleep(STAGGER_POLL_INTERVAL).await;
                    continue;
                }
                ControllerSearch::NotFound { last: previous } => previous,
            };
        let began = env.clock.monotonic();
        match become_controller(&env, &*stores, store.clone(), &settings, &image, &mut registration, previous)
            .await
        {
            Ok(cluster) => break Role::Controller(cluster),
            Err(JoinFailure::Other(JoinError::Unserved(_))) if listener.is_some() => {
                tracing::info!("another broker may be the controller by now; looking for it");
                election_at = next_election_time(&env, began);
                store = stores.meta(ShardId::CLUSTER).await?;
            }
            Err(error) => return Err(error),
        }
    };
    // The secret is random for each cluster, so it also keeps the brokers of other clusters out.
    let secret = image.load().secret().unwrap_or_default();
    let me = Peer::new(registration.id, Secret::new(secret));
    let (id, local_shards) =
        (registration.id, LocalShards::within(image, Arc::clone(&settings.records_memory.state)));
    Ok(Joined { id, local_shards, env, stores, settings, registration, listener, me, role })
}

/// Returns the time at which a broker that lost a race for shard 0 may retry. The winner becomes known as the controller only after it has
/// loaded the shard, which takes about as long as the failed attempt that started at `began`. Brokers that retried sooner would depose each
/// other forever.
pub(crate) fn next_election_time(env: &Env, began: Duration) -> Duration {
    let now = env.clock.monotonic();
    let jitter = Duration::from_millis(env.entropy.u64() % 500);
    now + ELECTION_DELAY_MAX.min(ELECTION_DELAY_MIN + 3 * now.saturating_sub(began)) + jitter
}

/// Listens on the first address that is free.
async fn listen(env: &Env, addresses: &[String]) -> Result<Box<dyn Listener>, JoinError> {
    let mut refused = None;
    for address in addresses {
        match env.net.listen(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => refused = refused.or(Some(JoinError::Listen { address: address.clone(), error })),
        }
    }
    Err(refused.expect("there is an address"))
}

/// The result of a starting broker's search for the controller.
enum ControllerSearch {
    /// A controller registered the broker with this id.
    Controller(BrokerId, Box<Follower<Cluster>>),
    /// There is no live controller.
    NotFound {
        /// The previous controller.
        last: PreviousController,
    },
}

/// The previous controller, which no longer responds.
#[derive(Default)]
struct PreviousController {
    /// The previous controller's incarnation, if there was one.
    incarnation: Option<[u8; 16]>,
    /// The end of shard 0 when the controller was found to be gone. If the journal has advanced since, another broker is the controller.
    seen: Option<Slot>,
}

/// Reads the metadata, and checks that this broker's stores are the cluster's. It writes nothing.
async fn load_and_verify(
    env: &Env,
    stores: &dyn Stores,
    store: &ShardStore,
    registration: &Registration,
) -> Result<Follower<Cluster>, JoinFailure> {
    let mut follower = loop {
        let error = match Follower::<Cluster>::load(store.clone()).await {
            Ok(follower) => break follower,
            Err(error) => error,
        };
        // With a wrong store.index or store.journal, the metadata seems to be missing or unreadable.
        if !error.fault.is_transient()
            && let Err(VerifyError::Refused(difference)) = stores.verify_without_metadata().await
        {
            return Err(difference.into());
        }
        back_off_or_fail(error).await?;
    };
    let mut retries = 0;
    loop {
        let (seen, cluster) = (follower.next(), follower.machine());
        migration::check_level(cluster, registration).map_err(LoadError::Unsupported)?;
        let verified = async {
            let comparison = stores.verify(cluster).await?;
            check_metadata_end(store, &stores.marked_ends(cluster).await?).await.map(|()| comparison)
        };
        let refusal = match verified.await {
            Ok(comparison) => {
                let unshared = (!stores.are_shared()).then(|| OpenError(STORES_NOT_SHARED.to_owned()));
                let Some(difference) = comparison.moved.or(unshared) else { return Ok(follower) };
                let Some(id) = find_running_broker(env, cluster, &registration.peer).await else {
                    return Ok(follower);
                };
                OpenError(format!(
                    "{difference}, and broker {id} is running; give this broker the same stores, or stop all brokers first"
                ))
            }
            Err(VerifyError::Refused(refusal)) => refusal,
            Err(unavailable) => {
                wait_for_store(&unavailable).await;
                replay_metadata(&mut follower).await?;
                continue;
            }
        };
        // Another broker may have founded the cluster or bound its stores meanwhile.
        replay_metadata(&mut follower).await?;
        if follower.next() == seen || retries == REVERIFICATIONS_MAX {
            return Err(refusal.into());
        }
        retries += 1;
    }
}

async fn wait_for_store(error: &VerifyError) {
    tracing::warn!(%error, "the store does not answer; waiting for it");
    sleep(BACKOFF.initial()).await;
}

/// Returns the address of the cluster's broker, if it has no peers and responds to clients. A secured broker does not tell its cluster's id,
/// so its open port has to suffice.
async fn find_lone_broker(env: &Env, cluster: &Cluster, own: &Settings) -> Option<String> {
    let other = &cluster.broker(cluster.controller()?)?.registration;
    if !other.peer.is_empty() || (&other.host, other.port) == (&own.host, own.port) {
        return None;
    }
    let address = format!("{}:{}", other.host, other.port);
    timeout(PROBE_TIMEOUT, env.net.connect(&address)).await.ok()?.ok()?;
    let client = Client::new(env.clone(), Options { bootstrap: vec![address.clone()], ..Options::default() });
    let is_running = match timeout(REGISTER_TIMEOUT, Box::pin(client.refresh(Some(&[]), false))).await {
        Ok(Ok(metadata)) => metadata.cluster_id == Some(Uuid(cluster.id()?).to_string()),
        _ => own.is_secured,
    };
    is_running.then_some(address)
}

/// Registers with the controller, if there is one.
async fn find_controller(
    env: &Env,
    stores: &dyn Stores,
    store: &ShardStore,
    settings: &Settings,
    registration: &Registration,
    probe: Option<&TlsProbe>,
) -> Result<ControllerSearch, JoinFailure> {
    let mut follower = load_and_verify(env, stores, store, registration).await?;
    if stores.has_remote()
        && let Some(address) = find_lone_broker(env, follower.machine(), settings).await
    {
        return Err(OpenError(format!(
            "this cluster's broker is running at {address} with a data directory of its own, so no other can use its stores or a copy of \
             that directory; stop it first"
        ))
        .into());
    }
    if !stores.are_shared() {
        return Ok(ControllerSearch::NotFound { last: PreviousController::default() });
    }
    if let Some(probe) = probe.filter(|probe| probe.requires_tls) {
        probe.check(env, follower.machine(), &registration.peer).await.map_err(JoinError::from)?;
    }
    if let Some(running) =
        migration::find_old_broker(probe.map_or(env, |probe| &probe.env), follower.machine(), registration)
            .await
    {
        // The broker that responded may have migrated the cluster meanwhile.
        replay_metadata(&mut follower).await?;
        if migration::is_due(follower.machine()) {
            return Err(JoinError::from(running).into());
        }
    }
    let began = env.clock.monotonic();
    loop {
        let last = match register(env, &mut follower, registration, probe).await? {
            Ok(id) => {
                wait_for_marks(env, stores, &follower).await?;
                return Ok(ControllerSearch::Controller(id, Box::new(follower)));
            }
            Err(last) => last,
        };
        // A running broker soon becomes the controller. That shows in the real metadata, but not in a copy.
        let cluster = follower.machine();
        if !stores.has_other_url(cluster)
            || find_running_broker(env, cluster, &registration.peer).await.is_none()
        {
            return Ok(ControllerSearch::NotFound { last });
        }
        if env.clock.monotonic() > began + SUCCESSOR_WAIT_MAX {
            return Err(OpenError(METADATA_IS_COPY.to_owned()).into());
        }
        sleep(BACKOFF.initial()).await;
        replay_metadata(&mut follower).await?;
    }
}

/// Waits until the controller has marked this broker's registration in its stores. A copy of a store never gets that mark.
async fn wait_for_marks(
    env: &Env,
    stores: &dyn Stores,
    follower: &Follower<Cluster>,
) -> Result<(), OpenError> {
    let (cluster, mut since) = (follower.machine(), env.clock.monotonic());
    let Some(controller) = cluster.controller().and_then(|id| cluster.broker(id)) else { return Ok(()) };
    loop {
        match stores.find_unmarked_store(cluster, follower.next()).await {
            Ok(None) => return Ok(()),
            Ok(Some(_)) if env.clock.monotonic() < since + MARK_WAIT_MAX => {
                sleep(STAGGER_POLL_INTERVAL).await
            }
            Ok(Some(_)) if !responds(env, &controller.registration, cluster).await => return Ok(()),
            Ok(Some(setting)) => {
                return Err(OpenError(format!(
                    "the controller's writes do not reach {setting}, so it is a copy of the cluster's store; give this broker the same \
                     stores, or stop all brokers before you start any on the copy"
                )));
            }
            Err(error) => {
                wait_for_store(&error).await;
                since = env.clock.monotonic();
            }
        }
    }
}

/// Returns the id with which the controller has registered this broker, or the controller that is gone.
async fn register(
    env: &Env,
    follower: &mut Follower<Cluster>,
    registration: &Registration,
    probe: Option<&TlsProbe>,
) -> Result<Result<BrokerId, PreviousController>, JoinFailure> {
    let began = env.clock.monotonic();
    let (configured, mut registration) = (registration.id, registration.clone());
    if configured < 0 {
        registration.id = follower.machine().id_at_address(&registration).unwrap_or(configured);
    }
    loop {
        let (seen, cluster) = (follower.next(), follower.machine());
        // Check this before anything is written, because a takeover would depose the controller.
        migration::check_level(cluster, &registration).map_err(LoadError::Unsupported)?;
        let controller = cluster.controller().and_then(|id| cluster.broker(id));
        let nobody = |incarnation| Ok(Err(PreviousController { incarnation, seen: Some(seen) }));
        let (Some(controller), Some(secret)) = (controller, cluster.secret()) else { return nobody(None) };
        let current = &controller.registration;
        let incarnation = Some(current.incarnation);
        let address = PeerAddress { id: current.id, address: current.peer.clone() };
        // No other process can listen on this broker's peer address, so this broker was the controller before it restarted.
        if current.peer.is_empty() || current.peer == registration.peer {
            return nobody(incarnation);
        }
        let me = Peer::new(registration.id, Secret::new(secret));
        let peers = Peers::new(env.clone(), me);
        match peers.request(Register, &address, &registration, REGISTER_TIMEOUT).await {
            Ok(Ok(id)) => {
                replay_to_own_registration(follower, id, registration.incarnation).await?;
                return Ok(Ok(id));
            }
            // The broker with the same id may have stopped a moment ago.
            Ok(Err(_)) if env.clock.monotonic() < began + ID_TAKEN_WAIT_MAX => sleep(BACKOFF.initial()).await,
            // Two live brokers advertise the same address, so register without the id that was found for it.
            Ok(Err(_)) if registration.id != configured => registration.id = configured,
            Ok(Err(IdTaken { peer })) => {
                // A busy controller needs longer to fence a broker that is gone.
                let holder = Registration { peer: peer.clone(), ..registration.clone() };
                if env.clock.monotonic() > began + FENCING_WAIT_MAX || responds(env, &holder, cluster).await {
                    return Err(JoinError::IdTaken { id: registration.id, peer }.into());
                }
                sleep(BACKOFF.initial()).await;
            }
            Err(PeerError::BadResponse(corrupt)) => {
                return Err(LoadError::BadResponse(corrupt).into());
            }
            Err(_) if is_peer_gone(env, &current.peer, &registration.peer).await => {
                tracing::info!(controller = current.id, "the last controller is gone");
                return nobody(incarnation);
            }
            Err(error) => {
                if let Some(probe) = probe.filter(|_| error.is_tls_required()) {
                    probe.check(env, cluster, &registration.peer).await.map_err(JoinError::from)?;
                }
                tracing::warn!(
                    controller = current.id,
                    %error,
                    "the controller does not answer; if it runs, check the network, and its peer.host and peer.listen"
                );
                sleep(CONTROLLER_PROGRESS_WAIT).await;
                replay_metadata(follower).await?;
                if follower.next() == seen || planted(Bug::SeizeMetadata) {
                    return nobody(incarnation);
                }
            }
        }
    }
}

/// Returns whether a peer is certainly gone because its port refuses connections. That is certain only on this machine; elsewhere, a
/// firewall may refuse them.
async fn is_peer_gone(env: &Env, peer: &str, own: &str) -> bool {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    let refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    let connects = async { env.net.connect(peer).await.err().is_some_and(refused) };
    host(peer) == host(own) && timeout(PROBE_TIMEOUT, connects).await.unwrap_or(false)
}

/// Replays the metadata up to this broker's registration and no further, because the controller is waiting for its first heartbeat.
async fn replay_to_own_registration(
    follower: &mut Follower<Cluster>,
    id: BrokerId,
    incarnation: [u8; 16],
) -> Result<(), JoinFailure> {
    let start = follower.next();
    while follower.machine().broker(id).is_none_or(|own| own.registration.incarnation != incarnation) {
        let before = follower.next();
        match follower.advance_to(before.next()).await {
            Ok(())
                if follower.next() == before && follower.machine().broker(id).is_some() && before > start =>
            {
                break;
            }
            Ok(()) if follower.next() == before => return Err(OpenError(METADATA_IS_COPY.to_owned()).into()),
            Ok(()) => {}
            Err(error) => back_off_or_fail(error).await?,
        }
    }
    Ok(())
}

async fn replay_metadata(follower: &mut Follower<Cluster>) -> Result<(), JoinFailure> {
    while let Err(error) = follower.advance().await {
        back_off_or_fail(error).await?;
    }
    Ok(())
}

/// Logs a transient metadata error and sleeps before the retry. A permanent error is returned.
async fn back_off_or_fail(error: FollowError) -> Result<(), JoinFailure> {
    if !error.fault.is_transient() {
        return Err(LoadError::Unreadable(error).into());
    }
    tracing::warn!(%error, "the cluster's metadata can't be read; trying again");
    sleep(BACKOFF.initial()).await;
    Ok(())
}

/// Takes shard 0 over, and initializes the cluster if it is new.
async fn become_controller(
    env: &Env,
    stores: &dyn Stores,
    store: ShardStore,
    settings: &Settings,
    image: &Arc<Image<Cluster>>,
    registration: &mut Registration,
    last: PreviousController,
) -> Result<Shard<Cluster>, JoinFailure> {
    let config = ShardConfig {
        shard: ShardId::CLUSTER,
        broker: registration.id,
        file_bytes: settings.file_bytes,
        epoch_above: Epoch(0),
        only_at: last.seen,
        exits_when_replaced: true,
        recent_writes: klamm_shard::RecentWrites::default(),
        permit: klamm_shard::TakeoverPermit::default(),
        evidence: Default::default(),
        sweep_grace: settings.sweep_grace,
    };
    let mut cluster = start_metadata_shard(env, store, config.clone(), image).await?;
    let known = image.load();
    if let Err(unsupported) = migration::check_level(&known, registration) {
        cluster.stop().await;
        return Err(LoadError::Unsupported(unsupported).into());
    }
    let groups = if stores.are_shared() { GROUP_SHARD_COUNT } else { 1 };
    let mut commands = Vec::from_iter(known.initial_features());
    // Set the level before initializing, so that a crash between the two can't leave a cluster at another level.
    commands.extend(migration::first_command(&known, settings.initial_format_level));
    commands.push(Command::Initialize {
        id: env.entropy.bytes16(),
        classes: settings.classes.clone(),
        groups,
    });
    commands.extend(settings.classes.iter().map(|class| Command::EnsureShards(*class, 1)));
    // If the store is not shared, no other registered broker can be running.
    let is_alone = !stores.are_shared();
    for known in known.brokers().map(|broker| &broker.registration) {
        let (id, incarnation) = (known.id, known.incarnation);
        if is_alone || last.incarnation == Some(incarnation) {
            commands.push(Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Fenced });
        }
        if is_alone {
            commands.push(Command::Unregister(id));
        }
    }
    cluster.submit(commands, Ack::Durable).await?;
    while let Err(error) = bind_stores(stores, &cluster, &image.load()).await {
        if let VerifyError::Refused(error) = error {
            cluster.stop().await;
            return Err(error.into());
        }
        cluster.wait_until_durable().await?;
        wait_for_store(&error).await;
    }
    if let Some(epoch_above) = pending_metadata_move(stores, &cluster, &image.load()) {
        cluster.stop().await;
        let config = ShardConfig { epoch_above, only_at: Some(cluster.durable()), ..config };
        cluster = start_metadata_shard(env, stores.meta(ShardId::CLUSTER).await?, config, image).await?;
    }
    let marks = loop {
        match stores.marked_ends(&known).await {
            Ok(marks) => break Vec::from_iter(marks),
            Err(error) => wait_for_store(&error).await,
        }
    };
    let configured = registration.id;
    if configured < 0 {
        registration.id = image.load().id_at_address(registration).unwrap_or(configured);
    }
    registration.id = loop {
        match cluster.submit_one(Command::Register(registration.clone())).await? {
            Reply::Registered(Ok(id)) => break id,
            Reply::Registered(Err(IdTaken { peer })) => {
                let last = image.load().broker(registration.id).cloned();
                let last = last.ok_or(ShardError::NotServing)?;
                if is_reachable(env, registration, &last.registration, &image.load()).await {
                    if registration.id == configured {
                        return Err(JoinError::IdTaken { id: configured, peer }.into());
                    }
                    registration.id = configured;
                    continue;
                }
                let (id, incarnation) = (registration.id, last.registration.incarnation);
                let fence = Command::SetBrokerStatus { id, incarnation, status: BrokerStatus::Fenced };
                if !matches!(cluster.submit_one(fence).await?, Reply::Done) {
                    return Err(LoadError::DiskFull.into());
                }
            }
            Reply::Unsupported(unsupported) => return Err(LoadError::Unsupported(unsupported).into()),
            _ => return Err(LoadError::DiskFull.into()),
        }
    };
    // Add the shards before the first topic is created, which would otherwise stay in one shard.
    let mut commands = settings.missing_shards(&image.load(), stores);
    commands.push(Command::RecordJournalEnds(marks));
    commands.extend(set_controller_commands(env, stores, registration.id));
    cluster.submit(commands, Ack::Durable).await?;
    let image = image.load();
    if let Some(disks) = stores.disks() {
        disks.place_new_shards(&image).await;
    }
    let alone = image.brokers().filter(|broker| broker.is_live()).count() == 1;
    // The other brokers keep their shards. A homed shard waits for a broker that has a replica.
    let own = image.shards().filter(|(id, _)| !id.is_homed() && (alone || image.owner(*id).is_none()));
    let own = own.map(|(id, _)| (id, registration.id)).collect();
    match cluster.submit_one(Command::Assign(own)).await? {
        Reply::Done => Ok(cluster),
        _ => Err(LoadError::DiskFull.into()),
    }
}

async fn start_metadata_shard(
    env: &Env,
    store: ShardStore,
    config: ShardConfig,
    image: &Arc<Image<Cluster>>,
) -> Result<Shard<Cluster>, JoinFailure> {
    let cluster = Shard::start(env.clone(), store, config, image.view());
    cluster.ready().await.map_err(|_| match cluster.state() {
        ShardState::Halted(halt) => JoinFailure::Metadata(LoadError::Halted(halt)),
        _ => ShardError::NotServing.into(),
    })?;
    Ok(cluster)
}

/// Returns the commands that record `controller` as the controller, with a new random secret.
pub(crate) fn set_controller_commands(env: &Env, stores: &dyn Stores, controller: BrokerId) -> Vec<Command> {
    // Lost entries may have given out producer ids, and two producers with one id lose batches as duplicates. No record says whether an
    // earlier controller has skipped them.
    let skip = Command::ReserveProducerIds { count: PRODUCER_IDS_TO_SKIP };
    let was_rescued = stores.disks().is_some_and(|disks| disks.was_metadata_rescued());
    let mut secret = [0; 32];
    env.entropy.fill(&mut secret);
    was_rescued.then_some(skip).into_iter().chain([Command::SetController { controller, secret }]).collect()
}
