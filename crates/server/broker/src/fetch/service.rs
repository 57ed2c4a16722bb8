//! The state and the dependencies of [`FetchService`].

use std::sync::Arc;

use klamm_env::{Env, MemoryPool};

use crate::{
    BrokerConfig, ConfigService, LocalShards, MetadataService, Process, ReadReplicaService, RegistryService,
    RequestService,
    broker::Context,
    fetch::{
        connection_cache::CONNECTION_CACHES_BYTES_MAX, filter_pools::FilterMemoryPools,
        replica_selector::ReplicaSelector, sessions::FetchSessions,
    },
    offsets_topic::partitions::DerivedLogCache,
};

/// Reads records and offsets for consumers.
pub struct FetchService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) replicas: Arc<ReadReplicaService>,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) requests: Arc<RequestService>,
    pub(crate) registry: Arc<RegistryService>,
    /// Limits the memory of large batches that are being filtered.
    pub(super) filter_pools: FilterMemoryPools,
    pub(crate) fetch_sessions: FetchSessions,
    /// Limits the memory of the partitions that connections keep between fetches.
    pub(crate) fetch_cache_memory: Arc<MemoryPool>,
    pub(crate) derived_logs: DerivedLogCache,
    pub(super) replica_selector: ReplicaSelector,
}

impl FetchService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        replicas: &Arc<ReadReplicaService>,
        metadata: &Arc<MetadataService>,
        requests: &Arc<RequestService>,
        registry: &Arc<RegistryService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            replicas: Arc::clone(replicas),
            metadata: Arc::clone(metadata),
            requests: Arc::clone(requests),
            registry: Arc::clone(registry),
            filter_pools: FilterMemoryPools::default(),
            fetch_sessions: FetchSessions::new(context.config.fetch_sessions_max),
            fetch_cache_memory: MemoryPool::new(CONNECTION_CACHES_BYTES_MAX),
            derived_logs: DerivedLogCache::default(),
            replica_selector: ReplicaSelector::new(),
        }
    }
}
