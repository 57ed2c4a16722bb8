//! The state and the dependencies of [`RequestService`].

use std::sync::Arc;

use klamm_env::Env;

use crate::{
    AccessService, AuditService, BrokerConfig, ConfigService, LimitService, LocalShards, MetadataService,
    Process, ZoneService,
    broker::Context,
    observability::{metrics::RequestCounters, request_log::RequestLog, traffic::TopicTrafficCounters},
};

/// Authorizes, throttles, counts and logs the requests of all APIs.
pub struct RequestService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) zones: Arc<ZoneService>,
    pub(crate) request_log: RequestLog,
    pub(crate) counters: RequestCounters,
    pub(crate) traffic: TopicTrafficCounters,
}

impl RequestService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        limits: &Arc<LimitService>,
        access: &Arc<AccessService>,
        zones: &Arc<ZoneService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            limits: Arc::clone(limits),
            access: Arc::clone(access),
            zones: Arc::clone(zones),
            request_log: RequestLog::new(context.config.slow_request),
            counters: RequestCounters::new(),
            traffic: TopicTrafficCounters::default(),
        }
    }
}
