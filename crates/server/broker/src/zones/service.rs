//! The state and the dependencies of [`ZoneService`].

use std::sync::Arc;

use klamm_env::LogLimit;

use crate::{BrokerConfig, LocalShards, Process, broker::Context, zones::traffic::ZoneCounters};

/// Chooses the proxies of each zone, and counts the bytes that cross zones.
pub struct ZoneService {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) zone_counters: ZoneCounters,
    /// Rate-limits warnings about clients whose zone has no broker.
    pub(crate) unknown_zone_log_limit: LogLimit,
}

impl ZoneService {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            zone_counters: ZoneCounters::default(),
            unknown_zone_log_limit: LogLimit::once_per_minute(),
        }
    }
}
