//! Topics that share records can't be compacted. Only a user who may configure a topic may hold its compaction back, so the controller gives
//! other users' forks their own copy, by moving them to another shard (`docs/adr/0089`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use klamm_cluster::{
    Cluster, Command, ConfigChange, ConfigsChange, Reply, Topic,
    topic_config::{FORK_OWNER, FORK_ROOT, STORAGE_CLASS},
};
use klamm_env::StateKind;
use klamm_model::{ShardId, StorageClass, TopicId};
use klamm_shard::ShardError;

use crate::{MaintenanceService, Operation, Owner, Resource};

/// The controller does not know the other brokers' memory, so it takes a longer move for one that lacks room.
const MOVE_INTO_MEMORY_TIME_MAX: Duration = Duration::from_secs(600);

/// Returns the value of [`FORK_ROOT`] for the forks of a topic. All topics that may share records with it have the same.
pub(super) fn root_of(topic: &Topic) -> String {
    topic
        .configs
        .get(FORK_ROOT)
        .cloned()
        .unwrap_or_else(|| format!("{:032x}", u128::from_be_bytes(topic.id.0)))
}

/// Returns another shard for each partition, or None if the topic's pool has only one.
fn placements(image: &Cluster, fork: &Topic) -> Option<Vec<(i32, ShardId)>> {
    let mut shards = Vec::from_iter(image.shards_in(fork.pool()));
    shards.sort_by_key(|id| image.lacks_quorum(*id));
    let usable = shards.iter().filter(|id| !image.lacks_quorum(**id)).count().max(2).min(shards.len());
    let next = |current: ShardId| {
        let position = shards.iter().position(|id| *id == current).unwrap_or_default();
        shards.get((position + 1) % usable.max(1)).copied().filter(|next| *next != current)
    };
    (0..).zip(&fork.partitions).map(|(index, partition)| Some((index, next(partition.shard)?))).collect()
}

impl MaintenanceService {
    /// Starts to copy the forks that hold back a compaction without the right to. It does nothing unless this broker is the controller.
    /// `moving_since` has the time since which each such fork has been moving to another pool, and so getting its copy that way.
    pub(crate) async fn separate_forks(
        &self,
        moving_since: &mut BTreeMap<TopicId, Duration>,
    ) -> Result<(), ShardError> {
        let (cluster, image) = (self.local_shards.cluster()?, self.local_shards.image.load());
        let (earlier, now) = (std::mem::take(moving_since), self.env.clock.monotonic());
        for fork in self.forks_to_separate(&image) {
            if let Some(unmoved) =
                fork.partitions.iter().find(|one| image.pool_of(one.shard) != Some(fork.pool()))
            {
                let since = earlier.get(&fork.id).copied().unwrap_or(now);
                moving_since.insert(fork.id, since);
                let is_full = self.local_shards.ledger().memory.require(StateKind::MemoryRecords, 1).is_err();
                if fork.class == StorageClass::Memory
                    && (is_full || now >= since + MOVE_INTO_MEMORY_TIME_MAX)
                    && let Some(class) = image.class_of(unmoved.shard).filter(|class| *class != fork.class)
                {
                    let topic = &fork.name;
                    tracing::warn!(%topic, "a fork does not fit into the class memory, and returns to the class of its source");
                    let value = ConfigChange::Set(class.name().to_owned());
                    let change = ConfigsChange::Incremental(vec![(STORAGE_CLASS.to_owned(), value)]);
                    cluster.submit_one(Command::AlterConfigs { topic: fork.id, change }).await?;
                    self.controller.wake_controller_tasks();
                }
                continue;
            }
            let Some(placements) = placements(&image, fork) else {
                if fork.pool() == fork.class.into() {
                    cluster.submit_one(Command::EnsureShards(fork.class, 2)).await?;
                }
                continue;
            };
            if cluster.submit_one(Command::Reassign { topic: fork.id, placements }).await? == Reply::Done {
                tracing::info!(topic = %fork.name, "a fork gets its own copy, so that its source can be compacted");
                let change = ConfigsChange::Incremental(vec![(FORK_OWNER.to_owned(), ConfigChange::Delete)]);
                cluster.submit_one(Command::AlterConfigs { topic: fork.id, change }).await?;
                self.controller.wake_controller_tasks();
            }
        }
        Ok(())
    }

    fn forks_to_separate<'a>(&self, image: &'a Cluster) -> Vec<&'a Arc<Topic>> {
        let mut forks = Vec::from_iter(image.topics().filter(|topic| topic.configs.contains_key(FORK_OWNER)));
        if forks.is_empty() {
            return forks;
        }
        let (tunables, mut compacted) =
            (self.configs.tunables(), BTreeMap::<String, Vec<&Arc<Topic>>>::new());
        for topic in image.topics().filter(|topic| tunables.log.with(&topic.configs).cleanup_compact) {
            compacted.entry(root_of(topic)).or_default().push(topic);
        }
        forks.retain(|fork| {
            let owner = Owner::parse(&fork.configs[FORK_OWNER]);
            let is_held_back = |other: &&Arc<Topic>| {
                other.id != fork.id
                    && fork
                        .partitions
                        .iter()
                        .zip(&other.partitions)
                        .any(|(own, theirs)| own.shard == theirs.shard)
                    && !self.access.owner_may(
                        &owner,
                        Operation::AlterConfigs,
                        Resource::Topic(other.name.as_str()),
                    )
            };
            compacted.get(&root_of(fork)).is_some_and(|relatives| relatives.iter().any(is_held_back))
        });
        forks
    }
}
