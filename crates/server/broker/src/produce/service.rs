//! The state and the dependencies of [`ProduceService`].

use std::sync::Arc;

use klamm_env::{Env, LogLimit};

use crate::{
    BrokerConfig, ConfigService, CoordinatorService, LimitService, LocalShards, MetadataService, Process,
    RegistryService, RequestService, ZoneService,
    broker::Context,
    produce::{
        inflate_budget::SerialValidationQueue,
        lanes::{RelayLanes, StagedAppends},
    },
};

/// Validates batches, and appends them to their shards or relays them to the owners.
pub struct ProduceService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) zones: Arc<ZoneService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) coordinators: Arc<CoordinatorService>,
    pub(crate) registry: Arc<RegistryService>,
    /// Validates the batches with the largest decompressed size, one at a time.
    pub(super) serial_lane: SerialValidationQueue,
    pub(super) relay_lanes: RelayLanes,
    pub(super) staged_appends: StagedAppends,
    /// Rate-limits warnings about failed offset reservations of in-memory topics.
    pub(super) reservation_log_limit: LogLimit,
}

impl ProduceService {
    #[expect(clippy::too_many_arguments, reason = "one for each dependency")]
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        metadata: &Arc<MetadataService>,
        limits: &Arc<LimitService>,
        zones: &Arc<ZoneService>,
        requests: &Arc<RequestService>,
        coordinators: &Arc<CoordinatorService>,
        registry: &Arc<RegistryService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            metadata: Arc::clone(metadata),
            limits: Arc::clone(limits),
            zones: Arc::clone(zones),
            requests: Arc::clone(requests),
            coordinators: Arc::clone(coordinators),
            registry: Arc::clone(registry),
            serial_lane: SerialValidationQueue::default(),
            relay_lanes: RelayLanes::new(),
            staged_appends: StagedAppends::new(),
            reservation_log_limit: LogLimit::once_per_minute(),
        }
    }
}
