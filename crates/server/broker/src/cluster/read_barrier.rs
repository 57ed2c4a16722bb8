//! Answers that must not be old. A broker learns from the others that its shards may be another's. One that is alone learns it only
//! from the store: so it writes to shard 0 before such an answer, at most once in a while.
//!
//! A controller whose connections a broker seems to refuse fences it before that broker counts itself as cut off. In between, the broker
//! writes to the shards themselves. So do all brokers while their controller may have been replaced.

use std::time::Duration;

use futures_util::future::try_join_all;
use klamm_cluster::Command;
use klamm_shard::ShardError;
use tokio::{sync::Mutex, time::timeout};

use crate::Broker;

/// After a write, no other broker takes shards over for longer than this: it watches shard 0 first.
const PROVEN: Duration = Duration::from_millis(1500);
/// The same where there are other brokers. They count their patience from a heartbeat that they sent before the write.
const PROVEN_AMONG_OTHERS: Duration = Duration::from_millis(500);
/// How long the write may take.
const WRITE_MAX: Duration = Duration::from_secs(3);

/// When the last write to shard 0 for this purpose began.
#[derive(Default)]
pub(crate) struct Freshness(Mutex<Option<Duration>>);

impl Freshness {
    /// Waits until it is certain that this broker's shards are its own.
    ///
    /// # Errors
    /// If they may be another's.
    pub(crate) async fn prove(&self, broker: &Broker) -> Result<(), ShardError> {
        let parts = &broker.local_shards;
        let Ok(cluster) = parts.cluster() else { return prove_by_shards(broker).await };
        if parts.peers().is_none() {
            return Ok(());
        }
        if !is_alone(broker) {
            return prove_by_shards(broker).await;
        }
        let mut proven = self.0.lock().await;
        let now = broker.env.clock.monotonic();
        if proven.is_none_or(|proven| now > proven + PROVEN) {
            timeout(WRITE_MAX, cluster.ask(Command::ControllerHeartbeat))
                .await
                .map_err(|_| ShardError::Busy)??;
            *proven = Some(now);
        }
        Ok(())
    }

    /// Waits until it is certain that shard 0 was this broker's at some moment since the call.
    ///
    /// # Errors
    /// If it may be another's.
    pub(crate) async fn prove_metadata(&self, broker: &Broker) -> Result<(), ShardError> {
        let (cluster, clock) = (broker.local_shards.cluster()?, &broker.env.clock);
        let called = clock.monotonic();
        let valid_for = if is_alone(broker) { PROVEN } else { PROVEN_AMONG_OTHERS };
        let mut proven = self.0.lock().await;
        if proven.is_none_or(|proven| called > proven + valid_for) {
            let began = clock.monotonic();
            timeout(WRITE_MAX, cluster.proven()).await.map_err(|_| ShardError::Busy)??;
            *proven = Some(began);
        }
        Ok(())
    }
}

fn is_alone(broker: &Broker) -> bool {
    broker.local_shards.image.load().brokers().filter(|broker| broker.is_live()).count() < 2
}

/// The handlers refuse the requests of a broker that is cut off.
async fn prove_by_shards(broker: &Broker) -> Result<(), ShardError> {
    let parts = &broker.local_shards;
    if parts.is_cut_off() || !parts.may_be_fenced(broker.env.clock.monotonic()) {
        return Ok(());
    }
    let (partitions, groups) = (parts.shards(), parts.groups());
    let partitions = try_join_all(partitions.values().map(|served| served.shard.proven()));
    let groups = try_join_all(groups.values().map(|served| served.shard.proven()));
    let both = futures_util::future::try_join(partitions, groups);
    timeout(WRITE_MAX, both).await.map_err(|_| ShardError::Busy)?.map(drop)
}
