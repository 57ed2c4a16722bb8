//! The state and the dependencies of [`RegistryService`].

use std::sync::Arc;

use klamm_env::Env;
use klamm_registry_api::SchemaCache;

use crate::{
    AccessService, AuditService, BrokerConfig, LimitService, LocalShards, MetadataService, RequestService,
    broker::Context, registry::metrics::ResponseCounters,
};

/// Serves the schema registry, and caches parsed schemas for validation and filters.
pub struct RegistryService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) requests: Arc<RequestService>,
    /// The cache of the registry's parsed schemas.
    pub(crate) schemas: SchemaCache,
    pub(super) registry_responses: ResponseCounters,
}

impl RegistryService {
    pub(crate) fn new(
        context: &Context,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        limits: &Arc<LimitService>,
        access: &Arc<AccessService>,
        requests: &Arc<RequestService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            limits: Arc::clone(limits),
            access: Arc::clone(access),
            requests: Arc::clone(requests),
            schemas: SchemaCache::default(),
            registry_responses: ResponseCounters::default(),
        }
    }
}
