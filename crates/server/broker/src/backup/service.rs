//! The state and the dependencies of [`BackupService`].

use std::sync::Arc;

use klamm_env::Env;

use crate::{
    AccessService, AuditService, BrokerConfig, ConfigService, ControllerService, CoordinatorService,
    LocalShards, MetadataService, Process, RegistryService, RequestService, ShareService, broker::Context,
};

/// Serves the calls of backups and restores.
pub struct BackupService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) controller: Arc<ControllerService>,
    pub(crate) coordinators: Arc<CoordinatorService>,
    pub(crate) registry: Arc<RegistryService>,
    pub(crate) shares: Arc<ShareService>,
}

impl BackupService {
    #[expect(clippy::too_many_arguments, reason = "one for each dependency")]
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        access: &Arc<AccessService>,
        requests: &Arc<RequestService>,
        controller: &Arc<ControllerService>,
        coordinators: &Arc<CoordinatorService>,
        registry: &Arc<RegistryService>,
        shares: &Arc<ShareService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            access: Arc::clone(access),
            requests: Arc::clone(requests),
            controller: Arc::clone(controller),
            coordinators: Arc::clone(coordinators),
            registry: Arc::clone(registry),
            shares: Arc::clone(shares),
        }
    }
}
