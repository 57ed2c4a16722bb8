//! The state and the dependencies of [`LimitService`].

use std::sync::Arc;

use klamm_env::{Env, LogLimit};

use crate::{
    BrokerConfig, ConfigService, LocalShards,
    broker::Context,
    request::{quotas::QuotaAccounts, response_memory::ResponseMemory},
};

/// Admits state, responses and requests against memory, quotas and the caps of teams.
pub struct LimitService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) response_memory: Arc<ResponseMemory>,
    /// Rate-limits warnings about refused state and evicted readers.
    pub(crate) limit_log_limit: LogLimit,
    pub(crate) accounts: QuotaAccounts,
}

impl LimitService {
    pub(crate) fn new(context: &Context, configs: &Arc<ConfigService>) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            configs: Arc::clone(configs),
            response_memory: ResponseMemory::new(
                context.config.response_memory_bytes,
                Arc::clone(&context.env.clock),
            ),
            limit_log_limit: LogLimit::for_client_events(),
            accounts: QuotaAccounts::default(),
        }
    }
}
