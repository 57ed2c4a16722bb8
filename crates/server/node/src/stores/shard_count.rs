//! How many shards a broker wants for the partitions of a storage class (`docs/adr/0034`). Pure: the cores come from the configuration.

use klamm_model::StorageClass;

use super::Plan;
use crate::Config;

/// A shard's task only sequences. Parsing, checksums and writes run in other tasks, which need the other cores.
const CORES_PER_SHARD: i64 = 4;
/// Shards on one disk share its syncs, so more would only make smaller writes.
const DEFAULT_MAX: i64 = 8;
/// The default of `klamm.shards.min` over shared stores. A cluster on its own disks begins with all its brokers, and so with their shards.
const SHARED_MIN: usize = 3;

/// The shards for each live broker. A program may have put any numbers into its [`Config`].
pub(crate) fn per_broker(config: &Config, class: StorageClass) -> usize {
    // Elsewhere, each busy shard costs requests.
    let follows_cores = matches!(class, StorageClass::Disk | StorageClass::Replicated);
    let count = match (config.klamm_shards_per_broker, config.klamm_cores) {
        (Some(count), _) => count.clamp(1, 64),
        (None, Some(cores)) if follows_cores => (cores / CORES_PER_SHARD).clamp(1, DEFAULT_MAX),
        (None, _) => 1,
    };
    count as usize
}

/// The fewest shards in the cluster.
pub(crate) fn min(config: &Config, plan: &Plan) -> usize {
    match config.klamm_shards_min {
        Some(count) => count.clamp(1, 1000) as usize,
        None if plan.cluster.is_none() && plan.is_shared() => SHARED_MIN,
        None => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_follow_cores_on_disks_only() {
        let count = |klamm_cores: Option<i64>, klamm_shards_per_broker: Option<i64>, class: StorageClass| {
            per_broker(&Config { klamm_cores, klamm_shards_per_broker, ..Config::default() }, class)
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
