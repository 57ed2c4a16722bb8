//! Manual assignments of CreateTopics and CreatePartitions. A partition begins in a shard of the first broker of its list, and that shard
//! is pinned as by a reassignment. If the broker can have no shard, the partition is created all the same, and another broker leads it.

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
    Broker,
    cluster::topics::{TopicError, created},
    request::errors,
};

/// How long a response waits for shards that go to another broker.
const TRANSFER_MAX: Duration = Duration::from_secs(5);
/// Partitions whose order of replicas one record has.
const ORDERED_AT_ONCE: usize = 1000;

/// The replicas that a client has named for new partitions, and the shards that follow from them.
pub(crate) struct Assignment {
    lists: Vec<Vec<BrokerId>>,
    /// For each list; None for any.
    pub(crate) shards: Vec<Option<ShardId>>,
    pins: BTreeMap<ShardId, BrokerId>,
}

impl Broker {
    /// Chooses the shards for lists that were checked. On the brokers' own disks, it adds one for each leader that can have none.
    pub(crate) async fn assign(
        &self,
        pool: Pool,
        lists: Vec<Vec<BrokerId>>,
    ) -> Result<Assignment, ShardError> {
        // A single broker leads all partitions, and spreads them over its shards.
        if self.local_shards.peers().is_none() {
            return Ok(Assignment { shards: vec![None; lists.len()], lists, pins: BTreeMap::new() });
        }
        self.fill_pool(pool).await?;
        let image = self.local_shards.image.load();
        let leaders: Vec<_> = lists.iter().map(|list| image.leader_among(list)).collect();
        let distinct: BTreeSet<BrokerId> = leaders.iter().flatten().copied().collect();
        let found = image.shards_of_leaders(pool, &distinct);
        let lacking: Vec<_> = distinct.iter().copied().filter(|leader| !found.contains_key(leader)).collect();
        self.add_homed_shards(pool, lacking).await?;
        let chosen = self.local_shards.image.load().shards_of_leaders(pool, &distinct);
        let shards = leaders.into_iter().map(|leader| chosen.get(&leader?).copied()).collect();
        let pins = chosen.into_iter().map(|(leader, shard)| (shard, leader)).collect();
        Ok(Assignment { lists, shards, pins })
    }

    /// [`Self::create_topic`] with a list of replicas for each partition.
    pub(crate) async fn create_assigned(
        self: &Arc<Self>,
        new: NewTopic,
        lists: Vec<Vec<BrokerId>>,
    ) -> Result<(), TopicError> {
        let (name, id) = (new.name.clone(), new.id);
        let failed = |_| errors::unfinished("the topic may have been created");
        let assignment = self.assign(new.pool(), lists).await.map_err(failed)?;
        let command = Command::CreateAssigned { new, shards: assignment.shards.clone() };
        created(&name, self.change(id, command).await.map_err(failed)?)?;
        self.pin_leaders(id, 0, assignment).await;
        Ok(())
    }

    /// Brings the shards of partitions that were created, from the index `first` on, to their leaders. The partitions exist even if this
    /// fails, so it reports no error.
    pub(crate) async fn pin_leaders(&self, topic: TopicId, first: i32, assignment: Assignment) {
        let Assignment { lists, pins, .. } = assignment;
        let (Some(_), Ok(cluster)) = (self.local_shards.peers(), self.local_shards.cluster()) else { return };
        let orders: Vec<_> = (first..).map(|index| PartitionId { topic, index }).zip(lists).collect();
        let mut commands = vec![Command::PinShards(pins.clone().into_iter().collect())];
        commands.extend(orders.chunks(ORDERED_AT_ONCE).map(|some| Command::OrderReplicas(some.to_vec())));
        if cluster.submit(commands, Ack::Durable).await.is_ok() {
            self.await_pins(&pins).await;
            self.followers.have(cluster.durable()).await;
        }
    }

    /// Waits a few seconds at most until shards are served by the brokers that they were pinned to.
    pub(crate) async fn await_pins(&self, pins: &BTreeMap<ShardId, BrokerId>) {
        let image = &self.local_shards.image;
        let is_pending = || {
            let image = image.load();
            pins.iter().any(|(shard, to)| {
                image.pin_of(*shard) == Some(*to) && image.owner(*shard).is_none_or(|(owner, _)| owner != *to)
            })
        };
        let mut changes = image.changes();
        let served = async { while is_pending() && changes.changed().await.is_ok() {} };
        let _ = timeout(TRANSFER_MAX, served).await;
    }
}
