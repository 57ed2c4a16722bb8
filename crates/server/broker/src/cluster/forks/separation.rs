//! Topics that share records can't be compacted, and compaction is what erases a key. So a shard's owner reports the forks that are in the
//! way, and the controller gives them their own copy, by moving them to another shard (`docs/adr/0102`).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_cluster::{
    Cluster, Command, ConfigChange, ConfigsChange, Reply, Topic, topic_config::STORAGE_CLASS,
};
use klamm_env::StateKind;
use klamm_model::{PartitionId, ShardId, StorageClass, TopicId};
use klamm_peer::{Refusal, Repeated};
use klamm_shard::ShardError;

use crate::{MaintenanceService, cluster::calls::SeparateForks};

/// The controller does not know the other brokers' memory, so it takes a longer move for one that lacks room.
const MOVE_INTO_MEMORY_TIME_MAX: Duration = Duration::from_secs(600);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns another shard of the fork's pool, or None if there is none.
fn next_shard(image: &Cluster, fork: &Topic, current: ShardId) -> Option<ShardId> {
    let others = image.shards_in(fork.pool()).filter(|id| *id != current);
    others.min_by_key(|id| (image.lacks_quorum(*id), *id < current, *id))
}

impl MaintenanceService {
    /// Asks the controller to move these forks out of a shard. A failure is not reported, because each round of compaction asks again.
    pub(crate) async fn request_separation(&self, shard: ShardId, forks: BTreeSet<PartitionId>) {
        let (image, request) = (self.local_shards.image.load(), (shard, Repeated(Vec::from_iter(forks))));
        if self.local_shards.cluster().is_ok() {
            let _ = self.handle_separate_forks(request).await;
        } else if let (Some(peers), Some(controller)) = (self.local_shards.peers(), image.controller()) {
            let _ = peers.call(SeparateForks, &image, controller, &request, REPORT_TIMEOUT).await;
        }
    }

    /// Serves [`SeparateForks`].
    pub(crate) async fn handle_separate_forks(
        &self,
        (shard, forks): (ShardId, Repeated<PartitionId>),
    ) -> Result<(), Refusal> {
        let (image, mut indexes) = (self.local_shards.image.load(), BTreeMap::<TopicId, Vec<i32>>::new());
        // The report may be older than the end of a move.
        for id in forks.0.into_iter().filter(|id| image.partition(*id).is_some_and(|now| now.shard == shard))
        {
            indexes.entry(id.topic).or_default().push(id.index);
        }
        for (fork, indexes) in
            indexes.into_iter().filter_map(|(id, indexes)| Some((image.topic(id)?, indexes)))
        {
            if image.pool_of(shard) == Some(fork.pool()) {
                self.move_within_pool(&image, fork, shard, indexes).await?;
            } else if fork.class == StorageClass::Memory
                && let Some(class) = image.class_of(shard)
            {
                self.cancel_stuck_move_into_memory(fork, class).await?;
            }
        }
        Ok(())
    }

    async fn move_within_pool(
        &self,
        image: &Cluster,
        fork: &Topic,
        from: ShardId,
        mut indexes: Vec<i32>,
    ) -> Result<(), ShardError> {
        let cluster = self.local_shards.cluster()?;
        indexes.retain(|index| image.move_of(PartitionId { topic: fork.id, index: *index }).is_none());
        if indexes.is_empty() {
            return Ok(());
        }
        if next_shard(image, fork, from).is_none() {
            cluster.submit_one(Command::EnsureSecondShard(fork.pool())).await?;
        }
        let Some(to) = next_shard(&self.local_shards.image.load(), fork, from) else { return Ok(()) };
        let placements = indexes.into_iter().map(|index| (index, to)).collect();
        if cluster.submit_one(Command::Reassign { topic: fork.id, placements }).await? == Reply::Done {
            tracing::info!(topic = %fork.name, "a fork gets its own copy, so that its source can be compacted");
            self.controller.wake_controller_tasks();
        }
        Ok(())
    }

    /// Returns a fork to the class of its source if it does not fit into memory. A later report then moves it within that class.
    async fn cancel_stuck_move_into_memory(
        &self,
        fork: &Topic,
        class: StorageClass,
    ) -> Result<(), ShardError> {
        let (now, image) = (self.env.clock.monotonic(), self.local_shards.image.load());
        let since = {
            let mut moving = self.forks_moving_since.lock();
            moving.retain(|id, _| image.topic(*id).is_some_and(|topic| topic.class == StorageClass::Memory));
            *moving.entry(fork.id).or_insert(now)
        };
        let is_full = self.local_shards.ledger().memory.require(StateKind::MemoryRecords, 1).is_err();
        if is_full || now >= since + MOVE_INTO_MEMORY_TIME_MAX {
            let topic = &fork.name;
            tracing::warn!(%topic, "a fork does not fit into the class memory, and returns to the class of its source");
            let value = ConfigChange::Set(class.name().to_owned());
            let change = ConfigsChange::Incremental(vec![(STORAGE_CLASS.to_owned(), value)]);
            self.local_shards.cluster()?.submit_one(Command::AlterConfigs { topic: fork.id, change }).await?;
            self.controller.wake_controller_tasks();
        }
        Ok(())
    }
}
