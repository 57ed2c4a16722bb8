//! Manual replica assignments in CreateTopics and CreatePartitions. A partition is created in a shard of the first broker in its list, and
//! that shard is pinned to the broker, as in a reassignment. If no shard can be given to that broker, the partition is still created, and
//! another broker leads it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use klamm_cluster::{Command, NewTopic, Pool};
use klamm_model::{BrokerId, PartitionId, ShardId, TopicId};
use klamm_shard::{Ack, ShardError};
use tokio::time::timeout;

use crate::{
    ControllerService,
    cluster::topics::{MAY_BE_CREATED, TopicError, create_reply_to_result},
    request::errors,
};

/// The maximum time that a response waits for shards to be transferred to another broker.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(5);
/// The maximum number of partitions whose replica order is written in one record.
const REPLICA_ORDERS_PER_RECORD_MAX: usize = 1000;

/// The replica lists that a client has specified for new partitions, and the shards that were chosen for them.
pub(crate) struct ManualAssignment {
    replica_lists: Vec<Vec<BrokerId>>,
    /// The shard chosen for each list. None lets the cluster pick any shard.
    pub(crate) shards: Vec<Option<ShardId>>,
    /// The leader that each chosen shard must be pinned to.
    pub(crate) pins: BTreeMap<ShardId, BrokerId>,
}

impl ControllerService {
    /// Chooses a shard for each validated replica list. For storage on the brokers' own disks, it adds a shard for each leader that has no
    /// eligible one.
    pub(crate) async fn choose_shards_for_replicas(
        &self,
        pool: Pool,
        replica_lists: Vec<Vec<BrokerId>>,
    ) -> Result<ManualAssignment, ShardError> {
        // A single broker leads all partitions, and spreads them over its shards.
        if self.local_shards.peers().is_none() {
            return Ok(ManualAssignment {
                shards: vec![None; replica_lists.len()],
                replica_lists,
                pins: BTreeMap::new(),
            });
        }
        self.add_missing_pool_shards(pool).await?;
        let image = self.local_shards.image.load();
        let leaders: Vec<_> = replica_lists.iter().map(|list| image.leader_among(list)).collect();
        let distinct: BTreeSet<BrokerId> = leaders.iter().flatten().copied().collect();
        let found = image.shards_of_leaders(pool, &distinct);
        let lacking: Vec<_> = distinct.iter().copied().filter(|leader| !found.contains_key(leader)).collect();
        self.add_homed_shards(pool, lacking).await?;
        let chosen = self.local_shards.image.load().shards_of_leaders(pool, &distinct);
        let shards = leaders.into_iter().map(|leader| chosen.get(&leader?).copied()).collect();
        let pins = chosen.into_iter().map(|(leader, shard)| (shard, leader)).collect();
        Ok(ManualAssignment { replica_lists, shards, pins })
    }

    /// Like [`Self::create_topic`], with an explicit replica list for each partition.
    pub(crate) async fn create_topic_with_replicas(
        self: &Arc<Self>,
        new: NewTopic,
        lists: Vec<Vec<BrokerId>>,
    ) -> Result<(), TopicError> {
        let (name, id) = (new.name.clone(), new.id);
        let failed = |_| errors::timed_out(MAY_BE_CREATED);
        let assignment = self.choose_shards_for_replicas(new.pool(), lists).await.map_err(failed)?;
        let command = Command::CreateAssigned { new, shards: assignment.shards.clone() };
        create_reply_to_result(
            &name,
            self.change_topic(id, command).await.map_err(|error| error.or_timed_out(MAY_BE_CREATED))?,
        )?;
        self.pin_leaders(id, 0, assignment).await;
        Ok(())
    }

    /// Pins the shards of newly created partitions, starting at index `first`, to their assigned leaders. The partitions exist even if this
    /// fails, so it reports no error.
    pub(crate) async fn pin_leaders(&self, topic: TopicId, first: i32, assignment: ManualAssignment) {
        let ManualAssignment { replica_lists, pins, .. } = assignment;
        let (Some(_), Ok(cluster)) = (self.local_shards.peers(), self.local_shards.cluster()) else { return };
        let orders: Vec<_> = (first..).map(|index| PartitionId { topic, index }).zip(replica_lists).collect();
        let mut commands = vec![Command::PinShards(pins.clone().into_iter().collect())];
        commands.extend(
            orders.chunks(REPLICA_ORDERS_PER_RECORD_MAX).map(|chunk| Command::OrderReplicas(chunk.to_vec())),
        );
        if cluster.submit(commands, Ack::Durable).await.is_ok() {
            self.await_pinned_leaders(&pins).await;
            self.metadata.followers.await_propagation(cluster.durable()).await;
        }
    }

    /// Waits, for a few seconds at most, until each shard is served by the broker that it is pinned to.
    pub(crate) async fn await_pinned_leaders(&self, pins: &BTreeMap<ShardId, BrokerId>) {
        let image = &self.local_shards.image;
        let is_pending = || {
            let image = image.load();
            pins.iter().any(|(shard, to)| {
                image.pin_of(*shard) == Some(*to) && image.owner(*shard).is_none_or(|(owner, _)| owner != *to)
            })
        };
        let mut changes = image.changes();
        let served = async { while is_pending() && changes.changed().await.is_ok() {} };
        let _ = timeout(TRANSFER_WAIT_MAX, served).await;
    }
}
