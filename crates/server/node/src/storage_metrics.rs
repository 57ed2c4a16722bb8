//! The metrics of a broker's stores and disks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_broker::snapshot::{FirstListener, HostInfo, StoreCounters};
use klamm_cluster::Endpoint;
use klamm_env::Space;
use klamm_http::HostMetrics;
use klamm_net::Server;
use klamm_store::{Request, Usage};

use crate::{config::Door, stores::Stores, watch::LatestDiskSpace};

/// The source of a broker's storage metrics: its stores, its latest disk space, and its failed certificate reloads.
pub(crate) struct StorageMetrics {
    pub(crate) stores: Arc<Stores>,
    pub(crate) disk_space: LatestDiskSpace,
    pub(crate) refused_certificates: Arc<AtomicU64>,
}

impl HostMetrics for StorageMetrics {
    fn stores(&self) -> Vec<(String, Arc<Usage>)> {
        self.stores.usage()
    }

    fn cache(&self) -> (u64, u64) {
        self.stores.cache.hits_and_misses()
    }

    fn memory(&self) -> Vec<(&'static str, u64, u64)> {
        let (budget, (cached, capacity)) = (&self.stores.memory, self.stores.cache.bytes_and_capacity());
        let (records, entries) = (&budget.records, &budget.replica_entries);
        let pools = [
            ("records", records.pool.used(), records.lag_bytes),
            ("replica_entries", entries.used(), entries.limit()),
        ];
        let pools = pools.into_iter().map(|(name, used, limit)| (name, used as u64, limit as u64));
        pools.chain([("cache", cached, capacity)]).collect()
    }

    fn refused_certificates(&self) -> u64 {
        self.refused_certificates.load(Relaxed)
    }

    fn offline_directories(&self) -> usize {
        self.stores.failed_replica_folders()
    }

    fn journal_backlog_ratio(&self) -> Option<f64> {
        self.stores.journal_backlog_ratio()
    }

    fn space(&self) -> Option<Space> {
        *self.disk_space.lock()
    }
}

/// Returns a function that supplies the broker's status snapshots with its listeners, connection count, disk space and store counters.
/// It keeps neither the server nor the stores alive.
pub(crate) fn host_info_source(
    server: &Arc<Server>,
    stores: &Arc<Stores>,
    disk_space: &LatestDiskSpace,
    listener_config: Option<&Door>,
    endpoints: Vec<Endpoint>,
) -> impl Fn() -> HostInfo + Send + Sync + use<> {
    let listener =
        listener_config.zip(server.local_addresses().first()).map(|(listener_config, local)| FirstListener {
            address: listener_config.advertised.clone().unwrap_or_else(|| local.to_string()),
            has_tls: listener_config.protocol.has_tls(),
            has_sasl: listener_config.protocol.has_sasl(),
        });
    let listener = listener.unwrap_or_default();
    let (server, disk_space) = (Arc::downgrade(server), Arc::clone(disk_space));
    let stores = Arc::downgrade(stores);
    move || HostInfo {
        connections: server.upgrade().map_or(0, |server| server.counts().open),
        space: *disk_space.lock(),
        listener: listener.clone(),
        endpoints: endpoints.clone(),
        object_stores: stores.upgrade().and_then(|stores| store_counters(&stores)),
    }
}

/// Adds up the counters of all object stores. Returns None if there is none.
fn store_counters(stores: &Stores) -> Option<StoreCounters> {
    let (all, bundling) = (stores.usage(), stores.bundling_backends());
    let intervals = bundling
        .iter()
        .map(|backend| backend.intervals())
        .max_by_key(|intervals| intervals.usual)
        .unwrap_or_default();
    (!all.is_empty()).then(|| StoreCounters {
        requests: Request::ALL
            .map(|request| all.iter().map(|(_, usage)| usage.count(request).requests).sum()),
        small_writes: all.iter().map(|(_, usage)| usage.small_writes()).sum(),
        put_interval: intervals.usual,
        shortest_put_interval: intervals.shortest,
        limited_time: bundling.iter().map(|backend| backend.limited_time()).max().unwrap_or_default(),
    })
}
