//! The state and the dependencies of [`ConfigService`].

use std::sync::Arc;

use klamm_env::Env;
use tokio::sync::Notify;

use crate::{BrokerConfig, LocalShards, Loggers, broker::Context};

/// The dynamic configuration of the broker, of groups and of the cluster's features.
pub struct ConfigService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    /// The broker's log levels, which clients can change at runtime.
    pub loggers: Loggers,
    /// Notified when a client requests a reload of the configuration.
    pub reload_requested: Notify,
}

impl ConfigService {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            loggers: Loggers::default(),
            reload_requested: Notify::new(),
        }
    }
}
