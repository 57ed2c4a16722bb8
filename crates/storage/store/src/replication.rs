//! Stores that keep copies on the disks of several brokers.

use async_trait::async_trait;
use klamm_model::Replica;

/// The copies of one shard.
#[async_trait]
pub trait Replication: Send + Sync + 'static {
    /// The brokers that have copies; None while this broker can't know.
    fn replicas(&self) -> Option<Vec<Replica>>;
    /// Waits until so many disks have all that is durable now.
    async fn reach(&self, replicas: usize);
}
