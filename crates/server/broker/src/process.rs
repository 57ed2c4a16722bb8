//! The interface through which a broker reaches the process that runs it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use klamm_model::ShardId;
use klamm_shard::Staging;

use crate::{
    TableStore, ZoneMap, health::HealthSource, iceberg, mirror, registry::ExternalRegistry,
    snapshot::HostInfo,
};

/// The process around a broker: its stores, its listeners, and the services that are clients of the broker and so start after it.
pub trait Process: Send + Sync {
    /// Returns the connection count, the disk space and the listeners, or None while the broker starts.
    fn host_info(&self) -> Option<HostInfo>;

    /// Returns the zones of listeners and subnets.
    fn zone_map(&self) -> Option<&ZoneMap>;

    /// Returns the entry of [`crate::BrokerConfig::log_dirs`] that holds a shard, if its storage class can have several directories.
    fn shard_dir(&self, shard: ShardId) -> Option<&str>;

    /// Returns the directories that hold replicas, beside [`crate::BrokerConfig::replica_dir`].
    fn further_replica_dirs(&self) -> &[PathBuf];

    /// Returns true if some journals are in an object store, with or without a put budget.
    fn has_object_store(&self) -> bool;

    /// Returns how long a write can wait for the put budget; zero if there is none.
    fn put_interval(&self) -> Duration;

    /// Returns the object store through which proxies pass batches to owners, or None while there can be no proxies.
    fn staging(&self) -> Option<&Arc<dyn Staging>>;

    /// Returns the registry that filters use in place of the cluster's own, if `registry.url` is set.
    fn external_registry(&self) -> Option<&Arc<dyn ExternalRegistry>>;

    /// Returns the store of SQL's tables, or None if there is none.
    ///
    /// # Errors
    /// If that is not known yet.
    fn table_store(&self) -> Result<Option<Arc<dyn TableStore>>, Starting>;

    /// Returns the service that exports topics to Iceberg tables, while it runs.
    fn exports(&self) -> Option<Arc<dyn iceberg::Service>>;

    /// Returns the service that copies other clusters, while it runs.
    fn mirrors(&self) -> Option<Arc<dyn mirror::Service>>;

    /// Returns the source of the cluster's health, once the broker has started.
    fn health(&self) -> Option<&dyn HealthSource>;
}

/// The process has not started a part yet.
#[derive(Debug, thiserror::Error)]
#[error("the broker is starting")]
pub struct Starting;

/// A process that has only the broker, for tests and benchmarks.
pub struct BareProcess;

impl Process for BareProcess {
    fn host_info(&self) -> Option<HostInfo> {
        None
    }

    fn zone_map(&self) -> Option<&ZoneMap> {
        None
    }

    fn shard_dir(&self, _: ShardId) -> Option<&str> {
        None
    }

    fn further_replica_dirs(&self) -> &[PathBuf] {
        &[]
    }

    fn has_object_store(&self) -> bool {
        false
    }

    fn put_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn staging(&self) -> Option<&Arc<dyn Staging>> {
        None
    }

    fn external_registry(&self) -> Option<&Arc<dyn ExternalRegistry>> {
        None
    }

    fn table_store(&self) -> Result<Option<Arc<dyn TableStore>>, Starting> {
        Ok(None)
    }

    fn exports(&self) -> Option<Arc<dyn iceberg::Service>> {
        None
    }

    fn mirrors(&self) -> Option<Arc<dyn mirror::Service>> {
        None
    }

    fn health(&self) -> Option<&dyn HealthSource> {
        None
    }
}
