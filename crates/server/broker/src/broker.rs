//! Composes a broker from its services. It has no sockets: callers pass request frames to a [`crate::Session`].
//!
//! Invariant: a service is complete when it is constructed, so it can depend only on those before it. No service knows the [`Broker`].

use std::{path::PathBuf, sync::Arc, time::Duration};

use klamm_env::Env;
use klamm_model::{BrokerId, StorageClass};

use crate::{
    AccessService, AdminService, AuditService, Authorizer, BackupService, ConfigService, ControllerService,
    CoordinatorService, FetchService, LimitService, Listener, Listeners, LocalShards, LoginConfig,
    MaintenanceService, MetadataService, MonitoringService, Process, ProduceService, ReadReplicaService,
    RegistryService, RequestService, ShareService, Tunables, ZoneService,
};

/// The broker's static configuration, which does not change while it runs.
#[derive(Debug, Clone)]
pub struct BrokerConfig {
    /// The broker's id (`node.id`).
    pub id: BrokerId,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
    /// The listeners that clients connect to.
    pub listeners: Listeners,
    /// The settings for authenticating clients.
    pub logins: LoginConfig,
    /// The default storage class of new topics.
    pub storage_class: StorageClass,
    /// The maximum size of a request, in bytes (`socket.request.max.bytes`). It also bounds the decompressed size of a request's batches.
    pub request_bytes_max: usize,
    /// The memory for the responses that clients have not read yet.
    pub response_memory_bytes: usize,
    /// The maximum number of cached fetch sessions.
    pub fetch_sessions_max: usize,
    /// A request that takes longer is logged (`klamm.log.slow.request.ms`).
    pub slow_request: Duration,
    /// The stores of each storage class, under the names that DescribeLogDirs reports.
    pub log_dirs: Vec<(StorageClass, String)>,
    /// The directory of this broker's replicas, if the cluster stores data on the brokers' own disks.
    pub replica_dir: Option<PathBuf>,
    /// Checks that a key is dynamic and that a value has its type and range, regardless of other keys. Returns the reason if not.
    pub check_change: fn(&str, &str) -> Result<(), String>,
}

/// The resources that any service may take a handle to.
pub(crate) struct Context {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
}

/// The services of one broker, which all its connections share.
#[expect(missing_docs, reason = "each field's type has them")]
pub struct Broker {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub configs: Arc<ConfigService>,
    pub replicas: Arc<ReadReplicaService>,
    pub metadata: Arc<MetadataService>,
    pub audit: Arc<AuditService>,
    pub limits: Arc<LimitService>,
    pub access: Arc<AccessService>,
    pub zones: Arc<ZoneService>,
    pub requests: Arc<RequestService>,
    pub controller: Arc<ControllerService>,
    pub coordinators: Arc<CoordinatorService>,
    pub registry: Arc<RegistryService>,
    pub produce: Arc<ProduceService>,
    pub fetch: Arc<FetchService>,
    pub shares: Arc<ShareService>,
    pub admin: Arc<AdminService>,
    pub backups: Arc<BackupService>,
    pub monitoring: Arc<MonitoringService>,
    pub maintenance: Arc<MaintenanceService>,
}

impl Broker {
    /// Creates a broker. It serves whichever shards `local_shards` contains at the time of a request.
    pub fn new(
        config: BrokerConfig,
        tunables: Tunables,
        env: Env,
        authorizer: Arc<dyn Authorizer>,
        local_shards: LocalShards,
        process: Arc<dyn Process>,
    ) -> Self {
        local_shards.set_tunables(tunables);
        let context = Context { env, config: Arc::new(config), local_shards, process };
        let configs = Arc::new(ConfigService::new(&context));
        let replicas = Arc::new(ReadReplicaService::new(&context));
        let metadata = Arc::new(MetadataService::new(&context, &configs, &replicas));
        let audit = Arc::new(AuditService::new(&context));
        let limits = Arc::new(LimitService::new(&context, &configs));
        let access = Arc::new(AccessService::new(&context, &metadata, &audit, &limits, authorizer));
        let zones = Arc::new(ZoneService::new(&context));
        let requests =
            Arc::new(RequestService::new(&context, &configs, &metadata, &audit, &limits, &access, &zones));
        let controller = Arc::new(ControllerService::new(&context, &configs, &metadata, &audit, &limits));
        let coordinators =
            Arc::new(CoordinatorService::new(&context, &configs, &metadata, &limits, &requests, &controller));
        let registry =
            Arc::new(RegistryService::new(&context, &metadata, &audit, &limits, &access, &requests));
        let produce = Arc::new(ProduceService::new(
            &context,
            &configs,
            &metadata,
            &limits,
            &zones,
            &requests,
            &coordinators,
            &registry,
        ));
        let fetch =
            Arc::new(FetchService::new(&context, &configs, &replicas, &metadata, &requests, &registry));
        let shares = Arc::new(ShareService::new(
            &context,
            &configs,
            &replicas,
            &metadata,
            &audit,
            &limits,
            &access,
            &zones,
            &requests,
            &coordinators,
            &registry,
            &produce,
        ));
        let admin = Arc::new(AdminService::new(
            &context,
            &configs,
            &metadata,
            &limits,
            &access,
            &controller,
            &produce,
        ));
        let backups = Arc::new(BackupService::new(
            &context,
            &configs,
            &metadata,
            &audit,
            &access,
            &requests,
            &controller,
            &coordinators,
            &registry,
            &shares,
        ));
        let monitoring = Arc::new(MonitoringService::new(
            &context, &configs, &metadata, &access, &zones, &requests, &shares,
        ));
        let maintenance =
            Arc::new(MaintenanceService::new(&context, &configs, &metadata, &audit, &controller, &produce));
        let Context { env, config, local_shards, process } = context;
        Self {
            env,
            config,
            local_shards,
            process,
            configs,
            replicas,
            metadata,
            audit,
            limits,
            access,
            zones,
            requests,
            controller,
            coordinators,
            registry,
            produce,
            fetch,
            shares,
            admin,
            backups,
            monitoring,
            maintenance,
        }
    }

    /// Returns the listener with this name.
    pub fn listener(&self, name: &str) -> Arc<Listener> {
        self.config.listeners.named(name)
    }

    /// Returns the broker's id.
    pub fn id(&self) -> BrokerId {
        self.config.id
    }

    /// Logs how many request and audit lines have been suppressed so far, if any. Call it periodically.
    pub fn log_suppressed(&self, now: Duration) {
        self.requests.request_log.log_suppressed_line_counts(now);
        self.audit.log_repeated_audit_counts(now);
    }
}
