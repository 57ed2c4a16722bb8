//! The target number of shards for the partitions of a storage class (`docs/adr/0034`). This module does no I/O: the core count comes from
//! the configuration.

use klamm_model::StorageClass;

use super::StorePlan;
use crate::Config;

/// A shard's task only orders writes. Parsing, checksums and I/O run in other tasks, which need the other cores.
const CORES_PER_SHARD: i64 = 4;
/// The upper limit of the default. Shards on one disk share its syncs, so more shards would only make the writes smaller.
const DEFAULT_SHARDS_PER_BROKER_MAX: i64 = 8;
/// The default of `klamm.shards.min` with shared stores. A cluster on its own disks needs none, because it starts with all its brokers and
/// their shards.
const SHARED_STORE_SHARDS_MIN: usize = 3;

/// Returns the number of shards for each live broker. Values are clamped, because a program may have put any numbers into its [`Config`].
pub(crate) fn shards_per_broker(config: &Config, class: StorageClass) -> usize {
    // In remote stores, each busy shard causes additional requests, so the default does not grow with the cores.
    let follows_cores = matches!(class, StorageClass::Disk | StorageClass::Replicated);
    let count = match (config.klamm_shards_per_broker, config.klamm_cores) {
        (Some(count), _) => count.clamp(1, 64),
        (None, Some(cores)) if follows_cores => {
            (cores / CORES_PER_SHARD).clamp(1, DEFAULT_SHARDS_PER_BROKER_MAX)
        }
        (None, _) => 1,
    };
    let has_directories = class.has_replicas() && config.klamm_shards_per_broker.is_none();
    (count as usize).max(if has_directories { 1 + config.further_data_directories().len() } else { 1 })
}

/// Returns the minimum number of shards in the cluster.
pub(crate) fn cluster_shards_min(config: &Config, plan: &StorePlan) -> usize {
    match config.klamm_shards_min {
        Some(count) => count.clamp(1, 1000) as usize,
        None if plan.cluster.is_none() && plan.is_shared() => SHARED_STORE_SHARDS_MIN,
        None => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_follow_cores_on_disks_only() {
        let count = |klamm_cores: Option<i64>, klamm_shards_per_broker: Option<i64>, class: StorageClass| {
            shards_per_broker(&Config { klamm_cores, klamm_shards_per_broker, ..Config::default() }, class)
        };
        let by_cores = [1, 2, 7, 8, 16, 256].map(|cores| count(Some(cores), None, StorageClass::Disk));
        assert_eq!(by_cores, [1, 1, 1, 2, 4, 8]);
        assert_eq!(count(None, None, StorageClass::Disk), 1);
        assert_eq!(count(Some(16), None, StorageClass::Replicated), 4);
        assert_eq!(count(Some(16), None, StorageClass::Object), 1);
        assert_eq!(count(Some(16), Some(1), StorageClass::Disk), 1);
        assert_eq!(count(Some(2), Some(5), StorageClass::Object), 5);
    }
}
