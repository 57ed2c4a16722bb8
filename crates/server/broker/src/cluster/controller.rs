//! The state and the dependencies of [`ControllerService`].

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use klamm_env::Env;
use klamm_shard::ShardError;

use crate::{
    AuditService, BrokerConfig, ConfigService, LimitService, LocalShards, MetadataService,
    broker::Context,
    cluster::{mover::Mover, outbox::Outbox},
    produce::producer_ids::ProducerIds,
};

/// The background tasks that run only on the controller.
pub(crate) struct ControllerTasks {
    pub(crate) outbox: Outbox,
    pub(crate) mover: Mover,
}

/// Changes topics and their placement, and reserves producer ids, at the controller.
pub struct ControllerService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) limits: Arc<LimitService>,
    controller_tasks: ArcSwapOption<ControllerTasks>,
    pub(crate) producer_ids: Arc<ProducerIds>,
}

impl ControllerService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        limits: &Arc<LimitService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            limits: Arc::clone(limits),
            controller_tasks: ArcSwapOption::empty(),
            producer_ids: Arc::default(),
        }
    }

    /// Starts the controller's background tasks. Returns once each pending effect in the outbox has been tried once.
    #[klamm_env::boxed]
    pub async fn start_controller_tasks(&self) {
        let (local_shards, ids, clock) =
            (self.local_shards.clone(), Arc::clone(&self.producer_ids), Arc::clone(&self.env.clock));
        let outbox = Outbox::start(local_shards.clone(), ids, clock).await;
        let mover = Mover::start(local_shards, self.env.clone(), outbox.waker(), self.config.id);
        self.controller_tasks.store(Some(Arc::new(ControllerTasks { outbox, mover })));
    }

    /// Stops the controller's background tasks, because this broker is no longer the controller.
    pub fn stop_controller_tasks(&self) {
        self.controller_tasks.store(None);
        self.metadata.followers.clear();
    }

    /// Returns the controller's background tasks.
    ///
    /// # Errors
    /// If this broker is not the controller.
    pub(crate) fn controller_tasks(&self) -> Result<Arc<ControllerTasks>, ShardError> {
        self.controller_tasks.load_full().ok_or(ShardError::NotServing)
    }

    /// Wakes the outbox and the mover to check for new work, for example after a shard's owner has changed. Does nothing unless this broker
    /// is the controller.
    pub fn wake_controller_tasks(&self) {
        if let Ok(tasks) = self.controller_tasks() {
            tasks.outbox.waker().notify_one();
            tasks.mover.wake();
        }
    }
}
