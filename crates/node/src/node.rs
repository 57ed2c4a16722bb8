//! One broker: start and stop. This module connects the stores, the shards, the broker and the network. Several
//! brokers fit in a process.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use klamm_broker::{
    AllowClients, Authorizer, Broker, BrokerConfig, ByAcls, Compaction, INSIDE, Parts, Principal, Retention,
    Sasl, Tiering, Tokens,
};
use klamm_client::{Client, Options};
use klamm_cluster::Endpoint;
use klamm_env::{Env, Listener, host_name};
use klamm_group::GroupConfig;
use klamm_http::{Http, Watched};
use klamm_member::{JoinError, Member, Settings};
use klamm_model::{BrokerId, ShardId, StorageClass};
use klamm_net::{Limits, Server};
use tokio::{sync::watch, time::timeout};

#[cfg(feature = "sql")]
use crate::sql::{DatabaseEngine, served::Served};
use crate::{
    below::OfBroker,
    certificates::{CertificateError, Certificates},
    config::{Config, ConfigError, Door},
    issuer::Issuer,
    service::KafkaService,
    stores::{Connect, Patience, Plan, StoreError, Stores, connect},
    tuning::Tuning,
    watch::{Seen, Watch, log_left_out},
};

/// How long a stop waits for answers under way.
const GRACE: Duration = Duration::from_secs(10);

/// Why a broker did not start. The text is for the person who started it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address can't be had.
    #[error("can't listen on {address}: {error}{}", hint(.error))]
    Listen {
        /// The address.
        address: String,
        /// What the system said.
        error: io::Error,
    },
    /// The configuration contradicts itself.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// There is no certificate.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// It can't be known whose tokens to believe.
    #[error("{0}")]
    Tokens(String),
    /// SQL's settings are wrong.
    #[error("can't serve SQL: {0}")]
    Sql(String),
    /// The stores can't be had.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A shard can't be loaded.
    #[error(
        "shard {shard} of {data} can't be loaded: {why}; restore it from a copy, or begin anew with another folder or store"
    )]
    Shard {
        /// The shard.
        shard: ShardId,
        /// The stores.
        data: String,
        /// What was found.
        why: String,
    },
    /// Nothing may be believed any more: a disk failed to sync while the broker started.
    #[error("{0}")]
    Failed(String),
    /// The broker has no place in its cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process listens there (choose another with --listen, or port 0)"
        }
        io::ErrorKind::PermissionDenied => {
            "; ports below 1024 need privileges (choose another with --listen)"
        }
        _ => "",
    }
}

/// Waits until a store has failed, and says why.
async fn failed(mut failure: watch::Receiver<Option<String>>) -> String {
    match failure.wait_for(Option::is_some).await {
        Ok(why) => why.clone().unwrap_or_default(),
        Err(_) => std::future::pending().await,
    }
}

/// A running broker. Dropping it ends it at once; [`Klamm::stop`] ends it in good order.
pub struct Klamm {
    env: Env,
    server: Arc<Server>,
    http: Option<Http>,
    #[cfg(feature = "grpc")]
    grpc: Option<klamm_grpc::Grpc>,
    #[cfg(feature = "sql")]
    sql: Option<Served>,
    certificates: Certificates,
    broker: Arc<Broker>,
    member: Member,
    retention: Retention,
    compaction: Compaction,
    tiering: Option<Tiering>,
    issuer: Option<Issuer>,
    tuning: Tuning,
    watch: Watch,
    failure: watch::Receiver<Option<String>>,
    /// Has the folder's lock until the end.
    stores: Arc<Stores>,
}

impl Klamm {
    /// Starts a broker; when this returns, clients are served.
    pub async fn start(config: Config, env: Env) -> Result<Self, StartError> {
        Self::start_on_stores(config, env, &connect).await
    }

    /// Starts a broker whose remote stores `connect` opens: stores of one's own, or a simulated one. It is called once for each
    /// URL that the configuration names. The URL's scheme still says the storage class.
    pub async fn start_on_stores(
        config: Config,
        env: Env,
        connect: &Connect<'_>,
    ) -> Result<Self, StartError> {
        let began = env.clock.monotonic();
        let doors = config.listeners()?;
        for address in config.open_addresses(&doors) {
            tracing::warn!(address, "INSECURE: whoever reaches this address is served without a login");
        }
        let certificates = Certificates::load(&env, &config, &doors).await?;
        let mut listeners = Vec::with_capacity(doors.len());
        for door in doors {
            let listener = env.net.listen(&door.address).await;
            let listener =
                listener.map_err(|error| StartError::Listen { address: door.address.clone(), error })?;
            listeners.push((door, listener));
        }
        let plan = Plan::of(&config).map_err(StoreError::from)?;
        let between = certificates.between_brokers();
        let stores = Stores::open(&between, plan, &config, Patience::Wait, connect).await?;
        let failure = stores.failure();
        // A shard whose store is dead for good tries for ever: the start must not wait for it.
        let started = tokio::select! { biased;
            why = failed(failure) => Err(StartError::Failed(why)),
            started = Box::pin(Self::start_on(&config, env, between, listeners, stores, certificates)) => started,
        }?;
        let Self { env, broker, stores, .. } = &started;
        tracing::info!(
            version = env!("CARGO_PKG_VERSION"),
            address = started.listens_on(),
            data = %stores.plan,
            topics = broker.topic_count(),
            partitions = broker.partition_count(),
            groups = broker.group_count(),
            http = started.http_address().map(tracing::field::display),
            grpc = started.grpc_address().map(tracing::field::display),
            postgres = started.postgres_address().map(tracing::field::display),
            took_ms = env.clock.monotonic().saturating_sub(began).as_millis() as u64,
            "broker started"
        );
        Ok(started)
    }

    async fn start_on(
        config: &Config,
        env: Env,
        between: Env,
        listeners: Vec<(Door, Box<dyn Listener>)>,
        stores: Stores,
        certificates: Certificates,
    ) -> Result<Self, StartError> {
        let stores = Arc::new(stores);
        let start = Starting { config, stores: &stores };
        let settings = start.member(&listeners);
        let joined = klamm_member::join(between, Arc::clone(&stores) as _, settings).await;
        let joined = joined.map_err(|error| match error {
            JoinError::Metadata(why) => start.failed(ShardId::CLUSTER, why),
            error => error.into(),
        })?;
        let (id, parts) = (joined.id, joined.parts.clone());
        let authorizer = start.authorizer(&listeners, &parts);
        let doors: Vec<_> = listeners.iter().map(|(door, _)| door).collect();
        let tunables = Tuning::tunables(config, id, &parts);
        let issuer = Issuer::start(&env, config, &parts.image.load()).map_err(StartError::Tokens)?;
        let tokens = issuer.as_ref().map(Issuer::tokens);
        let broker =
            Broker::new(start.broker(id, &doors, tokens)?, tunables, env.clone(), authorizer, parts.clone());
        let broker = Arc::new(broker);
        let member = Member::start(joined, Arc::clone(&broker)).await.map_err(|error| match error {
            klamm_member::StartError::Shard { shard, why } => start.failed(shard, why),
            klamm_member::StartError::Store(why) => StoreError::Refused(why).into(),
        })?;

        if let Some((user, password)) = config.sasl_first_user.split_once(':') {
            broker.add_first_user(user, password).await;
        }

        let served = listeners.into_iter().map(|(door, listener)| {
            let listener = match certificates.of_listener(&door.name) {
                Some(tls) => tls.secure(listener),
                None => listener,
            };
            let known = broker.listener(&door.name);
            (listener, Arc::new(KafkaService { broker: Arc::clone(&broker), listener: known }))
        });
        let server = Server::start(served.collect(), start.limits(), Arc::clone(&env.clock));
        let server = server.map_err(|error| StartError::Listen { address: config.listen.clone(), error })?;
        let interval = Duration::from_millis(config.log_retention_check_interval_ms);
        let retention = Retention::start(Arc::clone(&broker), interval);
        let interval = Duration::from_millis(config.log_cleaner_backoff_ms);
        let memory_bytes = config.log_cleaner_dedupe_buffer_size;
        let compaction = Compaction::start(Arc::clone(&broker), interval, memory_bytes)
            .erase_every(Duration::from_millis(config.klamm_erase_interval_ms));
        let interval = Duration::from_millis(config.remote_log_manager_task_interval_ms);
        let is_tiered = stores.plan.classes().contains(&StorageClass::Tiered);
        let tiering = is_tiered.then(|| Tiering::start(Arc::clone(&broker), interval));
        let server = Arc::new(server);
        let tuning = Tuning::start(config.clone(), id, parts, &broker, &server);
        let seen = Seen::default();
        let below = Arc::new(OfBroker {
            stores: Arc::clone(&stores),
            seen: Arc::clone(&seen),
            refused_certificates: certificates.refused(),
        });
        #[cfg(feature = "sql")]
        let sql = Served::start(config, &stores.plan, &env, &broker, &certificates).await?;
        let watched = Watched {
            broker: Arc::clone(&broker),
            server: Arc::clone(&server),
            below,
            allowed_hosts: config.allowed_hosts(),
            env: env.clone(),
            #[cfg(feature = "sql")]
            sql: sql.as_ref().map(|sql| sql.http.clone()),
        };
        let http = start.http(watched, &certificates).await?;
        #[cfg(feature = "grpc")]
        let grpc = start.grpc(&env, &broker, &certificates).await?;
        let (weak_server, weak_broker) = (Arc::downgrade(&server), Arc::downgrade(&broker));
        let folder = stores.plan.folder();
        let watch = Watch::start(env.clone(), folder, weak_server, weak_broker, seen);
        let failure = stores.failure();
        Ok(Self {
            env,
            server,
            http,
            #[cfg(feature = "grpc")]
            grpc,
            #[cfg(feature = "sql")]
            sql,
            certificates,
            broker,
            member,
            retention,
            compaction,
            tiering,
            issuer,
            tuning,
            watch,
            failure,
            stores,
        })
    }

    /// Where clients of the first listener connect.
    pub fn address(&self) -> SocketAddr {
        self.addresses()[0]
    }

    /// A Kafka client of this broker, and through it of its cluster, that needs no network. It may do everything.
    pub fn client(&self) -> Client {
        let options = Options {
            bootstrap: vec![INSIDE.to_owned()],
            client_id: "program".to_owned(),
            ..Options::default()
        };
        Client::new(self.broker.inside(Principal::program(), IpAddr::V4(Ipv4Addr::LOCALHOST)), options)
    }

    /// Where gRPC is served, if it is.
    pub fn grpc_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "grpc")]
        return self.grpc.as_ref().map(klamm_grpc::Grpc::address);
        #[cfg(not(feature = "grpc"))]
        None
    }

    /// Where SQL is served by PostgreSQL's protocol, if it is.
    pub fn postgres_address(&self) -> Option<SocketAddr> {
        #[cfg(feature = "sql")]
        return self.sql.as_ref()?.postgres.as_ref().map(klamm_postgres::Postgres::address);
        #[cfg(not(feature = "sql"))]
        None
    }

    /// The database that this broker serves, unless `sql.enable` is false. It may do everything. Drop it before the broker stops.
    #[cfg(feature = "sql")]
    pub fn database(&self) -> Option<DatabaseEngine> {
        self.sql.as_ref().map(|sql| DatabaseEngine(Arc::clone(&sql.http.database)))
    }

    /// Where clients connect, in the order of the listeners.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.server.local_addresses()
    }

    /// The same as a text, with commas between.
    pub fn listens_on(&self) -> String {
        self.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Where health and metrics are told by HTTP.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(Http::address)
    }

    /// Goes on with a configuration that was read again, as far as it can change while the broker runs, and looks at the files of the
    /// certificate.
    pub async fn reload(&self, config: &Config) {
        self.tuning.reload(config);
        self.certificates.reload().await;
    }

    /// What is to be logged, as `klamm.log` says it. It changes while the broker runs.
    pub fn log_filter(&self) -> klamm_env::watch::Receiver<String> {
        self.broker.loggers.filter()
    }

    /// Waits until somebody asks by HTTP that the configuration is read again.
    pub async fn reload_asked(&self) {
        self.broker.reload_asked.notified().await;
    }

    /// Where everything is kept, for people; without secrets.
    pub fn stores(&self) -> String {
        self.stores.plan.to_string()
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.broker.topic_count()
    }

    /// Waits until the broker can't go on (a disk that fails to sync, a shard that halted), and says why. The process must
    /// end then: what is in memory may not be believed any more.
    pub async fn failed(&self) -> String {
        tokio::select! { biased;
            why = failed(self.failure.clone()) => {
                if self.stores.is_removed() {
                    // Nothing is wrong here: others get its shards first.
                    let _ = timeout(GRACE, self.member.leave()).await;
                }
                why
            }
            why = self.member.failed() => why,
        }
    }

    /// Stops in good order: answers what is under way, makes it durable, closes.
    pub async fn stop(self) {
        let failure = self.failure.clone();
        tokio::select! { biased;
            why = failed(failure) => tracing::error!("the broker ends before it has stopped: {why}"),
            () = self.stop_all() => {}
        }
    }

    async fn stop_all(self) {
        let began = self.env.clock.monotonic();
        self.member.leave().await;
        self.server.shutdown(GRACE).await;
        log_left_out(&self.server, &self.broker, Duration::MAX);
        drop((
            self.retention,
            self.compaction,
            self.tiering,
            self.issuer,
            self.tuning,
            self.watch,
            self.http,
        ));
        #[cfg(feature = "grpc")]
        drop(self.grpc);
        #[cfg(feature = "sql")]
        drop(self.sql);
        self.member.stop().await;
        self.stores.close().await;
        let took = self.env.clock.monotonic().saturating_sub(began);
        tracing::info!(took_ms = took.as_millis() as u64, "broker stopped");
    }
}

/// What starting needs all along.
struct Starting<'a> {
    config: &'a Config,
    stores: &'a Stores,
}

impl Starting<'_> {
    fn failed(&self, shard: ShardId, why: String) -> StartError {
        StartError::Shard { shard, data: self.stores.plan.to_string(), why }
    }

    /// Tells health and metrics. Several brokers of a machine need not choose addresses: the default is the first one's.
    async fn http(&self, watched: Watched, certificates: &Certificates) -> Result<Option<Http>, StartError> {
        let address = &self.config.http;
        if address.is_empty() {
            return Ok(None);
        }
        let refused = |error| StartError::Listen { address: address.clone(), error };
        let listener = match watched.env.net.listen(address).await {
            Err(error) if !self.config.sources.of("http").is_set() => {
                tracing::info!(%address, %error, "nothing is served by HTTP; --http chooses another address");
                return Ok(None);
            }
            listener => listener.map_err(refused)?,
        };
        let listener = match certificates.of_http() {
            Some(tls) => tls.secure(listener),
            None => listener,
        };
        Http::start(listener, watched).map(Some).map_err(refused)
    }

    /// Serves gRPC, if that is wanted.
    #[cfg(feature = "grpc")]
    async fn grpc(
        &self,
        env: &Env,
        broker: &Arc<Broker>,
        certificates: &Certificates,
    ) -> Result<Option<klamm_grpc::Grpc>, StartError> {
        let address = &self.config.grpc;
        if address.is_empty() {
            return Ok(None);
        }
        let refused = |error| StartError::Listen { address: address.clone(), error };
        let listener = env.net.listen(address).await.map_err(refused)?;
        let listener = match certificates.of_http() {
            Some(tls) => tls.secure_http2(listener),
            None => listener,
        };
        klamm_grpc::Grpc::start(listener, Arc::clone(broker), Arc::clone(&env.clock))
            .map(Some)
            .map_err(refused)
    }

    /// How the broker takes part in its cluster.
    fn member(&self, listeners: &[(Door, Box<dyn Listener>)]) -> Settings {
        let config = self.config;
        let mut endpoints: Vec<_> =
            listeners.iter().map(|(door, listener)| endpoint(door, &**listener)).collect();
        let Endpoint { host, port, .. } = endpoints[0].clone();
        if endpoints.len() == 1 {
            endpoints.clear();
        }
        let any_port = |address: &str| match address.rsplit_once(':') {
            Some((host, _)) => format!("{host}:0"),
            None => address.to_owned(),
        };
        let peer_listen = match (&self.stores.plan.cluster, config.peer_listen.as_str()) {
            // Its own port has the replicas' calls.
            (Some(cluster), _) => vec![cluster.second_port(), any_port(&cluster.listen)],
            (None, "") => vec![any_port(config.first_address())],
            (None, given) => vec![given.to_owned()],
        };
        let peer_host = match &self.stores.plan.cluster {
            Some(cluster) if config.peer_host.is_empty() => cluster.host(),
            _ => config.own_peer_host(),
        };
        let id = self.stores.id(config);
        Settings {
            turn: if self.stores.plan.cluster.is_some() { id.unwrap_or(1).unsigned_abs() - 1 } else { 0 },
            id,
            peer_host: peer_host.unwrap_or_else(|| host.clone()),
            host,
            port,
            listeners: endpoints,
            rack: Some(config.broker_rack.clone()).filter(|rack| !rack.is_empty()),
            peer_listen,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            classes: self.stores.plan.classes(),
            file_bytes: config.klamm_journal_file_bytes,
            tail_bytes: config.klamm_tail_bytes,
            groups: GroupConfig {
                session_timeout_min_ms: config.group_min_session_timeout_ms,
                session_timeout_max_ms: config.group_max_session_timeout_ms,
                initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
                members_max: config.group_max_size,
                offset_metadata_max: config.offset_metadata_max_bytes,
                offsets_retention_ms: i64::from(config.offsets_retention_minutes) * 60_000,
                offsets_check_ms: config.offsets_retention_check_interval_ms,
                ..GroupConfig::default()
            },
        }
    }

    /// Who says what clients may do.
    fn authorizer(&self, listeners: &[(Door, Box<dyn Listener>)], parts: &Parts) -> Arc<dyn Authorizer> {
        let config = self.config;
        let knows_clients = listeners.iter().any(|(door, _)| config.knows_clients(door));
        if config.authorization == "none" || config.authorization == "auto" && !knows_clients {
            return Arc::new(AllowClients);
        }
        let named = config.super_users.split(';').map(|user| user.trim().to_owned());
        let first = config.sasl_first_user.split_once(':').map(|(user, _)| format!("User:{user}"));
        let super_users = named.chain(first).filter(|user| !user.is_empty()).collect();
        Arc::new(ByAcls::new(parts.clone(), super_users, config.allow_everyone_if_no_acl_found))
    }

    fn broker(
        &self,
        id: BrokerId,
        doors: &[&Door],
        tokens: Option<Arc<dyn Tokens>>,
    ) -> Result<BrokerConfig, ConfigError> {
        let listeners = doors.iter().map(|door| listener(self.config, door, tokens.is_some()));
        let listeners = listeners.collect::<Result<_, _>>()?;
        let logins = self.config.logins(doors, tokens);
        let config = self.config;
        Ok(BrokerConfig {
            id,
            rack: Some(config.broker_rack.clone()).filter(|rack| !rack.is_empty()),
            listeners,
            logins,
            storage_class: config.klamm_storage_class.unwrap_or(self.stores.plan.classes()[0]),
            request_bytes_max: config.socket_request_max_bytes,
            fetch_sessions_max: config.max_incremental_fetch_session_cache_slots,
            copy_rate: config.follower_replication_throttled_rate,
            slow_request: Duration::from_millis(config.klamm_log_slow_request_ms),
            log_dirs: self.stores.plan.log_dirs(),
            check_change: Config::check_change,
        })
    }

    fn limits(&self) -> Limits {
        Limits {
            frame_bytes_max: self.config.socket_request_max_bytes,
            connections_max: self.config.max_connections,
            connections_per_address_max: self.config.max_connections_per_ip,
            idle_max: Duration::from_millis(self.config.connections_max_idle_ms),
            ..Limits::default()
        }
    }
}

/// A listener as the broker knows it. It offers OAUTHBEARER only if tokens can be checked.
fn listener(config: &Config, door: &Door, has_tokens: bool) -> Result<klamm_broker::Listener, ConfigError> {
    let config = config.of_listener(&door.name);
    let enabled = config.sasl_enabled_mechanisms.split(',').filter_map(|name| Sasl::named(name.trim()));
    let valid_for = Duration::from_millis(config.connections_max_reauth_ms);
    Ok(klamm_broker::Listener {
        name: door.name.clone(),
        advertised: door.advertised.as_deref().and_then(host_and_port),
        has_sasl: door.protocol.has_sasl(),
        mechanisms: enabled.filter(|sasl| *sasl != Sasl::Token || has_tokens).collect(),
        login_valid_for: Some(valid_for).filter(|valid_for| !valid_for.is_zero()),
        names: config.names()?,
    })
}

/// Where clients of a listener reach the broker, if they are on other machines.
fn endpoint(door: &Door, listener: &dyn Listener) -> Endpoint {
    let advertised = door.advertised.as_deref().and_then(host_and_port);
    let (host, port) = advertised.unwrap_or_else(|| {
        let host = host_and_port(&door.address).map(|(host, _)| host).unwrap_or_default();
        let is_everywhere = host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let port = listener.local_address().map_or(0, |address| address.port());
        (if is_everywhere { host_name() } else { host }, port)
    });
    Endpoint { listener: door.name.clone(), host, port }
}

/// The parts of `host:port`.
fn host_and_port(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
}
