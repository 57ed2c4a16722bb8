//! The state and the dependencies of [`MaintenanceService`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_env::Env;
use klamm_model::TopicId;
use klamm_shard::Lifetime;
use parking_lot::Mutex;

use crate::{
    AuditService, BrokerConfig, ConfigService, ControllerService, LocalShards, MetadataService, Process,
    ProduceService, broker::Context, iceberg::CleanupWaits,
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
    pub(crate) controller: Arc<ControllerService>,
    pub(crate) produce: Arc<ProduceService>,
    /// The cleanups that wait for an export to Iceberg.
    pub(crate) cleanup_waits: Mutex<CleanupWaits>,
    /// The monotonic time since which each fork that blocks a compaction has been moving into the class `memory`.
    pub(crate) forks_moving_since: Mutex<BTreeMap<TopicId, Duration>>,
}

impl MaintenanceService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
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
            controller: Arc::clone(controller),
            produce: Arc::clone(produce),
            cleanup_waits: Mutex::default(),
            forks_moving_since: Mutex::default(),
        }
    }

    /// Returns when and how these jobs remove a topic's records, or None if there is no such topic.
    pub fn lifetime_of(&self, topic: TopicId) -> Option<Lifetime> {
        let (image, tunables) = (self.local_shards.image.load(), self.configs.tunables());
        let log = tunables.log.with(&image.topic(topic)?.configs);
        Some(Lifetime::new(
            log.cleanup_compact.then_some(log.compaction_lag_max_ms),
            log.retention_ms.filter(|_| log.cleanup_delete),
            log.cleanup_delete && log.retention_bytes.is_some(),
        ))
    }
}
