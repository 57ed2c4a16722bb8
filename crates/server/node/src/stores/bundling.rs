//! The put budget of a broker's object stores (`docs/adr/0073`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::balancing::ConsolidationPolicy;
use klamm_env::Env;
use klamm_model::StorageClass;
use klamm_store::Backend;
use klamm_store_bundles::BundlingBackend;

use super::{StoreLocation, StorePlan, Stores};
use crate::Config;

const DEFAULT_PUT_INTERVAL: Duration = Duration::from_millis(250);
/// The default of `klamm.consolidate.bytes` for a user who has chosen a lower cost by raising the put interval.
const CONSOLIDATED_BYTES_PER_S: u64 = 8 << 20;

/// Wraps the object stores that hold journals, and returns the wrappers by their URLs.
pub(super) fn wrap_object_stores(
    env: &Env,
    plan: &StorePlan,
    backends: &mut BTreeMap<String, Arc<dyn Backend>>,
) -> BTreeMap<String, Arc<BundlingBackend>> {
    let mut wrappers = BTreeMap::new();
    for location in plan.logs.iter().chain([&plan.meta]) {
        if let StoreLocation::Remote(StorageClass::Object, url) = location
            && !wrappers.contains_key(url)
            && let Some(wrapper) = BundlingBackend::wrap(&backends[url], Arc::clone(&env.clock)).map(Arc::new)
        {
            backends.insert(url.clone(), Arc::clone(&wrapper) as _);
            wrappers.insert(url.clone(), wrapper);
        }
    }
    wrappers
}

impl Stores {
    pub(crate) fn bundling_backends(&self) -> Vec<Arc<BundlingBackend>> {
        self.bundling.values().cloned().collect()
    }

    /// Returns the store of the storage class `object`, through which proxies pass batches to owners.
    pub(crate) fn staging(&self) -> Option<Arc<BundlingBackend>> {
        let StoreLocation::Remote(_, url) = self.plan.log(StorageClass::Object)? else { return None };
        self.bundling.get(url).cloned()
    }

    /// Applies `klamm.put.interval.ms`. Without it, a cluster that was created with a put budget has one in the stores that bill requests.
    pub(crate) fn set_put_interval(&self, configured_ms: Option<i64>, has_default: bool) {
        let configured = configured_ms.map(|ms| Duration::from_millis(ms.max(0).unsigned_abs()));
        for backend in self.bundling.values() {
            let default = (has_default && backend.usage().is_some()).then_some(DEFAULT_PUT_INTERVAL);
            backend.set_interval(configured.or(default).unwrap_or_default());
        }
    }

    pub(crate) fn consolidation_policy(&self, config: &Config) -> ConsolidationPolicy {
        let prefers_low_cost = config.klamm_put_interval_ms > Some(DEFAULT_PUT_INTERVAL.as_millis() as i64);
        let bytes_per_s_max = match config.klamm_consolidate_bytes {
            Some(bytes) => bytes.max(0).unsigned_abs(),
            None if prefers_low_cost && config.auto_leader_rebalance_enable => CONSOLIDATED_BYTES_PER_S,
            None => 0,
        };
        ConsolidationPolicy {
            bytes_per_s_max,
            includes_groups: self.plan.meta.class() == StorageClass::Object,
        }
    }

    /// Returns the put interval in effect; zero if there is no budget.
    pub(crate) fn put_interval(&self) -> Duration {
        self.bundling.values().map(|backend| backend.interval()).max().unwrap_or_default()
    }
}
