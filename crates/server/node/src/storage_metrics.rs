//! What metrics tell of stores and disks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_broker::snapshot::{FirstListener, HostInfo};
use klamm_env::Space;
use klamm_http::Below;
use klamm_net::Server;
use klamm_store::Usage;

use crate::{config::Door, stores::Stores, watch::Seen};

/// The stores of a broker, and what was seen of its disk.
pub(crate) struct OfBroker {
    pub(crate) stores: Arc<Stores>,
    pub(crate) seen: Seen,
    pub(crate) refused_certificates: Arc<AtomicU64>,
}

impl Below for OfBroker {
    fn stores(&self) -> Vec<(String, Arc<Usage>)> {
        self.stores.usage()
    }

    fn cache(&self) -> (u64, u64) {
        self.stores.cache.hits_and_misses()
    }

    fn memory(&self) -> Vec<(&'static str, u64, u64)> {
        let (budget, (cached, capacity)) = (&self.stores.memory, self.stores.cache.bytes_and_capacity());
        let pools = [("records", &budget.records.pool), ("replica_entries", &budget.replica_entries)];
        let pools = pools.into_iter().map(|(name, pool)| (name, pool.used() as u64, pool.limit() as u64));
        pools.chain([("cache", cached, capacity)]).collect()
    }

    fn refused_certificates(&self) -> u64 {
        self.refused_certificates.load(Relaxed)
    }

    fn space(&self) -> Option<Space> {
        *self.seen.lock()
    }
}

/// Tells a broker's snapshots of its first listener, its connections and its disk. It does not keep the server alive.
pub(crate) fn host(
    server: &Arc<Server>,
    seen: &Seen,
    door: Option<&Door>,
) -> impl Fn() -> HostInfo + Send + Sync + use<> {
    let listener = door.zip(server.local_addresses().first()).map(|(door, local)| FirstListener {
        address: door.advertised.clone().unwrap_or_else(|| local.to_string()),
        has_tls: door.protocol.has_tls(),
        has_sasl: door.protocol.has_sasl(),
    });
    let listener = listener.unwrap_or_default();
    let (server, seen) = (Arc::downgrade(server), Arc::clone(seen));
    move || HostInfo {
        connections: server.upgrade().map_or(0, |server| server.counts().open),
        space: *seen.lock(),
        listener: listener.clone(),
    }
}
