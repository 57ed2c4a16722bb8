//! The state and the dependencies of [`MetadataService`].

use std::sync::Arc;

use klamm_cluster::Topic;
use klamm_env::Env;
use klamm_model::{Epoch, PartitionId, ShardId, TopicId};
use klamm_partition::MovePhase;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_shard::{PartitionView, ShardState};

use crate::{
    BrokerConfig, ConfigService, LocalShards, PartitionShard, Process, ReadReplicaService,
    broker::Context,
    cluster::{departed::DepartedBrokers, followers::MetadataFollowers, read_barrier::ReadBarrier},
    offsets_topic::{self},
};

/// Looks up topics, partitions, brokers and leaders in this broker's image of the cluster.
pub struct MetadataService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) process: Arc<dyn Process>,
    pub(crate) configs: Arc<ConfigService>,
    pub(crate) replicas: Arc<ReadReplicaService>,
    /// On the controller: how far each other broker has read the metadata journal.
    pub followers: MetadataFollowers,
    pub(crate) read_barrier: ReadBarrier,
    /// The brokers that have just stopped.
    pub departed: DepartedBrokers,
}

impl MetadataService {
    pub(crate) fn new(
        context: &Context,
        configs: &Arc<ConfigService>,
        replicas: &Arc<ReadReplicaService>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            process: Arc::clone(&context.process),
            configs: Arc::clone(configs),
            replicas: Arc::clone(replicas),
            followers: MetadataFollowers::default(),
            read_barrier: ReadBarrier::default(),
            departed: DepartedBrokers::default(),
        }
    }

    /// Returns the number of topics in the cluster.
    pub fn topic_count(&self) -> usize {
        self.local_shards.image.load().topic_count()
    }

    /// Returns the total number of partitions in the cluster.
    pub fn partition_count(&self) -> usize {
        self.local_shards.image.load().topics().map(|topic| topic.partitions.len()).sum()
    }

    /// Returns the number of groups, of any type, that this broker coordinates.
    pub fn group_count(&self) -> usize {
        self.local_shards.groups().values().map(|groups| groups.image().groups.count()).sum()
    }

    /// Looks up a stored or derived topic by `id`, or by `name` if the request carries no id.
    pub(crate) fn topic(&self, name: &str, id: Uuid) -> Result<Arc<Topic>, ErrorCode> {
        let image = self.local_shards.image.load();
        if id == Uuid::ZERO {
            return offsets_topic::topic_named(&image, name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        offsets_topic::topic(&image, TopicId(id.0)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
    }

    /// Finds the local shard that holds a partition of a stored topic. The derived offsets topic fails with the error that Kafka returns
    /// for writes to internal topics.
    pub(crate) fn locate(&self, topic: Arc<Topic>, index: i32) -> Result<LocatedPartition, ErrorCode> {
        let shard_id = self.shard_of_partition(&topic, index)?;
        let shard = self.local_shards.shard(shard_id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(LocatedPartition { id: PartitionId { topic: topic.id, index }, shard_id, shard })
    }

    /// Combines [`Self::locate`] and [`LocatedPartition::view`], without cloning the shard's handle.
    pub(crate) fn locate_view(
        &self,
        topic: &Topic,
        index: i32,
        client_epoch: i32,
    ) -> Result<Arc<PartitionView>, ErrorCode> {
        let (shard_id, shards) = (self.shard_of_partition(topic, index)?, self.local_shards.shards());
        let shard = shards.get(&shard_id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        Ok(serving_view(shard, PartitionId { topic: topic.id, index }, client_epoch)?.0)
    }

    pub(crate) fn shard_of_partition(&self, topic: &Topic, index: i32) -> Result<ShardId, ErrorCode> {
        if topic.id == offsets_topic::ID {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get(index));
        let shard_id = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.shard;
        // Clients retry on this error until the restore has finished.
        if self.local_shards.image.load().restoring_topic(topic.id).is_some() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.local_shards.is_cut_off()
            && !shard_id.is_single()
            && self.local_shards.condition().is_outdated
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(shard_id)
    }
}

/// A partition together with the local shard that holds it.
pub(crate) struct LocatedPartition {
    pub(crate) id: PartitionId,
    pub(crate) shard_id: ShardId,
    pub(crate) shard: PartitionShard,
}

impl LocatedPartition {
    /// Like [`Self::view`], for callers that report the partition's end offset. Also fails for a partition that is moving away, because its
    /// new shard may already accept writes.
    pub(crate) fn view_for_end_offset(
        &self,
        client_epoch: i32,
    ) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        let found = self.view(client_epoch)?;
        if found.0.phase() == MovePhase::Serving { Ok(found) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    /// Returns the partition's view and leader epoch. Fails unless `client_epoch` is the current leader epoch, or negative.
    pub(crate) fn view(&self, client_epoch: i32) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
        serving_view(&self.shard, self.id, client_epoch)
    }
}

fn serving_view(
    served: &PartitionShard,
    id: PartitionId,
    client_epoch: i32,
) -> Result<(Arc<PartitionView>, Epoch), ErrorCode> {
    // Get the view before checking the state: if the shard is serving afterwards, the view is not from a load that is still in
    // progress.
    let view = served.view.get(id);
    let ShardState::Serving(epoch) = served.shard.state() else {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    };
    // The metadata lists the partition, but its shard does not hold it yet, or no longer does. As in Kafka, this error makes the client
    // refresh its metadata.
    let view = view.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    // The partition was in this shard before and is now moving back, and this broker's metadata still shows the old location.
    if view.phase() == MovePhase::Arriving {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let epoch = view.leader_epoch(epoch);
    if client_epoch >= 0 && client_epoch != epoch.leader_epoch() {
        return Err(if client_epoch < epoch.leader_epoch() {
            ErrorCode::FENCED_LEADER_EPOCH
        } else {
            ErrorCode::UNKNOWN_LEADER_EPOCH
        });
    }
    Ok((view, epoch))
}
