//! The storage class `tiered` (KIP-405): uploads complete segments to the object store, and evicts from the brokers' disks the segments
//! that `local.retention.*` does not retain.

use std::{sync::Arc, time::Duration};

use klamm_env::LogLimit;
use klamm_model::PartitionId;
use klamm_shard::Keep;
use tokio::task::JoinHandle;

use crate::MaintenanceService;

/// The background task for tiered storage. Dropping this handle aborts it.
pub struct Tiering(JoinHandle<()>);

impl Tiering {
    /// Starts the tiering task. Its first pass runs after one `interval`.
    pub fn start(service: Arc<MaintenanceService>, interval: Duration) -> Self {
        Self(tokio::spawn(async move {
            let log_limit = LogLimit::once_per_minute();
            loop {
                tokio::time::sleep(interval).await;
                service.upload_and_evict_segments(&log_limit).await;
            }
        }))
    }
}

impl Drop for Tiering {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl MaintenanceService {
    /// Uploads and evicts the segments of all shards of this broker, once.
    async fn upload_and_evict_segments(&self, log_limit: &LogLimit) {
        let (image, now_ms) = (self.local_shards.image.load(), self.env.clock.steady_ms());
        let Some(cluster) = image.id() else { return };
        // The local retention limits of a partition. None if its topic was deleted, so that nothing of it is retained.
        let local_retention = |id: PartitionId| {
            let log = self.configs.tunables().log.with(&image.topic(id.topic)?.configs).into_owned();
            let since_ms = log.local_retention_ms.map(|age| now_ms.saturating_sub(age));
            Some(Keep { since_ms, bytes: log.local_retention_bytes })
        };
        for (id, shard) in self.local_shards.shards().iter() {
            if let Err(error) = shard.view.tier(cluster, &local_retention).await
                && log_limit.allows(self.env.clock.monotonic())
            {
                tracing::warn!(shard = id.0, %error, "segments can't be copied to the object store; they stay on the disks");
            }
        }
    }
}
