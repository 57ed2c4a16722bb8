//! The interface of stores that replicate shards over the disks of several brokers.

use async_trait::async_trait;
use klamm_model::Replica;

/// The replicas of one shard.
#[async_trait]
pub trait Replication: Send + Sync + 'static {
    /// Returns the shard's replicas, or `None` while this broker does not know them.
    fn replicas(&self) -> Option<Vec<Replica>>;
    /// Waits until the given number of replicas hold every entry that is durable now.
    async fn reach(&self, replicas: usize);
}
