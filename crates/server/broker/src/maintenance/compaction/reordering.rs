//! Sorts the cold, scattered segments of local shards by partition (`klamm.reorder.after.ms`). The shards take turns, so that a broker
//! rewrites one segment at a time. Erasure sorts the files of replicas, and remote stores write sorted segments.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_model::{PartitionId, ShardId};
use klamm_shard::{Keep, Reorderer};
use tokio::time::sleep;

use crate::MaintenanceService;

/// While no segment is due, the shards are checked this many times within the age.
const CHECKS_PER_AGE: u32 = 8;
/// The shortest pause between two rounds over the shards.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
/// The age at which a segment is cold, unless one is configured.
const DEFAULT_AGE: Duration = Duration::from_hours(1);
/// Kafka's default. A topic that keeps its records for longer is probably meant to be replayed.
const ORDINARY_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// Without a configured age, topics with ordinary retention are sorted only in shards that consumers replay.
pub(super) async fn run(service: Arc<MaintenanceService>, configured_age: Option<Duration>) {
    let age = configured_age.unwrap_or(DEFAULT_AGE);
    let mut reorderers = BTreeMap::<ShardId, Reorderer>::new();
    loop {
        let ids: Vec<ShardId> = service.local_shards.shards().keys().copied().collect();
        let mut has_advanced = false;
        for id in ids {
            let Some(shard) = service.local_shards.shard(id) else { continue };
            let reorderer = reorderers.entry(id).or_insert_with(|| Reorderer::new(age));
            let now = service.env.clock.monotonic();
            let sorts_all = configured_age.is_some() || reorderer.is_replayed(&shard.view, now);
            let keep = |id: PartitionId| half_of_retention(&service, id, sorts_all);
            has_advanced |= reorderer.step(&shard.shard, &shard.view, now, &keep).await;
        }
        sleep(if has_advanced { ROUND_PAUSE_MIN } else { ROUND_PAUSE_MIN.max(age / CHECKS_PER_AGE) }).await;
    }
}

/// Returns the limits within which a partition's records have at least half of their retention left; None if its topic was deleted, or
/// is not to be sorted.
fn half_of_retention(service: &MaintenanceService, id: PartitionId, sorts_all: bool) -> Option<Keep> {
    let (image, tunables) = (service.local_shards.image.load(), service.configs.tunables());
    let log = tunables.log.with(&image.topic(id.topic)?.configs);
    if !log.cleanup_delete {
        return Some(Keep { since_ms: None, bytes: None });
    }
    if !sorts_all && log.retention_ms.is_some_and(|age| age <= ORDINARY_RETENTION_MS) {
        return None;
    }
    let since_ms = log.retention_ms.map(|age| service.env.clock.steady_ms().saturating_sub(age / 2));
    Some(Keep { since_ms, bytes: log.retention_bytes.map(|bytes| bytes / 2) })
}
