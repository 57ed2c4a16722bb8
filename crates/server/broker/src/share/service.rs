//! The state and the dependencies of [`ShareService`].

use std::sync::Arc;

use klamm_env::Env;

use crate::{
    AccessService, AuditService, BrokerConfig, ConfigService, CoordinatorService, LimitService, LocalShards,
    MetadataService, Process, ProduceService, ReadReplicaService, RegistryService, RequestService,
    ZoneService, broker::Context, observability::share_counts::ShareDeliveryCounters,
    share::sessions::ShareSessions,
};

/// Serves share groups: their sessions, deliveries and dead letters.
pub struct ShareService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) replicas: Arc<ReadReplicaService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) zones: Arc<ZoneService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) coordinators: Arc<CoordinatorService>,
    pub(crate) registry: Arc<RegistryService>,
    pub(crate) produce: Arc<ProduceService>,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) share_counts: ShareDeliveryCounters,
}

impl ShareService {
    #[expect(clippy::too_many_arguments, reason = "one for each dependency")]
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        replicas: &Arc<ReadReplicaService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        limits: &Arc<LimitService>,
        access: &Arc<AccessService>,
        zones: &Arc<ZoneService>,
        requests: &Arc<RequestService>,
        coordinators: &Arc<CoordinatorService>,
        registry: &Arc<RegistryService>,
        produce: &Arc<ProduceService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            replicas: Arc::clone(replicas),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            limits: Arc::clone(limits),
            access: Arc::clone(access),
            zones: Arc::clone(zones),
            requests: Arc::clone(requests),
            coordinators: Arc::clone(coordinators),
            registry: Arc::clone(registry),
            produce: Arc::clone(produce),
            share_sessions: ShareSessions::new(),
            share_counts: ShareDeliveryCounters::default(),
        }
    }
}
