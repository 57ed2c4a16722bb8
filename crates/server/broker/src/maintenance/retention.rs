//! Applies `retention.ms` and `retention.bytes`. At each interval, one walk over this broker's partitions moves the
//! log start offsets past the batches that may be deleted. [`Partitions::kept_from`] decides where a log should
//! begin. The shard frees the space before it. Failures are logged and retried in the next round.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::{Cluster, Topic};
use klamm_model::{Bug, PartitionId, ShardId, planted};
use klamm_partition::{Command, Reply};
use klamm_shard::{Ack, Image, Keep, Partitions};
use tokio::task::JoinHandle;

use crate::{Broker, LogConfig, PartitionShard};

/// Moves of one shard that are asked for together.
const MOVES_MAX: usize = 128;

/// While a disk is full, retention runs this often, whatever its interval.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(3);

/// The task. Dropping this ends it.
pub struct Retention(JoinHandle<()>);

impl Retention {
    /// Starts the task; its first walk comes after an interval.
    pub fn start(broker: Arc<Broker>, interval: Duration) -> Self {
        Self(tokio::spawn(async move {
            let mut left = interval;
            loop {
                let pause = left.min(FULL_DISK_INTERVAL);
                tokio::time::sleep(pause).await;
                left -= pause;
                if left.is_zero() || broker.is_disk_full() {
                    broker.retain().await;
                    broker.seal_deleted_if_full().await;
                    left = interval;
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

/// The limits of a topic, if it has any. Without a time, only its size counts.
fn keep(log: &LogConfig, now_ms: Option<i64>) -> Option<Keep> {
    let since_ms = now_ms.zip(log.retention_ms).map(|(now_ms, age)| now_ms.saturating_sub(age));
    let keep = Keep { since_ms, bytes: log.retention_bytes };
    (log.cleanup_delete && (since_ms.is_some() || keep.bytes.is_some())).then_some(keep)
}

impl Broker {
    /// Whether a shard of this broker refuses records for lack of space.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.local_shards.shards().values().any(|shard| shard.view.is_disk_full())
    }

    /// A journal is sealed when it has grown, which it does not on a full disk. Only sealed records can be freed.
    async fn seal_deleted_if_full(&self) {
        for (id, shard) in self.local_shards.shards().iter().filter(|(_, shard)| shard.view.is_disk_full()) {
            if !shard.view.seal_deleted(&shard.shard).await {
                tracing::debug!(shard = %id, "deleted records stay in the journal until the next round");
            }
        }
    }

    /// Applies retention now, in one walk over all partitions.
    #[klamm_env::boxed]
    pub async fn retain(&self) {
        let shards = self.local_shards.shards();
        // Neighbouring partitions are in different shards.
        let mut by_shard = BTreeMap::<ShardId, Moves<'_>>::new();
        let topics: Vec<Arc<Topic>> = self.local_shards.image.load().topics().cloned().collect();
        for topic in topics {
            // Its log starts follow the source's, which keeps whole segments beyond their time.
            if self.require_writable(&topic).is_err() {
                continue;
            }
            let (clock, tunables) = (&self.env.clock, self.tunables());
            let now_ms = match planted(Bug::TrustWallClock) {
                true => Some(clock.wall_ms()),
                false => clock.may_expire().then(|| clock.steady_ms()),
            };
            let Some(keep) = keep(&tunables.log.with(&topic.configs), now_ms) else { continue };
            for (index, partition) in (0..).zip(&topic.partitions) {
                let Some(shard) = shards.get(&partition.shard) else { continue };
                let id = PartitionId { topic: topic.id, index };
                if let Some(to) = start_to_be(&shard.view, id, &keep).await {
                    let moves = by_shard.entry(partition.shard).or_insert_with(|| Moves {
                        image: &self.local_shards.image,
                        shard,
                        commands: Vec::new(),
                    });
                    moves.add(&topic, Command::MoveLogStart { partition: id, to: Some(to) }).await;
                }
                // Very many partitions are looked at without keeping others waiting.
                tokio::task::yield_now().await;
            }
        }
        for moves in by_shard.values_mut() {
            moves.send().await;
        }
        if !self.env.clock.may_expire() {
            return;
        }
        // A partition that is written to forgets them by itself.
        let expiration_ms = self.tunables().producer_expiration_ms;
        for (id, shard) in shards.iter() {
            let expired =
                shard.shard.submit(vec![Command::ExpireProducers { expiration_ms }], Ack::Durable).await;
            if let Err(error) = expired {
                tracing::debug!(shard = %id, %error, "silent producers stay until the next round");
            }
        }
    }
}

/// Where a log should begin, if not where it does.
async fn start_to_be(partitions: &Partitions, id: PartitionId, keep: &Keep) -> Option<i64> {
    let view = partitions.get(id)?;
    match partitions.kept_from(&view, keep).await {
        Ok(to) => (to > view.watermarks().log_start).then_some(to),
        Err(error) => {
            tracing::warn!(partition = %id, %error, "retention can't see what is old; trying again in the next round");
            None
        }
    }
}

/// Moves of one shard that were not asked for yet.
struct Moves<'a> {
    image: &'a Image<Cluster>,
    shard: &'a PartitionShard,
    /// Each with the topic whose configuration asks for it.
    commands: Vec<(Arc<Topic>, Command)>,
}

impl Moves<'_> {
    async fn add(&mut self, topic: &Arc<Topic>, command: Command) {
        if self.commands.len() >= MOVES_MAX {
            self.send().await;
        }
        self.commands.push((Arc::clone(topic), command));
    }

    async fn send(&mut self) {
        let image = self.image.load();
        // A configuration that a client changed meanwhile may keep the records. The next round looks at them again.
        let holds = |topic: &Topic| image.topic(topic.id).is_some_and(|now| now.configs == topic.configs);
        let commands = self.commands.drain(..).filter(|(topic, _)| holds(topic));
        let commands: Vec<_> = commands.map(|(_, command)| command).collect();
        if commands.is_empty() {
            return;
        }
        let partitions = commands.len();
        match self.shard.shard.submit(commands, Ack::Durable).await {
            Ok(replies) if replies.iter().any(|reply| matches!(reply, Reply::Full)) => {
                tracing::warn!(
                    partitions,
                    "the disk has no space to say that old records go; trying again in the next round"
                );
            }
            // A partition that went meanwhile needs nothing.
            Ok(_) => tracing::debug!(partitions, "old records went"),
            Err(error) => {
                tracing::warn!(partitions, %error, "old records stay; trying again in the next round");
            }
        }
    }
}
