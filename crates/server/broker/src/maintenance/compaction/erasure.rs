//! Periodically makes each shard erase the bytes of batches that were deleted by retention, DeleteRecords, DeleteTopics or a partition move
//! (`klamm.erase.interval.ms`). Segment merging alone leaves these bytes in the store as long as they take little space.

use std::{sync::Arc, time::Duration};

use klamm_env::Backoff;
use tokio::time::sleep;

use crate::MaintenanceService;

/// The longest delay before the first pass. Without it, a broker that restarts more often than the interval would never erase.
const FIRST_PASS_DELAY_MAX: Duration = Duration::from_secs(3600);
/// The delay before the erasure of a shard is retried after a failure.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(300));

pub(super) async fn run(service: Arc<MaintenanceService>, interval: Duration) {
    let clock = &service.env.clock;
    let (mut next, mut pending) = (clock.monotonic() + interval.min(FIRST_PASS_DELAY_MAX), Vec::new());
    loop {
        let wait = next.saturating_sub(clock.monotonic());
        if pending.is_empty() || wait <= BACKOFF.initial() {
            sleep(wait).await;
            next = clock.monotonic() + interval;
            pending = service.local_shards.shards().keys().copied().collect();
        } else {
            sleep(BACKOFF.initial()).await;
        }
        for id in std::mem::take(&mut pending) {
            let Some(shard) = service.local_shards.shard(id) else { continue };
            match shard.view.erase(&shard.shard).await {
                Ok(0) => {}
                Ok(segments) => tracing::info!(shard = %id, segments, "deleted records erased"),
                Err(error) => {
                    tracing::warn!(shard = %id, %error, "deleted records are still in the store; trying again");
                    pending.push(id);
                }
            }
        }
    }
}
