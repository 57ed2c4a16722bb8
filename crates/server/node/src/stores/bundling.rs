//! The put budget of a broker's object stores (`docs/adr/0073` and `docs/adr/0096`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::{Cluster, balancing::ConsolidationPolicy};
use klamm_env::Env;
use klamm_model::StorageClass;
use klamm_store::Backend;
use klamm_store_bundles::{BundlingBackend, PutIntervals};

use super::{StoreLocation, StorePlan, Stores};
use crate::Config;

const DEFAULT_PUT_INTERVAL: Duration = Duration::from_millis(250);
/// The default ceiling is 20 puts a second, which is more than a broker reaches if a put takes 50 ms.
const DEFAULT_SHORTEST_INTERVAL: Duration = Duration::from_millis(50);
/// The longest interval. Calls between brokers time out after 3 s.
const PUT_INTERVAL_MAX: Duration = Duration::from_millis(1500);
const MONTH_S: f64 = 30.0 * 86_400.0;
/// The default of `klamm.consolidate.bytes` for a user who has chosen a lower cost by raising the put interval.
const CONSOLIDATED_BYTES_PER_S: u64 = 8 << 20;

/// The metadata on which a broker's put budget depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BudgetFacts {
    has_journal_store: bool,
    live_brokers: usize,
}

impl BudgetFacts {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        Self {
            has_journal_store: cluster.has_journal_store(),
            live_brokers: cluster.brokers().filter(|broker| broker.is_live()).count().max(1),
        }
    }
}

/// Returns the interval that the configured ceilings allow in each of a broker's `stores`.
fn ceiling_interval(config: &Config, facts: BudgetFacts, stores: usize) -> Option<Duration> {
    let price = config.klamm_price_million_writes / 1e6;
    let by_puts = config.klamm_put_max_per_second.map(|puts| 1.0 / puts as f64);
    let by_dollars = config
        .klamm_put_max_dollars
        .map(|dollars| facts.live_brokers as f64 * MONTH_S * price / dollars as f64);
    let seconds = by_puts.into_iter().chain(by_dollars).reduce(f64::max)? * stores as f64;
    Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

/// Returns the intervals of one store. Only a store that bills requests has a budget by default.
fn put_intervals(
    config: &Config,
    facts: BudgetFacts,
    ceiling: Option<Duration>,
    is_billed: bool,
) -> PutIntervals {
    if facts.has_journal_store {
        return PutIntervals::default();
    }
    let configured = config.klamm_put_interval_ms.map(|ms| Duration::from_millis(ms.max(0).unsigned_abs()));
    let usual = configured.or(is_billed.then_some(DEFAULT_PUT_INTERVAL)).unwrap_or_default();
    let default = configured.is_none().then_some(DEFAULT_SHORTEST_INTERVAL.min(usual));
    let shortest = ceiling.or(default).unwrap_or(usual).min(PUT_INTERVAL_MAX);
    PutIntervals { usual: usual.max(shortest), shortest }
}

/// Wraps the object stores that hold journals, and returns the wrappers by their URLs.
pub(super) fn wrap_object_stores(
    env: &Env,
    plan: &StorePlan,
    backends: &mut BTreeMap<String, Arc<dyn Backend>>,
) -> BTreeMap<String, Arc<BundlingBackend>> {
    let mut wrappers = BTreeMap::new();
    for url in plan.journal_buckets() {
        if let Some(wrapper) = BundlingBackend::wrap(&backends[url], Arc::clone(&env.clock)).map(Arc::new) {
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

    /// Applies the keys `klamm.put.*`.
    pub(crate) fn set_put_budget(&self, config: &Config, facts: BudgetFacts) {
        let ceiling = ceiling_interval(config, facts, self.bundling.len());
        if ceiling > Some(PUT_INTERVAL_MAX) && !facts.has_journal_store {
            let why = "the ceiling of puts can't be kept: a busy broker puts at least every 1.5 s";
            tracing::warn!(why, "the configuration may not do what is meant");
        }
        for backend in self.bundling.values() {
            backend.set_intervals(put_intervals(config, facts, ceiling, backend.usage().is_some()));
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
}

#[cfg(test)]
#[test]
fn only_the_default_yields_without_a_ceiling() {
    let bucket = BudgetFacts { has_journal_store: false, live_brokers: 3 };
    for (facts, [interval, puts, dollars], expected) in [
        (bucket, [None, None, None], (250, 50)),
        (bucket, [Some(250), None, None], (250, 250)),
        (bucket, [Some(0), None, None], (0, 0)),
        (bucket, [Some(1000), Some(10), None], (1000, 100)),
        (bucket, [None, Some(2), None], (500, 500)),
        (bucket, [None, Some(100), Some(388)], (250, 100)),
        (bucket, [None, None, Some(1)], (1500, 1500)),
        (BudgetFacts { has_journal_store: true, ..bucket }, [Some(250), Some(20), None], (0, 0)),
    ] {
        let config = Config {
            klamm_put_interval_ms: interval,
            klamm_put_max_per_second: puts,
            klamm_put_max_dollars: dollars,
            ..Config::default()
        };
        let PutIntervals { usual, shortest } =
            put_intervals(&config, facts, ceiling_interval(&config, facts, 1), true);
        assert_eq!(
            (usual.as_millis(), shortest.as_millis()),
            expected,
            "{facts:?} {interval:?} {puts:?} {dollars:?}"
        );
    }
}
