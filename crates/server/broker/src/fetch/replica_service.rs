//! The state and the dependencies of [`ReadReplicaService`].

use std::sync::Arc;

use klamm_env::Env;

use crate::{BrokerConfig, LocalShards, broker::Context, fetch::read_replicas::ReadReplicas};

/// Runs read-only copies of other brokers' shards, for consumers in this broker's rack.
pub struct ReadReplicaService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) read_replicas: ReadReplicas,
}

impl ReadReplicaService {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            read_replicas: ReadReplicas::default(),
        }
    }
}
