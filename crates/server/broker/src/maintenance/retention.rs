//! Applies `retention.ms` and `retention.bytes`. At each interval, one pass over this broker's partitions advances their log start offsets
//! past the batches that may be deleted. [`Partitions::retention_start_offset`] computes the new log start offset, and the shard frees the space below
//! it. Failures are logged and retried in the next round.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use klamm_cluster::{Cluster, Topic};
use klamm_model::{Bug, PartitionId, ShardId, StorageClass, planted};
use klamm_partition::{Command, Reply};
use klamm_shard::{Ack, Image, Keep, Partitions};
use tokio::task::JoinHandle;

use crate::{LogConfig, MaintenanceService, MetadataService, PartitionShard, iceberg::Cleanup};

/// The maximum number of `MoveLogStart` commands in one submission to a shard.
const LOG_START_MOVES_PER_SUBMIT_MAX: usize = 128;

/// While a disk or the storage class `memory` is full, retention runs this often, regardless of the configured interval.
const FULL_DISK_RETENTION_INTERVAL: Duration = Duration::from_secs(3);

/// The background task that applies retention. Dropping this handle aborts it.
pub struct Retention(JoinHandle<()>);

impl Retention {
    /// Starts the retention task. Its first pass runs after one `interval`.
    pub fn start(service: Arc<MaintenanceService>, interval: Duration) -> Self {
        Self(tokio::spawn(async move {
            let mut remaining = interval;
            loop {
                let step = remaining.min(FULL_DISK_RETENTION_INTERVAL);
                tokio::time::sleep(step).await;
                remaining -= step;
                for shard in service.local_shards.shards().values() {
                    shard.view.shrink_idle_tail(&shard.shard, service.env.clock.steady_ms());
                }
                if remaining.is_zero()
                    || service.local_shards.shards().values().any(|shard| shard.view.is_disk_full())
                {
                    service.apply_retention().await;
                    service.seal_journals_to_free_disk().await;
                    remaining = interval;
                }
            }
        }))
    }
}

impl Drop for Retention {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the retention limits of a topic, or None if retention deletes nothing from it. If `now_ms` is None, only the size limit applies.
fn retention_limits(log: &LogConfig, now_ms: Option<i64>) -> Option<Keep> {
    let since_ms = now_ms.zip(log.retention_ms).map(|(now_ms, age)| now_ms.saturating_sub(age));
    let keep = Keep { since_ms, bytes: log.retention_bytes };
    (log.cleanup_delete && (since_ms.is_some() || keep.bytes.is_some())).then_some(keep)
}

impl MetadataService {
    /// Returns true if any shard of this broker rejects records because its disk is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        let image = self.local_shards.image.load();
        let is_on_disk = |id: &ShardId| image.class_of(*id) != Some(StorageClass::Memory);
        self.local_shards.shards().iter().any(|(id, shard)| shard.view.is_disk_full() && is_on_disk(id))
    }
}

impl MaintenanceService {
    /// Seals the journals that hold deleted records on a full disk. Only sealed records can be freed, and a journal is normally sealed once
    /// it has grown enough, which can't happen on a full disk.
    async fn seal_journals_to_free_disk(&self) {
        for (id, shard) in self.local_shards.shards().iter().filter(|(_, shard)| shard.view.is_disk_full()) {
            if !shard.view.seal_if_deleted_batches(&shard.shard).await {
                tracing::debug!(shard = %id, "deleted records stay in the journal until the next round");
            }
        }
    }

    /// Applies retention now, in one pass over all partitions.
    #[klamm_env::boxed]
    pub async fn apply_retention(&self) {
        self.prune_cleanup_waits();
        let shards = self.local_shards.shards();
        // Consecutive partitions of a topic are in different shards, so the commands are collected per shard.
        let mut by_shard = BTreeMap::<ShardId, PendingLogStartMoves<'_>>::new();
        let topics: Vec<Arc<Topic>> = self.local_shards.image.load().topics().cloned().collect();
        for topic in topics {
            // Skip mirrored topics. Their log start offsets follow the source cluster, which retains whole segments past their retention
            // time.
            if self.metadata.require_not_mirrored(&topic).is_err() {
                continue;
            }
            let (clock, tunables) = (&self.env.clock, self.configs.tunables());
            let now_ms = match planted(Bug::TrustWallClock) {
                true => Some(clock.wall_ms()),
                false => clock.may_expire().then(|| clock.steady_ms()),
            };
            let Some(mut keep) = retention_limits(&tunables.log.with(&topic.configs), now_ms) else {
                continue;
            };
            keep.since_ms = keep
                .since_ms
                .map(|since_ms| klamm_cluster::topic_config::retained_since_ms(&topic.configs, since_ms));
            for (index, partition) in (0..).zip(&topic.partitions) {
                let Some(shard) = shards.get(&partition.shard) else { continue };
                let id = PartitionId { topic: topic.id, index };
                if let Some(expired) = expired_offsets(&shard.view, id, &keep).await
                    && let to = self.cleanup_limit(Cleanup::Retention, &topic, index, expired.end)
                    && to > expired.start
                {
                    let moves = by_shard.entry(partition.shard).or_insert_with(|| PendingLogStartMoves {
                        image: &self.local_shards.image,
                        shard,
                        commands: Vec::new(),
                    });
                    moves.add(&topic, Command::MoveLogStart { partition: id, to: Some(to) }).await;
                }
                // Yield after each partition, so that a pass over very many partitions does not starve other tasks.
                tokio::task::yield_now().await;
            }
        }
        for moves in by_shard.values_mut() {
            moves.send().await;
        }
        if !self.env.clock.may_expire() {
            return;
        }
        // Expire idle producers. This is needed only for idle partitions: a partition that receives writes expires them by itself.
        let expiration_ms = self.configs.tunables().producer_expiration_ms;
        for (id, shard) in shards.iter() {
            let expired =
                shard.shard.submit(vec![Command::ExpireProducers { expiration_ms }], Ack::Durable).await;
            if let Err(error) = expired {
                tracing::debug!(shard = %id, %error, "idle producers can't be expired; trying again in the next round");
            }
        }
    }
}

/// Returns the offsets that retention would delete from a partition, or None if there are none.
async fn expired_offsets(partitions: &Partitions, id: PartitionId, keep: &Keep) -> Option<Range<i64>> {
    let view = partitions.get(id)?;
    match partitions.retention_start_offset(&view, keep).await {
        Ok(to) => Some(view.watermarks().log_start..to).filter(|expired| !expired.is_empty()),
        Err(error) => {
            tracing::warn!(partition = %id, %error, "retention can't determine which records have expired; trying again in the next round");
            None
        }
    }
}

/// The `MoveLogStart` commands for one shard that have not been submitted yet.
struct PendingLogStartMoves<'a> {
    image: &'a Image<Cluster>,
    shard: &'a PartitionShard,
    /// Each command, with the version of the topic whose configuration it was computed from.
    commands: Vec<(Arc<Topic>, Command)>,
}

impl PendingLogStartMoves<'_> {
    async fn add(&mut self, topic: &Arc<Topic>, command: Command) {
        if self.commands.len() >= LOG_START_MOVES_PER_SUBMIT_MAX {
            self.send().await;
        }
        self.commands.push((Arc::clone(topic), command));
    }

    async fn send(&mut self) {
        let image = self.image.load();
        // Skip topics whose configuration has changed since, because the new one may retain the records. The next round checks them again.
        let is_unchanged =
            |topic: &Topic| image.topic(topic.id).is_some_and(|current| current.configs == topic.configs);
        let commands = self.commands.drain(..).filter(|(topic, _)| is_unchanged(topic));
        let commands: Vec<_> = commands.map(|(_, command)| command).collect();
        if commands.is_empty() {
            return;
        }
        let partitions = commands.len();
        match self.shard.shard.submit(commands, Ack::Durable).await {
            Ok(replies) if replies.iter().any(|reply| matches!(reply, Reply::Full)) => {
                tracing::warn!(
                    partitions,
                    "the disk is too full to record the deletion of expired records; trying again in the next round"
                );
            }
            // The replies need no further check: a partition that has been removed meanwhile needs no retention.
            Ok(_) => tracing::debug!(partitions, "expired records deleted"),
            Err(error) => {
                tracing::warn!(partitions, %error, "expired records can't be deleted; trying again in the next round");
            }
        }
    }
}
