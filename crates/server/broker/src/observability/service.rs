//! The state and the dependencies of [`MonitoringService`].

use std::{sync::Arc, time::Duration};

use klamm_env::Env;
use parking_lot::Mutex;

use crate::{
    AccessService, BrokerConfig, ConfigService, LocalShards, MetadataService, Process, RequestService,
    ShareService, ZoneService, broker::Context, history, observability::telemetry::ClientTelemetryCache,
};

/// Collects metrics, their history, and the state of the cluster for operators.
pub struct MonitoringService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) access: Arc<AccessService>,
    pub(crate) zones: Arc<ZoneService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) shares: Arc<ShareService>,
    pub(crate) history: Mutex<history::Points>,
    pub(crate) telemetry: ClientTelemetryCache,
    /// When the broker started, on the monotonic clock.
    pub(crate) started: Duration,
}

impl MonitoringService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        access: &Arc<AccessService>,
        zones: &Arc<ZoneService>,
        requests: &Arc<RequestService>,
        shares: &Arc<ShareService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            access: Arc::clone(access),
            zones: Arc::clone(zones),
            requests: Arc::clone(requests),
            shares: Arc::clone(shares),
            history: Mutex::default(),
            telemetry: ClientTelemetryCache::default(),
            started: context.env.clock.monotonic(),
        }
    }
}
