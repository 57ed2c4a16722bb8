//! The questions about topics that the replicas ask the layers above, when disks leave the cluster.

use klamm_machine::codec;
use klamm_model::{BrokerId, NewestTransaction, Reconciled, Reconciliation};

use crate::codec::RaftFormat;

/// A replicated shard, as the metadata describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardFacts {
    /// The shard's id.
    pub id: u32,
    /// The epoch in which it was last served.
    pub epoch: u32,
    /// Each topic with partitions in the shard, and their indexes.
    pub topics: Vec<(String, Vec<u32>)>,
    /// Whether it holds consumer groups and transactions.
    pub has_groups: bool,
    /// The brokers that had its replicas at its leader's last report.
    pub replicas: Vec<BrokerId>,
    /// Those of them that were in sync, if that is known.
    pub in_sync: Option<Vec<BrokerId>>,
}

codec! {
    in RaftFormat;
    struct ShardFacts { id, epoch, topics, has_groups, replicas, in_sync }
    struct NewestTransaction { number, is_committed, is_last }
    struct Reconciliation { rescued, newest }
    struct Reconciled { shards, open, newest }
}

/// Knows what the shards hold, and what their topics need.
#[async_trait::async_trait]
pub trait Advisor: Send + Sync {
    /// Returns the reasons against the removal of a broker now.
    async fn objections(&self, broker: BrokerId) -> Vec<String>;

    /// Describes the replicated shards.
    fn shards(&self) -> Vec<ShardFacts>;

    /// Makes this broker's shards agree with the metadata and the coordinators after a rescue.
    async fn reconcile(&self, request: &Reconciliation) -> Reconciled;
}
