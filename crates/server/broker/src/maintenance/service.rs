//! The state and the dependencies of [`MaintenanceService`].

use std::sync::Arc;

use klamm_env::Env;
use parking_lot::Mutex;

use crate::{
    AccessService, AuditService, BrokerConfig, ConfigService, ControllerService, LocalShards,
    MetadataService, Process, ProduceService, broker::Context, iceberg::CleanupWaits,
};

/// Runs the background jobs on logs: retention, compaction, tiering, scrubbing and the audit topic.
pub struct MaintenanceService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) controller: Arc<ControllerService>,
    pub(crate) produce: Arc<ProduceService>,
    /// The cleanups that wait for an export to Iceberg.
    pub(crate) cleanup_waits: Mutex<CleanupWaits>,
}

impl MaintenanceService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        access: &Arc<AccessService>,
        controller: &Arc<ControllerService>,
        produce: &Arc<ProduceService>,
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
            controller: Arc::clone(controller),
            produce: Arc::clone(produce),
            cleanup_waits: Mutex::default(),
        }
    }
}
