//! A read barrier for responses that must not be stale. A broker normally learns from its peers that another broker may own its shards. The
//! only live broker can learn that only from the store, so it writes to shard 0 before such a response, unless it has done so recently.
//!
//! If a broker seems to refuse the controller's connections, the controller fences it before the broker considers itself cut off. During
//! that window, the broker confirms its ownership by writing to each of its shards. So do all brokers while their controller may have been
//! replaced.

use std::time::Duration;

use futures_util::future::try_join_all;
use klamm_cluster::Command;
use klamm_shard::ShardError;
use tokio::{sync::Mutex, time::timeout};

use crate::MetadataService;

/// How long a write to shard 0 confirms ownership. Another broker watches shard 0 for longer than this before it takes shards over.
const OWNERSHIP_LEASE: Duration = Duration::from_millis(1500);
/// How long a write to shard 0 confirms ownership if other brokers are live. It is shorter, because they measure their takeover timeout
/// from a heartbeat that they sent before the write.
const OWNERSHIP_LEASE_WITH_PEERS: Duration = Duration::from_millis(500);
/// The timeout of a write that confirms ownership.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// The read barrier's state: when the last write to shard 0 that confirmed ownership started.
#[derive(Default)]
pub(crate) struct ReadBarrier(Mutex<Option<Duration>>);

impl ReadBarrier {
    /// Waits until it is certain that this broker still owns its shards.
    ///
    /// # Errors
    /// If another broker may own them.
    pub(crate) async fn confirm_shard_ownership(&self, service: &MetadataService) -> Result<(), ShardError> {
        let local_shards = &service.local_shards;
        let Ok(cluster) = local_shards.cluster() else { return confirm_by_writing_each_shard(service).await };
        if local_shards.peers().is_none() {
            return Ok(());
        }
        if !is_only_live_broker(service) {
            return confirm_by_writing_each_shard(service).await;
        }
        let mut proven_at = self.0.lock().await;
        let now = service.env.clock.monotonic();
        if proven_at.is_none_or(|proven_at| now > proven_at + OWNERSHIP_LEASE) {
            timeout(WRITE_TIMEOUT, cluster.submit_one(Command::ControllerHeartbeat))
                .await
                .map_err(|_| ShardError::Busy)??;
            *proven_at = Some(now);
        }
        Ok(())
    }

    /// Waits until it is certain that this broker owned shard 0 at some moment since this call started.
    ///
    /// # Errors
    /// If another broker may own shard 0.
    pub(crate) async fn confirm_metadata_ownership(
        &self,
        service: &MetadataService,
    ) -> Result<(), ShardError> {
        let (cluster, clock) = (service.local_shards.cluster()?, &service.env.clock);
        let called_at = clock.monotonic();
        let valid_for =
            if is_only_live_broker(service) { OWNERSHIP_LEASE } else { OWNERSHIP_LEASE_WITH_PEERS };
        let mut proven_at = self.0.lock().await;
        if proven_at.is_none_or(|proven_at| called_at > proven_at + valid_for) {
            let started_at = clock.monotonic();
            timeout(WRITE_TIMEOUT, cluster.prove_ownership()).await.map_err(|_| ShardError::Busy)??;
            *proven_at = Some(started_at);
        }
        Ok(())
    }
}

fn is_only_live_broker(service: &MetadataService) -> bool {
    service.local_shards.image.load().brokers().filter(|broker| broker.is_live()).count() < 2
}

/// Confirms ownership with a write to each local shard, if the broker may have been fenced. A broker that is cut off skips this, because
/// the handlers reject its requests anyway.
async fn confirm_by_writing_each_shard(service: &MetadataService) -> Result<(), ShardError> {
    let local_shards = &service.local_shards;
    if local_shards.is_cut_off() || !local_shards.may_be_fenced(service.env.clock.monotonic()) {
        return Ok(());
    }
    let (partitions, groups) = (local_shards.shards(), local_shards.groups());
    let partitions = try_join_all(partitions.values().map(|served| served.shard.prove_ownership()));
    let groups = try_join_all(groups.values().map(|served| served.shard.prove_ownership()));
    let both = futures_util::future::try_join(partitions, groups);
    timeout(WRITE_TIMEOUT, both).await.map_err(|_| ShardError::Busy)?.map(drop)
}
