//! The parts of this process that the broker uses. Most of them need the broker, so they are added as the start proceeds.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use klamm_broker::{
    Process, Starting, TableStore, ZoneMap, iceberg, mirror, operations::HealthSource,
    registry::ExternalRegistry, snapshot::HostInfo,
};
use klamm_model::ShardId;
use klamm_shard::Staging;
use klamm_store_bundles::BundlingBackend;

/// See [`Process`].
#[derive(Default)]
pub(crate) struct NodeProcess {
    pub(crate) zone_map: Option<ZoneMap>,
    pub(crate) external_registry: Option<Arc<dyn ExternalRegistry>>,
    pub(crate) bundling_backends: Vec<Arc<BundlingBackend>>,
    pub(crate) further_replica_dirs: Vec<PathBuf>,
    /// Set once the cluster's format level allows proxies. A broker with a rack must then run read replicas.
    pub(crate) staging: OnceLock<Arc<dyn Staging>>,
    pub(crate) shard_dirs: OnceLock<BTreeMap<ShardId, String>>,
    pub(crate) exports: OnceLock<Weak<dyn iceberg::Service>>,
    pub(crate) mirrors: OnceLock<Weak<dyn mirror::Service>>,
    pub(crate) health: OnceLock<Box<dyn HealthSource>>,
    pub(crate) host_info: OnceLock<Box<dyn Fn() -> HostInfo + Send + Sync>>,
    pub(crate) table_store: OnceLock<Option<Arc<dyn TableStore>>>,
}

impl Process for NodeProcess {
    fn host_info(&self) -> Option<HostInfo> {
        self.host_info.get().map(|source| source())
    }

    fn zone_map(&self) -> Option<&ZoneMap> {
        self.zone_map.as_ref()
    }

    fn shard_dir(&self, shard: ShardId) -> Option<&str> {
        self.shard_dirs.get()?.get(&shard).map(String::as_str)
    }

    fn further_replica_dirs(&self) -> &[PathBuf] {
        &self.further_replica_dirs
    }

    fn has_object_store(&self) -> bool {
        !self.bundling_backends.is_empty()
    }

    fn put_interval(&self) -> Duration {
        self.bundling_backends.iter().map(|backend| backend.intervals().usual).max().unwrap_or_default()
    }

    fn staging(&self) -> Option<&Arc<dyn Staging>> {
        self.staging.get()
    }

    fn external_registry(&self) -> Option<&Arc<dyn ExternalRegistry>> {
        self.external_registry.as_ref()
    }

    fn table_store(&self) -> Result<Option<Arc<dyn TableStore>>, Starting> {
        self.table_store.get().cloned().ok_or(Starting)
    }

    fn exports(&self) -> Option<Arc<dyn iceberg::Service>> {
        self.exports.get()?.upgrade()
    }

    fn mirrors(&self) -> Option<Arc<dyn mirror::Service>> {
        self.mirrors.get()?.upgrade()
    }

    fn health(&self) -> Option<&dyn HealthSource> {
        self.health.get().map(Box::as_ref)
    }
}
