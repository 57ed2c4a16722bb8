//! Starts a broker: connects the stores, the shards, the broker and the network.

use std::{io, sync::Arc, time::Duration};

use klamm_broker::{Broker, Compaction, Retention, Scrub, Tiering};
use klamm_cluster::Protection;
use klamm_env::{Env, Listener, LogLimit, SteadyClock};
use klamm_http::{AppState, Console, Http, IdentityProvider};
use klamm_member::{JoinFailure, Member};
use klamm_mirror::Mirroring;
use klamm_model::{ShardId, StorageClass};
use klamm_net::Server;
use tokio::{task::JoinSet, time::timeout};

use super::{
    Klamm, access_keys, bundles,
    error::StartError,
    folder_format, readiness,
    settings::{StartContext, advertised_endpoint},
    wait_for_store_failure,
};
#[cfg(feature = "sql")]
use crate::sql::served::SqlService;
use crate::{
    certificates::{Certificates, tls_probe},
    config::{Config, Door},
    dynamic_config::DynamicConfig,
    faults::{FaultInjector, Faults},
    filter_schemas::FilterSchemas,
    logins::{self, CredentialVerifiers},
    mirror_tokens::MirrorTokens,
    oidc::OidcProvider,
    process::NodeProcess,
    service::KafkaService,
    storage_metrics::{self, StorageMetrics},
    stores::{Connect, OnUnreachable, ReadOnlyStores, StoreError, StorePlan, Stores, connect},
    watch::{LatestDiskSpace, Watchdog},
};

/// How long a starting broker waits for the controller to create the initial users.
const INITIAL_USERS_TIMEOUT: Duration = Duration::from_secs(10);

/// The bound listeners of a starting broker, and the faults to inject into their requests.
struct BoundListeners {
    listeners: Vec<(Door, Box<dyn Listener>)>,
    http: Option<Http>,
    registry: Option<Http>,
    faults: Option<Arc<Faults>>,
}

impl Klamm {
    /// Starts a broker. When this returns, it serves clients.
    pub async fn start(config: Config, env: Env) -> Result<Self, StartError> {
        Self::start_on_stores(config, env, &connect).await
    }

    /// Starts a broker whose remote stores are opened by `connect`, for custom or simulated backends. `connect` is called once for each URL
    /// in the configuration. The URL's scheme still determines the storage class.
    pub async fn start_on_stores(
        config: Config,
        env: Env,
        connect: &Connect<'_>,
    ) -> Result<Self, StartError> {
        Self::start_with_faults(config, env, connect, None).await
    }

    /// Like [`Self::start_on_stores`], and injects `faults` into requests from the network.
    #[klamm_env::boxed]
    pub(crate) async fn start_with_faults(
        config: Config,
        env: Env,
        connect: &Connect<'_>,
        faults: Option<Arc<Faults>>,
    ) -> Result<Self, StartError> {
        let clock = Arc::new(SteadyClock::new(env.clock));
        let env = Env { clock: Arc::clone(&clock) as _, ..env };
        let started_at = env.clock.monotonic();
        if config.cluster_seed_only {
            let why = "cluster.seed.only makes this process a seed, and no broker; start it with `klamm serve` or `Seed::start`";
            return Err(StoreError::Refused(why.to_owned()).into());
        }
        let listener_configs = config.listeners()?;
        for why in config.caveats() {
            tracing::warn!(why, "the configuration may not do what is meant");
        }
        for address in config.unauthenticated_addresses(&listener_configs) {
            tracing::warn!(address, "INSECURE: whoever reaches this address is served without a login");
        }
        let certificates = Certificates::load(&env, &config, &listener_configs).await?;
        let mut listeners = Vec::with_capacity(listener_configs.len());
        for listener_config in listener_configs {
            let listener = env.net.listen(&listener_config.address).await;
            let listener = listener.map_err(|error| {
                StartError::listen(&listener_config.address, "--listen or the key listen", error)
            })?;
            listeners.push((listener_config, listener));
        }
        let plan = StorePlan::of(&config).map_err(StoreError::from)?;
        // Bind the registry first, so that an explicitly configured address wins over the default of `http`.
        let (registry, _) =
            listen_for_http(&config.registry, "--registry or the key registry", true, &env, &certificates)
                .await?;
        let is_explicit = config.sources.of("http").is_set();
        let (http, http_bind_error) =
            listen_for_http(&config.http, "--http or the key http", is_explicit, &env, &certificates).await?;
        let peer_env = certificates.peer_env();
        let stores = Stores::open(&peer_env, plan, &config, OnUnreachable::Wait, connect).await?;
        let failure = stores.failure();
        let endpoints = BoundListeners { listeners, http, registry, faults };
        // A shard whose store has failed permanently retries forever, so the start must not wait for it.
        let started = tokio::select! { biased;
            why = wait_for_store_failure(failure) => Err(StartError::Failed(why)),
            started = Self::start_on(&config, env, clock, peer_env, stores, certificates, endpoints) => started,
        }?;
        if let Some(error) = http_bind_error {
            let address = &config.http;
            tracing::info!(%address, %error, "nothing is served by HTTP; --http chooses another address");
        }
        if let Some(url) = started.console_url() {
            tracing::info!(url, "the web console is served");
        }
        let Self { env, broker, stores, .. } = &started;
        tracing::info!(
            version = env!("CARGO_PKG_VERSION"),
            address = started.listens_on(),
            data = %stores.plan,
            topics = broker.metadata.topic_count(),
            partitions = broker.metadata.partition_count(),
            groups = broker.metadata.group_count(),
            http = started.http_address().map(tracing::field::display),
            registry = started.registry_address().map(tracing::field::display),
            grpc = started.grpc_address().map(tracing::field::display),
            postgres = started.postgres_address().map(tracing::field::display),
            took_ms = env.clock.monotonic().saturating_sub(started_at).as_millis() as u64,
            "broker started"
        );
        Ok(started)
    }

    #[klamm_env::boxed]
    async fn start_on(
        config: &Config,
        env: Env,
        clock: Arc<SteadyClock>,
        peer_env: Env,
        stores: Stores,
        certificates: Certificates,
        BoundListeners { listeners, http, registry, faults }: BoundListeners,
    ) -> Result<Self, StartError> {
        let zone_map = config.zone_map()?;
        let external_registry = config.external_registry(&env).await?;
        let (console_mode, path_prefix) = (config.console_mode()?, config.path_prefix()?);
        let listener_configs: Vec<_> = listeners.iter().map(|(listener_config, _)| listener_config).collect();
        let (trusted_proxies, audit_topic) = (config.trusted_proxies()?, config.audit_topic_name()?);
        let provider = config.oidc_settings(&listener_configs)?.map(|settings| {
            Arc::new(OidcProvider::new(env.clone(), config, settings)) as Arc<dyn IdentityProvider>
        });
        let jaas = logins::read_jaas_file(&env, config).await?;
        let users = logins::plain_users(config, &listener_configs, &jaas)?;
        let kerberos = Box::pin(logins::kerberos::acceptors(config, &listener_configs, &jaas)).await?;
        let stores = Arc::new(stores);
        let start = StartContext { config, stores: &stores };
        let settings = start.member_settings(&listeners, clock);
        // Brokers with Raft can't take anything over unless they reach each other.
        let probe = stores.plan.cluster.is_none().then(|| tls_probe(&env, config)).transpose()?;
        let joined =
            klamm_member::join(stores.with_peer_port(peer_env), Arc::clone(&stores) as _, settings, probe)
                .await;
        let joined = joined.map_err(|error| match error {
            JoinFailure::Metadata(error) => start.shard_error(ShardId::CLUSTER, &error),
            JoinFailure::Other(error) => error.into(),
        })?;
        let (id, parts) = (joined.id, joined.local_shards.clone());
        let mut tasks = JoinSet::new();
        folder_format::start_format_level_updates(&stores, &parts, &mut tasks).await;
        let authorizer = start.authorizer(&listeners, &parts)?;
        let has_acls = authorizer.has_acls();
        let access_keys = access_keys::changes(config, &listener_configs, &parts.image.load())?;
        let first_listener = listener_configs.first().map(|listener_config| (*listener_config).clone());
        let tunables = DynamicConfig::tunables(config, id, &parts, &stores);
        let (issuers, tokens) = logins::start_token_issuers(&env, config, &listener_configs)
            .map_err(|error| StartError::Tokens(error.to_string()))?;
        let broker_config =
            start.broker_config(id, &listener_configs, &CredentialVerifiers { users, tokens, kerberos })?;
        let logins = broker_config.logins.clone();
        let process = Arc::new(NodeProcess {
            zone_map: Some(zone_map),
            external_registry: external_registry
                .clone()
                .map(|registry| Arc::new(FilterSchemas(registry)) as _),
            bundling_backends: stores.bundling_backends(),
            further_replica_dirs: stores.further_replica_folders(),
            ..NodeProcess::default()
        });
        let broker = Broker::new(
            broker_config,
            tunables,
            env.clone(),
            authorizer,
            parts.clone(),
            Arc::clone(&process) as _,
        );
        let broker = Arc::new(broker);
        let maintenance = Arc::downgrade(&broker.maintenance);
        stores.lifetimes.set_lookup(move |topic| maintenance.upgrade()?.lifetime_of(topic));
        tasks.spawn(Arc::clone(&broker.limits).track_limits());
        if logins.http_requires_login {
            tasks.spawn(Arc::clone(&broker.access).close_revoked_connections());
        }
        if let Some(topic) = audit_topic {
            tasks.spawn(broker.maintenance.start_audit_topic(topic));
            stores.audit_cluster_changes(&broker);
        }
        if !config.replica_selector_class.is_empty() {
            if stores.plan.allows_read_replicas() {
                let read_only = Arc::new(ReadOnlyStores(Arc::downgrade(&stores)));
                tasks.spawn(
                    Arc::clone(&broker.replicas).run_read_replicas(read_only, config.klamm_tail_bytes),
                );
            } else {
                tracing::warn!(
                    "replica.selector.class has no effect while store.index is in SlateDB; consumers fetch from leaders"
                );
            }
        }
        bundles::start(config, &stores, (&broker, joined.incarnation()), &process, &parts, &mut tasks);
        let member = Member::start(joined, Arc::clone(&broker)).await.map_err(|error| match error {
            klamm_member::StartError::Shard { shard, why } => start.shard_error(shard, &why),
            klamm_member::StartError::Store(error) => StoreError::Refused(error.to_string()).into(),
        })?;
        process.shard_dirs.get_or_init(|| stores.shard_dirs());
        #[cfg(feature = "iceberg")]
        let (iceberg_metrics, temporary_tables) = crate::iceberg::start(
            config,
            &env,
            &stores,
            (&broker, &parts),
            &process,
            external_registry.clone(),
            &mut tasks,
        )?;
        #[cfg(not(feature = "iceberg"))]
        let iceberg_metrics: klamm_http::IcebergMetrics = Arc::new(Vec::new);

        let protection = match (has_acls, logins.http_requires_login) {
            (true, _) => Protection::Acls,
            (false, true) => Protection::Logins,
            (false, false) => Protection::Open,
        };
        if !broker.access.record_protection(protection).await {
            tasks.spawn(Arc::clone(&broker.access).ensure_protection_recorded(protection));
        }
        if !access_keys::record(&parts, &access_keys).await {
            tasks.spawn(access_keys::ensure_recorded(parts.clone(), access_keys));
        }
        if !broker.access.reserve_configured_users().await {
            tasks.spawn(Arc::clone(&broker.access).ensure_configured_users_reserved());
        }
        await_initial_users(&broker, config.initial_users()?, &mut tasks).await;

        let mirror_tokens = Arc::new(MirrorTokens::new(&env, config));
        let mirroring = Mirroring::start(Arc::clone(&broker), env.clone(), mirror_tokens);
        process.mirrors.get_or_init(|| mirroring.service());
        let advertised =
            listeners.iter().map(|(door, listener)| advertised_endpoint(door, &**listener)).collect();
        let served = listeners.into_iter().map(|(listener_config, listener)| {
            let listener = match certificates.listener_acceptor(&listener_config.name) {
                Some(tls) => tls.secure(listener),
                None => listener,
            };
            let broker_listener = broker.listener(&listener_config.name);
            let injector = faults.clone().map(|faults| FaultInjector { faults, broker: id });
            (
                listener,
                Arc::new(KafkaService {
                    broker: Arc::clone(&broker),
                    listener: broker_listener,
                    injector,
                    failover: member.failover(),
                }),
            )
        });
        let server = Server::start(served.collect(), start.limits(), Arc::clone(&env.clock));
        let server = server.map_err(|error| StartError::Listen { address: config.listen.clone(), error })?;
        let interval = Duration::from_millis(config.log_retention_check_interval_ms);
        let retention = Retention::start(Arc::clone(&broker.maintenance), interval);
        let compaction = Compaction::start(Arc::clone(&broker.maintenance))
            .with_erasure_task(Duration::from_millis(config.klamm_erase_interval_ms))
            .with_reordering_task(
                config.klamm_reorder_after_ms.map(|ms| Duration::from_millis(ms.unsigned_abs())),
            );
        let interval = Duration::from_millis(config.remote_log_manager_task_interval_ms);
        let is_tiered = stores.plan.classes().contains(&StorageClass::Tiered);
        let tiering = is_tiered.then(|| Tiering::start(Arc::clone(&broker.maintenance), interval));
        let interval = Duration::from_millis(config.klamm_scrub_interval_ms);
        let scrub = (!interval.is_zero()).then(|| {
            Scrub::start(Arc::clone(&broker.maintenance), interval, config.klamm_scrub_bytes_per_second)
        });
        let server = Arc::new(server);
        crate::stores::disks::start_placement(&stores, &parts, &broker, &mut tasks);
        // Only health checks read the readiness, so skip it if no listener serves them.
        if http.is_some() || registry.is_some() || !config.grpc.is_empty() {
            readiness::track_replica_catch_up(id, &stores, &parts, &mut tasks);
        }
        let cluster = parts.image.load().id().map_or(0, u128::from_be_bytes);
        let console = Arc::new(Console::new(console_mode, path_prefix, logins, cluster, provider));
        let dynamic_config =
            DynamicConfig::start(config.clone(), id, parts.clone(), &broker, &server, &stores);
        let disk_space = LatestDiskSpace::default();
        let host_info = storage_metrics::host_info_source(
            &server,
            &stores,
            &disk_space,
            first_listener.as_ref(),
            advertised,
        );
        process.host_info.get_or_init(|| Box::new(host_info));
        process.health.get_or_init(|| Box::new(klamm_http::OverviewHealth(Arc::downgrade(&broker))));
        let below = Arc::new(StorageMetrics {
            stores: Arc::clone(&stores),
            disk_space: Arc::clone(&disk_space),
            refused_certificates: certificates.failed_reloads(),
        });
        #[cfg(feature = "sql")]
        let sql = SqlService::start(config, &stores.plan, &env, &broker, &parts, &certificates).await?;
        #[cfg(feature = "sql")]
        process.table_store.get_or_init(|| sql.as_ref().and_then(SqlService::table_store));
        #[cfg(not(feature = "sql"))]
        process.table_store.get_or_init(|| None);
        let watched = AppState {
            broker: Arc::clone(&broker),
            storage_classes: stores.plan.classes(),
            server: Arc::clone(&server),
            host_metrics: below,
            iceberg_metrics,
            external_registry,
            allowed_hosts: config.allowed_hosts(&config.http),
            trusted_proxies,
            refusal_log_limit: Arc::new(LogLimit::for_client_events()),
            metrics_partitions_max: config.klamm_metrics_partitions_max,
            console,
            topic_rates: Arc::default(),
            topic_findings: Arc::default(),
            chores: klamm_http::ChoreSlots::default(),
            cluster_name: config.http_console_name.as_str().into(),
            env: env.clone(),
            #[cfg(feature = "sql")]
            sql: sql.as_ref().map(|sql| sql.http.clone()),
        };
        #[cfg(feature = "grpc")]
        let grpc = start.grpc(&env, &broker, &certificates).await?;
        if let Some(registry) = &registry {
            let allowed_hosts = config.allowed_hosts(&config.registry);
            registry.serve_registry(AppState { allowed_hosts, ..watched.clone() });
        }
        if let Some(http) = &http {
            http.serve(watched);
        }
        let history_interval = Duration::from_millis(config.http_history_interval_ms);
        tasks.spawn(broker.monitoring.keep_history(history_interval, http.is_some()));
        let (weak_server, weak_broker) = (Arc::downgrade(&server), Arc::downgrade(&broker));
        let folders = stores.plan.folder().into_iter().chain(stores.plan.log_folders().into_iter().skip(1));
        let folders = folders.chain(stores.further_replica_folders());
        let folders = folders.map(|folder| (stores.disk_space(&folder), folder));
        let watch = Watchdog::start(env.clone(), folders.collect(), weak_server, weak_broker, disk_space);
        let failure = stores.failure();
        Ok(Self {
            env,
            server,
            console_url: http.as_ref().and_then(|http| config.console_url(http.address())),
            http,
            registry,
            #[cfg(feature = "grpc")]
            grpc,
            #[cfg(feature = "sql")]
            sql,
            certificates,
            broker,
            member,
            mirroring,
            retention,
            compaction,
            tiering,
            scrub,
            issuers,
            dynamic_config,
            watch,
            tasks,
            #[cfg(feature = "iceberg")]
            temporary_tables,
            failure,
            stores,
        })
    }
}

/// Waits until the initial users can log in at this broker, because clients do not retry a failed login. If that takes too long, the
/// start goes on, and a task keeps trying.
async fn await_initial_users(broker: &Broker, users: Vec<(String, String)>, tasks: &mut JoinSet<()>) {
    let mut creation = Box::pin(Arc::clone(&broker.access).ensure_initial_users(users));
    if timeout(INITIAL_USERS_TIMEOUT, &mut creation).await.is_err() {
        tracing::warn!(
            "the cluster has no users yet; the controller creates them, so give all brokers sasl.first.user or sasl.initial.users"
        );
        tasks.spawn(creation);
    }
}

/// Binds an HTTP listener, which responds to health probes from now on. If the default address can't be bound, returns the error in place
/// of a server, so that several brokers can run on one machine without configuring addresses.
async fn listen_for_http(
    address: &str,
    setting: &str,
    is_explicit: bool,
    env: &Env,
    certificates: &Certificates,
) -> Result<(Option<Http>, Option<io::Error>), StartError> {
    if address.is_empty() {
        return Ok((None, None));
    }
    let listen_error = |error| StartError::listen(address, setting, error);
    let listener = match env.net.listen(address).await {
        Err(error) if !is_explicit => return Ok((None, Some(error))),
        listener => listener.map_err(listen_error)?,
    };
    let listener = match certificates.http_acceptor(address) {
        Some(tls) => tls.secure(listener),
        None => listener,
    };
    Ok((Some(Http::start(listener).map_err(listen_error)?), None))
}

impl StartContext<'_> {
    /// Starts the gRPC server, if `grpc` is set.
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
        let listen_error = |error| StartError::listen(address, "--grpc or the key grpc", error);
        let listener = env.net.listen(address).await.map_err(listen_error)?;
        let listener = match certificates.http_acceptor(address) {
            Some(tls) => tls.secure_http2(listener),
            None => listener,
        };
        klamm_grpc::Grpc::start(listener, Arc::clone(broker), Arc::clone(&env.clock))
            .map(Some)
            .map_err(listen_error)
    }
}
