//! What metrics tell of stores and disks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use klamm_env::Space;
use klamm_http::Below;
use klamm_store::Usage;

use crate::{stores::Stores, watch::Seen};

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

    fn refused_certificates(&self) -> u64 {
        self.refused_certificates.load(Relaxed)
    }

    fn space(&self) -> Option<Space> {
        *self.seen.lock()
    }
}
