//! A storage backend that is configured by one URL, such as `s3://bucket/prefix`. All shards share its client.

use std::sync::Arc;

use async_trait::async_trait;
use klamm_model::ShardId;

use crate::{Blobs, Driver, Pace, Replication, Usage};

/// The reason why a store can't be used. The message is one line for the operator, and contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The store is not responding. A retry may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// The store rejects requests or is unsafe for Klamm: for example, the password is wrong, the bucket does not exist, or the server may
    /// lose acknowledged writes. The operator must change the configuration.
    #[error("{0}")]
    Refused(String),
}

/// A store of journals and blobs.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// Checks that the store is reachable, accepts the credentials, and does not lose acknowledged writes. Also creates anything that the
    /// store needs before its first use, such as tables. Idempotent.
    async fn check(&self) -> Result<(), ConnectError>;
    /// Returns a driver for a shard's journal. Each call returns a separate client of the same journal.
    fn driver(&self, shard: ShardId) -> Arc<dyn Driver>;
    /// Returns the write pacing that suits journals in this store.
    fn pace(&self) -> Pace {
        Pace::DATABASE
    }
    /// Returns the blob store, which holds segments, indexes and snapshots.
    fn blobs(&self) -> Arc<dyn Blobs>;

    /// Returns the handle to a shard's replicas, if the store replicates shards over the brokers' disks.
    fn replication(&self, _: ShardId) -> Option<Arc<dyn Replication>> {
        None
    }

    /// Returns the counters of requests sent to the store, or `None` if the store does not charge for requests.
    fn usage(&self) -> Option<Arc<Usage>> {
        None
    }

    /// Stops the store's background work. Acknowledged writes are durable even if this is never called.
    async fn close(&self) {}
}
