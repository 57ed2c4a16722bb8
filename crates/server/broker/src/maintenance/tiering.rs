//! The storage class `tiered` (KIP-405): brings complete segments to the object store, and has the brokers' disks forget what
//! `local.retention.*` does not keep there.

use std::{sync::Arc, time::Duration};

use klamm_env::LogLimit;
use klamm_model::PartitionId;
use klamm_shard::Keep;
use tokio::task::JoinHandle;

use crate::Broker;

/// The task. Dropping this ends it.
pub struct Tiering(JoinHandle<()>);

impl Tiering {
    /// Starts the task; its first walk comes after an interval.
    pub fn start(broker: Arc<Broker>, interval: Duration) -> Self {
        Self(tokio::spawn(async move {
            let lines = LogLimit::once_per_minute();
            loop {
                tokio::time::sleep(interval).await;
                broker.tier(&lines).await;
            }
        }))
    }
}

impl Drop for Tiering {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Broker {
    /// One walk over all shards.
    async fn tier(&self, lines: &LogLimit) {
        let (image, now_ms) = (self.local_shards.image.load(), self.env.clock.steady_ms());
        let Some(cluster) = image.id() else { return };
        // A topic that is gone keeps nothing.
        let keep = |id: PartitionId| {
            let log = self.tunables().log.with(&image.topic(id.topic)?.configs).into_owned();
            let since_ms = log.local_retention_ms.map(|age| now_ms.saturating_sub(age));
            Some(Keep { since_ms, bytes: log.local_retention_bytes })
        };
        for (id, shard) in self.local_shards.shards().iter() {
            if let Err(error) = shard.view.tier(cluster, &keep).await
                && lines.allows(self.env.clock.monotonic())
            {
                tracing::warn!(shard = id.0, %error, "segments can't be copied to the object store; they stay on the disks");
            }
        }
    }
}
