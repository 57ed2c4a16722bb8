//! The state and the dependencies of [`AdminService`].

use std::sync::Arc;

use crate::{
    AccessService, BrokerConfig, ConfigService, ControllerService, LimitService, LocalShards,
    MetadataService, Process, ProduceService, broker::Context,
};

/// Serves the requests that create, fork, configure and delete topics, and configure brokers and groups.
pub struct AdminService {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) controller: Arc<ControllerService>,
    pub(crate) produce: Arc<ProduceService>,
}

impl AdminService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        limits: &Arc<LimitService>,
        access: &Arc<AccessService>,
        controller: &Arc<ControllerService>,
        produce: &Arc<ProduceService>,
    ) -> Self {
        Self {
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            limits: Arc::clone(limits),
            access: Arc::clone(access),
            controller: Arc::clone(controller),
            produce: Arc::clone(produce),
        }
    }
}
